#!/usr/bin/env bash
# A cluster that asks for tokens loses its quorum, and the remaining node restarts. Monitoring can still read the
# metrics and the status with its token, and sees that the shard has no leader.
. "$(dirname "$0")/lib.sh"

core first --http-plain
address second
node second --http-plain --node-id 2 --member "2=127.0.0.1:${PORT[second]}" --member "1=127.0.0.1:${PORT[first]}"
must at first cluster add 2 --http "${URL[second]}" --node "127.0.0.1:$((PORT[second] + 1000))"
at first token create prometheus --may monitor > token || give_up "no token"

# Prometheus waits 10 seconds by default.
scrape() { curl -fsS -m 10 -H "authorization: Bearer $(< token)" "${URL[first]}/metrics"; }
shows_no_leader() { scrape | grep '^skerry_raft_leads{.*} 0'; }
look() {
    succeeds "$1: the metrics show no leader" eventually shows_no_leader
    check "$1: the node is alive" "$(status "${URL[first]}/healthz")" 200
    check "$1: the node is not ready" "$(status "${URL[first]}/readyz")" 503
    check "$1: a stranger gets no metrics" "$(status "${URL[first]}/metrics")" 401
    succeeds "$1: the status can be read" skerry --url "${URL[first]}" --token @token cluster status
}
eventually scrape || give_up "no metrics"
stop second KILL
look "without a quorum"
stop first KILL
node first --http-plain
look "after a restart"
