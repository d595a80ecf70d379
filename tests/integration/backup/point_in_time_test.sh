#!/usr/bin/env bash
# Bank transfers across shards run under `backup --follow`, through migrations, a leader kill, a restart of the follower
# and a prune. Times at which a transfer was half applied are then restored, and each must have the same total.
#   point_in_time_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

bank=(python3 "$(dirname "$0")/point_in_time.py")
start_replica() { # NAME GROUP ID ADDRESSES
    start_server "$1" "$2" "$3" "$4" --controllers "$SHARDKV_CONTROLLERS"
}
now() { date +%s%3N; }
follow() {
    "$ctl" backup "$work/backup" --follow --rate=none >>"$work/follow.log" 2>&1 &
    process[follow]=$!
    disown
}
# shellcheck disable=SC2317  # called by until_true
reaches() { # UNIX_MS: the journal does, without a gap
    "$ctl" backup ls "$work/backup" --json | python3 -c 'import json, sys
spans = json.load(sys.stdin)["journal"]
sys.exit(0 if len(spans) == 1 and spans[0]["to_unix_ms"] > int(sys.argv[1]) else 1)' "$1"
}
catch_up() { until_true 60 reaches "$(now)" || fail "the journal does not advance: $(cat "$work/follow.log")"; }
transfer_count() { wc -l <"$work/transfers"; }
# shellcheck disable=SC2317  # called by until_true
has_transfers() { [ "$(transfer_count)" -ge "$1" ]; }
more_transfers() { until_true 60 has_transfers $(($(transfer_count) + 40)) || fail "the transfers have stalled"; }
phases=() # "FROM TO" in Unix ms
begin_phase() { phase_began=$(now); }
end_phase() {
    more_transfers
    phases+=("$phase_began $(now)")
}
restore_phase() { # INDEX
    local time times span latest
    read -r -a span <<<"${phases[$1]}"
    times=$("${bank[@]}" choose "$work" "${span[@]}") || fail "phase $1 has no time to restore"
    for time in $times; do
        expect 0 "" "$ctl" restore "$work/backup" --overwrite --json \
            --until "$(date -u -d "@${time%???}.${time: -3}" +%FT%T.%3NZ)"
        ! grep -q warning "$work/err" || fail "restore warns in phase $1"
        latest=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["latest_unix_ms"])' <"$work/out")
        rm -f "$work/restored"
        expect 0 "" "$ctl" export --output "$work/restored"
        "${bank[@]}" check "$work" "$time" "$latest" || fail "wrong rows at $time, in phase $1"
    done
}

export SHARDKV_CLUSTER=bank SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
three="$(at 1),$(at 2),$(at 3)"
start_server c 0 1 "$(at 0)" --shards 8
for i in 1 2 3; do start_replica "g1-$i" 1 $i "$three"; done
start_replica g2-1 2 1 "$(at 4)"
start_replica g3-1 3 1 "$(at 5)"
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$three" --wait
expect 0 "" "$ctl" join "2=$(at 4)" --wait
expect 0 "" "$ctl" join "3=$(at 5)" --wait
for i in {0..15}; do expect 0 "" "$ctl" put "account$i" ""; done

touch "$work/running" "$work/transfers"
"${bank[@]}" transfer "$ctl" "$work" &
process[bank]=$!
follow
catch_up

begin_phase # migrations
for owner in 1 2; do
    shard=$("$ctl" query --json | python3 -c 'import json, sys
print(json.load(sys.stdin)["owners"].index(int(sys.argv[1])))' $owner)
    expect 0 "" "$ctl" move "$shard" $((3 - owner)) --wait
done
end_phase

begin_phase # a failover
leader=$("$ctl" member list 1 --json | python3 -c 'import json, sys
print(*[m["id"] for m in json.load(sys.stdin) if m["leader"]])')
end "g1-$leader" KILL
end_phase
catch_up

begin_phase # no follower, and so no snapshots
end follow KILL
end_phase
# The follower must get the changes of group 3, with their transaction IDs, from the shards' new owners.
expect 0 "" "$ctl" leave 3 --wait
end g3-1 TERM # after a kill it would rebuild its history from its log
start_replica g3-1 3 1 "$(at 5)"
follow
catch_up

expect 0 "" "$ctl" backup "$work/backup" --full --rate=none
begin_phase # after a second backup
end_phase

rm "$work/running"
wait "${process[bank]}" || fail "the bank failed"
unset "process[bank]"
catch_up

# An idle cluster needs no snapshots, and its journal still advances.
# shellcheck disable=SC2317  # called by until_true
advances_without_log_entries() {
    local before
    before=$(log_end)
    catch_up
    catch_up
    [ -n "$before" ] && [ "$(log_end)" = "$before" ]
}
# shellcheck disable=SC2317  # called by the function above
log_end() {
    "$ctl" member list 2 --json | python3 -c 'import json, sys
print(json.load(sys.stdin)[0]["match"])'
}
until_true 40 advances_without_log_entries || fail "the follower writes to the log of an idle group"
end follow TERM
! grep -E "warning|are missing" "$work/follow.log" || fail "the follower reports a problem"

expect 0 "" "$ctl" backup verify "$work/backup"
for phase in 0 1 2; do restore_phase $phase; done
json 'o["removed"] == 1' "$ctl" backup prune "$work/backup" --keep=1
restore_phase 3
[ "$failures" -eq 0 ]
