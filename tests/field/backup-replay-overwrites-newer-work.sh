#!/usr/bin/env bash
# A core is restored and loses changes of an edge. People work on the same documents before that edge returns.
# The edge's older changes must not silently replace the newer value or delete the document that was changed.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create items --policy lww
must send core PUT items/tea '{"price": 3}'
must send core PUT items/rope '{"price": 9}'
must at core backup create --to "file://$PWD/backup"
edge shop --replica shop --core "${URL[core]}"
must at_edge shop sync
must send shop PATCH items/tea '{"price": 4}'
must send shop DELETE items/rope
must at_edge shop sync
must at_edge shop offline

stop core KILL
rm -r core
must skerry restore --from "file://$PWD/backup" --at end --data core --http "127.0.0.1:${PORT[core]}"
node core
ready core
must send core PATCH items/tea '{"price": 5}'
must send core PATCH items/rope '{"remaining": 40}'
must at_edge shop online
succeeds "the edge follows the restored core" eventually at_edge shop sync

check "the later price wins" "$(get core items/tea)" '{"price":5}'
check "the document that was changed stays" "$(get core items/rope)" '{"price":9,"remaining":40}'
