#!/usr/bin/env bash
# The file that --ca names for an enrolment token has a private key, or is too long for a token.
# The command must refuse it and leave no token behind. Otherwise every device gets the key, or cannot read the token.
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-enrol.sh"

must skerry cluster cert 1=127.0.0.1 --out authority
core core --http-cert authority/node-1.pem --http-key authority/node-1-key.pem
must at core collection create items --policy lww
cat authority/ca.pem authority/ca-key.pem > combined.pem
for _ in {1..40}; do cat authority/ca.pem; done > bundle.pem

# Does not print the token, which is long.
create() { at core token create --enrol shop --may write:items --ca "$1" > /dev/null; }
refuses "a certificate with its private key is refused" "private key" create combined.pem
refuses "a private key alone is refused" "private key" create authority/ca-key.pem
refuses "a bundle that does not fit into a token is refused" "the limit is" create bundle.pem
check "no token is left at the core" "$(at core token list 2>&1 | grep -c enrol-shop)" 0

succeeds "the certificate alone works" enrol shop core shop --ca authority/ca.pem
