#!/usr/bin/env bash
# The only core node moves to another address. New enrolment tokens have the new address. An edge that was enrolled
# before names the address that it cannot reach, and syncs with its own key when --core names the new one.
. "$(dirname "$0")/lib.sh"

enrol() { skerry-edge enrol --data "$1" "$(at core token create --enrol "$1" --may write 2> /dev/null)"; }
is_listed() { [ "$(at core cluster status --json | jq -r '.members[0].http')" = "${URL[core]}" ]; }

core core --http-plain
must at core collection create items --policy lww
must enrol shop
edge shop
must at_edge shop sync
stop core
before=${URL[core]}
unset 'PORT[core]' 'URL[core]'
core core --http-plain

succeeds "the status has the new address" eventually is_listed
succeeds "a new edge is enrolled at the new address" enrol van
must send shop PUT items/lantern '{"price": 39}'
refuses "the edge names the old address" "$before" at_edge shop sync
stop shop
edge shop --core "${URL[core]}"
succeeds "the edge syncs with --core" at_edge shop sync
check "its write arrives" "$(at core get items lantern | jq -c .)" '{"price":39}'

stop shop
succeeds "it can be enrolled again instead" enrol shop
edge shop
succeeds "then it needs no --core" at_edge shop sync
