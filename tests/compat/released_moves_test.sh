#!/usr/bin/env bash
# The first release's programs are killed while a shard is on its way, in each state that it can be in; those of today open
# what is there, and bring it to its end.
#   released_moves_test.sh BIN_DIR
# SHARDKV_OLD_BIN_DIR names the programs of the release. 77: they are not there.
[ -x "${SHARDKV_OLD_BIN_DIR:-}/shardkv" ] || { echo "SKIP: SHARDKV_OLD_BIN_DIR does not contain the programs of 0.1.0"; exit 77; }
. "$(dirname "$0")/../support/cluster/servers.sh"
old=$SHARDKV_OLD_BIN_DIR
export SHARDKV_CLUSTER=moving
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CONTROLLERS

servers() { # BIN_DIR
    start ctl "$1/shardctrler" --id 1 --peers "1=$(at 0)" --shards 1
    start g1 "$1/shardkv" --id 1 --peers "1=$(at 1)" --group 1
    start g2 "$1/shardkv" --id 1 --peers "1=$(at 2)" --group 2
}
says() { # NAME EVENT: within a minute, told as soon as it is written
    timeout 60 grep -qm1 " $2 " <(tail -n +1 -F "$work/$1.log" 2>/dev/null)
}
kill_all() {
    for name in "$@"; do end "$name" KILL; done
}
# begin ROWS: group 1 has the only shard, and so many rows in it.
begin() {
    servers "$old"
    until_true 30 "$old/shardctl" join "1=$(at 1)" || fail "group 1 does not join"
    until_true 30 "$old/shardctl" put first row || fail "group 1 does not serve"
    expect 0 "" "$old/shardctl" join "2=$(at 2)"
    python3 -c 'import sys
for i in range(int(sys.argv[1])):
    print("{\"key\":\"row%07d\",\"value\":\"%d\"}" % (i, i * i))' "$1" >"$work/rows"
    expect 0 "" "$old/shardctl" load "$work/rows"
    "$old/shardctl" export 2>/dev/null | LC_ALL=C sort >"$work/before"
}
# finish: what was killed goes on with the programs of today.
finish() {
    : >"$work/g1.log"
    servers "$bin"
    until_true 60 "$ctl" wait --timeout=5s || fail "the shard does not arrive"
    says g1 shard.absent || fail "the source does not drop it"
    json 'o["owners"] == [2]' "$ctl" query
    "$ctl" export 2>/dev/null | LC_ALL=C sort | cmp - "$work/before" || fail "other rows than before"
    expect 0 "" "$ctl" append first s
    expect 0 "rows" "$ctl" get first
    kill_all g1 g2 ctl
    rm -rf "$work"/{ctl,g1,g2}{,.log}
}

echo "== FROZEN at the source, PULLING at the destination"
begin 1000
kill -STOP "${process[g2]}"
expect 0 "" "$old/shardctl" move --force 0 2
says g1 shard.frozen || fail "the source does not take the config"
kill_all g1
kill -CONT "${process[g2]}"
says g2 shard.pulling || fail "the destination does not take the config"
kill_all g2 ctl
finish

echo "== DROPPING at the source, installed at the destination"
begin 300000
expect 0 "" "$old/shardctl" move 0 2
says g1 shard.dropping || fail "the source does not drop it"
kill_all g1
! grep -q " shard.absent " "$work/g1.log" || fail "it was dropped before anybody looked: more rows are needed"
kill_all g2 ctl
finish
[ "$failures" -eq 0 ]
