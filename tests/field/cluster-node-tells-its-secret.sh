#!/usr/bin/env bash
# A stranger connects to the node port and asks to join the cluster under the id of the node that answers. The node must
# not send the secret of the cluster: with it, the stranger could act as a node and sign sessions of the console.
. "$(dirname "$0")/lib.sh"

# join ID: asks node 1 to join under this id, and prints the answer.
join() {
    python3 "$FIELD/cbor.py" > hello <<< '{"protocol": 4, "node": '"$1"', "to": 1, "clock_ms": 0, "purpose": "Join",
        "folder": "hex:07070707070707070707070707070707", "release": {"version": "0", "reads": 999}}'
    exec 3<> "/dev/tcp/127.0.0.1/$((PORT[one] + 1000))"
    { printf '%08x' "$(wc -c < hello)" | xxd -r -p; cat hello; } >&3
    timeout 60 cat <&3
}

core one --http-plain
check "a stranger with a new id has to wait" "$(join 9 | grep -ac NotYet)" 1
join 1 > answer
succeeds "the node answers" test -s answer
check "the answer has no secret" "$(grep -ac secret answer)" 0
