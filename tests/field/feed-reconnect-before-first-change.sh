#!/usr/bin/env bash
# A client opens the change feed and loses its connection before anything has changed.
# It must have a cursor by then, so that it gets the writes that happen while it reconnects.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create items --policy lww

# follow NAME [OPTION…]: reads the feed as server-sent events into NAME.log.
follow() {
    start "$1" curl -sNv -H 'accept: text/event-stream' "${URL[core]}/v1/changes?collection=items" "${@:2}"
    eventually grep -q '^< HTTP/1.1 200' "$1.log" || give_up "the feed does not open"
}

# An idle feed sends a cursor every 15 seconds anyway, so the first one must come well before that.
follow first
PATIENCE=10 succeeds "the first cursor comes without a change" eventually grep -q '^id: ' first.log
stop first
cursor=$(sed -n 's/^id: //p' first.log | tail -n 1)

must send core PUT items/between '{}'
follow second ${cursor:+-H "last-event-id: $cursor"}
must send core PUT items/after '{}'
eventually grep -q '"key":"after"' second.log || give_up "the feed sends no changes"
succeeds "the write between the connections arrives" grep -q '"key":"between"' second.log
