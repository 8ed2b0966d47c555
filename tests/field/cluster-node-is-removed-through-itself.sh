#!/usr/bin/env bash
# An operator removes or replaces a running node, and the command happens to ask that very node, as it does with the
# first one of several URLs. The command reports success once the other nodes have made the change.
. "$(dirname "$0")/lib.sh"

members=()
for id in 1 2 3; do
    address node-$id
    members+=(--member "$id=127.0.0.1:${PORT[node-$id]}")
done
node node-1 --node-id 1 --bootstrap --shards 1 "${members[@]}"
for id in 2 3; do node node-$id --node-id $id "${members[@]}"; done
for id in 1 2 3; do ready node-$id; done
urls=${URL[node-1]},${URL[node-2]},${URL[node-3]}
members_at() { at "$1" cluster status --json | jq -c '[.members[].id]'; }

succeeds "the removal is reported" skerry --url "$urls" --timeout 40 cluster remove 1
check "the other nodes have made it" "$(members_at node-2)" "[2,3]"

address node-4
node node-4 --node-id 4 --member "4=127.0.0.1:${PORT[node-4]}" --member "3=127.0.0.1:${PORT[node-3]}"
succeeds "the replacement is reported" skerry --url "${urls#*,}" --timeout 40 \
    cluster replace 2 --by 4 --http "${URL[node-4]}" --node "127.0.0.1:$((PORT[node-4] + 1000))"
check "the other nodes have made it" "$(members_at node-3)" "[3,4]"
