#!/usr/bin/env bash
# A client misspells the collection when it opens the change feed. It must get an error, not a feed that stays empty.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create items --policy lww

start feed curl -sNv "${URL[core]}/v1/changes?since=start&collection=itmes"
eventually grep -q '^< HTTP/' feed.log || give_up "the node does not answer"
check "the feed of an unknown collection is refused" "$(awk '/^< HTTP/ { print $3 }' feed.log)" 404
