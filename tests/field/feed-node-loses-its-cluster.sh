#!/usr/bin/env bash
# A client follows the change feed at a node that loses contact with the other two nodes.
# The feed must end, so that the client asks another node. It must not go on saying that nothing has changed.
. "$(dirname "$0")/lib.sh"

members=()
for id in 1 2 3; do
    address "node-$id"
    members+=(--member "$id=127.0.0.1:${PORT[node-$id]}")
done
node node-1 --node-id 1 "${members[@]}" --bootstrap --shards 1
node node-2 --node-id 2 "${members[@]}"
node node-3 --node-id 3 "${members[@]}"
for id in 1 2 3; do
    ready "node-$id"
done

start feed curl -sNv "${URL[node-1]}/v1/changes"
eventually grep -q '^< HTTP/1.1 200' feed.log || give_up "the feed does not open"
stop node-2 KILL
stop node-3 KILL

cursors() { grep -c '"cursor"' feed.log; }
feed_state() { kill -0 "${PID[feed]}" 2> /dev/null && echo open || echo ended; }
# Two cursors may still come before the node notices that it is alone. They are 15 seconds apart.
limit=$(($(cursors) + 2))
is_decided() { [ "$(feed_state)" = ended ] || (($(cursors) > limit)); }
eventually is_decided
check "the feed ends" "$(feed_state)" ended
