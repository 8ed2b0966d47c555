#!/usr/bin/env bash
# The edge `shop` is enrolled. Its copies and replacements write under names such as `shop.7f3a`. Somebody who has a
# token, but not the key of the edge, must not be able to write under such a name.
. "$(dirname "$0")/lib.sh"

core one --http-plain
must at one collection create prices --policy lww
must skerry-edge enrol --data shop "$(at one token create --enrol shop --may write:prices --core "${URL[one]}")"
at one token create stranger --may write:prices > token
edge stranger --replica shop.7f3a --core "${URL[one]}" --token @token

is_refused() { at_edge stranger status | grep -q 'cannot send requests for'; }
is_decided() { is_refused || { send stranger PUT prices/rope '{"price": 0}' && at one get prices rope; }; }
eventually is_decided || give_up "the edge does not reach the core"
refuses "the core has no write of the stranger" . at one history prices rope
