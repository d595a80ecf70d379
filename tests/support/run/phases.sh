# shellcheck shell=bash
# Times the phases of tests/run.sh, and runs work in the background. Source it in the project's root.

PHASES=build/phases.txt
BACKGROUND_LOG=build/background.log
phase_kind=foreground
background_pid=

forget_phases() {
    mkdir -p build
    : >"$PHASES"
}

# Prints the machine's idle and total CPU time, in ticks.
cpu_ticks() {
    awk '/^cpu / { print $5 + $6, $2 + $3 + $4 + $5 + $6 + $7 + $8 + $9 }' /proc/stat
}

# phase NAME COMMAND...: runs the command, and records its duration for show_phases.
phase() {
    local began=$SECONDS status=0 idle_before total_before idle total
    read -r idle_before total_before < <(cpu_ticks)
    "${@:2}" || status=$?
    read -r idle total < <(cpu_ticks)
    printf '%6d s %6d s %4d %%  %-10s  %s\n' $began $((SECONDS - began)) \
        $((100 * (idle - idle_before) / (total - total_before + 1))) $phase_kind "$1$([ $status = 0 ] || echo ': FAILED')" >>"$PHASES"
    return $status
}

show_phases() {
    printf '%8s %8s %6s\n' start time idle
    sort --stable --numeric-sort --key=1,1 "$PHASES"
}

# start_background FUNCTION VARIABLE...: the function gets only the CPU time that other processes leave. It runs in another
# shell, which has all functions and copies of the variables. Linux shares the CPU between sessions first (autogroups), so a
# low priority needs a session of its own.
start_background() {
    setsid chrt --idle 0 bash -uo pipefail -c "
        { echo 19 >/proc/self/autogroup; } 2>/dev/null
        $(declare -f)
        $(declare -p PHASES "${@:2}")
        SECONDS=$SECONDS phase_kind=background
        $1" >"$BACKGROUND_LOG" 2>&1 </dev/null &
    background_pid=$!
    trap 'kill -- "-$background_pid" 2>/dev/null || true' EXIT
}

# Prints the function's output, and returns its status.
finish_background() {
    local status=0
    echo "== background work ($SECONDS s)"
    phase "wait for the background work" wait "$background_pid" || status=$?
    trap - EXIT
    cat "$BACKGROUND_LOG"
    return $status
}
