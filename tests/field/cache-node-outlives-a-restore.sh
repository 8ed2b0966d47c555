#!/usr/bin/env bash
# A cache node keeps running while its cluster is restored to an earlier moment at the same address. It never answers a
# read with a document of the old timeline, a feed through it ends, and after a restart it follows the restored cluster.
. "$(dirname "$0")/lib.sh"

address cache
cache() { start cache skerry serve --cache --http "127.0.0.1:${PORT[cache]}" --member "1=127.0.0.1:${PORT[core]}"; }
shows() { [ "$(get cache items/lantern)" = "$1" ]; }
from_memory() {
    get cache items/lantern && curl -s "${URL[cache]}/metrics" | grep -E '^skerry_reads_total.*copy.* [1-9]'
}
has_ended() { ! kill -0 "${PID[$1]}"; }

core core
must at core collection create items --policy lww
must at core backup archive "file://$WORK/archive"
must send core PUT items/lantern '{"price":1}'
must at core restore-point create before
must send core PUT items/lantern '{"price":2}'
cache
eventually from_memory || give_up "the cache node does not keep the document"
start feed curl -sN "${URL[cache]}/v1/changes"
eventually grep -q cursor feed.log || give_up "the feed does not begin"

stop core KILL && rm -r core
must skerry restore --from "file://$WORK/archive" --at before --data core --http "127.0.0.1:${PORT[core]}"
core core
for query in "" "?max_staleness=1s"; do
    check "the read '$query' is not from the old timeline" "$(get cache "items/lantern$query" | grep -c '"price":2')" 0
done
succeeds "the feed ends" eventually has_ended feed
succeeds "the cache node stops" eventually has_ended cache
succeeds "its log says why" grep -qE 'restored|recovered' cache.log
cache
succeeds "after a restart it has the restored document" eventually shows '{"price":1}'
