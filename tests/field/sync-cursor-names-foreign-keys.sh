#!/usr/bin/env bash
# An edge may read only the collection of prices. Another collection has thousands of documents, whose keys are mail
# addresses. The edge copies its documents, and must not learn any of these keys.
. "$(dirname "$0")/lib.sh"

core one --http-plain
must at one collection create patients --policy strict
must at one collection create prices --policy lww
seq -f '{"key": "patient-%04g@example.org", "value": {}}' 4200 > patients.json
must at one import patients patients.json
must at one put prices lantern '{"price": 39}'
must skerry-edge enrol --data shop "$(at one token create --enrol shop --may read:prices --core "${URL[one]}")"
edge shop
eventually send shop GET prices/lantern || give_up "the edge has no prices"
stop shop
check "the folder of the edge has no key of a patient" "$(grep -rahoE 'patient-[0-9]+@example.org' shop | sort -u)" ""
