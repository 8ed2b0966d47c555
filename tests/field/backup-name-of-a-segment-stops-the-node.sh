#!/usr/bin/env bash
# Somebody who can write to an encrypted archive, but has no key, adds an empty file. Its name says that it has all log
# entries up to the highest number. The node and the commands must not use up their memory because of it.
. "$(dirname "$0")/lib.sh"

# Without this limit, the fault would take the memory of the whole machine.
ulimit -d 1500000
openssl rand -hex 32 > archive.key
core one --key-file archive.key
must at one collection create items --policy lww
must at one backup archive "file://$PWD/backups"
must at one put items lantern '{}'

log=$(echo backups/*/*/log/00000)
: > "$log/$(printf '%020d-%s-%020d-%016d-%016d-0' 1 18446744073709551615 0 0 0)"
succeeds "the archive can be listed" skerry backup list --from "file://$PWD/backups" --key-file archive.key
succeeds "a restore point can be created" at one restore-point create evening
check "the node still serves" "$(get one items/lantern)" '{}'
