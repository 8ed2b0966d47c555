#!/usr/bin/env bash
# The intermediate certificate in --node-cert has expired, so other nodes refuse the node.
# --check must say so, as it does when the node's own certificate has expired.
# Needs: faketime
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-tls.sh"

must skerry cluster cert 1=127.0.0.1 --out authority
FROM='10 days ago' sign_node expired-node authority 3
FROM='10 days ago' chain expired-intermediate 3

passes_check() { skerry serve --check --bootstrap --data core "${NODE_TLS[@]}" > /dev/null; }
for unfit in expired-node expired-intermediate; do
    use "$unfit"
    refuses "--check refuses the certificate $unfit" "expired" passes_check
done
