#!/usr/bin/env bash
# Measures what programs notice of shards that move, and prints one table for each question:
#   1. how fast a shard moves, beside `shardctl load` of the same rows, both with nobody else there; and the longest put
#      and get on it while two writers and two readers use it, beside a shard that stays; the most memory of any server
#   2. the 99th percentile of operations on other shards while a large one moves, beside that at rest
#   3. the longest put and get while a third group joins two that have 256 shards
#
#   tests/bench/move.sh [MIB ...]   sizes of the shard in 1.; default 1 100 1024 (all of it: a quarter of an hour)
#
# The environment that counts is described in servers.sh; SHARDKV_BENCH_ROUNDS (default 3) is moves of each size (from
# 1 GiB on: one), SHARDKV_BENCH_BESIDE_MIB (default 512; 0: without 2.) the shard that moves in 2.,
# SHARDKV_BENCH_JOIN_MIB (default 2048; 0: without 3.) what the two groups have in 3.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
case "${1:-}" in
-h | --help)
    sed -n '2,13s/^# \{0,1\}//p' "$0"
    exit 0
    ;;
esac
sizes=("$@")
[ $# -gt 0 ] || sizes=(1 100 1024)
rounds=${SHARDKV_BENCH_ROUNDS:-3}
join_mib=${SHARDKV_BENCH_JOIN_MIB:-2048}
beside_mib=${SHARDKV_BENCH_BESIDE_MIB:-512}

. "$root/tests/bench/servers.sh"

value=1000 # as move_rows.py
row=1024

start_anew() { # groups shards
    stop_all
    rm -rf "$dir"/kv-*
    kv_groups=$1 kv_shards=$2
    kv_start
    until_ready kv_ready
}

# fill MIB [SHARD SHARDS]: sets `filled` to the MB/s at which `shardctl load` put these rows.
fill() {
    "$root/tests/bench/move_rows.py" "$@" >"$dir/rows.tsv"
    local begun
    begun=$(date +%s%N)
    kv_ctl load --timeout=5m "$dir/rows.tsv" >&2 || die "the rows could not be loaded"
    filled=$(($1 * 1048576 * 1000 / ($(date +%s%N) - begun)))
    rm "$dir/rows.tsv"
}

# bench KEYS SECONDS [EVENT]: two writers and two readers; a result in JSON.
bench() {
    local event=()
    [ -z "${3:-}" ] || event=(--event="$3" --event-at=1s)
    "$bin/shardkv-bench" --json --no-progress --no-preload --keys="$1" --value-size=$value --mix=put=50,get=50 \
        --outstanding=4 --warm-up=1s --duration="$2s" "${event[@]}" 2>"$dir/bench.err" | tee -a "$raw"
}
line() { # tables.py's arguments
    "$root/tests/bench/tables.py" "$@" || die "$(tail -n 1 "$dir/bench.err")"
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

printf '%8s %10s %7s %9s %9s %7s %11s\n' MiB 'moved in' MB/s 'put, ms' 'get, ms' failed 'memory, MiB'
for mib in "${sizes[@]}"; do
    start_anew 2 1 # every key is in the shard that moves
    fill "$mib"
    printf '%8s %10s %7s\n' "$mib" loaded "$filled"
    home=$(kv_ctl query --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["owners"][0])')
    for _ in $(seq $((mib < 1024 ? rounds : 1))); do
        home=$((3 - home))
        begin_move
        kv_ctl move --wait --timeout=10m 0 $home >&2
        took=$(move_took $home)
        printf '%8s %8s s %7s  with nobody else there\n' "$mib" "$took" \
            "$(python3 -c "print(round($mib * 1.048576 / $took))")"
    done
    keys=$((mib * 1048576 / row))
    peak_memory >/dev/null
    bench $keys 5 >"$dir/result"
    line move "$mib" "$(peak_memory)" 0 <"$dir/result"
    for _ in $(seq $((mib < 1024 ? rounds : 1))); do
        home=$((3 - home))
        begin_move
        bench $keys $((10 + mib / 5)) "'$bin/shardctl' move --wait --timeout=10m 0 $home >&2" >"$dir/result"
        line move "$mib" "$(peak_memory)" "$(move_took $home)" <"$dir/result"
    done
done

measure_beside() {
    say "other shards while one of $beside_mib MiB moves"
    start_anew 2 256
    keys=100000
    "$bin/shardkv-bench" --no-progress --preload-only --keys=$keys --value-size=$value >&2
    fill $beside_mib 0 256
    printf '\n%-40s %9s %9s %9s %7s\n' 'other shards' 'p50, ms' 'p99, ms' 'most, ms' failed
    bench $keys 8 >"$dir/result"
    line beside 'while nothing moves' <"$dir/result"
    home=$(kv_ctl query --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["owners"][0])')
    kv_ctl move 0 $((3 - home)) >&2
    bench $keys 8 >"$dir/result"
    moving=$(kv_ctl query --json | python3 -c 'import json, sys; print(len(json.load(sys.stdin)["jobs"]))')
    line beside "while one of $beside_mib MiB moves$([ "$moving" != 0 ] || echo ', in part')" <"$dir/result"
}
[ "$beside_mib" = 0 ] || measure_beside

[ "$join_mib" != 0 ] || exit 0
say "a third group joins two with $join_mib MiB"
start_anew 2 256
fill "$join_mib"
keys=$((join_mib * 1048576 / row))
kv_groups=3
for i in 1 2 3; do take_port && kv_address[3-$i]=127.0.0.1:$port; done
for i in 1 2 3; do kv_start_replica 3 $i; done
joins="'$bin/shardctl' join --wait --timeout=10m 3=${kv_address[3-1]},${kv_address[3-2]},${kv_address[3-3]} >&2"
printf '\n%8s %10s %7s %9s %9s %7s %11s\n' MiB 'joined in' MB/s 'put, ms' 'get, ms' failed 'memory, MiB'
peak_memory >/dev/null
begin_move
bench "$keys" $((30 + join_mib / 10)) "$joins" >"$dir/result"
line move $((join_mib / 3)) "$(peak_memory)" "$(move_took 3)" <"$dir/result"
