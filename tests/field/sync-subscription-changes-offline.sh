#!/usr/bin/env bash
# An offline edge drops a part of its subscription, takes it again, adds another part, and writes to both.
# Each write is refused or arrives, and no field or count is lost that the writer has never seen.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create orders --policy lww
must at core collection create visitors --policy counter
for key in eu-1 eu-2 eu-3 us-1; do must send core PUT orders/$key '{"customer": "Ann", "state": "new"}'; done
edge shop --replica shop --core "${URL[core]}" --subscribe orders/eu- --subscribe visitors
must at_edge shop sync
must send shop POST visitors/today/operations '{"inc": 5}'
must send shop PATCH orders/eu-2 '{"state": "seen"}'
must at_edge shop sync

must at_edge shop offline
must send shop PATCH orders/eu-1 '{"state": "packed"}'
must at_edge shop subscription set orders/asia-
is_gone() { [ "$(get shop "$1")" = 404 ]; }
eventually is_gone visitors/today || give_up "the edge keeps the counter"
must send core DELETE orders/eu-3
must send core POST visitors/today/operations '{"inc": 100}'
must at_edge shop subscription set orders visitors
must send shop POST visitors/today/operations '{"inc": 2}'
must send shop PATCH orders/eu-2 '{"note": "urgent"}'
must send shop PATCH orders/us-1 '{"note": "fragile"}'
must at_edge shop online
succeeds "the edge syncs" at_edge shop sync
check "only the early increment is stranded" "$(at_edge shop status --json | jq .stranded)" 1
must at_edge shop stranded retry --all
must at_edge shop sync

for server in core shop; do
    check "$server: the change from before" "$(get $server orders/eu-1)" '{"customer":"Ann","state":"packed"}'
    check "$server: the order that was dropped" "$(get $server orders/eu-2)" \
        '{"customer":"Ann","note":"urgent","state":"seen"}'
    check "$server: the order that was deleted" "$(get $server orders/eu-3)" 404
    check "$server: the order that was never held" "$(get $server orders/us-1)" \
        '{"customer":"Ann","note":"fragile","state":"new"}'
    check "$server: every visitor counts" "$(get $server visitors/today)" '{"value":107}'
done
