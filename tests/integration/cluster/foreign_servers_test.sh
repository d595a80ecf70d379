#!/usr/bin/env bash
# Servers of another cluster take over the addresses of a dead replica and a dead controller. Clients must treat them
# as dead, whether the other cluster has another name or the same one.
#   foreign_servers_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/watch_token.sh
. "$(dirname "$0")/../../support/cluster/watch_token.sh"
controllers="$(at 0),$(at 1),$(at 2)"
group="$(at 3),$(at 4),$(at 5)"
unset SHARDKV_CLUSTER
export SHARDKV_CONTROLLERS=$controllers
# A client picks one of three addresses at random, and each round starts seven clients.
ROUNDS=8

controller() { start_server "c$1" 0 "$1" "$controllers" --cluster ours --shards 4; }
other() { "$ctl" --controllers "$(at 2)" "$@"; }

for i in 1 2 3; do
    controller "$i"
    start_server "r$i" 1 "$i" "$group" --cluster ours
done
until_true 60 "$ctl" join --wait "1=$group" || fail "group 1 does not join"
expect 0 "" "$ctl" put who ours
for i in 3 4 5; do until_true 30 "$ctl" health "$(at $i)" || fail "$(at $i) is not healthy"; done
end c3 TERM
end r3 TERM

for name in theirs ours; do
    echo "== the other cluster is named '$name'"
    start_server "c-$name" 0 1 "$(at 2)" --cluster $name --shards 4
    start_server "r-$name" 1 1 "$(at 5)" --cluster $name --controllers "$(at 2)"
    until_true 60 other join --wait "1=$(at 5)" || fail "the other cluster does not start"
    other put who theirs >/dev/null || fail "the other cluster takes no put"
    for round in $(seq $ROUNDS); do
        expect 0 "" "$ctl" put "$name-$round" v
        expect 0 "ours" "$ctl" get who
        expect 0 "$name-$round" "$ctl" ls "$name-$round"
        expect 0 "$(at 3)" "$ctl" query
        watch_token who
        expect 0 "" "$ctl" put who "ours $round"
        expect 0 "ours $round" "$ctl" watch who --from "$token" --limit 1
    done
    json "o['rows'] == $("$ctl" ls | wc -l)" "$ctl" backup "$work/backup-$name"
    [ "$(other ls)" = who ] || fail "the other cluster has received writes: $(other ls)"
    expect 1 "different clusters" "$ctl" --controllers "$(at 1),$(at 2)" query
    expect 1 "different clusters" "$ctl" --controllers "$(at 1),$(at 2)" get who
    if [ $name = theirs ]; then
        end "r-$name" KILL
        end "c-$name" KILL
    fi
done

echo "== only the foreign controller is left, and later ours return"
watch_token who
"$ctl" watch who --from "$token" >"$work/live" 2>&1 &
process[live]=$!
disown
expect 0 "" "$ctl" put who before
until_true 30 grep -q before "$work/live" || fail "the open watch does not start"
for i in 1 2; do end "c$i" KILL; done
until_true 30 grep -q controllers.not_followed "$work/r1.log" "$work/r2.log" || fail "no replica has met the foreign controller"
start_server g2 2 1 "$(at 6)" --cluster ours
"$ctl" put patient v --timeout=60s >"$work/patient" 2>&1 &
patient=$!
until_true 30 has_keywords "no_config & another cluster" "$work/g2.log" || fail "the new server does not wait"
for i in 1 2; do controller "$i"; done
wait $patient || fail "a waiting client does not find our controllers: $(cat "$work/patient")"
expect 0 "v" "$ctl" get patient
[ "$(other ls)" = who ] || fail "the other cluster has received writes: $(other ls)"
# A list of mostly obsolete addresses still works.
expect 0 "v" "$ctl" --controllers "$(at 7),localhost:${ports[7]},$(at 0)" get patient --timeout=10s
expect 0 "" "$ctl" --controllers "$(at 7),localhost:${ports[7]},$(at 0)" query --timeout=10s
# Aliases count by their answers, and unreachable addresses by the member list of a controller that answers.
expect 0 "v" "$ctl" --controllers "localhost:${ports[0]},localhost:${ports[1]},$(at 7)" get patient
expect 0 "v" "$ctl" --controllers "$(at 0),$(at 7)" get patient
until_true 60 "$ctl" join "2=$(at 6)" || fail "group 2 does not join"
expect 0 "" "$ctl" leave 1 --wait --timeout=50s
expect 0 "" "$ctl" put who after
until_true 30 grep -q after "$work/live" || fail "the open watch does not follow its shard: $(cat "$work/live")"

echo "== one recovered controller is left, and its member list accounts for the other addresses"
for name in c1 c2 c-ours; do end $name TERM; done
expect 0 "" "$bin/shardctrler" recover --data "$work/c1" --confirm=recover
controller 1
expect 0 "$(at 6)" "$ctl" query --timeout=30s

echo "== the other two are removed, and only its --peers accounts for their addresses"
for i in 2 3; do until_true 30 "$ctl" member remove 0 $i || fail "controller $i is not removed"; done
expect 0 "after" "$ctl" get who
exit $((failures > 0))
