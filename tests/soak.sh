#!/usr/bin/env bash
# Runs the simulators on seeds nobody has run before, for as long as it is told: storms over a whole cluster (sim.Swarm), over
# Raft alone (raft.Swarm), and between them each other test of sim_suite in turn.
#
#   tests/soak.sh [--minutes N] [--jobs J] [--seed S] [--test NAME] [--results FILE] [--build DIR] [--no-build]
#   tests/soak.sh --mixed [--minutes N] [--seed S] [--build DIR] [--no-build] [-- FLAGS]
#   tests/soak.sh --faults [--minutes N] [--each SECONDS] [--seed S] [--test NAME] [--build DIR] [--no-build]
#
#   --minutes N      how long (10); 0.5 is half a minute
#   --jobs J         processes at a time (1)
#   --seed S         the first seed (from the time of day); job k of J begins at S + k * 10^9
#   --test NAME      only this test, as sim_suite --list names it, or raft.Swarm; may be repeated
#   --results FILE   sums of all soaks so far, as JSON (build/soak/results.json): this one is added
#   --build DIR      the build directory (build/release); --no-build takes the programs as they are
#   --table          runs nothing: prints the sums in --results as a table
#   --mixed          runs the mixed-workload test on real processes instead; FLAGS go to tests/integration/mixed/main.py
#   --faults         runs the fault tests on real processes instead, one at a time and each with a new seed. --test takes a
#                    name from fault_suite --list, CrashPoints or JoinsAndLeavesWithKills. A failure prints the command
#                    that replays it; its logs and data are kept in build/soak-failures/<test>-<seed>/
#   --each SECONDS   with --faults: how long each test injects faults (60)
#
# Every 10 seconds a line says how far it is. A seed that fails is kept in build/soak-failures/<test>-<seed>/: `command` replays
# it, `output` is what it said, `trace.gz` the end of what happened. SIGINT ends the soak like its time does. The last lines are
# the sums and how often each rare thing happened; the exit code is 1 when a seed failed or something never happened, which
# a soak of a few minutes may well end with.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"

usage() {
    sed -n '2,/^set /s/^# \{0,1\}//p' "$0"
}
refuse() {
    echo "error: $1" >&2
    usage >&2
    exit 2
}

minutes=10
jobs=1
seed=
results=build/soak/results.json
build=build/release
make=1
table=0
mixed=0
faults=0
each=60
tests=()
while [ $# -gt 0 ]; do
    case $1 in
    --minutes)
        [[ ${2:-} =~ ^[0-9]+([.][0-9]+)?$ ]] || refuse "$1 takes a number"
        minutes=$2
        shift
        ;;
    --jobs | --seed | --each)
        [[ ${2:-} =~ ^[0-9]+$ ]] || refuse "$1 takes a whole number"
        case $1 in
        --jobs) jobs=$2 ;;
        --seed) seed=$2 ;;
        --each) each=$2 ;;
        esac
        shift
        ;;
    --test | --results | --build)
        [ -n "${2:-}" ] || refuse "$1 takes a value"
        case $1 in
        --test) tests+=("$2") ;;
        --results) results=$2 ;;
        --build) build=$2 ;;
        esac
        shift
        ;;
    --no-build) make=0 ;;
    --table) table=1 ;;
    --mixed) mixed=1 ;;
    --faults) faults=1 ;;
    --)
        shift
        [ $mixed = 1 ] || refuse "flags after -- need --mixed"
        break
        ;;
    -h | --help)
        usage
        exit 0
        ;;
    *) refuse "unknown option $1" ;;
    esac
    shift
done
# Lines 'name value' of a results file; and a row a counter, in the order of the headers that define them.
results_of() {
    sed -nE 's/^ *"([a-z]+[.][A-Za-z_.]+)": ([0-9]+),?$/\1 \2/p' "$1"
}
print_table() {
    results_of "$results" | awk '
        { v[$1] = $2 }
        END {
            printf "%d soaks: %d seeds of whole clusters and %d of Raft alone, %.1f simulated hours, %d operations of clients, %d failures.\n\n",
                v["soak.runs"], v["sim.seeds"], v["raft.seeds"], (v["sim.simulated_ms"] + v["raft.simulated_ms"]) / 3600000,
                v["sim.operations"], v["soak.failed"]
            print "| counter | what | count |"; print "|---|---|---:|" }'
    sed -nE 's/^ *X\((\w+), *(true|false), *"([^"]+)"\).*/\1|\3/p' tests/sim/cluster/sometimes.h tests/sim/raft/engine/sim_counters.h |
        while IFS='|' read -r name what; do
            local counted
            counted=$(results_of "$results" | awk -v name="$name" '$1 == "sim.counter." name || $1 == "raft.counter." name { print $2 }')
            printf '| `%s` | %s | %s |\n' "$name" "$what" "${counted:-0}"
        done
}
if [ $table = 1 ]; then
    [ -e "$results" ] || refuse "there is no $results"
    print_table
    exit 0
