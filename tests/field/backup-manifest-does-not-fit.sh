#!/usr/bin/env bash
# A store serves the manifest of a base backup with no shards, or with the rows of another cluster that uses the same
# store. A restore must refuse it with a sentence. It must neither crash nor restore the other cluster's documents.
. "$(dirname "$0")/lib.sh"

for name in one other; do
    core $name
    must at $name collection create items --policy lww
    must at $name put items owner "{\"cluster\": \"$name\"}"
    must at $name backup create --to "file://$PWD/backups-$name"
    stop $name
done
cluster=$(ls backups-one)
manifest=$(echo backups-one/*/*/base/*/manifest)
cp "$manifest" original
cp -r backups-other/* backups-one/
restore() { skerry restore --from "file://$PWD/backups-one" --cluster "$cluster" --at end --data "$1" --copy; }

jq -c '.shards = []' original > "$manifest"
refuses "a manifest without shards is refused" '^error: .*no complete base backup' restore empty
jq -c '.shards[0].shard = 5' original > "$manifest"
refuses "a manifest with a wrong shard is refused" '^error: .*no complete base backup' restore wrong
cp backups-other/*/*/base/*/manifest "$manifest"
refuses "the manifest of another cluster is refused" '^error: .*no complete base backup' restore swapped
