#!/usr/bin/env bash
# An operator stops all nodes with SIGTERM soon after a write, and restores the cluster from its archive on other
# machines. The restored cluster has the write, whether the old one had one node or three.
. "$(dirname "$0")/lib.sh"

# restored NAME: restores the archive of a cluster, and prints its document.
restored() {
    address "$1-new"
    must skerry restore --from "file://$WORK/$1-archive" --at end --data "$1-new" --http "127.0.0.1:${PORT[$1-new]}"
    core "$1-new"
    check "$2" "$(get "$1-new" items/last)" '{"price":1}'
    stop "$1-new"
}

core alone
must at alone collection create items --policy lww
must at alone backup archive "file://$WORK/alone-archive"
must send alone PUT items/last '{"price": 1}'
stop alone
restored alone "a single node archives its last write"

members=()
for id in 1 2 3; do
    address node-$id
    members+=(--member "$id=127.0.0.1:${PORT[node-$id]}")
done
node node-1 --node-id 1 --bootstrap --shards 1 "${members[@]}"
for id in 2 3; do node node-$id --node-id $id "${members[@]}"; done
for id in 1 2 3; do ready node-$id; done
must at node-1 collection create items --policy lww
must at node-1 backup archive "file://$WORK/three-archive"
must send node-1 PUT items/last '{"price": 1}'
kill "${PID[node-1]}" "${PID[node-2]}" "${PID[node-3]}"
wait "${PID[node-1]}" "${PID[node-2]}" "${PID[node-3]}"
restored three "three nodes that stop together archive their last write"