fi

seconds=$(awk -v minutes="$minutes" 'BEGIN { printf "%d", minutes * 60 }')
[ "$seconds" -gt 0 ] && [ "$jobs" -gt 0 ] || refuse "--minutes and --jobs are more than 0"
[ $faults = 0 ] || [ "$mixed $jobs" = "0 1" ] || refuse "--faults cannot be combined with --mixed or --jobs"
[ "$each" -gt 0 ] || refuse "--each must be more than 0"
seed=${seed:-$(date +%s)000}

launcher=()
if command -v ccache >/dev/null; then
    launcher=(-DCMAKE_C_COMPILER_LAUNCHER="$PWD/tests/support/run/ccache.sh")
fi
targets=(sim_suite raft_suite)
if [ $mixed = 1 ]; then
    targets=(programs lincheck libshardkv-shared stall-server machine-faults)
elif [ $faults = 1 ]; then
    targets=(bin/{shardkv,shardctrler,shardctl,lincheck} {fault,crash_points,cluster}_suite)
fi
if [ $make = 1 ]; then
    echo "== build ($build)"
    mkdir -p "$build"
    cmake -G Ninja -S . -B "$build" "${launcher[@]}" -DCMAKE_BUILD_TYPE=Release >"$build.soak.log" 2>&1 &&
        ninja -C "$build" "${targets[@]}" >>"$build.soak.log" 2>&1 || {
        tail -n 40 "$build.soak.log" >&2
        exit 1
    }
fi
if [ $mixed = 1 ]; then
    exec tests/integration/mixed/main.py --build "$build" --minutes "$minutes" --seed "$seed" "$@"
fi

# ---- --faults ----

fault_suite_of() { # TEST
    case $1 in
    CrashPoints) echo "$build/tests/crash_points_suite" ;;
    JoinsAndLeavesWithKills) echo "$build/tests/cluster_suite" ;;
    *) echo "$build/tests/fault_suite" ;;
    esac
}

run_fault_test() { # TEST SEED
    local name=$1 dir=$root/build/soak-failures/$1-$2 code=0
    local command=(env SHARDKV_BIN_DIR="$build/bin" SHARDKV_SOURCE_DIR="$root" FAULT_SEED="$2" FAULT_SECONDS="$each"
        FAULT_MOVE_SECONDS=5-15 "$(fault_suite_of "$name")" "$name")
    echo "== $name seed $2 ($SECONDS of $seconds s)"
    rm -rf "$dir"
    mkdir -p "$dir"
    running_dir=$dir
    TMPDIR=$dir timeout --kill-after=5 $((each * 2 + 600)) "${command[@]}" >"$dir/output" 2>&1 &
    child=$!
    wait "$child" || code=$?
    child=
    case $code in
    0)
        passed[$name]=$((${passed[$name]:-0} + 1))
        grep -E '^[0-9]+ (rounds|points|joins)' "$dir/output" | tail -n 1 | tee -a "$work/totals" | sed 's/^/   /' || true
        rm -rf "$dir"
        ;;
    77)
        skipped[$name]=$(grep '^SKIP: ' "$dir/output" | tail -n 1)
        echo "   ${skipped[$name]}"
        rm -rf "$dir"
        ;;
    *)
        failed[$name]=$((${failed[$name]:-0} + 1))
        tail -n 15 "$dir/output" | sed 's/^/   | /'
        echo "${command[*]@Q}" >"$dir/command"
        printf 'FAILED %s seed %s with exit code %s: %s\n   replay: %s\n' "$name" "$2" "$code" "$dir" "${command[*]}" |
            tee -a "$work/failed"
        ;;
    esac
}

