#!/usr/bin/env bash
# In an encrypted archive, the note of the last proof and a restore point are damaged. No restore needs them. As without
# encryption, the cluster must go on making base backups, and the archive must still be restored.
. "$(dirname "$0")/lib.sh"

openssl rand -hex 32 > archive.key
core one --key-file archive.key
must at one backup archive "file://$PWD/backups"
must at one restore-point create evening
stop one

timeline=$(dirname backups/*/*/base)
truncate -s 20 "$timeline/restore-points/evening"
succeeds "the end of the archive is restored" \
    skerry restore --from "file://$PWD/backups" --key-file archive.key --at end --data copy --copy

rm -r "$timeline/base" "$timeline/restore-points"
echo damaged > "$timeline/proven"
core one --key-file archive.key
has_base() { ls "$timeline"/base/*/manifest; }
is_decided() { has_base || grep -q 'the base backup is not complete.*proven' one.log; }
eventually is_decided
succeeds "the node replaces a lost base backup" has_base
succeeds "the backups can be listed" at one backup list
