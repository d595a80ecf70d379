#!/usr/bin/env bash
# Measures what idle connections cost the leader of a group of three (crowd.py), and then puts a key. Two minutes.
#
#   tests/bench/crowd.sh [COUNT]     default 50000, or as many as a server may take under `ulimit -Hn`
set -euo pipefail
root=$(cd "$(dirname "$0")/../.." && pwd)
most=$(($(ulimit -Hn) * 3 / 4 - 500))
count=${1:-$((most < 50000 ? most : 50000))}
[[ $count =~ ^[1-9][0-9]*$ ]] || {
    sed -n '2,4s/^# \{0,1\}//p' "$0" >&2
    exit 2
}
. "$root/tests/bench/servers.sh"
kv_start
until_ready kv_ready
leader=$(kv_leader)
"$root/tests/bench/crowd.py" "${kv_address[1-$leader]}" "${pids[kv-1-$leader]}" "$count"
kv_ctl put after crowd >&2
