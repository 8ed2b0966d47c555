#!/usr/bin/env bash
# The shared folder of the archive is not mounted: first while the node runs, then after a restart. The node stores
# nothing in the empty mount point and confirms no restore point. The archive is whole when the folder is back.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create items --policy lww
must at core backup archive "file://$WORK/archive"

mv archive elsewhere && mkdir archive
must send core PUT items/a '{}'
refuses "a running node confirms no restore point" mounted at core restore-point create first
stop core KILL
core core
must send core PUT items/b '{}'
refuses "a restarted node confirms no restore point" mounted at core restore-point create second
refuses "the archive is not reported as working" mounted at core backup archive "file://$WORK/archive"
check "the mount point stays empty" "$(ls -A archive)" ""

rm -r archive && mv elsewhere archive
succeeds "the archive catches up" at core restore-point create third
address copy
must skerry restore --from "file://$WORK/archive" --at third --data copy --copy --http "127.0.0.1:${PORT[copy]}"
core copy
check "all writes are restored" "$(get copy items/a) $(get copy items/b)" "{} {}"
