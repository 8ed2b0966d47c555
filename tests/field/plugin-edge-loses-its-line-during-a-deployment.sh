#!/usr/bin/env bash
# A new version of a merge policy is deployed. The line of an edge breaks while the edge downloads that version. The
# user expects to go on writing offline, with the version that the edge has.
. "$(dirname "$0")/lib.sh"
component=$FIELD/../../plugins/prebuilt/max-register.wasm

# A relay that ends as soon as the edge asks for a plugin, if the file `armed` exists.
cat > relay.py << 'END'
import os, select, socket, sys
listener, other = socket.create_server(("127.0.0.1", int(sys.argv[1]))), {}
while True:
    for source in select.select([listener, *other], [], [])[0]:
        if source is listener:
            edge, core = listener.accept()[0], socket.create_connection(("127.0.0.1", int(sys.argv[2])))
            other |= {edge: core, core: edge}
        elif source in other:
            data = source.recv(65536)
            if b"GET /v1/plugins/" in data and os.path.exists("armed"):
                os.remove("armed")
                sys.exit()
            if data:
                other[source].sendall(data)
            else:
                other.pop(other.pop(source)).close()
END
bid() { send shop POST bids/clock/operations "{\"set\": $1}"; }

core core
must at core plugin deploy max-register "$component"
must at core collection create bids --policy plugin:max-register
address line
start line python3 relay.py "${PORT[line]}" "${PORT[core]}"
edge shop --replica shop --core "${URL[line]}"
eventually at_edge shop sync || give_up "the edge does not sync"
must bid 1
must at_edge shop sync

# A custom section makes another version of the same plugin.
{ cat "$component"; printf '\0\2\1x'; } > next.wasm
touch armed
must at core plugin deploy max-register next.wasm
eventually test ! -e armed || give_up "the edge does not ask for the new version"
succeeds "the edge writes offline" bid 2

start line python3 relay.py "${PORT[line]}" "${PORT[core]}"
eventually at_edge shop sync || give_up "the edge does not sync again"
check "the core has the bid" "$(get core bids/clock | jq .value)" 2
succeeds "the edge writes with the new version" bid 3
