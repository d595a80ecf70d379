#!/usr/bin/env bash
# Builds shardkv and runs a cluster on this machine.
#
#   deploy/quickstart.sh [start]   install missing packages, build, start a cluster of nodes on loopback, and run the
#                                  demo. Later starts keep the data and verify it
#   deploy/quickstart.sh stop      stop all servers and keep the data
#   deploy/quickstart.sh status    show the cluster's status
#   deploy/quickstart.sh clean     stop all servers, and delete data and logs
#
# The demo starts three nodes and loads this machine's package database. While a client writes, it adds a fourth node,
# kills another and waits for the repair. It verifies that no write was lost or duplicated. The cluster keeps running
# afterwards, without TLS. The first node runs gateways for Redis and etcd clients.
#
# Environment: SHARDKV_QUICKSTART_DIR (default var/quickstart), SHARDKV_QUICKSTART_PORT (first port, default 7000),
# SHARDKV_QUICKSTART_REDIS_PORT and SHARDKV_QUICKSTART_ETCD_PORT (default 6379 and 2379; if in use, the next free port),
# SHARDKV_QUICKSTART_BUILD (a finished build directory to use instead of building).
set -euo pipefail

root=$(cd "$(dirname "$0")/.." && pwd)
dir=${SHARDKV_QUICKSTART_DIR:-$root/var/quickstart}
# Later commands find the cluster where it was started.
port=${SHARDKV_QUICKSTART_PORT:-$(cat "$dir/port" 2>/dev/null || echo 7000)}
build=${SHARDKV_QUICKSTART_BUILD:-$root/build/release}
bin=$build/bin
data=$root/deploy/quickstart_data.py
cluster=quickstart
started_at=$(date +%s)

say() { printf '\n== %s\n' "$*"; }
note() { printf '   %s\n' "$*"; }
die() {
    printf 'quickstart: %s\n' "$*" >&2
    exit 1
}

# Node N plays a machine with the address 127.0.0.N.
node_address() { echo "127.0.0.$1:$((port + 1))"; }

# A data directory with explicit groups keeps them. Replica i of a group listens on port + 100 * group + i, and group 0
# are the controllers.
has_explicit_groups() { [ -d "$dir/data/g0-1" ]; }
address() { echo "127.0.0.1:$((port + 100 * $1 + $2))"; }
addresses() { echo "$(address "$1" 1),$(address "$1" 2),$(address "$1" 3)"; }
peers() { echo "1=$(address "$1" 1),2=$(address "$1" 2),3=$(address "$1" 3)"; }

# The user's settings and profile belong to other clusters.
unset SHARDKV_TLS_CA SHARDKV_TLS_CERT SHARDKV_TLS_KEY SHARDKV_JOIN SHARDKV_JOIN_TOKEN SHARDKV_METRICS SHARDKV_WEB
unset SHARDKV_REDIS_LISTEN SHARDKV_REDIS_METRICS SHARDKV_ETCD_LISTEN SHARDKV_ETCD_METRICS
export SHARDKV_CONTROLLERS SHARDKV_CLUSTER=$cluster SHARDKV_PROFILE=$dir/profile
if has_explicit_groups; then
    SHARDKV_CONTROLLERS=$(addresses 0)
else
    SHARDKV_CONTROLLERS=$(node_address 1),$(node_address 2),$(node_address 3)
fi
ctl() { "$bin/shardctl" "$@"; }

# ---- processes -----------------------------------------------------------------------------------------------

# A process is named nodeN, or gGROUP-ID with explicit groups.
pid_of() { cat "$dir/run/$1.pid" 2>/dev/null; }

is_running() { # name
    local pid
    pid=$(pid_of "$1") || return 1
    # The number may have gone to another program since.
    grep -qs "shardkv\|shardctrler" "/proc/$pid/comm"
}

start_process() { # name program argument...
    local name=$1 program=$2
    shift 2
    is_running "$name" && return 0
    mkdir -p "$dir/run" "$dir/log" "$dir/data"
    echo "$port" >"$dir/port"
    setsid "$bin/$program" "$@" --data "$dir/data/$name" >>"$dir/log/$name.log" 2>&1 </dev/null &
    echo $! >"$dir/run/$name.pid"
    disown # it outlives this script, which has nothing to say about its end
}

