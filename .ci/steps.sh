# shellcheck shell=bash
# Runs and reports the steps of .ci/run and .ci/long, which set LAST_START_MINUTE and LAST_MINUTE.
SECONDS=0
if [ -d ../shared/data ]; then
    export SKERRY_DATA="$PWD/../shared/data"
fi
# Incremental builds help where code changes. Here they would only take time and space, as would several codegen units.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1

failed=()
left_out=()
times=()
# Measurements need an idle machine, and long-lived documents a release build. The last two add files.
skipped=(--skip measure --skip long_lived --skip make_folders --skip make_first_release)
[ -n "${SKERRY_PREVIOUS:-}" ] || skipped+=(--skip mixed_releases)
output=$(mktemp)
trap 'rm -f "$output"' EXIT

# essential NAME COMMAND…: runs a step. It fails if it has not finished at LAST_MINUTE.
essential() {
    local name=$1 began=$SECONDS left=$((LAST_MINUTE * 60 - SECONDS))
    shift
    if ((left <= 0)) || ! timeout --kill-after=20 "$left" "$@" > >(tee -a "$output") 2>&1; then
        ((SECONDS < LAST_MINUTE * 60)) || name+=" (out of time)"
        failed+=("$name")
    fi
    times+=("$(printf '%6d s  %s' $((SECONDS - began)) "$name")")
    echo "--- ${times[-1]}"
}

# further NAME COMMAND…: the same, but leaves the step out if LAST_START_MINUTE has passed.
further() {
    if ((SECONDS < LAST_START_MINUTE * 60)); then
        essential "$@"
    else
        left_out+=("$1")
    fi
}

# debian PACKAGE…: installs packages of Debian.
debian() {
    apt-get update -qq && apt-get install -y -qq --no-install-recommends "$@"
}

# pypi PACKAGE…: the same for PyPI.
pypi() {
    pip install --quiet --break-system-packages "$@"
}

# conda PROGRAM [PACKAGE]: installs a program from conda-forge into /opt/PROGRAM/bin, unless it is on the PATH.
conda() {
    command -v "$1" || micromamba create --yes --quiet --prefix "/opt/$1" --channel conda-forge "${2:-$1}"
}

# report: repeats the failed tests and the times, because a viewer may keep only the end of a long output. Fails if a step has failed.
report() {
    sed -n '/^failures:$/,/^test result/p' "$output" | cut -c1-400 | tail -n 120
    printf '%s\n' "${times[@]}" "$(printf '%6d s  in all' "$SECONDS")"
    echo "skipped tests: ${skipped[*]}"
    printf 'left out: %s\n' "${left_out[@]:-nothing}"
    printf 'failed: %s\n' "${failed[@]:-nothing}"
    ((${#failed[@]} == 0))
}
