#!/usr/bin/env bash
# Documents and forms of the console consist of tiny objects, which take a hundred times their length in memory. The
# operator expects that many of them at once take little more memory than a few.
. "$(dirname "$0")/lib.sh"

python3 - << 'END'
import json
items = ",".join(['{"":0}'] * 145_000)
with open("documents", "w") as documents:
    for key in range(16):
        print('{"key":"%d","value":{"a":[%s]}}' % (key, items), file=documents)
json.dump({"patch": '{"a":[%s]}' % items}, open("form", "w"))
END

core one --http-plain
must at one collection create notes --policy strict
watcher=$(at one --json token create watcher --may monitor | jq -r .secret)
forms=()
for _ in {1..8}; do
    curl -s -m 60 -o /dev/null -H "authorization: Bearer $watcher" --data-binary @form \
        "${URL[one]}/console/action?do=preview&collection=notes&key=a" &
    forms+=($!)
done
wait "${forms[@]}"
peak=$(peak_mebibytes_of one)
succeeds "after eight forms, the node has used less than 500 MiB ($peak MiB)" test "$peak" -lt 500

peak=$(peak_mebibytes skerry --url unix:one/admin.sock import notes documents 2> import.log)
succeeds "all documents are imported" grep -q 'imported 16 documents' import.log
succeeds "the command has used less than 700 MiB ($peak MiB)" test "$peak" -lt 700
peak=$(peak_mebibytes_of one)
succeeds "the node has used less than 1,300 MiB ($peak MiB)" test "$peak" -lt 1300
