#!/usr/bin/env bash
# Somebody who can write to an encrypted archive, but has no key, replaces small objects with enormous ones. The node
# must not read them into its memory.
. "$(dirname "$0")/lib.sh"

openssl rand -hex 32 > archive.key
core one --key-file archive.key
must at one backup archive "file://$PWD/backups"
before=$(peak_mebibytes_of one)

proof=$(dirname backups/*/*/base)/proven
printf '\xe1' > "$proof"
truncate -s 300M "$proof"
at one backup list > /dev/null 2>&1
growth=$(($(peak_mebibytes_of one) - before))
succeeds "the node has grown by less than 100 MiB (by $growth MiB)" test $growth -lt 100
