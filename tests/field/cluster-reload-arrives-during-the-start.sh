#!/usr/bin/env bash
# A tool for configuration starts a service and reloads it at once. A node that waits for the other nodes and an edge
# that waits for its enrolment survive SIGHUP, and SIGTERM ends them.
. "$(dirname "$0")/lib.sh"

has_ended() { ! kill -0 "${PID[$1]}"; }
is_listening() { (: < "/dev/tcp/127.0.0.1/${PORT[$1]}"); }

for name in waiting absent shop; do address $name; done
node waiting --node-id 2 --member "2=127.0.0.1:${PORT[waiting]}" --member "1=127.0.0.1:${PORT[absent]}"
eventually is_listening waiting || give_up "the node does not listen"
kill -HUP "${PID[waiting]}"
check "a waiting node survives a reload" "$(status "${URL[waiting]}/healthz")" 200
kill -TERM "${PID[waiting]}"
succeeds "SIGTERM ends a waiting node" eventually has_ended waiting

core core --http-plain
token=$(at core token create --enrol shop --may write 2> /dev/null) || give_up "no token"
kill -STOP "${PID[core]}"
start shop env SKERRY_ENROL="$token" skerry-edge serve --data shop --http "127.0.0.1:${PORT[shop]}"
eventually is_listening shop || give_up "the edge does not listen"
kill -HUP "${PID[shop]}"
kill -CONT "${PID[core]}"
succeeds "an enrolling edge survives a reload" eventually at_edge shop sync
