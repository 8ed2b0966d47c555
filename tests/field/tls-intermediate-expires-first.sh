#!/usr/bin/env bash
# The intermediate certificate of a node expires long before the node's own certificate.
# The metric must show the earlier date, and a chain with an expired intermediate must not replace a valid one.
# Needs: faketime
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-tls.sh"

must skerry cluster cert 1=127.0.0.1 --out authority
chain valid 3
FROM='10 days ago' chain expired 3
use valid
core core --http-cert current/node-1.pem --http-key current/node-1-key.pem
token=$(at core token create operator --may admin)
connect() { SKERRY_TOKEN=$token skerry --url "https://127.0.0.1:${PORT[core]}" --ca authority/ca.pem collection list; }
must connect

check "the metric shows the days of the intermediate" "$(days_left core)" 3
renew core expired
succeeds "clients connect after a renewal with an expired intermediate" connect
