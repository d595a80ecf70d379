#!/usr/bin/env bash
# Measures what a writer and a reader notice while deploy/rolling.sh takes three controllers and two groups of three from the
# last release to this version: their longest calls, beside the longest sync of the disk that all share. No call may fail.
#
#   tests/bench/rolling.sh [RUNS]     default 5, a quarter of a minute each; the first time two minutes more, to build
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
runs=${1:-5}
[[ $runs =~ ^[1-9][0-9]*$ ]] || {
    sed -n '2,5s/^# \{0,1\}//p' "$0" >&2
    exit 2
}
. "$root/tests/bench/servers.sh"
ninja -C "$build" rolling_suite >&2
"$root/tests/compat/release_programs.sh" "$root" "$build/release-programs-0.4-optimized" >&2 || die "the last release cannot be built"
for run in $(seq "$runs"); do
    SHARDKV_SOURCE_DIR=$root SHARDKV_BIN_DIR=$bin SHARDKV_OLD_BIN_DIR=$build/release-programs-0.4-optimized/bin \
        "$build/tests/rolling_suite" NobodyNotices >"$dir/out" 2>&1 || die "$(tail -n 5 "$dir/out")"
    echo "run $run: $(grep 'the longest took' "$dir/out" | paste -sd' ')"
done
