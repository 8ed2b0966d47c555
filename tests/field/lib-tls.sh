# Helpers for scripts about certificates. Folders have the file names of `skerry cluster cert`: an authority is ca.pem
# with ca-key.pem, and the certificate of a node is node-1.pem with node-1-key.pem. openssl makes only the certificates
# that `skerry cluster cert` cannot make.

# The options of a node that trusts the folder `authority`, and has its certificate in the folder `current`.
NODE_TLS=(--node-ca authority/ca.pem --node-cert current/node-1.pem --node-key current/node-1-key.pem)

# certificate FOLDER DAYS [HOST]: makes a usual certificate, signed by the folder `authority`.
certificate() {
    [ -d authority ] || must skerry cluster cert 1=127.0.0.1 --out authority
    mkdir "$1"
    cp authority/ca.pem authority/ca-key.pem "$1"
    must skerry cluster cert "1=${3:-127.0.0.1}" --out "$1" --days "$2"
}

# sign FOLDER/NAME ISSUER DAYS EXTENSION…: makes a certificate that is valid from the time in FROM, or else from now.
sign() {
    mkdir -p "${1%/*}"
    printf '%s\n' "${@:4}" > extensions
    must openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=${1%/*}" \
        -keyout "$1-key.pem" -out request.pem
    must ${FROM:+faketime "$FROM"} openssl x509 -req -in request.pem -CA "$2/ca.pem" -CAkey "$2/ca-key.pem" \
        -days "$3" -extfile extensions -out "$1.pem"
}

# sign_node FOLDER ISSUER DAYS [USAGE]
sign_node() {
    sign "$1/node-1" "$2" "$3" subjectAltName=IP:127.0.0.1 "extendedKeyUsage=${4:-serverAuth,clientAuth}"
}

# chain FOLDER DAYS: makes a certificate for a year, followed by its intermediate. DAYS and FROM are for the latter.
chain() {
    sign "$1-issuer/ca" authority "$2" basicConstraints=critical,CA:TRUE keyUsage=keyCertSign
    FROM='' sign_node "$1" "$1-issuer" 365
    cat "$1-issuer/ca.pem" >> "$1/node-1.pem"
}

# use FOLDER: replaces the certificate and the key in `current` in one step.
use() { ln -sfn "$1" current; }

# renew NAME FOLDER: gives a running node another certificate, and waits until it has taken or refused it.
renew() {
    local before
    before=$(reloads "$1")
    use "$2"
    kill -HUP "${PID[$1]}"
    eventually has_reloaded "$1" "$before" || give_up "$1 has not looked at the certificate in $2"
}

reloads() { grep -cE 'new certificates are in use|old ones stay in use' "$1.log"; }
has_reloaded() { (($(reloads "$1") > $2)); }

# days_left NAME: prints in how many days the certificate in use expires, according to the metrics of a node.
days_left() {
    curl -s -m 60 --unix-socket "$1/admin.sock" http://localhost/metrics |
        awk -v now="$(date +%s)" '/^skerry_certificate_expiry.*node-1/ { print int(($2 - now) / 86400 + 0.5); exit }'
}
