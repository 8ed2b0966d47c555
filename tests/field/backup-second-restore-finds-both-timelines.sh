#!/usr/bin/env bash
# The first restore went back too far, and the restored cluster has run for a while. The operator can still restore
# every restore point and time of the old and the new timeline, also after pruning.
. "$(dirname "$0")/lib.sh"

archive="file://$WORK/archive"
now() { date -u +%Y-%m-%dT%H:%M:%S.%3NZ; }

# restores FACT MOMENT DOCUMENT
restores() {
    address copy
    rm -rf copy
    succeeds "$1 can be restored" \
        skerry restore --from "$archive" --at "$2" --data copy --copy --http "127.0.0.1:${PORT[copy]}"
    [ -d copy ] || return
    core copy
    check "$1 has its version" "$(get copy items/lantern)" "$3"
    stop copy KILL
}

core core
must at core collection create items --policy lww
must at core backup archive "$archive"
must send core PUT items/lantern '{"price":1}'
must at core restore-point create early
must send core PUT items/lantern '{"price":2}'
old_time=$(now)
must send core PUT items/lantern '{"price":3}'
must at core restore-point create late
stop core && rm -r core

must skerry restore --from "$archive" --at early --data core --http "127.0.0.1:${PORT[core]}"
core core
must at core backup archive "$archive"
must send core PUT items/lantern '{"price":4}'
new_time=$(now)
must send core PUT items/lantern '{"price":5}'
must at core restore-point create newest

restores "a time of the old timeline" "$old_time" '{"price":2}'
restores "a time of the new timeline" "$new_time" '{"price":4}'
succeeds "the archive is pruned" at core backup prune --keep 1s
restores "a restore point of the old timeline" late '{"price":3}'
restores "the end" end '{"price":5}'
succeeds "a collection returns to the old timeline" at core restore --collection items --at late --from "$archive"
check "the collection has the old version" "$(get core items/lantern)" '{"price":3}'
