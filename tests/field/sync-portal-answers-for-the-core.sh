#!/usr/bin/env bash
# A portal or a broken proxy answers in place of the core, with a web page and one status after another.
# The edge reports an error, loses nothing, and continues by itself. An edge with a second URL uses that one.
. "$(dirname "$0")/lib.sh"

has_error() { at_edge shop status --json | jq -e .error; }

core core --http-plain
must at core collection create visitors --policy counter
has_count() { [ "$(at core get visitors "$1" | jq .value)" = "$2" ]; }
address portal
start portal python3 "$FIELD/portal.py" "${PORT[portal]}" "${PORT[core]}"
eventually curl -sf "${URL[portal]}/readyz" || give_up "the portal is not ready"
must skerry-edge enrol --data shop "$(at core token create --enrol shop --may write --core "${URL[portal]}")"
must skerry-edge enrol --data van \
    "$(at core token create --enrol van --may write --core "${URL[portal]}" --core "${URL[core]}")"
edge shop
edge van
must at_edge shop sync
must at_edge van sync

count=0
for status in 200 302 400 401 403 404 413 502; do
    count=$((count + 1))
    echo $status > next && mv next answer
    must send shop POST visitors/shop/operations '{"inc": 1}'
    must send van POST visitors/van/operations '{"inc": 1}'
    succeeds "$status: the status shows an error" eventually has_error
    succeeds "$status: the second URL is used" eventually has_count van $count
    rm answer
    succeeds "$status: the edge continues by itself" eventually has_count shop $count
    must at_edge shop sync
done
check "nothing is stranded" "$(at_edge shop status --json | jq .stranded)" 0
