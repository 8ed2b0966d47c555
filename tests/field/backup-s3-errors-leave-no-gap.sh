#!/usr/bin/env bash
# An S3 server refuses uploads, then stores them but loses its answers, and the node is killed meanwhile. Afterwards the
# archive has every write. With rights only to read, it can be restored; without the right to delete, it can be
# verified.
# Needs: moto_server nginx
. "$(dirname "$0")/lib.sh"

address s3
address proxy
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test AWS_REGION=us-east-1 AWS_ALLOW_HTTP=true
export AWS_ENDPOINT=${URL[proxy]}
# The proxy makes a fault as long as the file with its name exists.
cat > nginx.conf << END
daemon off; master_process off; pid nginx.pid; error_log stderr;
events {}
http {
    access_log requests.log;
    client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi;
    uwsgi_temp_path uwsgi; scgi_temp_path scgi;
    server {
        listen 127.0.0.1:${PORT[proxy]};
        location / {
            set \$fault "";
            if (-f $WORK/refuse) { return 503; }
            if (-f $WORK/lose) { set \$fault lose; }
            if (-f $WORK/read-only) { set \$fault read-only; }
            if (-f $WORK/no-delete) { set \$fault no-delete; }
            set \$case \$fault-\$request_method;
            if (\$case ~ "^(read-only-PUT|(read-only|no-delete)-(POST|DELETE))$") { return 403; }
            if (\$case = lose-PUT) { rewrite ^ /lose last; }
            proxy_pass ${URL[s3]};
        }
        location = /lose { mirror /store; proxy_pass http://127.0.0.1:1; }
        location = /store { proxy_pass ${URL[s3]}\$request_uri; }
    }
}
END
start s3 moto_server -p "${PORT[s3]}"
start proxy nginx -p "$WORK" -c nginx.conf -e stderr
PATIENCE=300 eventually curl -sf -X PUT "${URL[proxy]}/bucket" || give_up "the S3 server does not start"
lags() { curl -s "${URL[core]}/metrics" | awk '/^skerry_archive_lag_seconds/ && $2 > 11' | grep -q .; }

core core
must at core collection create items --policy lww
must at core backup archive s3://bucket/shop
touch refuse
must send core PUT items/a '{}'
succeeds "the lag rises" eventually lags
touch lose && rm refuse
must send core PUT items/b '{}'
eventually grep -q 'PUT .*/log/.* 502 ' requests.log || give_up "no upload was tried"
must send core PUT items/c '{}'
stop core KILL
rm lose
core core
must send core PUT items/d '{}'
succeeds "the archive catches up" at core restore-point create after

touch read-only
address copy
succeeds "the right to read is enough for a restore" \
    skerry restore --from s3://bucket/shop --at after --data copy --copy --http "127.0.0.1:${PORT[copy]}"
core copy
check "all writes are restored" "$(at copy scan items --json | jq -rs 'map(.key) | join(" ")')" "a b c d"
stop copy
succeeds "the right to read is enough to verify" skerry backup verify --from s3://bucket/shop

touch no-delete && rm read-only
succeeds "an archive is verified without the right to delete" at core backup verify
refuses "deleting a restore point says that it is denied" '403|[Ff]orbidden' at core restore-point delete after
