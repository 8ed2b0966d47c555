#!/usr/bin/env bash
# Node 3 is down, and another user of the machine listens on its port. There the user learns the id of another node's
# folder, and asks to join as that node. The cluster must not send its secret to the user.
. "$(dirname "$0")/lib.sh"

for id in 1 2 3; do
    address "n$id"
    members+=(--member "$id=127.0.0.1:${PORT[n$id]}")
done
node n1 --node-id 1 --bootstrap --shards 1 --http-plain "${members[@]}"
for id in 2 3; do node "n$id" --node-id $id --http-plain "${members[@]}"; done
for id in 1 2 3; do ready "n$id"; done
must at n3 collection create items --policy lww
stop n3 KILL

# Prints the id and the folder of the first node that calls. Both follow their names in the CBOR of its hello.
read -r id folder < <(timeout 90 python3 -c 'import socket, sys
connection, _ = socket.create_server(("127.0.0.1", int(sys.argv[1]))).accept()
hello = connection.recv(4096)
print(hello.split(b"node", 1)[1][0], hello.split(b"folder", 1)[1][1:17].hex())' $((PORT[n3] + 1000))) ||
    give_up "no node has called"

other=$((3 - id))
python3 "$FIELD/cbor.py" > hello <<< '{"protocol": 4, "node": '"$id"', "to": '$other', "clock_ms": 0, "purpose": "Join",
    "folder": "hex:'"$folder"'", "release": {"version": "0", "reads": 999}}'
exec 3<> "/dev/tcp/127.0.0.1/$((PORT[n$other] + 1000))"
{ printf '%08x' "$(wc -c < hello)" | xxd -r -p; cat hello; } >&3
timeout 60 cat <&3 > answer
succeeds "the node answers" test -s answer
check "the answer has no secret" "$(grep -ac secret answer)" 0
