#!/usr/bin/env bash
# A device is wiped and enrolled under its old name. Later it gets other rights, and at last it is blocked.
# The counts of both installations add up, the device keeps its new name, and the operator can block it.
. "$(dirname "$0")/lib.sh"

token() { at core token create --core "${URL[core]}" --enrol "$@"; }
visitors() { at core get visitors today | jq .value; }

core core --http-plain
must at core collection create visitors --policy counter
must at core collection create orders --policy lww
must skerry-edge enrol --data shop "$(token shop --may write:visitors)"
edge shop
must at_edge shop sync
must send shop POST visitors/today/operations '{"inc": 100}'
must at_edge shop sync
stop shop KILL
rm -r shop

must skerry-edge enrol --data shop "$(token shop --may write:visitors --replace-key)"
edge shop
succeeds "the new installation syncs" eventually at_edge shop sync
must send shop POST visitors/today/operations '{"inc": 10}'
must at_edge shop sync
check "the counts add up" "$(visitors)" 110
name=$(at_edge shop status --json | jq -r .replica)

must at_edge shop offline
must send shop POST visitors/today/operations '{"inc": 1}'
stop shop
succeeds "it is enrolled with more rights" skerry-edge enrol --data shop "$(token shop --may write)"
edge shop
succeeds "it syncs with them" eventually at_edge shop sync
check "its unsent increment counts once" "$(visitors)" 111
succeeds "it can write orders" send shop PUT orders/first '{"item": "tea"}'
must at_edge shop sync
check "it keeps its name" "$(at_edge shop status --json | jq -r .replica)" "$name"

name=$(at_edge shop status --json | jq -r .replica)
check "the list has its name" "$(at core replica list | awk -v name="$name" '$1 == name {print $1}')" "$name"
refuses "blocking that name says which name to block" 'replica block shop`' at core replica block "$name"
must at core replica block shop
must send shop POST visitors/today/operations '{"inc": 1000}'
refuses "it can no longer sync" "blocked|401|403" at_edge shop sync
check "its last increment does not count" "$(visitors)" 111
