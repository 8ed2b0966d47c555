#!/usr/bin/env bash
# Texts are edited at an offline edge, and with ?base= at the core. Meanwhile others edit them, and a new epoch begins.
# Each late edit must land where its writer made it, and must not garble the words of others.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-epoch.sh"

core core
must at core collection create notes --policy lww --text /body
keys=(typed replaced behind removed)
for key in "${keys[@]}" based; do
    must send core PUT "notes/$key" '{"body":"Ann: tea. Bo: milk. End"}'
done
base=$(header notes/based etag)
edge shop --replica shop --core "${URL[core]}"
disconnect

# splice NAME KEY POSITION COUNT TEXT: replaces COUNT characters.
splice() { operate "$1" "notes/$2" "{\"splice\":[{\"path\":\"/body\",\"at\":$3,\"remove\":$4,\"insert\":\"$5\"}]}"; }

# type_at KEY POSITION TEXT: types at the edge, one character at a time.
type_at() {
    local index
    for ((index = 0; index < ${#3}; index++)); do
        splice shop "$1" $(($2 + index)) 0 "${3:index:1}"
    done
}

body() { get core "notes/$1" | jq -r .body; }

# Others add a similar entry before the one that the edge changes.
type_at typed 18 " and rice"
splice core typed 23 0 "!"
splice core typed 10 0 "Bob: milk and bread. "
splice shop replaced 14 4 "none"
splice core replaced 23 0 "!"
splice core replaced 10 0 "Bob: milk. "

# Others replace the word behind which the edge types.
type_at behind 8 " and rice"
splice core behind 5 3 "three dark rolls"
splice core behind 0 0 "1 "

# Both sides remove an entry, and others write a new one in its place.
splice shop removed 10 10 ""
for key in removed based; do
    splice core "$key" 10 10 ""
    splice core "$key" 10 0 "Carol: six limes. "
done

for key in "${keys[@]}" based; do
    begin_epoch "notes/$key"
done
reconnect
must send core PUT "notes/based?base=$base" '{"body":"Ann: tea. End"}'

check "typed words land in their entry" "$(body typed)" "Ann: tea. Bob: milk and bread. Bo: milk and rice. End!"
check "a word is replaced in its entry" "$(body replaced)" "Ann: tea. Bob: milk. Bo: none. End!"
check "typed words follow replaced ones" "$(body behind)" "1 Ann: three dark rolls and rice. Bo: milk. End"
check "nothing is stranded" "$(stranded)" 0

# Spaces and punctuation can be lost if both sides have replaced the same words (docs/concepts/policies.md, "History").
letters() { body "$1" | tr -cd '[:alpha:]'; }
check "a removal at the edge keeps the new words" "$(letters removed)" AnnteaCarolsixlimesEnd
check "a removal with ?base= keeps the new words" "$(letters based)" AnnteaCarolsixlimesEnd
