#!/usr/bin/env bash
# A cluster was restored to an earlier moment. Somebody then names a version from the timeline that was abandoned.
# The cluster does not have that version, so it must refuse and change nothing. The archive can still restore it.
. "$(dirname "$0")/lib.sh"

archive=file://$WORK/archive
core old
must at old collection create items --policy lww
must send old PUT items/a '{"version":1}'
must at old backup archive "$archive"
must at old restore-point create early
must send old PUT items/a '{"version":2}'
headers=$(curl -sI "$(document old items/a)" | tr -d '\r')
scn=$(sed -n 's/^skerry-scn: //p' <<< "$headers")
etag=$(sed -n 's/^etag: //p' <<< "$headers")
must at old restore-point create late
stop old KILL
after_the_end=$(date -u +%FT%T.%3NZ)

address new
must skerry restore --from "$archive" --at early --data new --http "127.0.0.1:${PORT[new]}"
node new
ready new
must send new PUT items/b '{}'
must at new backup archive "$archive"

refuses "an ETag of the abandoned timeline is refused" "earlier timeline" \
    at new restore --collection items --before "$etag"
refuses "an SCN of the abandoned timeline is refused" "earlier timeline" at new restore --collection items --at "$scn"
check "the document of the new timeline stays" "$(get new items/b)" '{}'

succeeds "the archive restores that SCN" at new restore --from "$archive" --at "$scn" --collection items --into exact
check "the document is that of the abandoned timeline" "$(get new exact/a)" '{"version":2}'

advice=$(skerry restore --from "$archive" --at "$after_the_end" --data copy --copy 2>&1 | grep -oP 'use --at \K\w+')
succeeds "the advice for a time after the end of the timeline works" \
    at new restore --from "$archive" --at "$advice" --collection items --into advised
check "the advice leads to the abandoned timeline" "$(get new advised/a)" '{"version":2}'
