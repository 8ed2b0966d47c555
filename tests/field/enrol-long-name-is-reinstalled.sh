#!/usr/bin/env bash
# A device with a name of 63 characters, as long as a host name can be, is wiped and enrolled again.
# The new installation syncs under a name of its own.
. "$(dirname "$0")/lib.sh"

name=$(printf 'shop-%058d' 1)
enrol() { must skerry-edge enrol --data shop "$(at core token create --core "${URL[core]}" --enrol "$name" "$@")"; }

core core --http-plain
must at core collection create orders --policy lww
enrol --may write
edge shop
must at_edge shop sync
must send shop PUT orders/first '{"item": "tea"}'
must at_edge shop sync
stop shop KILL
rm -r shop

enrol --may write --replace-key
edge shop
has_new_name() { [ "$(at_edge shop status --json | jq -r .replica)" != "$name" ]; }
eventually has_new_name || give_up "the edge keeps its name"
succeeds "the new installation syncs" at_edge shop sync
