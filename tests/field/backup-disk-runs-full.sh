#!/usr/bin/env bash
# The disk of the archive runs full, and later has space again. Clients keep writing, the operator learns the cause, and
# the archive catches up without a gap. A restore onto a disk that is too small says so, and can be repeated.
if [ -z "${HAS_OWN_MOUNTS:-}" ]; then
    unshare -rm true 2> /dev/null || { echo "skipped everything: this system allows no mount namespace" && exit; }
    HAS_OWN_MOUNTS=1 exec unshare -rm "$0"
fi
. "$(dirname "$0")/lib.sh"
trap 'umount -l store small; finish' EXIT

mkdir store small
must mount -t tmpfs -o size=2m none store
must mount -t tmpfs -o size=64k none small
core core
must at core collection create items --policy strict
must at core backup archive "file://$PWD/store"

cat /dev/zero > store/filler 2> /dev/null
noise=$(head -c 60000 /dev/urandom | base64 -w0)
for key in 1 2 3; do succeeds "a write while the store is full" send core PUT items/$key "{\"noise\": \"$noise\"}"; done
refuses "a restore point names the cause" "No space left" at core restore-point create full
rm store/filler
succeeds "the archive catches up" eventually at core restore-point create again
succeeds "it can be restored" at core backup verify

restore() { skerry restore --from "file://$PWD/store" --at again --data small --copy; }
refuses "a restore onto a small disk names the cause" "No space left" restore
must mount -o remount,size=512m small
succeeds "the same restore on a larger disk" restore
