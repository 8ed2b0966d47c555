#!/usr/bin/env bash
# An offline edge rewrites one document so often that its own backlog makes the core replace the history.
# Every list item and every word arrives once, a field from the core stays, and nothing is stranded or in conflict.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create reports --policy lww --text /diary
must send core PUT reports/van '{"diary": "Stops:", "stops": [], "driver": "Ann"}'
edge van --replica van --core "${URL[core]}"
must at_edge van sync
first_url=$(at core get reports van --automerge-url)

must at_edge van offline
must send core PATCH reports/van '{"driver": "Bo"}'
for stop in {1..45}; do
    head -c 60000 /dev/urandom | base64 -w0 > photo
    get van reports/van | jq -c --rawfile photo photo --argjson stop "$stop" \
        '.photo = $photo | .stops += [$stop] | .diary += " stop\($stop)"' > report
    must send van PUT reports/van @report
done
must at_edge van online
succeeds "the edge syncs" at_edge van sync
new_history() { [ "$(at core get reports van --automerge-url)" != "$first_url" ]; }
eventually new_history || give_up "the document has no new history"
must at_edge van sync

check "each stop is listed once" "$(get core reports/van | jq -c .stops)" "$(jq -nc '[range(1; 46)]')"
check "each word is there once" "$(get core reports/van | jq -r .diary)" "Stops: $(echo stop{1..45})"
check "the field from the core stays" "$(get core reports/van | jq -r .driver)" Bo
check "the last photo is shown" "$(get core reports/van | jq -j .photo | cksum)" "$(cksum < photo)"
check "the edge shows the same" "$(get van reports/van | cksum)" "$(get core reports/van | cksum)"
check "no conflict is open" "$(get core reports/van/conflicts | jq '.conflicts | length')" 0
check "nothing is stranded" "$(at_edge van status --json | jq .stranded)" 0
