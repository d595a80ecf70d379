#!/usr/bin/env bash
# Replicas come back with empty disks and the flags they always had: one after the other, then two of three, then all.
#   lost_disks_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
group="$(at 1),$(at 2),$(at 3)"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=disks SHARDKV_CONTROLLERS

controller() { start_server ctl 0 1 "$(at 0)" --shards "$1"; }
replica() { start_server "r$1" 1 "$1" "$group" "${@:2}"; }
# shellcheck disable=SC2317  # called by until_true
health_says() { has_keywords "$1" <<<"$("$ctl" health --timeout=1s 2>&1)"; }
wipe() {
    end "r$1" KILL
    rm -r "$work/r$1" "$work/r$1.log"
}
# shellcheck disable=SC2317  # called by until_true
both_wait() {
    "$ctl" health >"$work/out" 2>&1
    [ $? -eq 1 ] && [ "$(grep -c "has no data.*recover" "$work/out")" -eq 2 ]
}
# shellcheck disable=SC2317  # called by until_true
first_does_not_lead() { [[ "$(grep " raft.role " "$work/r1.log" | tail -n 1)" != *role=leader* ]]; }
add_rows() { # PREFIX
    seq -f "{\"key\":\"$1-%g\",\"value\":\"of $1\"}" 100 | tee -a "$work/rows" >"$work/new"
    expect 0 "" "$ctl" load "$work/new"
}
all_rows() {
    expect 0 "" "$ctl" export --confirm=always
    cmp <(sort "$work/out") <(sort "$work/rows") || fail "other rows than were acknowledged, $1"
}

controller 4
for i in 1 2 3; do replica $i; done
until_true 30 "$ctl" join --wait "1=$group" || fail "group 1 does not join"
add_rows first

echo "== one after the other, each as soon as health says yes for the one before"
for i in 1 2 3; do
    wipe $i
    replica $i
    until_true 30 "$ctl" health "$(at $i)" || fail "health never says yes for replica $i"
done
all_rows "on three new disks"

echo "== two of three"
end r2 KILL
mv "$work/r2" "$work/r2.former"
rm "$work/r2.log"
add_rows second # which replica 1 so must have
wipe 3
# A leader that has not noticed its loss yet would start to take replica 2 back as a learner.
until_true 30 first_does_not_lead || fail "replica 1 leads without a majority"
for i in 2 3; do replica $i; done
until_true 30 both_wait || fail "the empty ones do not say what they wait for"
expect 6 "" "$ctl" get first-1 --timeout=500ms # a new group would say 'not found'
refuses grep -q " replica.founded " "$work/r2.log" "$work/r3.log" || fail "the empty ones found a group"

echo "== recover"
recover=("$bin/shardkv" recover --data "$work/r1")
expect 4 "stop it first" "${recover[@]}" --confirm=recover
end r1 KILL
for i in 2 3; do wipe $i; done
expect 0 "data up to entry" "${recover[@]}" --dry-run
expect 1 "nothing was changed" "${recover[@]}" --confirm=yes
expect 0 "Done." "${recover[@]}" --confirm=recover
replica 1
all_rows "on the disk that was left"
add_rows third
cp -a "$work/r2.former" "$work/r2" # a disk of the group that was given up turns up again
replica 2
until_true 30 grep -q "peer.refused .*reason=another_foundation" "$work/r1.log" "$work/r2.log" ||
    fail "no log tells of the other group's frames"
all_rows "beside a replica of the former group"
wipe 2
for i in 2 3; do replica $i; done
for i in 2 3; do
    until_true 30 "$ctl" health "$(at $i)" || fail "replica $i does not come back"
done
end r1 KILL
all_rows "on the two that were empty"

echo "== all three"
for i in 2 3; do wipe $i; done
rm -r "$work/r1" "$work/r1.log"
for i in 1 2 3; do replica $i --new-group; done # nobody's word counts against what the controllers know
until_true 30 health_says "controllers know & group" || fail "they do not say why they wait"
expect 6 "" "$ctl" get first-1 --timeout=500ms
refuses grep -q " replica.founded " "$work"/r?.log || fail "they found the group anew"

echo "== controllers that are started with another --shards"
refuses grep -q shards.flag.ignored "$work/ctl.log" || fail "the right number is warned of"
end ctl TERM
controller 9
until_true 10 grep -q "shards.flag.ignored .*given=9 cluster=4" "$work/ctl.log" || fail "it is ignored without a word"
until_true 30 "$ctl" query || fail "the restarted controller does not answer"
json 'len(o["owners"]) == 4' "$ctl" query
[ "$failures" -eq 0 ]
