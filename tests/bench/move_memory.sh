#!/usr/bin/env bash
# Measures the most memory that the source and the destination of a move have, for shards of several sizes: rows of 1,000
# bytes, no programs at work. Groups have one replica, or ten gigabytes would take an hour; the servers are started again
# before the move, so that what they have is the move's. From then on their caches are small: those of the default size fill
# with any rows that pass, and would hide whether the move's own memory grows.
#
#   tests/bench/move_memory.sh [MIB ...]   default 1 100 1024 10240: a quarter of an hour, and 30 GiB of disk
#
# The environment that counts is described in servers.sh.
set -euo pipefail

root=$(cd "$(dirname "$0")/../.." && pwd)
sizes=("$@")
[ $# -gt 0 ] || sizes=(1 100 1024 10240)
[[ ${sizes[*]} =~ ^[0-9\ ]+$ ]] || {
    sed -n '2,9s/^# \{0,1\}//p' "$0" >&2
    exit 2
}
: "${SHARDKV_BENCH_REPLICAS:=1}"
. "$root/tests/bench/servers.sh"

kv_groups=2 kv_shards=1
small_caches=(--memtable-size=8MiB --block-cache-size=4MiB --row-cache-size=1MiB --log-cache-size=1MiB)

most_mib() { # group
    local i
    for i in $kv_ids; do
        sed -n 's/^VmHWM:[^0-9]*\([0-9]*\).*/\1/p' "/proc/${pids[kv-$1-$i]}/status"
    done | sort -n | tail -n 1 | awk '{ print int($1 / 1024) }'
}
line() { printf '%8s %8s %12s %17s\n' "$@"; }

line MiB seconds 'source, MiB' 'destination, MiB'
for mib in "${sizes[@]}"; do
    stop_all
    rm -rf "$dir"/kv-*
    kv_flags=()
    kv_start
    until_ready kv_ready
    "$bin/shardkv-bench" --no-progress --preload-only --keys=$((mib * 1024)) --value-size=1000 >&2
    from=$(kv_ctl query --json | python3 -c 'import json, sys; print(json.load(sys.stdin)["owners"][0])')
    until_ready servers_rest
    kv_flags=("${small_caches[@]}")
    for group in 1 2; do
        for i in $kv_ids; do
            stop_server "kv-$group-$i"
            kv_start_replica $group "$i"
        done
    done
    until_ready kv_ready
    began=$SECONDS
    kv_ctl move --wait --wait-timeout=2h 0 $((3 - from)) >&2 # until the source has deleted it
    line "$mib" $((SECONDS - began)) "$(most_mib "$from")" "$(most_mib $((3 - from)))"
done
