#!/usr/bin/env bash
# An offline edge settles a conflict. Meanwhile that conflict ends at the core, and another opens in the same field.
# Then this document or an unrelated one begins a new epoch. The candidates that the edge never saw must stay.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-epoch.sh"

core core
must at core collection create items --policy lww
must send core PUT items/unrelated '{}'
edge shop --replica shop --core "${URL[core]}"

# open_conflict COLLECTION/KEY PRICE PRICE
open_conflict() {
    local base
    base=$(header "$1" etag)
    must send core PATCH "$1" "{\"price\":$2}"
    must send core PATCH "$1?base=$base" "{\"price\":$3}"
}

for epoch in own unrelated; do
    item=items/rope-$epoch
    must send core PUT "$item" '{"price":10}'
    open_conflict "$item" 11 12
    disconnect

    must send shop PATCH items/unrelated "{\"round\":\"$epoch\"}"
    must send shop POST "$item/conflicts" '{"settle":{"/price":{"candidate":0}}}'
    must send core PATCH "$item" '{"price":50}'
    open_conflict "$item" 70 80
    if [ $epoch = own ]; then begin_epoch "$item"; else begin_epoch items/unrelated; fi
    before=$(stranded)
    reconnect

    candidates=$(get core "$item/conflicts" | jq -c '[.conflicts[].candidates[].value] | sort')
    check "$epoch epoch: the new conflict stays open" "$candidates" '[70,80]'
    check "$epoch epoch: the settlement is stranded" $(($(stranded) - before)) 1
done
