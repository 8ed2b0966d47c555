#!/usr/bin/env bash
# An offline edge deletes a document and creates it again. It also creates and deletes a draft under a deleted key.
# Others write both keys at the core, and then these documents or an unrelated one begin a new epoch.
# The documents of the core must stay as they are, and the edge's new document must be stranded.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-epoch.sh"

core core
must at core collection create items --policy lww
must send core PUT items/unrelated '{}'
edge shop --replica shop --core "${URL[core]}"

for epoch in own unrelated; do
    customer=items/customer-$epoch
    order=items/order-$epoch
    must send core PUT "$customer" '{"name":"Ann","card":1}'
    must send core PUT "$order" '{}'
    must at_edge shop sync
    must send core DELETE "$order"
    disconnect

    must send shop PATCH items/unrelated "{\"round\":\"$epoch\"}"
    must send shop DELETE "$customer"
    must send shop PUT "$customer" '{"name":"Bo"}'
    must send shop PUT "$order" '{"draft":true}'
    must send shop DELETE "$order"
    must send core PATCH "$customer" '{"card":2}'
    must send core PUT "$order" '{"from":"core"}'
    if [ $epoch = own ]; then
        begin_epoch "$customer"
        begin_epoch "$order"
    else
        begin_epoch items/unrelated
    fi
    reconnect

    check "$epoch epoch: two documents do not mix" "$(get core "$customer")" '{"card":2,"name":"Ann"}'
    check "$epoch epoch: deleting the draft keeps the unseen document" "$(get core "$order")" '{"from":"core"}'
    succeeds "$epoch epoch: the new document is stranded" grep -q "customer-$epoch" <<< "$(at_edge shop stranded list)"
done
