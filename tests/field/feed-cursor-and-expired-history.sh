#!/usr/bin/env bash
# Old versions are kept for a few seconds. A consumer that was away for longer learns that it has missed a deletion. A
# consumer of a quiet collection that stayed connected goes on with its last cursor.
# Slow: takes eleven minutes, because a node deletes versions ten minutes after their time has ended.
. "$(dirname "$0")/lib.sh"

core core --history 5
feed=${URL[core]}/v1/changes
last_cursor() { jq -r '.cursor // empty' "$1.log" | tail -n 1; }
has_cursor() { [ -n "$(last_cursor "$1")" ]; }
answer() { curl -s -m 5 -o /dev/null -w '%{http_code}' "$feed?$1"; }
is_gone() { sleep 5 && [ "$(status "$(document core items/lantern)?as_of=$scn")" = 410 ]; }

must at core collection create items --policy lww
must at core collection create quiet --policy lww
must send core PUT items/lantern '{}'
scn=$(at core history items lantern --json | jq -r .scn)
start away curl -sN "$feed?collection=items"
start connected curl -sN "$feed?collection=quiet"
eventually has_cursor away || give_up "no cursor"
stop away
must at core delete items lantern
must send core PUT items/rope '{}'
PATIENCE=900 eventually is_gone || give_up "the old version stays"

start returned curl -sN "$feed?collection=items&since=$(last_cursor away)"
succeeds "the deletion is sent, or the cursor refused" eventually grep -qE '"value":null|"status":410' returned.log
is_refused() { [ "$(answer "collection=items&since=$(last_cursor away)")" = 410 ]; }
PATIENCE=700 eventually is_refused || give_up "the changes stay"

lines=$(wc -l < connected.log)
has_more() { (($(wc -l < connected.log) > lines)); }
succeeds "the connected consumer still gets cursors" eventually has_more
stop connected
check "its last cursor works" "$(answer "collection=quiet&since=$(last_cursor connected)")" 200
check "a new feed begins on the idle cluster" "$(answer "")" 200
start copy curl -sN "$feed?since=start"
succeeds "a new copy has the remaining document" eventually grep -q rope copy.log
check "it lacks the deleted one" "$(grep -c lantern copy.log)" 0
