#!/usr/bin/env bash
# An edge runs as a user of its own, and root enrols it again.
# The command must refuse, because the edge could not read the files of root at its next start.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-enrol.sh"

if ((EUID != 0)); then
    echo "skipped everything: this script needs root"
    exit
fi
core core --http-plain
must at core collection create items --policy lww

# The other user may not be able to reach the folder of the programs.
chmod 755 .
install -m 755 "$(command -v skerry-edge)" .
install -d -m 700 -o 65534 shop
service=(setpriv --reuid 65534 --regid 65534 --clear-groups ./skerry-edge)
must "${service[@]}" enrol --data shop "$(enrolment_token core shop)"

refuses "root cannot enrol the edge" "run this command as that user" enrol shop core shop
check "the folder has no file of root" "$(find shop -user root | xargs)" ""

address shop
start shop "${service[@]}" serve --data shop --http "127.0.0.1:${PORT[shop]}"
has_started_or_ended() { at_edge shop status || ! kill -0 "${PID[shop]}"; }
eventually has_started_or_ended
succeeds "the edge starts and syncs" at_edge shop sync
