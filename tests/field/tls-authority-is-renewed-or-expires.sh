#!/usr/bin/env bash
# The authority of a cluster ends before the certificates that it has signed. The metric behind the alert shows its end,
# because curl, browsers and Prometheus refuse the node from then on. An edge that was enrolled under this authority
# still syncs after two renewals of the authority.
. "$(dirname "$0")/lib.sh"

must skerry cluster cert 1=127.0.0.1 --out first
# The same authority, three days before its end. The node's certificate is renewed now, for 825 days.
must openssl x509 -in first/ca.pem -signkey first/ca-key.pem -days 3 -out aged.pem
cp aged.pem first/ca.pem
rm first/node-1*
must skerry cluster cert 1=127.0.0.1 --out first

use() { cp "$1"/{ca,node-1,node-1-key}.pem .; }
serve() {
    core core --http-cert node-1.pem --http-key node-1-key.pem \
        --node-ca ca.pem --node-cert node-1.pem --node-key node-1-key.pem
}
days_left() {
    curl -s --unix-socket core/admin.sock http://localhost/metrics | awk -v now="$(date +%s)" \
        '/^skerry_certificate_expiry_seconds/ { printf "%.0f\n", ($2 - now) / 86400 }' | sort -n | head -n 1
}
use first
serve
check "the metric shows the days that the authority has left" "$(days_left)" 3
must at core collection create items --policy lww
must skerry-edge enrol --data shop "$(at core token create --enrol shop --may write --ca ca.pem 2> /dev/null)"

must skerry cluster cert 1=127.0.0.1 --renew-authority first --out second
must skerry cluster cert 1=127.0.0.1 --renew-authority second --out third
stop core
use third
must openssl x509 -in third/ca.pem -out ca.pem
serve
edge shop
succeeds "the edge syncs after two renewals" at_edge shop sync
succeeds "curl can keep the first authority" curl -fsS --cacert first/ca.pem "https://127.0.0.1:${PORT[core]}/healthz"
check "the metric no longer shows the old authority" "$(days_left)" 825
