#!/usr/bin/env bash
# Somebody has copied the key of an edge. The owner enrols the real device again with a token from --replace-key.
# The device must go on syncing, and the copy must neither read nor write.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-enrol.sh"

core core --http-plain
must at core collection create items --policy lww
must enrol shop core shop
edge shop
must at_edge shop sync
stop shop
mkdir thief
cp shop/enrolment.json thief

succeeds "the device is enrolled again" enrol shop core shop --replace-key
must at core put items secret '{}'

edge thief
refuses "the copy cannot sync" "key of another device" at_edge thief sync
check "the copy gets no documents" "$(at_edge thief --json status | jq .documents)" 0
send thief PUT items/forged '{}' > /dev/null 2>&1
at_edge thief sync > /dev/null 2>&1
refuses "no write of the copy reaches the core" "forged" at core get items forged
stop thief

edge shop
succeeds "the device syncs" at_edge shop sync
check "the device gets new documents" "$(get shop items/secret)" '{}'
