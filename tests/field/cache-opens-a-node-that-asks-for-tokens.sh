#!/usr/bin/env bash
# A node behind a proxy asks for tokens, also on loopback, and its node port has no certificates. Another user of the
# machine, who has no token and cannot read the data folder, starts a cache node for it. That user must get nothing.
. "$(dirname "$0")/lib.sh"

core one --http-plain
must at one collection create salaries --policy lww
must at one put salaries ann '{"salary": 100}'
check "the node asks for a token" "$(get one salaries/ann)" 401

address cache
start cache skerry serve --cache --http "127.0.0.1:${PORT[cache]}" --member "1=127.0.0.1:${PORT[one]}"
eventually grep -qE 'serving as a cache node|no member of the cluster has answered' cache.log || give_up "no cache node"
refuses "the stranger cannot read" . skerry --timeout 20 --url "${URL[cache]}" get salaries ann
refuses "the stranger cannot create a token" . skerry --timeout 20 --url "${URL[cache]}" token create back --may admin
check "the cluster has no token" "$(at one token list | grep -c back)" 0
