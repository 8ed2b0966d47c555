#!/usr/bin/env bash
# Somebody writes the control character U+009B into a document. It begins a command for a terminal, and JSON does not
# escape it. The operator expects to see it escaped on a terminal, and that a pipe still gets the same document.
. "$(dirname "$0")/lib.sh"

core core
must at core collection create notes
must send core PUT notes/a '{"text":"\u009b2J"}'

on_terminal() { python3 -c 'import pty, sys; pty.spawn(sys.argv[1:])' "$@" < /dev/null; }
shown=$(on_terminal skerry --url unix:core/admin.sock --json get notes a | tr -d '\r')
check "a terminal shows the character escaped" "$shown" '{"text":"\u009b2J"}'
exported=$(on_terminal skerry --url unix:core/admin.sock export notes | grep -o '"text":"[^"]*"')
check "an export to a terminal shows it escaped" "$exported" '"text":"\u009b2J"'
check "a pipe gets the same document" "$(at core get notes a | jq -ac)" '{"text":"\u009b2J"}'
