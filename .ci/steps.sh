# shellcheck shell=bash
# Runs and reports the steps of .ci/run and .ci/long, which set LAST_MINUTE. A step is a command with a name. A lane is a function
# that runs its steps in the background.
#
# Set no options of Cargo's profiles here: the steps could then reuse nothing that a developer has compiled.
SECONDS=0
if [ -d ../shared/data ]; then
    export SKERRY_DATA="$PWD/../shared/data"
fi

# Measurements need an idle machine, long-lived documents a release build, and mixed releases the previous release. The last two
# add files.
skipped=(--skip measure --skip long_lived --skip mixed_releases --skip make_folders --skip make_first_release)
niceness=0
work=$(mktemp -d)
mkdir "$work"/{groups,lanes,logs}
touch "$work/results"
trap stop_everything EXIT
trap 'exit 130' INT
trap 'exit 143' HUP TERM

# essential NAME COMMAND…: runs a step. It fails if it has not finished at LAST_MINUTE.
essential() {
    step failed "$@"
}

# step OUTCOME NAME COMMAND…: runs a step, which has this outcome if it has not finished at LAST_MINUTE.
step() {
    local unfinished=$1 name=$2 began=$SECONDS left=$((LAST_MINUTE * 60 - SECONDS)) status=124 log group
    shift 2
    log=$(mktemp "$work/logs/XXXXXX")
    if ((left > 0)); then
        echo "=== $name"
        # `timeout` starts a process group. Do not start a session: Linux shares the processor equally between sessions,
        # whatever their niceness. Bash makes background commands ignore Ctrl-C, and servers under test would inherit that.
        timeout --kill-after=20 "$left" env --default-signal=INT,QUIT nice -n "$niceness" "$@" < /dev/null >> "$log" 2>&1 &
        group=$!
        tail --follow --lines=+1 --sleep-interval=0.2 --pid="$group" "$log" &
        echo "$!" > "$work/groups/$group"
        wait "$group" && status=0 || status=$?
        kill -KILL -- "-$group" 2> /dev/null || true
        rm "$work/groups/$group"
        wait "$!" || true
    fi
    if ((status == 0)); then
        record passed "$name" $((SECONDS - began))
    elif ((SECONDS < LAST_MINUTE * 60)) || grep --quiet --text '^test .* FAILED$' "$log"; then
        # A test that has failed counts, even if its step was stopped later.
        { echo "=== the end of: $name"; tail --lines=30 "$log"; } > "$log.failed"
        record failed "$name" $((SECONDS - began))
    else
        record "$unfinished" "$name" $((SECONDS - began)) "out of time"
    fi
}

# record OUTCOME NAME [SECONDS [REASON]]: adds a line to the report. The outcome is `passed`, `failed` or `left out`.
record() {
    printf '%s\t%s\t%s\t%s\n' "$1" "$2" "${3:-0}" "${4:-}" >> "$work/results"
    printf -- '--- %d s, %s: %s%s\n' "${3:-0}" "$1" "$2" "${4:+ ($4)}"
}

# steps_that OUTCOME: prints the names of the steps with this outcome.
steps_that() {
    awk -F '\t' -v outcome="$1" '$1 == outcome { print $2 }' "$work/results"
}

# start_lane FUNCTION NICENESS: starts a lane. `finish_lane` prints its output.
start_lane() {
    local lane=$1
    (
        niceness=$2
        trap '(($? == 0)) || record failed "the lane $lane"; touch "$work/lanes/$lane.ended"' EXIT
        "$lane"
    ) > "$work/lanes/$lane.log" 2>&1 &
}

# await_lane FUNCTION: waits until a lane has ended.
await_lane() {
    until [ -e "$work/lanes/$1.ended" ]; do
        if ((SECONDS > LAST_MINUTE * 60 + 45)); then
            record failed "the lane $1" 0 "it did not end"
            return
        fi
        sleep 1
    done
}

finish_lane() {
    await_lane "$1"
    cat "$work/lanes/$1.log"
    rm "$work/lanes/$1.log"
}

stop_everything() {
    local job group
    # The lanes end first, so that they start no further step.
    for job in $(jobs -pr); do
        kill -KILL "$job" 2> /dev/null || true
    done
    # Each file is named after the process group of a running step, and contains the id of its `tail`.
    for group in "$work"/groups/[0-9]*; do
        [ ! -e "$group" ] || kill -KILL -- "-${group##*/}" "$(cat "$group")" 2> /dev/null || true
    done
    # After an interruption, the lanes still have unprinted output.
    cat "$work"/lanes/*.log 2> /dev/null || true
    rm -rf "$work"
}

# report: repeats the failures and the times, because a viewer may keep only the end of a long output. Fails if a step has failed.
report() {
    local failed left_out
    mapfile -t failed < <(steps_that failed)
    mapfile -t left_out < <(steps_that "left out")
    find "$work/logs" -name '*.failed' -exec cat {} + | cut -c1-400 | tail --lines=120
    find "$work/logs" -type f ! -name '*.failed' -exec sed -s -n '/^failures:$/,/^test result/p' {} + | cut -c1-400 | tail --lines=120
    awk -F '\t' '{ printf "%6d s  %-8s  %s%s\n", $3, $1, $2, $4 ? " (" $4 ")" : "" }' "$work/results"
    printf '%6d s  in all\n' "$SECONDS"
    echo "skipped tests: ${skipped[*]}"
    printf 'left out: %s\n' "${left_out[@]:-nothing}"
    printf 'failed: %s\n' "${failed[@]:-nothing}"
    echo "steps: $(steps_that passed | wc -l) passed, ${#failed[@]} failed, ${#left_out[@]} skipped"
    ((${#failed[@]} == 0))
}
