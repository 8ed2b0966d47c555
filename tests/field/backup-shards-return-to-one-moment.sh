#!/usr/bin/env bash
# A cluster of three shards is restored to a time between two writes, to a time after its last write, and to the end of
# an archive in which one shard lacks its last segment. Each time all shards fit together.
. "$(dirname "$0")/lib.sh"

archive="file://$WORK/archive"
now() { date -u +%Y-%m-%dT%H:%M:%S.%3NZ; }
keys() { curl -s -m 60 "${URL[$1]}/v1/collections/$2/documents" | jq -r '[.documents[]?.key] | join(" ")'; }

# copy NAME MOMENT: restores a copy of the cluster, and starts it.
copy() {
    address "$1"
    must skerry restore --from "$archive" --at "$2" --data "$1" --copy --http "127.0.0.1:${PORT[$1]}"
    node "$1"
    ready "$1"
}

node core --bootstrap --shards 3
ready core
must at core collection create items --policy lww
must at core backup archive "$archive"
for key in a b c d e f; do must send core PUT items/$key '{}'; done
between=$(now)
must send core PUT items/g '{}'
must at core restore-point create quiet
quiet=$(now)

refusal=$(skerry restore --from "$archive" --at "$quiet" --data refused --copy 2>&1)
nearest=$(grep -oP 'use --at \K\S+' <<< "$refusal")
copy after "${nearest:-$quiet}"
check "a time after the last write leads to all writes" "$(keys after items)" "a b c d e f g"
stop after
copy between "$between"
check "a time between two writes has the earlier ones" "$(keys between items)" "a b c d e f"
stop between

# The cluster is lost after the other shards have stored their segments, but before shard 0 has.
mkdir earlier && cp archive/*/*/log/00000/* earlier
must at core collection create secrets --policy lww
for key in a b c d e f; do must send core PUT secrets/$key '{}'; done
must at core restore-point create lost
stop core KILL
log=$(echo archive/*/*/log/00000)
rm "$log"/* archive/*/*/restore-points/lost && cp earlier/* "$log"

copy uneven end
check "older documents are complete" "$(keys uneven items)" "a b c d e f g"
succeeds "a collection can be created" at uneven collection create notes --policy lww
check "the new collection is empty" "$(keys uneven notes)" ""
for key in u v w x y z; do succeeds "it takes the document $key" send uneven PUT notes/$key '{}'; done
check "it has only these documents" "$(keys uneven notes)" "u v w x y z"
