#!/usr/bin/env bash
# An edge writes to a collection, which is then deleted. A restore goes back to before that collection, and somebody
# creates another one before the edge returns. The edge must not send its old change to the other collection.
. "$(dirname "$0")/lib.sh"

core core
must at core backup create --to "file://$PWD/backup"
must at core collection create salaries --policy lww
edge office --replica office --core "${URL[core]}"
must at_edge office sync
must send office PUT salaries/ann '{"salary": 4000}'
must at_edge office sync
must curl -fsS -X DELETE "${URL[core]}/v1/collections/salaries"
must at_edge office sync
must at_edge office offline

stop core KILL
rm -r core
must skerry restore --from "file://$PWD/backup" --at end --data core --http "127.0.0.1:${PORT[core]}"
node core
ready core
must at core collection create notices --policy lww
must at_edge office online
succeeds "the edge follows the restored core" eventually at_edge office sync

check "the salary is not among the notices" "$(get core notices/ann)" 404
check "the change is stranded" "$(at_edge office stranded list 2>&1 | grep -o '[a-z]*/ann')" salaries/ann
