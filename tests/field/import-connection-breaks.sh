#!/usr/bin/env bash
# The other end closes the connection while an import sends a large document. A script expects an exit code other than 0.
# It expects 0 if only the reader of the command's output has gone, as `head` does.
. "$(dirname "$0")/lib.sh"

start breaker python3 -c 'import socket
server = socket.socket(socket.AF_UNIX)
server.bind("breaker.sock")
server.listen()
while True:
    with server.accept()[0] as connection:
        connection.recv(100)'
eventually test -S breaker.sock || give_up "nothing listens"
python3 -c 'print("{\"key\":\"a\",\"value\":{\"a\":\"%s\"}}" % ("x" * 900_000))' > large

# Whether the command sees a broken pipe or another error is a matter of chance.
codes=$(for _ in {1..20}; do
    skerry --url unix:breaker.sock import notes large 2> /dev/null
    echo $?
done | sort -u | xargs)
check "every import fails" "$codes" 1

core one
must at one collection create notes
must at one import notes large
at one export notes | head -c 1 > /dev/null
check "an export into a closed pipe succeeds" "${PIPESTATUS[0]}" 0
