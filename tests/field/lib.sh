# Helpers for the scripts in this folder. A script starts real processes, does what a user would do, and checks the outcome.
#
# SKERRY_BIN names the folder with `skerry` and `skerry-edge`. The script runs in a temporary folder, which is deleted at the
# end. Exit code: 0 if all checks held, 1 if one failed, 2 if the situation could not be set up.
set -u
FIELD=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
PATH=$(cd "${SKERRY_BIN:-$FIELD/../../target/release}" && pwd):$PATH
unset "${!SKERRY_@}"
WORK=$(mktemp -d)
cd "$WORK" || exit 2
FAILED=0
# The HTTP port, the URL and the process id of each server, by its name.
declare -A PORT URL PID

finish() {
    local status=$?
    exec 2> /dev/null
    kill -KILL $(jobs -p)
    wait
    cd / && rm -rf "$WORK"
    exit $((status == 2 ? 2 : FAILED || status))
}
trap finish EXIT

# give_up REASON: ends a script whose situation could not be set up.
give_up() {
    echo "cannot go on: $*" >&2
    tail -n 5 ./*.log >&2
    exit 2
}

# must COMMAND…: runs a step of the setup, and shows its output only if it fails.
must() {
    local output
    output=$("$@" 2>&1) || give_up "$*: $output"
}

# eventually COMMAND…: repeats a command until it succeeds, for at most PATIENCE seconds.
eventually() {
    local end=$((SECONDS + ${PATIENCE:-90}))
    until "$@" > /dev/null 2>&1; do
        ((SECONDS < end)) || return 1
        sleep 0.3
    done
}

is_listening() { (: < "/dev/tcp/127.0.0.1/$1") 2> /dev/null; }

# Prints a free port below the range of outgoing connections. The port 1,000 above it, the default node port, is free too.
free_port() {
    local port
    while port=$((10000 + RANDOM % 20000)); is_listening $port || is_listening $((port + 1000)); do :; done
    echo $port
}

# address NAME: gives a server its port and URL. It keeps them when it starts again.
address() {
    : "${PORT[$1]:=$(free_port)}" "${URL[$1]:=http://127.0.0.1:${PORT[$1]}}"
}

# start NAME COMMAND…: runs a command in the background, with its output in NAME.log.
start() {
    "${@:2}" >> "$1.log" 2>&1 &
    PID[$1]=$!
}

# stop NAME [SIGNAL]
stop() {
    kill "-${2:-TERM}" "${PID[$1]}"
    wait "${PID[$1]}" 2> /dev/null
    return 0
}

ready() {
    eventually curl -sf -m 5 --unix-socket "$1/admin.sock" http://localhost/readyz || give_up "$1 is not ready"
}

# node NAME OPTION…: starts a core node on the data folder NAME, and does not wait for it.
node() {
    address "$1"
    start "$1" skerry serve --data "$1" --http "127.0.0.1:${PORT[$1]}" "${@:2}"
}

# core NAME OPTION…: starts a cluster of one node with one shard, or starts it again.
core() {
    node "$1" --bootstrap --shards 1 "${@:2}"
    ready "$1"
}

# edge NAME OPTION…: starts an edge on the data folder NAME.
edge() {
    address "$1"
    start "$1" skerry-edge serve --data "$1" --http "127.0.0.1:${PORT[$1]}" "${@:2}"
    eventually at_edge "$1" status || give_up "$1 is not ready"
}

# at NAME ARGUMENT… and at_edge NAME ARGUMENT…: run a command as the operator of a server.
at() { skerry --url "unix:$1/admin.sock" "${@:2}"; }
at_edge() { skerry-edge --url "unix:$1/admin.sock" "${@:2}"; }

# document NAME COLLECTION/KEY: prints the URL of a document at a server.
document() { echo "${URL[$1]}/v1/collections/${2%%/*}/documents/${2#*/}"; }

# send NAME METHOD COLLECTION/KEY [BODY]: prints the answer, and fails if it is a problem.
send() {
    curl -sS -m 60 --fail-with-body -X "$2" "$(document "$1" "$3")" \
        -H 'content-type: application/json' ${4:+--data-binary "$4"}
}

# get NAME COLLECTION/KEY: prints the document on one line, or the status if it is not 200.
get() {
    curl -s -m 60 -w '\n%{http_code}' "$(document "$1" "$2")" | jq -cs 'if .[-1] == 200 then .[0] else .[-1] end'
}

status() { curl -s -m 60 -o /dev/null -w '%{http_code}' "$@"; }

# Runs a command, and prints the most memory that it has used.
peak_mebibytes() {
    python3 -c 'import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=sys.stderr)
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss // 1024)' "$@"
}

# peak_mebibytes_of NAME: prints the most memory that a server has used so far.
peak_mebibytes_of() { awk '/VmHWM/ { print int($2 / 1024) }' "/proc/${PID[$1]}/status"; }

# check FACT SEEN EXPECTED
check() {
    if [ "$2" = "$3" ]; then
        echo "held    $1"
    else
        echo "FAILED  $1: saw $2, expected $3"
        FAILED=1
    fi
}

# succeeds FACT COMMAND…
succeeds() {
    local output
    output=$("${@:2}" 2>&1) && output=success
    check "$1" "$output" success
}

# refuses FACT PATTERN COMMAND…: the command must fail with a message that matches the pattern.
refuses() {
    local output
    if output=$("${@:3}" 2>&1); then
        output="success ($output)"
    elif grep -qE -- "$2" <<< "$output"; then
        output="an error with '$2'"
    fi
    check "$1" "$output" "an error with '$2'"
}
