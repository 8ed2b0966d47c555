#!/usr/bin/env bash
# An import reads from a slow pipe, from a damaged UTF-16 file, and from a file with a line of two million blanks. The user
# expects that each line is written soon after it arrives, and that no line is changed or left out without an error.
. "$(dirname "$0")/lib.sh"

core one
must at one collection create notes

mkfifo slow
start import at one import notes slow
exec 3> slow
echo '{"key":"early","value":{}}' >&3
PATIENCE=20 succeeds "a line is written while the input pauses" eventually send one GET notes/early
exec 3>&-

python3 - << 'END'
open("damaged", "wb").write('\ufeff{"key":"a\ud800","value":{}}\n'.encode("utf-16le", "surrogatepass"))
open("blanks", "w").write(" " * 2_200_000 + '{"key":"b","value":{}}\n')
END
refuses "damaged UTF-16 is refused" "line 1: is not valid UTF-16" at one import notes damaged
refuses "a long line that begins with blanks is refused" "line 1: longer than" at one import notes blanks
