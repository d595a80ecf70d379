#!/usr/bin/env bash
# health, status and top describe the cluster as it is now: after a group has left, and without a controller quorum.
#   status_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
controllers=$(at 1),$(at 2),$(at 3)
export SHARDKV_CLUSTER=status SHARDKV_CONTROLLERS=$controllers
for id in 1 2 3; do start_server "c$id" 0 $id "$controllers" --shards 4; done
for id in 1 2; do start_server "g$id" $id 1 "$(at $((3 + id)))"; done
until_true 60 "$ctl" join --wait "1=$(at 4)" "2=$(at 5)" || fail "the groups did not join"
expect 0 "5 servers, 2 groups" "$ctl" health --lag 30s

expect 0 "" "$ctl" leave 2 --wait
end g2 TERM
expect 0 "4 servers, 1 group" "$ctl" health --lag 30s
expect 0 "1 group & settled" "$ctl" status
grep -qF "$(at 5)" "$work/out" && fail "status lists a retired server"
json 'len(o["groups"]) == 1' "$ctl" top --once
# An obsolete address in the controller list is not a server.
expect 0 "4 servers, 1 group" "$ctl" health --lag 30s --controllers "$controllers,$(at 6)"

end c1 KILL
end c3 KILL
# shellcheck disable=SC2317  # called by until_true
is_leaderless() { [[ "$("$ctl" health "$(at 2)" --lag 0 --timeout 1s 2>&1)" = *"knows no leader"* ]]; }
until_true 60 is_leaderless || fail "the last controller still has a leader"
expect 6 "$(at 2) answers & no leader & majority" "$ctl" status --timeout 2s
has_keywords "$(at 2) & term" "$work/out" || fail "status does not show the controller that answers"
expect 6 "$(at 2) answers & unreachable" "$ctl" status --timeout 2s --json
expect 6 "$(at 2) answers & no leader" "$ctl" get key --timeout 2s
end c2 KILL
expect 6 "no server could be reached" "$ctl" status --timeout 1s
[ "$failures" -eq 0 ]
