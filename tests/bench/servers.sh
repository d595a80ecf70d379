# Servers for measurements: three controllers, groups of three replicas, all on loopback and one disk.
# Sourced by the scripts here, which set `root` before. Everything lives in $dir, a temporary directory that is gone
# when the script ends, and its processes with it. Environment: SHARDKV_BENCH_BUILD (a build directory with the programs in
# bin/; default build/release, which is built first), SHARDKV_BENCH_OUT (keeps the raw results: one JSON object a line),
# SHARDKV_BENCH_KEEP (keeps $dir of a run that failed), SHARDKV_BENCH_REPLICAS (of each group; default 3).

say() { printf '== %s %s\n' "$(date +%H:%M:%S)" "$*" >&2; }
die() {
    printf '%s: %s\n' "$(basename "$0")" "$*" >&2
    exit 1
}

build=${SHARDKV_BENCH_BUILD:-$root/build/release}
if [ -z "${SHARDKV_BENCH_BUILD:-}" ]; then
    "$root/deploy/install-packages.sh" build test
    mkdir -p "$build"
    # The quick start makes the same directory without tests, so that is said each time.
    cmake -G Ninja -S "$root" -B "$build" -DCMAKE_BUILD_TYPE=Release -DBUILD_TESTING=ON >"$build/configure.log" 2>&1 ||
        die "cmake failed; see $build/configure.log"
    ninja -C "$build" shardkv-bench shardkv-bin shardctrler-bin shardctl-bin >&2
fi
bin=$build/bin
for program in shardkv shardctrler shardctl shardkv-bench; do
    [ -x "$bin/$program" ] || die "$bin/$program is missing; build it first"
done

dir=$(mktemp -d "${TMPDIR:-/tmp}/shardkv-bench-XXXXXX")
raw=${SHARDKV_BENCH_OUT:-$dir/raw.jsonl}
: >"$raw"
declare -A pids=()
bystanders=() # processes that outlast stop_all
elsewhere=() # directories that go with $dir
# A server ends with this script, also when that is killed. (The program takes the place of setpriv: its pid is $!.)
server=(setpriv --pdeathsig KILL)

stop_server() { # name: killed, unless it is gone already
    kill -KILL "${pids[$1]}" 2>/dev/null || true
    wait "${pids[$1]}" 2>/dev/null || true
    unset "pids[$1]"
}
stop_all() {
    local name
    for name in "${!pids[@]}"; do kill -KILL "${pids[$name]}" 2>/dev/null || true; done
    for name in "${!pids[@]}"; do wait "${pids[$name]}" 2>/dev/null || true; done
    pids=()
}
clean_up() {
    local code=$? pid
    for pid in "${bystanders[@]}"; do pids[bystander-$pid]=$pid; done
    stop_all
    if [ $code -ne 0 ] && [ -n "${SHARDKV_BENCH_KEEP:-}" ]; then
        echo "$(basename "$0"): logs and data are kept in $dir" >&2
    else
        rm -rf "$dir" "${elsewhere[@]}"
    fi
    exit $code
}
trap clean_up EXIT
trap 'exit 130' INT TERM

# The CPU time of a process, user and system together.
microseconds_of() { # pid
    local fields
    read -r fields <"/proc/$1/stat"
    read -ra fields <<<"${fields##*) }"
    echo $(((fields[11] + fields[12]) * (1000000 / $(getconf CLK_TCK))))
}
# The CPU time of all servers until now, in microseconds.
servers_cpu() {
    local name sum=0
    for name in "${!pids[@]}"; do sum=$((sum + $(microseconds_of "${pids[$name]}"))); done
    echo $sum
}
# Whether they are done with what was written: nothing is merged for a second, and no deleted table waits to be freed.
servers_rest() {
    local before pid
    before=$(servers_cpu)
    sleep 1
    [ $(($(servers_cpu) - before)) -lt 150000 ] || return 1
    for pid in "${pids[@]}"; do
        [ -z "$(find "/proc/$pid/fd" -lname '*.sst (deleted)' 2>/dev/null)" ] || return 1
    done
}

take_port() { port=$("$root/tests/support/ports.py" 1); }

# ---- shardkv -----------------------------------------------------------------------------------------------------

declare -A kv_address=()
kv_groups=1 kv_shards=64 kv_flags=() # further flags of the groups' replicas
kv_seen=() # where the servers that were started with kv_metrics=yes tell their metrics
kv_ids=$(seq "${SHARDKV_BENCH_REPLICAS:-3}")
kv_addresses() { # group: all with commas between
    local i
    for i in $kv_ids; do echo "${kv_address[$1-$i]}"; done | paste -sd,
}
kv_start_replica() { # group id
    local command extra=(--controllers "$SHARDKV_CONTROLLERS" "${kv_flags[@]}")
    [ "$1" != 0 ] || extra=(--shards "$kv_shards")
    if [ -n "${kv_metrics:-}" ]; then
        take_port
        extra+=(--metrics "127.0.0.1:$port")
        kv_seen+=("127.0.0.1:$port")
    fi
    mapfile -t command < <(python3 -B "$root/tests/support/python/servers.py" "$bin" "$1" "$2" "$dir/kv-$1-$2" "$(kv_addresses "$1")")
    "${server[@]}" "${command[@]}" --cluster "$SHARDKV_CLUSTER" --listen "${kv_address[$1-$2]}" "${extra[@]}" \
        >>"$dir/kv-$1-$2.log" 2>&1 &
    pids[kv-$1-$2]=$!
}
kv_ctl() { "$bin/shardctl" "$@"; }
kv_start() {
    local g i groups=()
    for g in $(seq 0 $kv_groups); do for i in $kv_ids; do take_port && kv_address[$g-$i]=127.0.0.1:$port; done; done
    export SHARDKV_CLUSTER=bench
    export SHARDKV_CONTROLLERS=$(kv_addresses 0)
    for g in $(seq 0 $kv_groups); do for i in $kv_ids; do kv_start_replica $g $i; done; done
    for g in $(seq $kv_groups); do groups+=("$g=$(kv_addresses "$g")"); done
    kv_ctl join --timeout=60s --wait "${groups[@]}" >&2
}
kv_leader() { # prints the id of the replica that leads group 1, or the group given
    kv_ctl status --json 2>/dev/null | "$root/tests/bench/tables.py" leader "${1:-1}"
}
kv_ready() {
    local g i
    for g in $(seq $kv_groups); do
        kv_leader "$g" >/dev/null || return 1
        for i in $kv_ids; do kv_ctl health "${kv_address[$g-$i]}" >/dev/null 2>&1 || return 1; done
    done
}

until_ready() { # function
    local deadline=$((SECONDS + 600))
    until "$1"; do
        [ $SECONDS -lt $deadline ] || die "$1: not ready after ten minutes; the logs are in $dir"
        sleep 0.2
    done
}
