#!/usr/bin/env bash
# Every replica loses the same rows, with all RocksDB checksums intact. The key sample must expose that.
#   lost_rows_test.sh BIN_DIR LOSE_ROW
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

lose_row=$2
export SHARDKV_CLUSTER=lost-rows SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
three="$(at 1),$(at 2),$(at 3)"
rows=4000 lost=1500 # shard 0 has about half of the rows, and loses most of them

start_three() {
    for i in 1 2 3; do
        start_server "r$i" 1 $i "$three" --scrub-rate=0
    done
}
start_single() { start_server single 2 1 "$(at 4)" --scrub-rate=0; }
lose_rows() { # SERVER...
    local name
    for name; do end "$name" TERM; done
    for name; do expect 0 "" "$lose_row" "$work/$name/state" $lost; done
}
# shellcheck disable=SC2317  # called by until_true
reports_loss() { has_keywords "group $1 & lost & altered" <<<"$("$ctl" health 2>&1)"; }
all_run() {
    local name
    for name in "${!process[@]}"; do
        gone "${process[$name]}" && fail "$name has stopped"
        [ ! -e "$work/$name/damaged" ] || fail "$name would discard its data at the next start"
    done
}

start_server c 0 1 "$(at 0)" --shards 2
start_three
start_single
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$three" --wait --timeout=50s
for ((i = 0; i < rows; i++)); do echo "{\"key\":\"row$i\",\"value\":\"value $i\"}"; done >"$work/rows"
expect 0 "" "$ctl" load "$work/rows"

echo "== an intact group passes"
json "o['groups'][0]['scrub']['unsampled_shards'] == 0" "$ctl" scrub --wait
json "o['rows'] == $rows" "$ctl" backup "$work/backup" --rate=none

echo "== the backup finds the loss, and health reports it"
lose_rows r1 r2 r3
start_three
until_true 30 "$ctl" health || fail "the group does not come back"
expect 1 "not match & key sample" "$ctl" backup "$work/backup" --rate=none
until_true 10 reports_loss 1 || fail "health does not report the loss"
expect 1 "--accept-loss 1" "$ctl" health
expect 1 "not match & key sample" "$ctl" export

echo "== overwriting the lost keys does not hide it"
expect 0 "" "$ctl" load "$work/rows"
expect 1 "lost & 1 shard & first: 0" "$ctl" scrub --wait
all_run

echo "== a migration does not hide it"
expect 0 "" "$ctl" join "2=$(at 4)" --wait --timeout=50s
expect 0 "" "$ctl" leave 1 --wait --timeout=50s
reports_loss 2 || fail "health does not report the loss at the destination"
expect 1 "lost & 1 shard & first: 0" "$ctl" scrub 2 --wait
expect 1 "not match & key sample" "$ctl" backup "$work/backup" --rate=none

echo "== the operator accepts the loss"
json "o['groups'][0]['scrub']['unsampled_shards'] == 0" "$ctl" scrub 2 --accept-loss --wait
expect 0 "" "$ctl" health
json "o['rows'] == $rows" "$ctl" backup "$work/backup" --rate=none

echo "== the scrub finds a loss in a group of one replica, against the new baseline"
lose_rows single
start_single
until_true 30 "$ctl" health || fail "the replica does not come back"
expect 1 "lost & 1 shard & first: 0" "$ctl" scrub 2 --wait
expect 1 "--accept-loss 2" "$ctl" health
expect 1 "not match & key sample" "$ctl" backup "$work/backup" --rate=none
all_run
[ "$failures" -eq 0 ]