end_fault_soak() {
    if [ -n "$child" ]; then
        kill "$child" 2>/dev/null || true # timeout passes the signal on to the test and its servers
        wait "$child" || true
        rm -rf "$running_dir"
    fi
    local name
    echo "== summary after $SECONDS s"
    for name in "${tests[@]}"; do
        echo "$name: ${skipped[$name]:-${passed[$name]:-0} passed, ${failed[$name]:-0} failed}"
    done
    grep -E '^[0-9]+ rounds, ' "$work/totals" | grep -oE '[0-9]+ (rounds|done|reads|unknown|moves|kills|cuts|pauses|changes)' |
        awk '{ if (!($2 in sum)) names[++count] = $2; sum[$2] += $1 }
             END { for (i = 1; i <= count; i++) printf "%d %s%s", sum[names[i]], names[i], (i < count ? ", " : "\n") }' || true
    cat "$work/failed"
    [ ${#failed[@]} = 0 ] || exit 1
    if [ ${#passed[@]} = 0 ]; then
        echo "SKIP: no fault test ran to its end"
        exit 77
    fi
    exit 0
}

if [ $faults = 1 ]; then
    build=$(realpath -m "$build")
    [ -x "$build/tests/fault_suite" ] || refuse "there is no $build/tests/fault_suite"
    mapfile -t known < <("$build/tests/fault_suite" --list | sort -V)
    known+=(CrashPoints JoinsAndLeavesWithKills)
    [ ${#tests[@]} -gt 0 ] || tests=("${known[@]}")
    for name in "${tests[@]}"; do
        [[ " ${known[*]} " == *" $name "* ]] || refuse "no test '$name'; there are: ${known[*]}"
    done
    declare -A passed=() failed=() skipped=()
    child=
    work=$(mktemp -d)
    touch "$work/totals" "$work/failed"
    trap 'rm -rf "$work"' EXIT
    trap end_fault_soak INT TERM
    SECONDS=0
    ran=1
    while [ $ran = 1 ]; do
        ran=0
        for name in "${tests[@]}"; do
            if [ -z "${skipped[$name]:-}" ] && [ "$SECONDS" -lt "$seconds" ]; then
                run_fault_test "$name" "$seed"
                seed=$((seed + 1))
                ran=1
            fi
        done
    done
    end_fault_soak
fi

# A copy, so that whoever builds meanwhile does not change what runs.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$build/tests/sim_suite" "$build/tests/raft_suite" "$work/"

mapfile -t known < <("$work/sim_suite" --list && echo raft.Swarm)
for name in "${tests[@]}"; do
    printf '%s\n' "${known[@]}" | grep -qxF "$name" || refuse "no test '$name'; there are: ${known[*]}"
done
if [ ${#tests[@]} = 0 ]; then
    for name in "${known[@]}"; do
        case $name in
        sim.Swarm | raft.Swarm) ;;
        *) tests+=(sim.Swarm raft.Swarm sim.Swarm "$name") ;;
        esac
    done
fi

failures=build/soak-failures
mkdir -p "$failures" "$(dirname "$results")"

# ---- one job ----

batch_seeds() {
    case $1 in
    sim.Swarm) echo 20 ;;
    raft.Swarm) echo 60 ;;
    *) echo 4 ;;
    esac
}
batch_seconds=900 # a seed that goes on for ever is a failure

# What a batch summed up, as lines 'name value'.
digest() {
    case $1 in
    raft.Swarm) awk '
        /^Swarm: / { print "raft.seeds", $2; print "raft.simulated_ms", int($6 * 1000); print "raft.real_ms", int($9 * 1000)
                     print "raft.operations", $NF; next }
        /^ +[0-9]+  [a-z_]+ / { print "raft.counter." $2, $1 }' "$2" ;;
    *) awk -F'[:,]' '
        /"counters"/ { inside = 1; next }
        inside && /"[A-Z_]+": [0-9]+/ { gsub(/[ "]/, "", $1); gsub(/ /, "", $2); print "sim.counter." $1, $2; next }
        /"(seeds|operations)"/ { gsub(/[ "]/, "", $1); print "sim." $1, $2 + 0 }
        /"(simulated|real)_s"/ { gsub(/[ "]/, "", $1); sub(/_s$/, "_ms", $1); print "sim." $1, int($2 * 1000) }' "$3" ;;
    esac
}

keep_failure() { # test, output, exit code, first seed
    local failed replay
    failed=$(grep -oE -- '--seed [0-9]+' "$2" | tail -n 1 | grep -oE '[0-9]+' || true)
    if [ -z "$failed" ]; then # it ended without a word, or not at all: the seed after the last that passed
        failed=$(sed -nE 's/^PASSED .* seed ([0-9]+) .*/\1/p' "$2" | tail -n 1)
        failed=$((${failed:-$(($4 - 1))} + 1))
    fi
    local dir=$failures/$1-$failed
    mkdir -p "$dir"
    if [ "$1" = raft.Swarm ]; then
        replay="$build/tests/raft_suite --test Swarm --seed $failed"
    else
        replay="$build/tests/sim_suite --test $1 --seed $failed"
    fi
    echo "$replay" >"$dir/command"
    tail -n 200 "$2" >"$dir/output"
    echo "exit code $3" >>"$dir/output"
    (timeout 300 "$work/$(basename "${replay%% *}")" ${replay#* } --trace 2>&1 || true) | tail -n 50000 | gzip >"$dir/trace.gz"
    echo "FAILED $1 seed $failed: $dir" >>"$work/failed"
}

job() {
    local number=$1 turn=0
    local next=$((seed + number * 1000000000))
    local out=$work/out.$number json=$work/json.$number
    while [ ! -e "$work/stop" ] && [ "$(date +%s)" -lt "$until_s" ]; do
        local name=${tests[$((turn % ${#tests[@]}))]} code=0
        local count
        count=$(batch_seeds "$name")
        turn=$((turn + 1))
        rm -f "$json"
        if [ "$name" = raft.Swarm ]; then
            timeout -k 5 $batch_seconds "$work/raft_suite" --test Swarm --seed "$next" --seeds "$count" >"$out" 2>&1 &
        else
            timeout -k 5 $batch_seconds "$work/sim_suite" --test "$name" --seed "$next" --seeds "$count" --counters "$json" >"$out" 2>&1 &
        fi
        echo $! >"$work/pid.$number"
        wait $! || code=$?
        [ -e "$work/stop" ] && break
        if [ "$name" = raft.Swarm ] || [ -e "$json" ]; then
            digest "$name" "$out" "$json" >>"$work/sum.$number"
        fi
        [ $code = 0 ] || keep_failure "$name" "$out" "$code" "$next"
        next=$((next + count))
    done
}

# ---- all of them ----

summed() { # of all jobs; files of earlier sums may be given
    cat /dev/null "$work"/sum.* "$@" 2>/dev/null | awk '{ sum[$1] += $2 } END { for (name in sum) printf "%s %.0f\n", name, sum[name] }' | sort
}
failed_count() {
    if [ -e "$work/failed" ]; then wc -l <"$work/failed"; else echo 0; fi
}
one_line() {
    summed | awk -v failed="$(failed_count)" '
        { v[$1] = $2 }
        END {
            seeds = v["sim.seeds"] + v["raft.seeds"]; ms = v["sim.simulated_ms"] + v["raft.simulated_ms"]
            speed = 0
            if (v["sim.real_ms"] > 0) speed = v["sim.simulated_ms"] / v["sim.real_ms"]
            printf "%d seeds (%d of whole clusters), %.2f simulated hours, %d operations, %.0f simulated s per real s (whole clusters), %d failed\n",
                seeds, v["sim.seeds"], ms / 3600000, v["sim.operations"] + v["raft.operations"], speed, failed }'
}

began_s=$(date +%s)
until_s=$((began_s + seconds))
stopping=0
trap 'stopping=1' INT TERM
pids=()
for ((i = 0; i < jobs; i++)); do
    job "$i" &
    pids+=($!)
done
echo "== soak: ${#tests[@]} turns a round; $minutes minutes, $jobs jobs, seeds from $seed"
said_s=$began_s
while [ $stopping = 0 ] && [ "$(date +%s)" -lt "$until_s" ]; do
    sleep 1 || true
    now_s=$(date +%s)
    if [ $((now_s - said_s)) -ge 10 ]; then
        said_s=$now_s
        printf '%6d s  %s\n' $((now_s - began_s)) "$(one_line)"
    fi
done
if [ $stopping = 1 ]; then
    touch "$work/stop"
    for ((i = 0; i < jobs; i++)); do
        [ -e "$work/pid.$i" ] && kill "$(cat "$work/pid.$i")" 2>/dev/null || true
    done
fi
for pid in "${pids[@]}"; do
    while kill -0 "$pid" 2>/dev/null; do
        wait "$pid" || true
    done
done

# ---- what it came to ----

echo "== $((($(date +%s) - began_s) / 60)) minutes: $(one_line)"
earlier=$work/earlier
touch "$earlier"
[ -e "$results" ] && results_of "$results" >"$earlier"
printf 'soak.runs 1\nsoak.failed %s\nsoak.minutes %s\n' "$(failed_count)" $((($(date +%s) - began_s) / 60)) >"$work/sum.soak"
summed "$earlier" | awk 'BEGIN { print "{" } { printf "%s  \"%s\": %s", (NR > 1 ? ",\n" : ""), $1, $2 } END { print "\n}" }' >"$work/results"
mv "$work/results" "$results"
summed | awk '$1 ~ /[.]counter[.]/ { printf "  %14d  %s%s\n", $2, $1, ($2 == 0 ? "  <-- never" : "") }' | sed 's/[.]counter[.]/ /'
never=$(summed | awk '$1 ~ /[.]counter[.]/ && $2 == 0' | wc -l)
code=0
if [ -e "$work/failed" ]; then
    cat "$work/failed"
    code=1
fi
if [ "$never" -gt 0 ]; then
    echo "$never things never happened"
    code=1
fi
exit $code
