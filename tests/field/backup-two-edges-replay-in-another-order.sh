#!/usr/bin/env bash
# The office creates orders, and the van then changes one and deletes one. The core loses all this in a restore.
# The van sends its changes again before the office does. The orders must end as they were, or a change is stranded.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create orders --policy lww
must send core PUT orders/old '{"state": "new"}'
must at core backup create --to "file://$PWD/backup"
edge office --replica office --core "${URL[core]}"
edge van --replica van --core "${URL[core]}"
must at_edge office sync
must send office PATCH orders/old '{"state": "packed"}'
must send office PUT orders/delivered '{"item": "tea", "state": "packed"}'
must send office PUT orders/cancelled '{"item": "rope"}'
must at_edge office sync
must at_edge van sync
must send van PATCH orders/old '{"state": "delivered"}'
must send van PATCH orders/delivered '{"state": "delivered"}'
must send van DELETE orders/cancelled
must at_edge van sync
must at_edge office sync
must at_edge office offline

stop core KILL
rm -r core
must skerry restore --from "file://$PWD/backup" --at end --data core --http "127.0.0.1:${PORT[core]}"
node core
ready core
succeeds "the van follows the restored core" eventually at_edge van sync
must at_edge office online
succeeds "the office follows" eventually at_edge office sync
must at_edge van sync

# ends_as KEY DOCUMENT
ends_as() {
    { at_edge van stranded list; at_edge office stranded list; } 2> /dev/null | grep -q "orders/$1" && return
    check "orders/$1 is as before the loss" "$(get core "orders/$1")" "$2"
}
ends_as old '{"state":"delivered"}'
ends_as delivered '{"item":"tea","state":"delivered"}'
ends_as cancelled 404
