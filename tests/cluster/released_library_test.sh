#!/usr/bin/env bash
# A program that uses all of the first release's shardkv.h, built with that header, runs with today's library and servers.
#   released_library_test.sh BIN_DIR RELEASED_DIR     which has client.c and its header. 77: it is not there.
[ -f "$2/client.c" ] || { echo "skipped: no program of the first release"; exit 77; }
# shellcheck source-path=SCRIPTDIR source=servers.sh
. "$(dirname "$0")/servers.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=library SHARDKV_CONTROLLERS

start ctl "$bin/shardctrler" --id 1 --peers "1=$(at 0)" --shards 4
start g1 "$bin/shardkv" --id 1 --peers "1=$(at 1)" --group 1
# The protector finds a library that writes beyond the structs of then.
expect 0 "" cc -pthread -fstack-protector-all "$2/client.c" "$bin/../lib/libshardkv.so.0" -o "$work/client"
until_true 30 "$ctl" join --wait "1=$(at 1)" || fail "group 1 does not join"
expect 0 "works" env LD_LIBRARY_PATH="$bin/../lib" "$work/client"
[ "$failures" -eq 0 ]
