#!/usr/bin/env bash
# An upgrade from the last release ends when the operator says so, and not while a replica is old or silent.
#   upgrade_test.sh BIN_DIR
# SHARDKV_OLD_BIN_DIR names the programs of the release. 77: they are not there.
[ -x "${SHARDKV_OLD_BIN_DIR:-}/shardkv" ] || { echo "SKIP: SHARDKV_OLD_BIN_DIR does not contain the programs of 0.4.0"; exit 77; }
. "$(dirname "$0")/../support/cluster/servers.sh"
old=$SHARDKV_OLD_BIN_DIR
group="$(at 1),$(at 2),$(at 3)"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CONTROLLERS SHARDKV_CLUSTER=upgrade

controller() { bin=$1 start_server ctl 0 1 "$(at 0)" --shards 4; } # BIN_DIR
replica() { bin=$1 start_server "g$2" 1 "$2" "$group"; } # BIN_DIR ID
well() { until_true 30 "$ctl" health || fail "the cluster is not well"; }
renew() { # ID
    end "g$1" TERM
    replica "$bin" "$1"
    well
}
says() { # KEYWORDS words...
    has_keywords "$1" <<<"$("$ctl" "${@:2}" 2>&1)"
}
nothing_has_risen() { json '[g["level"] for g in o["groups"]] == [11, 11]' "$ctl" upgrade status; }

controller "$old"
for i in 1 2 3; do replica "$old" $i; done
until_true 30 "$old/shardctl" join "1=$group" || fail "the group does not join"
until_true 30 "$old/shardctl" put first row || fail "the group does not serve"

echo "== one replica is old"
end ctl TERM
controller "$bin"
renew 1
renew 2
expect 0 "group 1: & more than one & version" "$ctl" health
expect 1 "group 1: & replica 3 & older version" "$ctl" upgrade finish
nothing_has_risen

echo "== all are new"
renew 3
! says "more than one version" health || fail "health still speaks of two versions"
expect 0 "shardctl upgrade finish" "$ctl" status

echo "== one is silent"
end g3 TERM
until_true 15 says "replica 3 & not answer" upgrade status || fail "nobody misses replica 3"
expect 1 "group 1: & replica 3 & not answer" "$ctl" upgrade finish
nothing_has_risen

echo "== it comes back with an empty disk, which does not finalize the upgrade"
rm -rf "$work/g3"
replica "$bin" 3
well
nothing_has_risen

echo "== finished"
json '[g["state"] for g in o["groups"]] == ["done"] * 2' "$ctl" upgrade finish
well
expect 0 "row" "$ctl" get first
expect 0 "" "$ctl" put k v --ttl=1h
expect 0 "" "$ctl" user add bob
! says "upgrade finish" status || fail "status still speaks of an upgrade"
[ "$failures" -eq 0 ]
