#!/usr/bin/env bash
# An operator restores a cluster into an empty volume: a mount point, a folder with lost+found, or a symbolic link.
# The restore must work as it does with a new folder.
. "$(dirname "$0")/lib.sh"

archive=file://$WORK/archive
core core
must at core collection create items --policy lww
must send core PUT items/a '{"n":1}'
must at core backup create --to "$archive"
stop core

address restored
restore=(skerry restore --from "$archive" --at end --http "127.0.0.1:${PORT[restored]}" --data)
mkdir -p mount-point formatted/lost+found target
ln -s target restored

if unshare -rm mount -t tmpfs none mount-point 2> /dev/null; then
    succeeds "a restore into a mount point works" \
        unshare -rm sh -c 'mount -t tmpfs none mount-point && "$@"' sh "${restore[@]}" mount-point
else
    echo "skipped a restore into a mount point: this system allows no mount namespace"
fi
succeeds "a restore into a folder with lost+found works" "${restore[@]}" formatted
succeeds "a restore through a symbolic link works" "${restore[@]}" restored
check "no unfinished folder is left" "$(find . -name '*.unfinished' | xargs)" ""
((FAILED)) && exit

node restored
ready restored
check "the restored node has the document" "$(get restored items/a)" '{"n":1}'
refuses "a folder with data is refused" "not empty" "${restore[@]}" formatted
