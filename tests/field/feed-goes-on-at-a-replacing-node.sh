#!/usr/bin/env bash
# The node of a consumer is replaced by a new one. Cursors from the old node work at the new node, also one from the
# middle of the first copy: no change is lost, and the feed does not begin again. Old versions can be read there too.
. "$(dirname "$0")/lib.sh"

changes() { jq -rs 'map(select(.key) | .key + (if .value then "" else "-deleted" end)) | sort | join(" ")' "$1.log"; }

# follow NAME NODE CURSOR: reads the feed until it has everything up to now.
follow() {
    start "$1" curl -sN "${URL[$2]}/v1/changes?resolved=1&since=$3"
    eventually grep -q resolved "$1.log" || give_up "the feed $1 does not catch up"
    stop "$1"
}

node old --bootstrap --shards 3
ready old
for name in items tools; do must at old collection create $name --policy lww; done
for name in items/a items/b items/c tools/x tools/y; do must send old PUT $name '{"version":1}'; done
scn=$(at old history items a --json | jq -r .scn)
follow first old start
in_copy=$(jq -r '.cursor // empty' first.log | head -n 1)
after_copy=$(jq -r '.cursor // empty' first.log | tail -n 1)
must send old PUT items/a '{"version":2}'
must send old PUT items/d '{}'
must at old delete tools x

address new
node new --node-id 2 --member "2=127.0.0.1:${PORT[new]}" --member "1=127.0.0.1:${PORT[old]}"
must at old cluster add 2 --http "${URL[new]}" --node "127.0.0.1:$((PORT[new] + 1000))"
ready new
must at new cluster remove 1
stop old

follow later new "$after_copy"
check "the feed has exactly the later changes" "$(changes later)" "a d x-deleted"
follow rest new "$in_copy"
check "the interrupted copy goes on" "$(changes rest)" "a d x x-deleted y"
check "an old version can be read" "$(get new "items/a?as_of=$scn")" '{"version":1}'
