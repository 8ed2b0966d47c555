# shellcheck shell=bash disable=SC2154 # .ci/steps.sh sets `work` and `niceness`.
# Orders the further steps of .ci/run, and remembers those that a run has left out. .ci/run sets LATE_MINUTE, and has the lanes
# `npm_package` and `checks`, and the function `finish_builds`, which waits for them.

# The names of the steps that the last run did not finish, in their order.
UNFINISHED=target/ci/unfinished
# Exists if the last run passed all steps. It names the compiler and the dependencies, because others make the cache cold.
WARM=target/ci/warm

names=()
first=()
declare -A kinds=() commands=()

# further KIND NAME COMMAND…: declares a further step of one of these kinds:
#   processes   has timeouts, so it runs in the foreground
#   npm         also runs in the foreground, and needs the npm package or the shared library
#   computes    has no timeouts, so it runs in the background
further() {
    names+=("$2")
    kinds[$2]=$1
    commands[$2]=$(printf '%q ' "${@:3}")
}

# run_further_steps: runs the declared steps. Those that the last run did not finish come first, and in the foreground.
run_further_steps() {
    local name
    is_warm=
    if inputs | cmp --silent - "$WARM"; then
        is_warm=yes
    fi
    if [ -e "$UNFINISHED" ]; then
        mapfile -t first < <(grep -xFf <(printf '%s\n' "${names[@]}") "$UNFINISHED")
    fi
    start_lane computations 19
    for name in "${first[@]}"; do
        in_foreground "$name"
    done
    for name in "${names[@]}"; do
        if [ "${kinds[$name]}" != computes ] && ! is_first "$name"; then
            in_foreground "$name"
        fi
    done
    finish_builds
    finish_lane computations
    remember
}

in_foreground() {
    # The builds are essential. On a slow machine they must get the processor before the time is over.
    if [ "${kinds[$1]}" = npm ] || ((SECONDS >= LATE_MINUTE * 60)); then
        finish_builds
    fi
    attempt "$1"
}

computations() {
    local name
    await_lane npm_package
    await_lane checks
    for name in "${names[@]}"; do
        if [ "${kinds[$name]}" = computes ] && ! is_first "$name"; then
            attempt "$name"
        fi
    done
}

# attempt NAME: runs a further step. It may stay unfinished only if the cache is cold, and the step starts late or in the background.
attempt() {
    local unfinished=failed
    if [ -z "$is_warm" ] && ((SECONDS >= LATE_MINUTE * 60 || niceness > 0)); then
        unfinished="left out"
    fi
    eval "step ${unfinished@Q} ${1@Q} ${commands[$1]}"
}

is_first() {
    local name
    for name in "${first[@]}"; do
        [ "$name" != "$1" ] || return 0
    done
    return 1
}

inputs() {
    rustc --version
    cksum Cargo.lock replicas/js/wasm/Cargo.lock
}

remember() {
    mkdir -p "${UNFINISHED%/*}"
    awk -F '\t' '$4 == "out of time" { print $2 }' "$work/results" > "$UNFINISHED"
    rm -f "$WARM"
    if [ -z "$(steps_that failed)$(steps_that "left out")" ]; then
        inputs > "$WARM"
    fi
}
