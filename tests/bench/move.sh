#!/usr/bin/env bash
# Measures what two writers and two readers notice of shards that move, and prints one table for each question:
#   1. their longest put and get on the very shard that moves, beside those while it stays; how fast it moves, beside
#      `shardctl load --ingest=never` of the same rows; the most memory of any server
#   2. the 99th percentile of operations on other shards while a large one moves, beside that at rest
#   3. the longest put and get while a third group joins two that have 256 shards
#
# All the while a shard of another cluster, on the same cores and disk, gets 50 puts a second and stays where it is. Its
# longest wait, the column 'aside', is what the machine does to everybody in that time.
#
#   tests/bench/move.sh [MIB ...]   sizes of the shard in 1.; default 1 100 1024 (all of it: 20 to 35 minutes)
#
# The environment that counts is described in servers.sh; SHARDKV_BENCH_LIMITS (default 'none max') has a move of each
# size for each of these `shardctl moves limit`, SHARDKV_BENCH_BESIDE_MIB (default 256; 0: without 2.) is the shard that
# moves in 2., SHARDKV_BENCH_JOIN_MIB (default 2048; 0: without 3.) what the two groups have in 3.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
case "${1:-}" in
-h | --help)
    sed -n '2,15s/^# \{0,1\}//p' "$0"
    exit 0
    ;;
esac
sizes=("$@")
[ $# -gt 0 ] || sizes=(1 100 1024)
limits=${SHARDKV_BENCH_LIMITS:-none max}
join_mib=${SHARDKV_BENCH_JOIN_MIB:-2048}
beside_mib=${SHARDKV_BENCH_BESIDE_MIB:-256}

. "$root/tests/bench/servers.sh"

value=1000 # as move_rows.py
row=1024
rest_span=10s

start_anew() { # groups shards
    stop_all
    rm -rf "$dir"/kv-*
    kv_groups=$1 kv_shards=$2
    kv_start
    until_ready kv_ready
}

start_aside() {
    local dir=$dir/aside kv_groups=1 kv_shards=1 SHARDKV_CONTROLLERS
    local -A pids=() kv_address=()
    mkdir "$dir"
    kv_start
    until_ready kv_ready
    bystanders+=("${pids[@]}")
    aside=$SHARDKV_CONTROLLERS
}

make_rows() { # MIB [SHARD SHARDS]
    "$root/tests/bench/move_rows.py" "$@" >"$dir/rows.tsv"
    sync "$dir/rows.tsv" # or the system writes it amid a measurement
}
fill() {
    make_rows "$@"
    kv_ctl load --timeout=5m "$dir/rows.tsv" >&2 || die "the rows could not be loaded"
    rm "$dir/rows.tsv"
    until_ready servers_rest
    until_ready disk_rests
}
# A virtual machine may stand still for a minute after gigabytes went through its memory.
disk_rests() { "$root/tests/bench/stalls.py" --none "$dir"; }

# bench [WORDS OF SHARDCTL]: two writers and two readers on $keys keys, while that command runs, or for $rest_span.
# It begins when the servers are done with what came before.
bench() {
    local span=(--duration="$rest_span")
    until_ready servers_rest
    [ $# -eq 0 ] || span=(--event="'$bin/shardctl' $* >&2" --event-at=1ms --until-event --duration=1h)
    local both=("$bin/shardkv-bench" --json --no-progress --no-preload --value-size=$value --warm-up=1s)
    "${both[@]}" --keys="$keys" --mix=put=50,get=50 --outstanding=4 "${span[@]}" >"$dir/result" 2>"$dir/bench.err" &
    local main=$!
    "${both[@]}" --controllers="$aside" --keys=100 --rate=50 --label=aside --event-at=1ms --until-event --duration=1h \
        --event="tail --pid=$main --sleep-interval=0.1 -f /dev/null" >"$dir/result.aside" 2>>"$dir/bench.err"
    wait $main
    cat "$dir/result.aside" >>"$dir/result"
    cat "$dir/result" >>"$raw"
}
line() { # tables.py's arguments
    "$root/tests/bench/tables.py" "$@" <"$dir/result" || die "$(tail -n 1 "$dir/bench.err")"
}

# From now on moves are looked for in the logs; then the seconds that one took until its new group served it.
begin_move() { since=$(date -u +%FT%T.%3NZ); }
move_took() { "$root/tests/bench/tables.py" served "$since" "$dir"/kv-["$1"]-*.log || die "the move failed"; }

# The most memory that a server of the groups had since the last call, in MiB.
peak_memory() {
    local name pid most=0 kib
    for name in "${!pids[@]}"; do
        case $name in kv-0-*) continue ;; esac
        pid=${pids[$name]}
        kib=$(sed -n 's/^VmHWM:[^0-9]*\([0-9]*\).*/\1/p' "/proc/$pid/status")
        echo 5 >"/proc/$pid/clear_refs"
        [ "$kib" -le "$most" ] || most=$kib
    done
    echo $((most / 1024))
}

heading() {
    printf '\n%8s %-20s %8s %7s %9s %9s %9s %7s %11s\n' MiB '' seconds MB/s 'put, ms' 'get, ms' 'aside, ms' failed 'memory, MiB'
}
other_group() { kv_ctl query --json | python3 -c 'import json, sys; print(3 - json.load(sys.stdin)["owners"][0])'; }
waits=(--wait --wait-timeout=1h)

measure_size() { # MIB
    local limit to
    start_anew 2 1 # every key is in the shard that moves
    keys=$(($1 * 1048576 / row))
    make_rows "$1"
    bench load --ingest=never --timeout=5m "'$dir/rows.tsv'"
    line move 'is loaded' "$1" "$(peak_memory)" 0
    bench
    line move stays "$1" "$(peak_memory)" 0
    for limit in $limits; do
        kv_ctl moves limit "$limit" >&2
        to=$(other_group)
        begin_move
        bench move "${waits[@]}" 0 "$to"
        line move "moves, limit $limit" "$1" "$(peak_memory)" "$(move_took "$to")"
    done
}

measure_beside() {
    local rest_span=60s # about as long as the move: the programs' own rows get into tables in both
    start_anew 2 256
    keys=100000
    "$bin/shardkv-bench" --no-progress --preload-only --keys=$keys --value-size=$value >&2
    printf '\n%-40s %9s %9s %9s %7s\n' 'other shards' 'p50, ms' 'p99, ms' 'most, ms' failed
    fill "$beside_mib" 0 256
    bench
    line beside 'at rest'
    bench move "${waits[@]}" 0 "$(other_group)"
    line beside "while one of $beside_mib MiB moves"
}

measure_join() {
    local i rest_span=150s # a disk that stalls by itself does not in every ten seconds
    start_anew 2 256
    fill "$join_mib"
    keys=$((join_mib * 1048576 / row))
    for i in $kv_ids; do take_port && kv_address[3-$i]=127.0.0.1:$port; done
    for i in $kv_ids; do kv_start_replica 3 "$i"; done
    heading
    peak_memory >/dev/null
    bench
    line move 'two groups have' "$join_mib" "$(peak_memory)" 0
    begin_move
    bench join "${waits[@]}" "3=$(kv_addresses 3)"
    line move 'a third one gets' $((join_mib / 3)) "$(peak_memory)" "$(move_took 3)"
}

start_aside
heading
for mib in "${sizes[@]}"; do measure_size "$mib"; done
[ "$beside_mib" = 0 ] || measure_beside
[ "$join_mib" = 0 ] || measure_join
