#!/usr/bin/env bash
# The owner of a token that may only read signs in to the console, and pushes a change as the edge `shop` with the
# session. The session must have no more rights than its token: the name stays free for the real edge.
# Needs: zstd
. "$(dirname "$0")/lib.sh"

# push TOKEN: pushes one change under the name `shop`, and prints the status.
push() {
    local bytes=hex:07070707070707070707070707070707
    # The start of the chain for this name, this incarnation and shard 0.
    local chain=hex:a614de2c363098714686da7cb9fc1fc50b76d9974bd6199a1dfe2ae015a4a158
    python3 "$FIELD/cbor.py" <<< '{"Push": {"replica": "shop", "incarnation": {"number": 1, "nonce": "'$bytes'"},
        "timeline": "hex:'"$timeline"'", "shard": 0, "first": 1, "before": "'$chain'", "secret": "'$bytes'",
        "changes": ["hex:00"]}}' | { printf '\1'; zstd -c; } > frame
    status "${URL[one]}/v1/sync" --oauth2-bearer "$1" -H 'content-type: application/vnd.skerry.sync' -T frame -X POST
}

core one --http-plain
must at one collection create prices --policy lww
timeline=$(at one put prices lantern '{}' --json | jq -r .etag | cut -d . -f 1)
reader=$(at one token create reader --may read:prices)
check "the token cannot push" "$(push "$reader")" 403

ticket=$(curl -s -X POST "${URL[one]}/v1/console/ticket" --oauth2-bearer "$reader" | jq -c '{ticket}')
session=$(curl -s "${URL[one]}/v1/console/session" -H 'content-type: application/json' -d "$ticket" | jq -r .token)
check "its session cannot push" "$(push "$session")" 403

must skerry-edge enrol --data shop "$(at one token create --enrol shop --may write:prices --core "${URL[one]}")"
edge shop
eventually send shop PUT prices/rope '{}' || give_up "the edge takes no write"
eventually at one get prices rope || give_up "the edge does not sync"
check "the real edge has its name" "$(at one history prices rope --json | jq -r .origin)" shop
