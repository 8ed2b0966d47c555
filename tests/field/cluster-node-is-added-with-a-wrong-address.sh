#!/usr/bin/env bash
# An operator mistypes the address of a new node. Writes go on, and the operator can withdraw a replacement without
# losing the old node. A node that was added with a wrong address joins once it runs.
. "$(dirname "$0")/lib.sh"

core first
must at first collection create items --policy lww
address nowhere
wrong=(--http "${URL[nowhere]}" --node "127.0.0.1:$((PORT[nowhere] + 1000))")
voters() { at first cluster status --json | jq -c '.shards[0] | [.voters, .learners]'; }
has_voters() { [ "$(voters)" = "$1" ]; }

refuses "the replacement says why it does not finish" "node 2 does not answer" \
    at first cluster replace 1 --by 2 "${wrong[@]}" --timeout 10
succeeds "writes go on" send first PUT items/lantern '{"price": 39}'
succeeds "the replacement can be withdrawn" at first cluster remove 2
check "the old node stays" "$(voters)" '[[1],[]]'

refuses "the addition says why it does not finish" "node 3 does not answer" \
    at first cluster add 3 "${wrong[@]}" --timeout 10
address third
node third --node-id 3 --member "3=127.0.0.1:${PORT[third]}" --member "1=127.0.0.1:${PORT[first]}"
succeeds "the node joins from its real address" eventually has_voters '[[1,3],[]]'
succeeds "the command with the real address succeeds" \
    eventually at first cluster add 3 --http "${URL[third]}" --node "127.0.0.1:$((PORT[third] + 1000))"
check "the new node has the document" "$(get third items/lantern)" '{"price":39}'
