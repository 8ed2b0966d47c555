# Helpers for scripts about epochs. They expect a core node named `core` and, for syncing, an edge named `shop`.

# header COLLECTION/KEY NAME: prints a header of a document at the core.
header() { curl -sI -m 60 "$(document core "$1")" | tr -d '\r"' | sed -n "s/^$2: //p"; }

# begin_epoch COLLECTION/KEY: rewrites a field at the core until the document begins a new epoch, and removes the field.
begin_epoch() {
    local before noise round
    before=$(header "$1" skerry-automerge-url)
    noise=$(head -c 90000 /dev/urandom | base64 -w0)
    for round in {1..60}; do
        echo "{\"noise\":\"$round$noise\"}" > noise.json
        must send core PATCH "$1" @noise.json
        if [ "$(header "$1" skerry-automerge-url)" != "$before" ]; then
            must send core PATCH "$1" '{"noise":null}'
            return
        fi
    done
    give_up "$1 has not begun a new epoch"
}

# operate NAME COLLECTION/KEY OPERATION
operate() { must send "$1" POST "$2/operations" "$3"; }

# Brings the edge up to date, and takes it offline.
disconnect() {
    must at_edge shop sync
    must at_edge shop offline
}

# Takes the edge online, and waits until it has sent or stranded all its changes.
reconnect() {
    must at_edge shop online
    eventually has_synced || give_up "the edge does not sync: $(at_edge shop status)"
}

has_synced() { at_edge shop sync && at_edge shop --json status | jq -e '.unsent == 0'; }

# Prints the number of stranded changes.
stranded() { at_edge shop --json status | jq .stranded; }
