#!/usr/bin/env bash
# Somebody who may read sends a hundred pulls that wait for changes. Each frame has 600 bytes, and 12 MB when it is
# decompressed. The operator expects that the node does not keep all of that while the pulls wait.
# Needs: zstd
. "$(dirname "$0")/lib.sh"

core one
must at one collection create notes --policy lww
etag=$(send one PUT notes/a '{}' | jq -r .etag)

python3 - "$FIELD" "${PORT[one]}" "${etag%%.*}" << 'END' || give_up "the pulls were not sent"
import http.client, json, subprocess, sys, time
field, port, timeline = sys.argv[1:]
run = lambda data, *command: subprocess.run(command, input=data, capture_output=True, check=True).stdout
cbor = lambda value: run(json.dumps(value).encode(), "python3", f"{field}/cbor.py")

def frame(cursor, version):
    report = {"unsent": 0, "stranded": 0, "documents": 0, "version": version}
    pull = dict(replica="x", subscription="All", catalog=2**40, cursors=["CURSOR"], wait_ms=30_000, report=report)
    return b"\1" + run(cbor({"Pull": pull}).replace(cbor("CURSOR"), cursor), "zstd", "-c")

def post(frame):
    connection = http.client.HTTPConnection("127.0.0.1", int(port))
    connection.request("POST", "/v1/sync", frame)
    return connection

# The subscription is the digest of "All".
start = dict(timeline=f"hex:{timeline}", shard=0, subscription="hex:2f8bdc4303b3efffb9461170282c8f98", position="Start")
answer = run(post(frame(cbor(start), "1")).getresponse().read()[1:], "zstd", "-dc")
newest = answer.partition(cbor("to"))[2].partition(cbor("documents"))[0]
large, pulls = frame(newest, "a" * 12_000_000), []
for _ in range(100):
    pulls.append(post(large))
    time.sleep(0.1)
assert pulls[0].getresponse().status == 200
END
peak=$(peak_mebibytes_of one)
succeeds "the node has used less than 800 MiB ($peak MiB)" test "$peak" -lt 800
