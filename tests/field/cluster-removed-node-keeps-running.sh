#!/usr/bin/env bash
# A node is removed from the cluster, but nobody stops it. Commands and edges that name it first go on to the next
# node, and a token that is revoked afterwards gets no linearizable reads there.
. "$(dirname "$0")/lib.sh"

core old --http-plain
must at old collection create items --policy lww
must at old put items lantern '{"price": 39}'
at old token create me --may admin > token || give_up "no token"
reader=$(at old token create reader --may read) || give_up "no token"
address new
node new --http-plain --node-id 2 --member "2=127.0.0.1:${PORT[new]}" --member "1=127.0.0.1:${PORT[old]}"
edge shop --replica shop --token @token --core "${URL[old]}" --core "${URL[new]}"
must at_edge shop sync
must at old cluster add 2 --http "${URL[new]}" --node "127.0.0.1:$((PORT[new] + 1000))"
must at new cluster remove 1

both() { skerry --url "${URL[old]},${URL[new]}" --token @token "$@"; }
is_refused() { [ "$(status -H "authorization: Bearer $reader" "$(document old items/lantern)")" != 200 ]; }
has_price() { [ "$(get shop items/lantern)" = "{\"price\":$1}" ]; }
is_not_ready() { [ "$(status "${URL[old]}/readyz")" != 204 ]; }

succeeds "the removed node is not ready" eventually is_not_ready
succeeds "a command writes through the next node" both put items lantern '{"price": 42}'
check "a command reads through the next node" "$(both get items lantern 2> /dev/null | jq -c .)" '{"price":42}'
must at new put items lantern '{"price": 45}'
succeeds "the edge receives changes from the next node" eventually has_price 45
must send shop PUT items/rope '{"price": 5}'
succeeds "the edge sends its changes to the next node" eventually at new get items rope
check "the status shows that the cluster has a leader" "$(both cluster status --json | jq '.shards[0].leader')" 2

must at new token revoke reader
succeeds "a revoked token cannot read at the removed node" eventually is_refused
