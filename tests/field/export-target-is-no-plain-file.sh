#!/usr/bin/env bash
# An export goes to a private file, a symbolic link or a pipe, or into a folder where another user has prepared a link. The
# operator expects that the data arrives, stays private, and overwrites nothing else.
. "$(dirname "$0")/lib.sh"

core one
must at one collection create notes
must at one put notes a '{}'
line='{"key":"a","value":{}}'

echo precious > victim
ln -s victim shared.unfinished
must at one export notes shared
check "a link in place of the temporary file is not followed" "$(cat victim)" precious

ln -s victim planted
if chown -h nobody planted 2> /dev/null; then
    refuses "a link of another user is not followed" "another user" at one export notes planted
    check "the file behind it is unchanged" "$(cat victim)" precious
else
    echo "skipped a link of another user: only root can make one"
fi

install -m 600 /dev/null private
must at one export notes private
check "a private file stays private" "$(stat -c %a private)" 600

touch real
ln -s real link
must at one export notes link
check "the file behind a link gets the documents" "$(cat real)" "$line"

echo earlier > all
at one export notes /dev/stdout >> all 2> /dev/null
check "standard output can be appended to a file" "$(xargs -d '\n' < all)" "earlier $line"

mkfifo pipe
exec 3<> pipe
must at one export notes pipe
read -r -t 10 piped <&3
check "a pipe gets the documents" "${piped:-}" "$line"
