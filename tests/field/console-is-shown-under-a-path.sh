#!/usr/bin/env bash
# nginx shows a node under the path /skerry/. The console loads from there, and a ticket signs in there. Edges
# cannot use a URL with a path, so nobody gets an enrolment token with such a URL.
# Needs: nginx
. "$(dirname "$0")/lib.sh"

core core --http-plain
must at core collection create items --policy lww
must at core put items lantern '{"price": 39}'
at core token create me --may admin > token || give_up "no token"
address proxy
cat > nginx.conf << END
daemon off;
master_process off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server {
        listen 127.0.0.1:${PORT[proxy]};
        location /skerry/ {
            proxy_pass ${URL[core]}/;
            proxy_set_header Host \$http_host;
            proxy_set_header X-Forwarded-For \$remote_addr;
        }
    }
}
END
start proxy nginx -p "$PWD" -c nginx.conf -e stderr
base=${URL[proxy]}/skerry
eventually curl -fs "$base/healthz" || give_up "the proxy does not answer"

fetch() { curl -fsS -m 60 -H "authorization: Bearer $(< token)" "$base/$1"; }
for asset in $(fetch '' | grep -oE '(href|src)="[^"?#]+"' | cut -d '"' -f 2 | sort -u); do
    succeeds "$asset loads" fetch "$asset"
done
for page in overview collections edges 'document&collection=items&key=lantern'; do
    fetch "console/page?page=$page" > page.html
    check "the page $page loads" $? 0
    check "none of its links leaves the path" "$(grep -oE '(href|src|action)="/[^"]*"' page.html)" ""
done
link=$(at core console 2> /dev/null) || give_up "no link"
succeeds "a ticket signs in under the path" \
    curl -fsS "$base/v1/console/session" -H 'content-type: application/json' -d "{\"ticket\": \"${link#*ticket=}\"}"

refuses "the command makes no enrolment token with a path" "without a path" \
    at core token create --enrol shop --may write --core "$base"
# The page sends its own URL with each form.
form='{"name": "van", "rights": "write", "console": "https://example.org/skerry/"}'
action=$(fetch 'console/page?page=edges' | grep -oE 'action="[^"]*enrol[^"]*"' | cut -d '"' -f 2)
answer=$(curl -s -m 60 -H "authorization: Bearer $(< token)" "$base/$action" -d "$form")
check "nor does the console" "$(grep -oE 'https:[a-z./]*skerry|without a path' <<< "$answer")" "without a path"
