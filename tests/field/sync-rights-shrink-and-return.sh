#!/usr/bin/env bash
# An edge has unsent changes in three collections when one becomes read-only for it and another one unreadable.
# The permitted change arrives and the others are stranded. When the rights return, the edge catches up and can retry.
. "$(dirname "$0")/lib.sh"

enrol() { must skerry-edge enrol --data shop "$(at core token create --enrol shop --core "${URL[core]}" "$@")"; }
at_core() { at core get "$@" | jq -c .; }
stranded() { at_edge shop status --json | jq .stranded; }

core core --http-plain
must at core collection create prices --policy lww
must at core collection create visitors --policy counter
must at core collection create orders --policy lww
must at core collection create staff --policy lww
must at core put prices tea '{"price": 3}'
must at core put staff ann '{"hours": 20}'
must at core put staff bo '{"hours": 30}'
enrol --may write
edge shop
must at_edge shop sync
must at_edge shop offline
must send shop PATCH prices/tea '{"price": 1}'
must send shop PATCH staff/ann '{"hours": 25}'
must send shop POST visitors/today/operations '{"inc": 5}'
must send shop PUT orders/first '{"item": "tea"}'
stop shop

enrol --may read:prices --may write:orders
edge shop
succeeds "the edge syncs with fewer rights" at_edge shop sync
check "the permitted change arrives" "$(at_core orders first)" '{"item":"tea"}'
check "the other changes are stranded" "$(stranded)" 3
check "the read-only price is that of the core" "$(get shop prices/tea)" '{"price":3}'
is_gone() { [ "$(get shop "$1")" = 404 ]; }
for key in staff/ann staff/bo visitors/today; do succeeds "$key is deleted at the edge" eventually is_gone $key; done
must at core delete staff bo
must at core put staff ann '{"room": 7}' --patch
stop shop

enrol --may write
edge shop
succeeds "the edge syncs with all rights" at_edge shop sync
check "it has the change that it missed" "$(get shop staff/ann)" '{"hours":20,"room":7}'
check "and the delete" "$(get shop staff/bo)" 404
succeeds "the changes can be retried" at_edge shop stranded retry --all
must at_edge shop sync
check "the increment counts once" "$(at_core visitors today)" '{"value":5}'
check "the patch arrives" "$(at_core staff ann)" '{"hours":25,"room":7}'
check "nothing is stranded" "$(stranded)" 0
