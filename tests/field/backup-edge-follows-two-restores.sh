#!/usr/bin/env bash
# An edge counts sales while its core is restored too far back, and then again to a later restore point. The edge
# ends with the documents of the core. After it discards the change that the core has again, each sale counts once.
. "$(dirname "$0")/lib.sh"

archive="file://$WORK/archive"
sell() { must curl -sSf -m 60 "$(document shop sales/today)/operations" --json "{\"inc\": $1}"; }
sync_edge() { PATIENCE=200 eventually at_edge shop sync || give_up "the edge does not sync"; }

# restore OPTION…: replaces the core by one from the archive.
restore() {
    stop core && rm -r core
    must skerry restore --from "$archive" --data core --http "127.0.0.1:${PORT[core]}" "$@"
    core core
    must at core backup archive "$archive"
    sync_edge
}

core core
must at core collection create sales --policy counter
must at core collection create items --policy lww
must at core backup archive "$archive"
edge shop --replica shop --core "${URL[core]}"
sync_edge
sell 1
sync_edge
must at core restore-point create early
sell 10
must send core PUT items/lantern '{}'
sync_edge
must at core restore-point create late

restore --at early
check "the edge has lost the later document" "$(get shop items/lantern)" 404
check "the later sale is stranded" "$(at_edge shop stranded list --json | jq -s length)" 1
sell 100
sync_edge

restore --at late --edges replay
check "the edge has the later document again" "$(get shop items/lantern)" '{}'
check "edge and core agree" "$(get shop sales/today)" "$(get core sales/today)"
sell 1000
sync_edge
must at_edge shop stranded discard --all
sync_edge
check "each sale counts once" "$(get core sales/today | jq .value)" 1111
