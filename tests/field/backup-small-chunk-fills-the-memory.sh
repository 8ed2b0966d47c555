#!/usr/bin/env bash
# A store replaces a chunk of a base backup with a few kilobytes that become 600 MiB when they are decompressed.
# `backup verify`, which often runs on the machine of a node, must refuse the chunk without using that much memory.
# Needs: zstd
. "$(dirname "$0")/lib.sh"

core one
must at one backup create --to "file://$PWD/backups"
stop one
head -c 600M /dev/zero | zstd -c > "$(echo backups/*/*/base/*/00000/00000000-*)"
peak=$(peak_mebibytes skerry backup verify --from "file://$PWD/backups" 2> verify.log)
succeeds "the chunk is refused" grep -q 'another content' verify.log
succeeds "the command has used less than 300 MiB ($peak MiB)" test "$peak" -lt 300
