# shellcheck shell=bash
# Runs and reports the steps of .ci/run and .ci/long, which set LAST_START_MINUTE and LAST_MINUTE.
SECONDS=0
if [ -d ../shared/data ]; then
    export SKERRY_DATA="$PWD/../shared/data"
fi
# Incremental builds help where code changes. Here they would only take time and space.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}

failed=()
left_out=()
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
    echo "--- $name: $((SECONDS - began)) s"
}

# further NAME COMMAND…: the same, but leaves the step out if LAST_START_MINUTE has passed.
further() {
    if ((SECONDS < LAST_START_MINUTE * 60)); then
        essential "$@"
    else
        left_out+=("$1")
    fi
}

# tool TOOL NAME COMMAND…: like `further`, if the tool could be installed.
tool() {
    if command -v "$1" > /dev/null; then
        further "${@:2}"
    else
        left_out+=("$2 (no $1)")
    fi
}

# debian PACKAGE…: installs those of the packages that are available.
debian() {
    apt-get update -qq || true
    for package in "$@"; do
        apt-get install -y -qq --no-install-recommends "$package" || true
    done
}

# pypi PACKAGE…: the same for PyPI.
pypi() {
    for package in "$@"; do
        pip install --quiet --break-system-packages "$package" || true
    done
}

# report: repeats the failed tests, because a viewer may keep only the end of a long output. Fails if a step has failed.
report() {
    sed -n '/^failures:$/,/^test result/p' "$output" | cut -c1-400 | tail -n 120
    echo "skipped tests: ${skipped[*]}"
    printf 'left out: %s\n' "${left_out[@]:-nothing}"
    printf 'failed: %s\n' "${failed[@]:-nothing}"
    ((${#failed[@]} == 0))
}
