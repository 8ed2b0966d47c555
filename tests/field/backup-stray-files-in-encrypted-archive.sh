#!/usr/bin/env bash
# An encrypted archive has a file of another program, and later an old backup with a damaged manifest.
# A restore needs neither of them, so it must work. A wrong key must still be named as the cause.
. "$(dirname "$0")/lib.sh"

archive=file://$WORK/archive
head -c 32 /dev/urandom | base64 > key
head -c 32 /dev/urandom | base64 > wrong-key
export SKERRY_KEY_FILE=$WORK/key
core core
must at core collection create items --policy lww
must at core backup archive "$archive"
must at core restore-point create old
must send core PUT items/a '{"n":1}'
must at core backup create --to "$archive"
must at core restore-point create new
timeline=$(echo archive/*/*/)
manifests=("$timeline"/base/*/manifest)
((${#manifests[@]} == 2)) || give_up "the archive has ${#manifests[@]} backups instead of two"

echo junk > "$timeline/restore-points/.DS_Store"
succeeds "a restore ignores the foreign file" at core restore --from "$archive" --at end --collection items --into first
check "it brings the document back" "$(get core first/a)" '{"n":1}'
rm "$timeline/restore-points/.DS_Store"

truncate -s 100 "${manifests[0]}"
succeeds "a restore ignores the damaged old backup" \
    at core restore --from "$archive" --at end --collection items --into second
check "it brings the document back" "$(get core second/a)" '{"n":1}'
succeeds "a restore point can be created" at core restore-point create later
succeeds "the archive can be pruned" at core backup prune --keep 1s
refuses "a wrong key is refused" "key file" \
    skerry restore --from "$archive" --at end --data copy --copy --key-file wrong-key
