#!/usr/bin/env bash
# A container has variables that are set but empty. They must count as unset.
# An enrolled edge that gets a token in SKERRY_TOKEN must still trust the authority of its enrolment.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-enrol.sh"

must skerry cluster cert 1=127.0.0.1 --out authority
core core --http-cert authority/node-1.pem --http-key authority/node-1-key.pem
must at core collection create items --policy lww
token=$(enrolment_token core shop --ca authority/ca.pem)

# syncs_with FACT VARIABLE=VALUE
syncs_with() {
    local -x "$2"
    edge shop
    succeeds "$1" at_edge shop sync
    stop shop
}
syncs_with "the edge enrols itself at its first start" "SKERRY_ENROL=$token"
syncs_with "the used enrolment token does no harm" "SKERRY_ENROL=$token"
syncs_with "an empty SKERRY_TOKEN does not hide the key" SKERRY_TOKEN=

# The name belongs to the key, so the core refuses the token. To hear that, the edge must trust the core's certificate.
SKERRY_TOKEN=$(at core token create operator --may admin) edge shop
refuses "a token does not hide the authority" "cannot send requests for shop" at_edge shop sync
stop shop

address plain
SKERRY_ENROL='' start plain skerry-edge serve --data plain --http "127.0.0.1:${PORT[plain]}" \
    --replica plain --core http://127.0.0.1:1
has_started_or_ended() { at_edge plain status || ! kill -0 "${PID[plain]}"; }
eventually has_started_or_ended
succeeds "an edge without enrolment starts with an empty SKERRY_ENROL" kill -0 "${PID[plain]}"

echo 'member = ["1=127.0.0.1:7400", "2=127.0.0.1:7402", "3=127.0.0.1:7403"]' > skerry.toml
settings=$(SKERRY_MEMBER='' skerry serve --config skerry.toml --bootstrap --check 2>&1)
succeeds "an empty SKERRY_MEMBER does not hide the members in the file" grep -q 3=127.0.0.1:7403 <<< "$settings"
