#!/usr/bin/env bash
# Archives go to the root of a bucket, and to folders with blanks, brackets, a tilde or an umlaut in their names.
# Each can be restored, also after a tool has added an empty object for each folder.
# Needs: moto_server
. "$(dirname "$0")/lib.sh"

address s3
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_REGION=us-east-1 AWS_ALLOW_HTTP=true
export AWS_ENDPOINT=${URL[s3]}
start s3 moto_server -p "${PORT[s3]}"
PATIENCE=300 eventually curl -sf -X PUT "${URL[s3]}/whole" || give_up "the S3 server does not start"
objects() { curl -s "${URL[s3]}/$1?list-type=2" | grep -oP '(?<=<Key>)[^<]*'; }

core core
must at core collection create items --policy lww
must send core PUT items/lantern '{}'

succeeds "the root of a bucket takes a backup" at core backup create --to s3://whole
succeeds "the root of a bucket is restored" skerry backup verify --from s3://whole/

number=0
for folder in 'my shop (old)' 'zürich' 'shop[1]' '~ann'; do
    bucket=bucket-$((++number))
    must curl -sf -X PUT "${URL[s3]}/$bucket"
    must at core backup archive "s3://$bucket/$folder"
    must at core restore-point create first
    check "$folder is the name in the bucket" "$(objects $bucket | cut -d / -f 1 | sort -u)" "$folder"
    succeeds "$folder lists its restore points" at core restore-point list
    succeeds "$folder is restored" skerry restore --from "s3://$bucket/$folder" --at end --data $bucket --copy
done

must curl -sf -X PUT "${URL[s3]}/copied"
must at core backup archive s3://copied/shop
must at core restore-point create first
folders=$(objects copied | while read -r name; do
    while [[ $name == */* ]]; do name=${name%/*} && echo "$name/"; done
done | sort -u)
for folder in $folders; do must curl -sf -X PUT -H 'content-length: 0' "${URL[s3]}/copied/$folder"; done
succeeds "folder objects do not disturb a restore" skerry restore --from s3://copied/shop --at first --data copy --copy
succeeds "folder objects do not disturb a restore point" at core restore-point create second
succeeds "folder objects do not disturb pruning" at core backup prune --keep 1s
