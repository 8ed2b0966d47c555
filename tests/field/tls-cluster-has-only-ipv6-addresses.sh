#!/usr/bin/env bash
# All addresses of a cluster are IPv6 addresses. Certificates, a further node, the enrolment of an edge and the link to
# the console work as they do with IPv4.
. "$(dirname "$0")/lib.sh"

grep -q '^0*1 ' /proc/net/if_inet6 || give_up "this machine has no IPv6"
must skerry cluster cert 1=::1 2=::1 --out certs
for name in node-1 node-2 shop; do address $name; done
first="[::1]:${PORT[node-1]}" second="[::1]:${PORT[node-2]}"

serve() {
    local files=certs/node-$1
    start "node-$1" skerry serve --node-id "$1" --data "node-$1" --http "[::1]:${PORT[node-$1]}" \
        --http-cert "$files.pem" --http-key "$files-key.pem" \
        --node-ca certs/ca.pem --node-cert "$files.pem" --node-key "$files-key.pem" "${@:2}"
}
serve 1 --bootstrap --shards 1
ready node-1
at node-1 token create me --may admin > token || give_up "no token"
remote() { skerry --url "https://$first" --ca certs/ca.pem --token @token "$@"; }

succeeds "a command reaches the node" remote collection create items --policy lww
serve 2 --member "2=$second" --member "1=$first"
succeeds "a second node joins" remote cluster add 2 --http "https://$second" --node "[::1]:$((PORT[node-2] + 1000))"
check "the link to the console has brackets" "$(remote console 2> /dev/null | cut -d '#' -f 1)" "https://$first/"
succeeds "an edge is enrolled" \
    skerry-edge enrol --data shop "$(remote token create --enrol shop --may write:items 2> /dev/null)"
URL[shop]="http://[::1]:${PORT[shop]}"
start shop skerry-edge serve --data shop --http "[::1]:${PORT[shop]}"
eventually at_edge shop sync || give_up "the edge does not sync"
succeeds "the edge accepts its own address as Host" send shop PUT items/lantern '{"price": 39}'
must at_edge shop sync
check "the write reaches the core" "$(remote get items lantern | jq -c .)" '{"price":39}'
