#!/usr/bin/env bash
# Versions keep rising after a lost shard or a restore, also while the upgrade from 0.2.0 is not finalized.
#   version_floor_upgrade_test.sh BIN_DIR OLD_BIN_DIR     77: the programs of 0.2.0 are missing
old=$2
[ -x "$old/shardkv" ] || {
    echo "SKIP: the programs of 0.2.0 are not in $old"
    exit 77
}
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=floor SHARDKV_CONTROLLERS

servers() { # BIN_DIR
    start ctl "$1/shardctrler" --id 1 --peers "1=$(at 0)" --shards 1 --keep-way-back
    for group in 1 2; do start "g$group" "$1/shardkv" --group $group --id 1 --peers "1=$(at $group)" --keep-way-back; done
}
# Group 2 serves the only shard.
new_upgraded_cluster() {
    for name in "${!process[@]}"; do end "$name" KILL; done
    rm -rf "$work/ctl" "$work/g1" "$work/g2"
    servers "$old"
    for group in 2 1; do
        until_true 60 "$old/shardctl" join --wait --wait-timeout=30s "$group=$(at $group)" || fail "group $group does not join"
    done
    expect 0 "" "$old/shardctl" put first row --timeout=30s
    for name in ctl g1 g2; do end $name TERM; done
    servers "$bin"
    expect 0 "" "$ctl" get first --timeout=30s
}
write() { expect 0 "" "$ctl" put lock value --timeout=30s; }
version() { "$ctl" get lock --json --timeout=30s | sed 's/.*"version":\([0-9]*\).*/\1/'; }
lose_group_2() {
    end g2 KILL
    expect 0 "" "$ctl" leave 2 --force --timeout=30s
    until_true 60 "$ctl" health "$(at 1)" || fail "group 1 does not run"
    "$ctl" config rebuild --force --without=2 </dev/null 2>&1 | sed -n "s/.*Type '\(.*\)' to do it.*/\1/p" >"$work/words"
    input=$work/words expect 0 "" "$ctl" config rebuild --force --without=2
}

echo "== a group is lost, and its shard starts empty"
new_upgraded_cluster
for _ in 1 2 3 4 5; do write; done
highest=$(version)
[ "$highest" -lt 1000 ] || fail "a shard that was not lost has version $highest"
expect 0 "" "$ctl" backup "$work/backup" --timeout=30s
lose_group_2
json 'o["outcome"] == "done"' "$ctl" move 0 1 --timeout=30s
write
[ "$(version)" -gt "$highest" ] || fail "version $(version) after $highest, in a shard that restarted empty"

echo "== a restore into a new cluster"
highest=$(version)
new_upgraded_cluster
expect 0 "" "$ctl" restore "$work/backup" --overwrite --timeout=30s
[ "$(version)" -gt "$highest" ] || fail "version $(version) after $highest, after a restore"

echo "== the group that gets the lost shard still runs 0.2.0"
end g1 TERM
start g1 "$old/shardkv" --group 1 --id 1 --peers "1=$(at 1)" --keep-way-back
lose_group_2
expect 0 "warning & shard 0 & empty" "$ctl" move 0 1 --timeout=30s
exit $((failures > 0))
