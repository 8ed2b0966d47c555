#!/usr/bin/env bash
# Somebody who may write sends a field whose name is special to serde_json. Its text is JSON with such a field again, a
# hundred times over. The user expects that the core and the edge keep running, and that no field changes its meaning.
. "$(dirname "$0")/lib.sh"

python3 - > deep.json << 'END'
text = "1"
for _ in range(100):
    escaped = text.replace("\\", "\\u005c").replace('"', "\\u0022")
    text = "[" * 120 + '{"$serde_json::private::RawValue":"' + escaped + '"}' + "]" * 120
print('{"a":' + text + "}")
END
core core
must at core collection create notes --policy json
edge shop --replica shop --core "${URL[core]}"
eventually at_edge shop sync || give_up "the edge does not sync"

for server in shop core; do
    refuses "$server refuses the name" "are reserved" \
        send $server PUT notes/small '{"a":{"$serde_json::private::RawValue":"[1,2]"}}'
    refuses "$server refuses the deep document" "nests deeper" send $server PUT notes/deep @deep.json
    succeeds "$server still takes writes" send $server PUT notes/plain '{"a":1}'
done