# Empty if the cluster was started without that gateway.
gateway_port() { cat "$dir/$1-port" 2>/dev/null || true; }

choose_gateway_port() { # title wanted
    local name=${1,,}
    "$data" free-port "$2" >"$dir/$name-port" || die "set SHARDKV_QUICKSTART_${1^^}_PORT to a free port"
    [ "$(gateway_port "$name")" = "$2" ] || note "port $2 is in use, so the $1 gateway listens on port $(gateway_port "$name")"
}

gateway_is_ready() { [ -z "$(gateway_port "$1")" ] || (exec 3<>"/dev/tcp/127.0.0.1/$(gateway_port "$1")"); }

start_node() { # number
    local services=()
    if [ "$1" = 1 ] && ! is_running node1; then
        choose_gateway_port Redis "${SHARDKV_QUICKSTART_REDIS_PORT:-6379}"
        choose_gateway_port etcd "${SHARDKV_QUICKSTART_ETCD_PORT:-2379}"
        services=(--web "127.0.0.1:$port" --redis-listen "127.0.0.1:$(gateway_port redis)"
            --etcd-listen "127.0.0.1:$(gateway_port etcd)")
    fi
    start_process "node$1" shardkv node --listen "$(node_address "$1")" --join "$SHARDKV_CONTROLLERS" --insecure \
        --memory 1GiB --cpu-priority 0 "${services[@]}"
}

# Waits until the command succeeds. If the process exits first, says which log to read.
wait_process() { # name command...
    local name=$1 deadline=$((SECONDS + 60))
    shift
    until "$@" >/dev/null 2>&1; do
        sleep 0.2
        is_running "$name" || die "a server exited: $(tail -n 1 "$dir/log/$name.log") (full log: $dir/log/$name.log)"
        [ $SECONDS -lt $deadline ] || die "$name is not ready after a minute; see $dir/log/$name.log"
    done
}

wait_node() { wait_process "node$1" ctl health "$(node_address "$1")"; }

# A node stops its own replicas. Explicit groups stop before their controllers.
stop_all() {
    local name pids=() pid
    while read -r name; do
        if is_running "$name"; then
            pid=$(pid_of "$name")
            kill -TERM "$pid"
            pids+=("$pid")
        fi
        rm -f "$dir/run/$name.pid"
    done < <(find "$dir/run" -name '*.pid' -printf '%f\n' 2>/dev/null | sed 's/\.pid$//' | sort -r)
    for pid in "${pids[@]}"; do
        for _ in $(seq 1 300); do
            kill -0 "$pid" 2>/dev/null || continue 2
            sleep 0.1
        done
        echo "process $pid did not stop within 30 s; killing it" >&2
        kill -KILL "$pid" 2>/dev/null || true
    done
    echo "stopped ${#pids[@]} processes"
}

# ---- set-up ----------------------------------------------------------------------------------------------------

build_all() {
    say "Install and build"
    "$root/deploy/check-toolchain.sh"
    "$root/deploy/install-packages.sh" build quickstart
    mkdir -p "$build"
    local configure=(cmake -G Ninja -S "$root" -B "$build" -DCMAKE_BUILD_TYPE=Release -DBUILD_TESTING=OFF)
    {
        # The directory of an earlier build keeps its compiler, which may be too old.
        { "${configure[@]}" || "${configure[@]}" --fresh; } && ninja -C "$build"
    } >"$build/build.log" 2>&1 || {
        tail -n 30 "$build/build.log" >&2
        die "the build failed; see $build/build.log"
    }
    note "programs are in $bin"
}

