#!/usr/bin/env bash
# A renewed certificate is valid only from tomorrow, so other nodes refuse it today.
# The node must keep its old certificate, which is still valid.
# Needs: faketime
. "$(dirname "$0")/lib.sh"
. "$FIELD/lib-tls.sh"

certificate old 100
FROM=tomorrow sign_node early authority 200
use old
core core "${NODE_TLS[@]}"

renew core early
check "the old certificate stays in use" "$(days_left core)" 100
