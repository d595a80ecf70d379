#!/usr/bin/env bash
# Measures what a backup costs, and how fast it comes back, with rows of 1,000 bytes in two groups of three on loopback:
#
#   backup     beside a plain copy of its files, both synced to the disk                       to reach: twice as long
#              once right after the rows were put, while the stores still merge them, and once later
#   others     the 99th percentile of puts and gets while a backup runs, and without one       to reach: 1.5 times
#   follow     the same puts and gets while --follow writes all changes down
#   restore    beside `load --ingest=never` of the same rows, each into an empty cluster       to reach: five times as fast
#
#   tests/bench/backup.sh [MIB [ROUNDS [PART...]]]     default: 1024 MiB, one round, all parts: about ten minutes
#
# Where other work is going on, CPU time says more than seconds. The environment that counts is described in servers.sh.
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
mib=${1:-1024} rounds=${2:-1}
[[ $mib =~ ^[1-9][0-9]*$ && $rounds =~ ^[1-9][0-9]*$ ]] || {
    sed -n '2,12s/^# \{0,1\}//p' "$0" >&2
    exit 2
}
parts=" ${*:3} "
[ $# -gt 2 ] || parts=" backup others follow restore "
. "$root/tests/bench/servers.sh"

kv_groups=2
value=1000
keys=$((mib * 1024 * 1024 / (value + 16)))

# seconds command...: how long it took, in $took; and what it and the servers used of the CPU, in $cpu.
seconds() {
    local from=$EPOCHREALTIME before own TIMEFORMAT='%U %S'
    before=$(servers_cpu)
    own=$({ time "$@" >>"$dir/out" 2>&1; } 2>&1) || die "$*: $(tail -n 1 "$dir/out")"
    read -r took cpu < <(python3 -c 'import sys
start, end, before, after, user, system = map(float, sys.argv[1:])
print(f"{end - start:.2f} {(after - before) / 1e6 + user + system:.2f}")' \
        "$from" "$EPOCHREALTIME" "$before" "$(servers_cpu)" $own)
}
empty_cluster() {
    stop_all
    rm -rf "$dir"/kv-*
    kv_start
    until_ready kv_ready
}
copy_files() {
    cp -r "$dir/backup" "$dir/copy"
    find "$dir/copy" -exec sync {} +
}
# others NAME: puts and gets, one by one, which keep two cores nearly busy; their 99th percentile in ms, in $p99.
# For so long that a backup gets to the end of several shards, which are then counted.
others() {
    "$bin/shardkv-bench" --json --no-progress --no-preload --keys="$keys" --value-size=$value --mix=put=50,get=50 \
        --rate=2000 --outstanding=1000 --duration=$((40 + mib / 100))s --label="$1" >"$dir/result" 2>>"$dir/out" ||
        die "$(tail -n 1 "$dir/out")"
    cat "$dir/result" >>"$raw"
    p99=$(python3 -c 'import json, sys
print(f"""{json.load(sys.stdin)["latency"]["p99_ns"] / 1e6:.1f}""")' <"$dir/result")
}
has_journal() { kv_ctl backup ls "$dir/backup" --json | grep -q '"to_unix_ms"'; }
ratio() { python3 -c 'import sys; print(f"{float(sys.argv[1]) / max(float(sys.argv[2]), 0.001):.2f}")' "$1" "$2"; }
line() { printf '%-52s %8s %8s %6s\n' "$@"; }

put_rows() {
    empty_cluster
    "$bin/shardkv-bench" --no-progress --preload-only --keys="$keys" --key-size=16 --value-size=$value >&2
}
compare_backup() {
    put_rows
    rm -rf "$dir/backup"
    seconds kv_ctl backup "$dir/first" --rate=none
    local first=$took first_cpu=$cpu
    rm -r "$dir/first"
    until_ready servers_rest
    seconds kv_ctl backup "$dir/backup" --rate=none
    local backup=$took backup_cpu=$cpu
    seconds copy_files
    rm -rf "$dir/copy"
    line 'backup right after the puts, plain copy (s)' "$first" "$took" "$(ratio "$first" "$took")"
    line 'the same, CPU time of all (s)' "$first_cpu" "$cpu" "$(ratio "$first_cpu" "$cpu")"
    line 'backup, plain copy (s)' "$backup" "$took" "$(ratio "$backup" "$took")"
    line 'the same, CPU time of all (s)' "$backup_cpu" "$cpu" "$(ratio "$backup_cpu" "$cpu")"
}
compare_others() {
    until_ready servers_rest
    others alone
    local alone=$p99
    while :; do
        rm -rf "$dir/again"
        "${server[@]}" "$bin/shardctl" backup "$dir/again" >>"$dir/out" 2>&1 || exit 1
    done &
    pids[again]=$!
    others backup
    stop_server again
    line 'p99 of others during a backup, without (ms)' "$p99" "$alone" "$(ratio "$p99" "$alone")"
}
compare_follow() {
    until_ready servers_rest
    others alone
    local alone=$p99
    "${server[@]}" "$bin/shardctl" backup "$dir/backup" --follow >>"$dir/out" 2>&1 &
    pids[follow]=$!
    until_ready has_journal
    others follow
    stop_server follow
    line 'p99 of others during --follow, without (ms)' "$p99" "$alone" "$(ratio "$p99" "$alone")"
}
compare_restore() {
    empty_cluster
    seconds kv_ctl load --ingest=never "$dir/rows"
    local load=$took load_cpu=$cpu
    empty_cluster
    seconds kv_ctl restore "$dir/backup"
    line 'load, restore (s)' "$load" "$took" "$(ratio "$load" "$took")"
    line 'the same, CPU time of all (s)' "$load_cpu" "$cpu" "$(ratio "$load_cpu" "$cpu")"
}
# part NAME: as often as rounds are wanted, if it is wanted at all.
part() {
    local i
    [[ $parts == *" $1 "* ]] || return 0
    for ((i = 0; i < rounds; i++)); do "compare_$1"; done
}

say "load average $(cut -d' ' -f1 /proc/loadavg); $keys rows"
line '' this beside ratio
part backup
if [ ! -d "$dir/backup" ]; then
    put_rows
    kv_ctl backup "$dir/backup" --rate=none >&2
fi
[[ $parts != *" restore "* ]] || kv_ctl export --output "$dir/rows" >&2
part others
part follow
part restore
say "load average $(cut -d' ' -f1 /proc/loadavg)"
