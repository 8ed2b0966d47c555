#!/usr/bin/env bash
# Restore points have names that resemble an SCN or a time of day, and a time has a fraction of a second.
# Each of them must restore the moment that the user means.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create items --policy lww
must at core backup archive "file://$WORK/archive"
must send core PUT items/a '{"version":"wanted"}'
names=(v1.2 before-1.4 t10 t120300)
for name in "${names[@]}"; do
    must at core restore-point create "$name"
done
time=$(date '+%F %T.%3N')
sleep 0.1 # The next write must be in a later millisecond.

for moment in "${names[@]}" "$time"; do
    must send core PUT items/a '{"version":"wrong"}'
    succeeds "a restore at $moment works" at core restore --collection items --at "$moment"
    check "the document is as it was at $moment" "$(get core items/a)" '{"version":"wanted"}'
done
succeeds "the archive knows the name too" \
    skerry restore --from "file://$WORK/archive" --at before-1.4 --data copy --copy
