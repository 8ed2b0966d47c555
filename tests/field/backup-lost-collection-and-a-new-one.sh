#!/usr/bin/env bash
# A restore loses a collection to which an edge has written. Somebody then creates another collection.
# The stranded change still names its own collection, and a retry does not write it to the other one.
. "$(dirname "$0")/lib.sh"

core core
must at core backup create --to "file://$PWD/backup"
must at core collection create salaries --policy lww
edge office --replica office --core "${URL[core]}"
must at_edge office sync
must send office PUT salaries/ann '{"salary": 4000}'
must at_edge office sync

stop core KILL
rm -r core
must skerry restore --from "file://$PWD/backup" --at end --data core --http "127.0.0.1:${PORT[core]}"
node core
ready core
succeeds "the edge follows the restored core" eventually at_edge office sync
must at core collection create notices --policy lww
must at core collection create salaries --policy lww
must send core PUT notices/lunch '{"text": "At noon"}'
must at_edge office sync

check "the edge gets the new collection" "$(get office notices/lunch)" '{"text":"At noon"}'
check "the change names its collection" "$(at_edge office stranded list | grep -o '[a-z]*/ann')" salaries/ann
at_edge office stranded retry --all > /dev/null 2>&1
must at_edge office sync
check "the salary is not among the notices" "$(get core notices/ann)" 404
