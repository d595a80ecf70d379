#!/usr/bin/env bash
# Users, roles, quotas and the authorization switch in backups and in the journal, restored into each kind of cluster.
#   restore_users_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

certs() { expect 0 "" "$(dirname "$0")/../../../deploy/certs.sh" --dir "$work/certs" "$@"; }
certs authority
certs server server 127.0.0.1
for user in root shop reader other stolen; do certs client $user; done
as() { SHARDKV_TLS_CERT=$work/certs/$1.pem SHARDKV_TLS_KEY=$work/certs/$1.key "${@:2}"; } # USER command...
export SHARDKV_TLS_CA=$work/certs/ca.pem SHARDKV_TLS_CERT=$work/certs/root.pem SHARDKV_TLS_KEY=$work/certs/root.key
export SHARDKV_CLUSTER=users SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
backup=$work/backup

new_cluster() { # [as USER]
    local name
    for name in "${!process[@]}"; do end "$name" KILL; done
    rm -rf "${work:?}"/{c,g}
    "$@" start_server c 0 1 "$(at 0)" --shards 4
    "$@" start_server g 1 1 "$(at 1)"
    until_true 30 "$ctl" query || fail "no controller"
    until_true 30 "$ctl" health "$(at 1)" || fail "no replica"
    ok join "1=$(at 1)" --wait
}
ok() { expect 0 "" "$ctl" "$@"; }
has_users() { json "' '.join(u['user'] for u in o) == '$*'" "$ctl" user list; }
is_empty() { [ "$("$ctl" count)" = 0 ] || fail "a refused restore wrote rows"; }
# shellcheck disable=SC2317  # called by until_true
reaches() {
    "$ctl" backup ls "$backup" --json | python3 -c 'import json, sys
sys.exit(json.load(sys.stdin)["journal"][-1]["to_unix_ms"] <= int(sys.argv[1]))' "$1"
}
catch_up() { until_true 60 reaches "$(date +%s%3N)" || fail "the journal does not advance"; }
follow() {
    "$ctl" backup "$backup" --follow >>"$work/follow.log" 2>&1 &
    process[follow]=$!
    disown
}

new_cluster as server
seq -f '{"key":"orders/%g","value":"v"}' 500 >"$work/rows"
ok load "$work/rows"
ok put secret 1
ok user add root --role=admin
"$ctl" user token root >"$work/token"
ok role add all
ok role grant-permission all read
ok user add reader --role=all
ok auth enable
json 'o["has_users"]' "$ctl" backup "$backup"
full=$(python3 -c 'import json, sys; print(json.load(sys.stdin)["backup"])' <"$work/out")
as reader expect 0 "warning & users & not saved" "$ctl" backup "$work/by-reader"
json 'not o["has_users"]' "$ctl" backup verify "$work/by-reader"
ok user add shop
ok user grant-role reader admin
ok user token reader --ttl=1s
cp "$work/out" "$work/expired"
ok cert revoke "$work/certs/stolen.pem"
json 'o["has_users"] and o["parent"]' "$ctl" backup "$backup"

echo "== the journal records changes while no row changes, and prune keeps them"
follow
catch_up
ok user add temporary
between=$(date +%s%3N)
catch_up
seen=$(date +%s%3N)
catch_up
ok user delete temporary
end follow TERM
ok user add unseen
unseen=$(date +%s%3N)
ok user delete unseen
ok quota set --prefix=orders/ --ops=1/s --bytes=100 # would stall a restore of the rows
follow
catch_up
end follow TERM
json '"quotas changed between" in o["warning"]' "$ctl" restore "$backup" --dry-run --prefix=secret --until="$unseen"
json '"warning" not in o' "$ctl" restore "$backup" --dry-run --prefix=secret --until="$seen"
ok backup prune "$backup" --keep=1
json 'o["has_users"]' "$ctl" backup verify "$backup"

echo "== a new cluster gets the users first, and the quotas last"
new_cluster as server
ok user add machine --role=node
as other expect 1 "lock you out" "$ctl" restore "$backup"
SHARDKV_TOKEN=root.$(printf '%064d' 0) expect 1 "lock you out" "$ctl" restore "$backup"
expect 1 "lock you out" "$ctl" restore "$backup" --token-file="$work/expired"
as stolen expect 1 "lock you out" "$ctl" restore "$backup" --token-file="$work/token"
expect 1 "authorization & --users=replace" "$ctl" restore "$backup" --prefix=secret
expect 1 "authorization & administrator" "$ctl" restore "$work/by-reader"
json 'o["users"] == "would_restore"' "$ctl" restore "$backup" --dry-run
has_users machine
is_empty
"$ctl" restore "$backup" --rate=1kB/s >/dev/null 2>&1 &
process[restore]=$!
disown
# shellcheck disable=SC2317  # called by until_true
has_rows() { [ "$("$ctl" count)" -gt 0 ]; }
until_true 60 has_rows || fail "no rows arrive"
end restore KILL
as shop expect 1 "shop" "$ctl" get secret
as other json 'o["users"] == "restored" and o["equal"] == 501' "$ctl" restore "$backup" --token-file="$work/token"
has_users machine reader root shop
as reader ok get secret
expect 1 "expired" "$ctl" get secret --token-file="$work/expired"
expect 0 "orders/" "$ctl" quota list
json 'o["users"] == "equal"' "$ctl" restore "$backup" --prefix=secret

echo "== a user who cannot raise the versions writes no row"
ok role add orders
ok role grant-permission orders readwrite orders/
ok user grant-role shop orders
ok quota remove --prefix=orders/
ok delete orders/99
as shop expect 1 "fencing tokens & all keys" "$ctl" restore "$backup" --prefix=orders/99 --users=skip
expect 4 "" "$ctl" get orders/99
ok restore "$backup" --prefix=orders/99 --users=skip

echo "== earlier points"
only_users=(restore "$backup" --prefix=secret --users=replace)
ok "${only_users[@]}" --until="$between"
has_users machine reader root shop temporary
ok "${only_users[@]}" --backup=latest
has_users machine reader root shop
ok "${only_users[@]}" --backup="$full"
has_users machine reader root
as stolen expect 1 "revoked" "$ctl" get secret --token-file="$work/token"

echo "== a cluster with users of its own keeps them"
ok user add other --role=admin
expect 0 "keeps its users & --users=replace" "$ctl" restore "$backup" --rollback --yes
as other expect 1 "lock you out" "$ctl" "${only_users[@]}"
as reader expect 1 "admin" "$ctl" "${only_users[@]}"
json 'o["users"] == "not_saved" and o["missing_users"] is None' "$ctl" restore "$work/by-reader"
ok auth disable
expect 1 "authorization & --users=replace" "$ctl" restore "$backup"
has_users machine other reader root

echo "== a cluster without TLS"
unset SHARDKV_TLS_CA SHARDKV_TLS_CERT SHARDKV_TLS_KEY
new_cluster
expect 1 "TLS & --users=skip" "$ctl" restore "$backup"
is_empty
json 'o["users"] == "kept" and o["put"] == 501 and o["missing_users"] is None' "$ctl" restore "$backup" --users=skip
[ "$failures" -eq 0 ]
