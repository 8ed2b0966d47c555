#!/usr/bin/env bash
# A node and an edge write their logs to a pipe whose reader ends, or to a disk that is full. Log lines are lost, but
# both go on serving and syncing, and stop cleanly.
. "$(dirname "$0")/lib.sh"

# into FILE COMMAND…: runs a command with its log in a file.
into() { exec "${@:2}" 2> "$1"; }
# stops_cleanly NAME
stops_cleanly() {
    kill "${PID[$1]}" 2> /dev/null
    wait "${PID[$1]}"
    check "$1 stops cleanly" $? 0
}

mkfifo core.pipe shop.pipe
start core-reader cat core.pipe
start shop-reader cat shop.pipe
address core
address shop
serve=(skerry serve --data core --http "127.0.0.1:${PORT[core]}" --http-plain --bootstrap --shards 1)
start core into core.pipe "${serve[@]}"
ready core
must at core collection create items --policy lww
at core token create shop --may write > token || give_up "no token"
start shop into shop.pipe \
    skerry-edge serve --data shop --http "127.0.0.1:${PORT[shop]}" --replica shop --core "${URL[core]}" --token @token
eventually at_edge shop sync || give_up "the edge does not sync"
stop core-reader
stop shop-reader

# Each of the following events is logged.
check "the node refuses a stranger" "$(status "$(document core items/lantern)")" 401
succeeds "the node still accepts writes" at core put items lantern '{"price": 39}'
stops_cleanly core
refuses "the edge notices that its core is down" "cannot be reached" at_edge shop sync --timeout 60
succeeds "the edge still accepts writes" send shop PUT items/rope '{"price": 5}'

start core into /dev/full "${serve[@]}"
succeeds "a node starts although its log cannot be written" eventually at core get items lantern
kill -0 "${PID[core]}" 2> /dev/null || core core --http-plain
succeeds "the edge syncs again" eventually at core get items rope
stops_cleanly shop