start_nodes() {
    local numbers=(1 2 3) number
    [ ! -d "$dir/data/node4" ] || numbers+=(4)
    say "Start ${#numbers[@]} nodes"
    for number in "${numbers[@]}"; do start_node "$number"; done
    if [ ! -e "$dir/initialized" ]; then
        # If another program has a node's port, init must not reach that program.
        for number in "${numbers[@]}"; do
            wait_process "node$number" grep -q "not initialized\|node.bootstraps" "$dir/log/node$number.log"
        done
        ctl init --shards 64 >"$dir/log/init.log" 2>&1 || die "cannot create the cluster: $(tail -n 1 "$dir/log/init.log")"
        touch "$dir/initialized"
    fi
    wait_process node1 ctl health
    wait_process node1 gateway_is_ready redis
    wait_process node1 gateway_is_ready etcd
    ctl node list | sed 's/^/   /'
    note "logs are in $dir/log"
}

start_explicit_groups() {
    local groups=(0 1 2) group id program
    [ ! -d "$dir/data/g3-1" ] || groups+=(3)
    say "Start 3 controllers and $((${#groups[@]} - 1)) groups of 3 replicas"
    for group in "${groups[@]}"; do
        program=(shardkv --group "$group" --controllers "$SHARDKV_CONTROLLERS")
        [ "$group" != 0 ] || program=(shardctrler --shards 64)
        for id in 1 2 3; do
            start_process "g$group-$id" "${program[@]}" --cluster $cluster --id $id \
                --listen "$(address "$group" $id)" --peers "$(peers "$group")"
        done
    done
    for group in "${groups[@]}"; do
        for id in 1 2 3; do wait_process "g$group-$id" ctl health "$(address "$group" $id)"; done
    done
    PATH=$bin:$PATH "$root/deploy/join-once.sh" "1=$(addresses 1)" "2=$(addresses 2)" >"$dir/log/join.log" 2>&1 ||
        die "cannot add the groups: $(tail -n 1 "$dir/log/join.log")"
    note "$dir holds a cluster with explicit groups; to get nodes, delete it with 'deploy/quickstart.sh clean'"
}

# ---- the tour ---------------------------------------------------------------------------------------------------

checksum() { sha256sum | cut -d' ' -f1; }

# The packages in the cluster, in the order and form of packages.wanted.
read_packages() { ctl export --prefix package/ 2>"$dir/log/export.log" | "$data" normal package/; }

verify_packages() {
    local want got
    want=$(checksum <"$dir/packages.wanted")
    read_packages >"$dir/packages.read"
    got=$(checksum <"$dir/packages.read")
    [ "$want" = "$got" ] || die "the records read back differ from those loaded; run: diff $dir/packages.wanted $dir/packages.read"
    note "$(wc -l <"$dir/packages.read") records read back; their SHA-256 checksum matches (${got:0:16}...)"
}

load_packages() {
    say "Load the package database of this machine and read it back"
    "$data" packages >"$dir/packages.jsonl"
    "$data" normal package/ <"$dir/packages.jsonl" >"$dir/packages.wanted"
    ctl load "$dir/packages.jsonl" 2>&1 | sed 's/^/   /'
    verify_packages
}

# One program for all appends, so that what it waits for is the cluster.
writer() {
    SHARDKV_LIBRARY=$build/lib/libshardkv.so "$data" writer "$dir/writer.stop" >"$dir/writer.acknowledged" 2>"$dir/log/writer.log"
}

# Until the writer has done so many more.
wait_appends() {
    local from
    from=$(wc -l <"$dir/writer.acknowledged")
    for _ in $(seq 300); do
        [ $(($(wc -l <"$dir/writer.acknowledged") - from)) -ge "$1" ] && return
        sleep 0.1
    done
    die "the writer makes no progress; see $dir/log/writer.log"
}

verify_writer() {
    local k values=()
    for k in 0 1 2 3 4 5 6 7; do
        ctl get "quickstart/writer-$k" >"$dir/writer.$k"
        values+=("$dir/writer.$k")
    done
    "$data" appends "$dir/writer.acknowledged" "${values[@]}" || die "appends were lost, duplicated or reordered"
}

