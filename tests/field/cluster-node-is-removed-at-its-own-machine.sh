#!/usr/bin/env bash
# An operator logs in at the machine that is to be given up, and removes its node there. The command finishes, and the
# node then says that it was removed, and not that the cluster has lost its quorum.
. "$(dirname "$0")/lib.sh"

members=()
for id in 1 2 3; do
    address "node-$id"
    members+=(--member "$id=127.0.0.1:${PORT[node-$id]}")
done
node node-2 --node-id 2 "${members[@]}"
node node-3 --node-id 3 "${members[@]}"
core node-1 "${members[@]}"
ready node-2
ready node-3

is_removed() { [ "$(at node-1 cluster status --json | jq -c '.shards[0] | .voters + .learners')" = '[1,2]' ]; }
says_so() { curl -s -m 60 "${URL[node-3]}/readyz" | grep 'no longer part of the cluster'; }

succeeds "the command finishes" at node-3 cluster remove 3 --timeout 60
succeeds "the other nodes have removed the node" eventually is_removed
PATIENCE=30 succeeds "the node says that it was removed" eventually says_so
refuses "its status does not report an outage" "no longer part of the cluster" at node-3 cluster status
