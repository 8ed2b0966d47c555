#!/usr/bin/env bash
# While an edge is offline, one collection is created again with another policy, and one is deleted and restored.
# The edge shows only the new documents, strands its changes, and can write. It says how to save its changes.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create tags --policy lww
must at core collection create orders --policy lww
must send core PUT tags/eu-tea '{"sale": true}'
must send core PUT tags/eu-rope '{"sale": false}'
must send core PUT orders/first '{"item": "tea"}'
edge shop --replica shop --core "${URL[core]}" --subscribe tags/eu- --subscribe orders
must at_edge shop sync
must at_edge shop offline
must send shop PATCH tags/eu-tea '{"new": true}'
must send shop PUT orders/second '{"item": "rope"}'

moment=$(date -u +%FT%T.%3NZ)
must curl -fsS -X DELETE "${URL[core]}/v1/collections/tags"
must curl -fsS -X DELETE "${URL[core]}/v1/collections/orders"
must at core collection create tags --policy set
must send core POST tags/eu-tea/operations '{"add": "sale"}'
must at core restore --collection orders --at "$moment"

must at_edge shop online
succeeds "the edge syncs" at_edge shop sync
check "the new document is shown" "$(get shop tags/eu-tea)" '{"items":["sale"]}'
check "the old document is gone" "$(get shop tags/eu-rope)" 404
check "the restored document is shown" "$(get shop orders/first)" '{"item":"tea"}'
check "both changes are stranded" "$(at_edge shop status --json | jq .stranded)" 2
must send shop POST tags/eu-tea/operations '{"add": "new"}'
must at_edge shop sync
check "a new write arrives" "$(get core tags/eu-tea)" '{"items":["new","sale"]}'
id=$(at_edge shop stranded list | awk '/orders\/second/ {print $1}')
refuses "a retry says what to do" "export the change" at_edge shop stranded retry "$id"
succeeds "the changes can be exported" at_edge shop stranded export --out changes
check "the export has the order" "$(grep -c '"rope"' changes)" 1