start_writer() {
    local k
    for k in 0 1 2 3 4 5 6 7; do ctl put "quickstart/writer-$k" "" >/dev/null; done
    rm -f "$dir/writer.stop"
    : >"$dir/writer.acknowledged"
    trap 'touch "$dir/writer.stop" 2>/dev/null || true' EXIT # also when interrupted: it would go on for ever
    writer &
    writer_pid=$!
    wait_appends 40
}

stop_writer() {
    wait_appends 40
    touch "$dir/writer.stop"
    wait "$writer_pid" || die "the writer failed: $(tail -n 1 "$dir/log/writer.log")"
    verify_writer
    note "the slowest append took $(tail -n 1 "$dir/log/writer.log") ms"
    verify_packages
}

# Waits until so many nodes are up, and the cluster has nothing left to move.
settle() { # count
    local deadline=$((SECONDS + 300))
    until ctl node list --json | "$data" settled "$1"; do
        [ $SECONDS -lt $deadline ] || die "the cluster has not settled after 5 minutes; see 'deploy/quickstart.sh status'"
        sleep 0.3
    done
    ctl node list | sed 's/^/   /'
}

add_node() {
    say "Scale out: add a fourth node while a client appends"
    start_writer
    start_node 4
    wait_node 4
    settle 4
    ctl status --json | "$data" shards
    stop_writer
}

kill_node() {
    local pid replicas
    say "Test failover and repair: kill node 3 and its replicas while a client appends"
    ctl node set --repair-after 3s >/dev/null
    start_writer
    pid=$(pid_of node3)
    mapfile -t replicas < <(grep -ls "^PPid:.$pid$" /proc/[0-9]*/status | cut -d/ -f3)
    kill -KILL "$pid" "${replicas[@]}"
    note "the other replicas elect leaders; after 3 s, the cluster re-creates the lost replicas on the other nodes"
    settle 3
    stop_writer
    ctl node set --repair-after 5m >/dev/null

    say "Restart node 3, which gets its share of the replicas again"
    start_node 3
    settle 4
    verify_packages
}

tour() {
    load_packages
    add_node
    kill_node
    touch "$dir/toured"
}

farewell() {
    say "The cluster is up (this took $(($(date +%s) - started_at)) s)"
    local last="shardctl node list" page=" The status page is at http://127.0.0.1:$port/."
    if has_explicit_groups; then
        last="shardctl leave 3 --wait" page=
    fi
    [ -z "$(gateway_port redis)" ] || last+=$'\n'"     redis-cli -p $(gateway_port redis) incr visits"
    [ -z "$(gateway_port etcd)" ] || last+=$'\n'"     etcdctl --endpoints=127.0.0.1:$(gateway_port etcd) put color blue"
    cat <<TEXT
   Try it:

     export SHARDKV_CONTROLLERS=$SHARDKV_CONTROLLERS SHARDKV_CLUSTER=$cluster
     export PATH=$bin:\$PATH
     shardctl put greeting hello
     shardctl get greeting
     shardctl get package/bash
     shardctl status
     $last

   Stop it with 'deploy/quickstart.sh stop'; its data stays in $dir.${page:+
  $page}
TEXT
}

# ---- commands ------------------------------------------------------------------------------------------------------

case "${1:-start}" in
start)
    mkdir -p "$dir"
    [ -n "${SHARDKV_QUICKSTART_BUILD:-}" ] || build_all
    if has_explicit_groups; then start_explicit_groups; else start_nodes; fi
    if [ -e "$dir/toured" ]; then
        say "Verify the data of the previous run"
        verify_packages
        verify_writer
    elif has_explicit_groups; then
        load_packages
    else
        tour
    fi
    farewell
    ;;
stop) stop_all ;;
status)
    [ -x "$bin/shardctl" ] || die "nothing is built yet; run deploy/quickstart.sh"
    ctl status
    ;;
clean)
    stop_all
    rm -rf "$dir"
    echo "deleted $dir"
    ;;
-h | --help | help) sed -n '2,/^set /p' "$0" | sed '$d; s/^# \{0,1\}//' ;;
*)
    echo "quickstart.sh: unknown command '$1'; use start, stop, status or clean" >&2
    exit 2
    ;;
esac
