#!/usr/bin/env bash
# An edge is in a network whose only way out is a forward proxy, which the usual environment variables name.
# It enrols and syncs through the proxy. A core on loopback and the edge's own socket are reached without it.
. "$(dirname "$0")/lib.sh"

with_proxy() { http_proxy=${URL[proxy]} https_proxy=${URL[proxy]} no_proxy='' NO_PROXY='' "$@"; }

core core --http-plain
must at core collection create orders --policy lww
must at core put orders first '{"item": "tea"}'
address proxy
start proxy python3 "$FIELD/portal.py" "${PORT[proxy]}" "${PORT[core]}"
eventually curl -sf "${URL[proxy]}/readyz" || give_up "the proxy is not ready"
# Only the proxy knows this name.
far=http://core.invalid
must with_proxy curl -fsS "$far/readyz"

token=$(at core token create --enrol van --may write --core "${URL[core]}")
: > requests
must with_proxy skerry-edge enrol --data van "$token"
with_proxy edge van
succeeds "an edge syncs with a core on loopback" with_proxy at_edge van sync
check "it does not use the proxy" "$(wc -l < requests)" 0

stop van
with_proxy edge van --core "$far"
succeeds "the edge syncs through the proxy" at_edge van sync
token=$(at core token create --enrol shop --may write --core "$far")
succeeds "an edge enrols through the proxy" with_proxy skerry-edge enrol --data shop "$token"
