#!/usr/bin/env bash
# Somebody practises a restore without --copy, so the restored cluster writes to the archive of production.
# Production is idle for longer than pruning keeps old moments. It must still be possible to restore it after pruning.
. "$(dirname "$0")/lib.sh"

archive=file://$WORK/archive
core production
must at production collection create items --policy lww
must send production PUT items/a '{"from":"production"}'
must at production backup archive "$archive"
timeline=$(curl -s "${URL[production]}/v1/cluster" | jq -r .timeline)

address practice
must skerry restore --from "$archive" --at end --data practice --http "127.0.0.1:${PORT[practice]}"
node practice
ready practice
must send practice PUT items/a '{"from":"practice"}'
must at practice backup archive "$archive"
stop practice KILL
sleep 2 # Everything in the archive must be older than --keep.

succeeds "production prunes its archive" at production backup prune --keep 1s
succeeds "the archive of production passes the verification" at production backup verify
succeeds "pruning with --from works too" skerry backup prune --keep 1s --from "$archive"
succeeds "production can be restored" \
    at production restore --from "$archive" --timeline "$timeline" --at end --collection items --into restored
check "the restored document is that of production" "$(get production restored/a)" '{"from":"production"}'
