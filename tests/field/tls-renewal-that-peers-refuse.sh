#!/usr/bin/env bash
# A renewed certificate has another authority, is only for servers, or names another host. Other nodes would refuse it.
# So --check must fail, and a running node must keep its old certificate.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-tls.sh"

certificate old 100
certificate good 200
certificate other-host 30 core-2.example
sign_node server-only authority 40 serverAuth
must skerry cluster cert 1=127.0.0.1 --out other-authority --days 50

options=(--bootstrap --shards 1 --node-addr 0.0.0.0:8400 --member 1=127.0.0.1:7400 "${NODE_TLS[@]}")
passes_check() { skerry serve --check --data core "${options[@]}" > /dev/null; }
for unfit in other-authority server-only other-host; do
    use "$unfit"
    refuses "--check refuses the certificate $unfit" "cannot be used" passes_check
done

# A node compares the host only if its node port is not on loopback. A network namespace keeps that port private.
use old
renewals=(other-authority server-only)
if unshare -rn ip link set lo up 2> /dev/null; then
    start core unshare -rn sh -c 'ip link set lo up && exec "$@"' sh skerry serve --data core "${options[@]}"
    ready core
    renewals+=(other-host)
else
    echo "skipped the renewal other-host: this system allows no network namespace"
    core core "${NODE_TLS[@]}"
fi

for unfit in "${renewals[@]}"; do
    renew core "$unfit"
    check "the old certificate stays in use instead of $unfit" "$(days_left core)" 100
done
renew core good
check "a good renewal is taken over" "$(days_left core)" 200
