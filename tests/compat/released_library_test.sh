#!/usr/bin/env bash
# Applications written for the last release, and compiled with its headers, work with the current library and servers.
#   released_library_test.sh BIN_DIR SOURCE_DIR
released=$2/tests/compat/released/0.4.0
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=library SHARDKV_CONTROLLERS
library=$bin/../lib/libshardkv.so.0

start_server ctl 0 1 "$(at 0)" --shards 4
start_server g1 1 1 "$(at 1)"
until_true 30 "$ctl" join --wait "1=$(at 1)" || fail "group 1 does not join"
# The stack protector detects a library that writes past the end of that release's structs.
expect 0 "" cc -pthread -fstack-protector-all "$released/client.c" "$library" -o "$work/client"
expect 0 "works" env LD_LIBRARY_PATH="$bin/../lib" "$work/client"
expect 0 "works" env SHARDKV_LIBRARY="$library" PYTHONPATH="$2/client/python" python3 -B "$released/client.py"
[ "$failures" -eq 0 ]
