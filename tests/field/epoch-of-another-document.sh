#!/usr/bin/env bash
# An offline edge changes counters, sets and a list, while others change them at the core.
# Only an unrelated document begins a new epoch. The edge's operations must still act only on what the edge has seen.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-epoch.sh"

core core
must at core plugin deploy ordered-list "$FIELD/../../plugins/prebuilt/ordered-list.wasm"
must at core collection create board --policy lww
must at core collection create votes --policy counter
must at core collection create tags --policy set
must at core collection create lists --policy plugin:ordered-list
must send core PUT board/unrelated '{"n":0}'
operate core votes/deleted '{"inc":5}'
operate core votes/recreated '{"inc":5}'
operate core tags/deleted '{"add":"a"}'
operate core tags/people '{"add":"ann"}'
operate core lists/tasks '{"insert":{"at":0,"value":"done"}}'
edge shop --replica shop --core "${URL[core]}"
disconnect

must send shop PATCH board/unrelated '{"n":1}'
must send shop DELETE votes/deleted
operate shop votes/recreated '{"inc":1}'
must send shop DELETE tags/deleted
operate shop tags/people '{"remove":"ann"}'
operate shop lists/tasks '{"remove":{"at":0}}'

operate core votes/deleted '{"inc":100}'
must send core DELETE votes/recreated
operate core votes/recreated '{"inc":1000}'
operate core tags/deleted '{"add":"b"}'
operate core tags/people '{"add":"ann"}'
operate core lists/tasks '{"insert":{"at":0,"value":"urgent"}}'
begin_epoch board/unrelated
reconnect

check "an unseen increment wins over a delete" "$(get core votes/deleted)" '{"value":105}'
check "an increment counts in a counter that was created anew" "$(get core votes/recreated)" '{"value":1001}'
check "nothing is stranded" "$(stranded)" 0
check "an unseen addition wins over a delete" "$(get core tags/deleted)" '{"items":["a","b"]}'
check "an unseen addition wins over a removal" "$(get core tags/people)" '{"items":["ann"]}'
check "the list loses the item that the edge has removed" "$(get core lists/tasks | grep -oE 'done|urgent')" urgent
check "the unrelated document has the edge's change" "$(get core board/unrelated)" '{"n":1}'
