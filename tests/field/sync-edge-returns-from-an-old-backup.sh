#!/usr/bin/env bash
# The backup of an edge has unsent changes, which the edge sends afterwards. Ten restarts later it is restored.
# Nothing counts twice, a deleted document stays deleted, newer values stay, and new writes arrive.
. "$(dirname "$0")/lib.sh"

start_shop() { edge shop --replica shop --core "${URL[core]}"; }

core core
must at core collection create visitors --policy counter
must at core collection create orders --policy lww
must send core PUT orders/open '{"lines": ["tea"], "state": "new"}'
start_shop
must at_edge shop sync
must at_edge shop offline
must send shop POST visitors/today/operations '{"inc": 100}'
must send shop PUT orders/open '{"lines": ["tea", "rope"], "state": "packed"}'
must send shop PUT orders/cancelled '{"lines": ["saw"]}'
stop shop
cp -a shop backup

for restart in {1..10}; do
    start_shop
    must send shop POST visitors/today/operations '{"inc": 1}'
    must at_edge shop sync
    stop shop
done
must send core PATCH orders/open '{"state": "sent"}'
must send core DELETE orders/cancelled

rm -r shop
mv backup shop
start_shop
must send shop POST visitors/today/operations '{"inc": 1000}'
must send shop PUT orders/next '{"lines": ["lantern"]}'
succeeds "the restored edge syncs" at_edge shop sync
# The core remembers eight starts of an edge. So it cannot tell whether it has the old increment.
check "only the old increment is stranded" "$(at_edge shop stranded list | awk 'NR > 1 {print $2}')" visitors/today

for server in core shop; do
    check "$server: every visitor counts once" "$(get $server visitors/today)" '{"value":1110}'
    check "$server: the order is unchanged" "$(get $server orders/open)" '{"lines":["tea","rope"],"state":"sent"}'
    check "$server: the deleted order stays deleted" "$(get $server orders/cancelled)" 404
    check "$server: the new order is there" "$(get $server orders/next)" '{"lines":["lantern"]}'
done
