#!/usr/bin/env bash
# Users, roles and rights in a cluster of real processes with TLS: switched on while it runs, changed live, and each of the commands
# and each method of the tables, refused without its right and allowed with it.
#   auth_test.sh BIN_DIR AUTH_PROBE
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
probe=$(realpath "$2")
package=$(realpath "$(dirname "$0")/../../../client/python")

# ---- certificates: servers' name their address, users' only the user

certificate() { # NAME [ALTERNATIVE_NAMES]
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$work/$1.key" \
        -out "$work/$1.csr" 2>/dev/null
    printf '%s' "${2:+subjectAltName=$2}" >"$work/$1.ext"
    openssl x509 -req -in "$work/$1.csr" -CA "$work/ca.pem" -CAkey "$work/ca.key" -CAcreateserial -days 30 \
        -extfile "$work/$1.ext" -out "$work/$1.pem" 2>/dev/null || fail "no certificate for $1"
}
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj "/CN=ca" -keyout "$work/ca.key" \
    -out "$work/ca.pem" 2>/dev/null || fail "no authority"
certificate server "IP:127.0.0.1"
for user in root alice bob idle reader writer; do certificate $user; done

as() { # USER command...
    local user=$1
    shift
    SHARDKV_TLS_CERT=$work/$user.pem SHARDKV_TLS_KEY=$work/$user.key "$@"
}
export -f as
export work SHARDKV_TLS_CA=$work/ca.pem
as_root() { as root "$ctl" "$@"; }
# refuse CODE TEXT USER words...: shardctl ends so.
refuse() {
    local code=$1 text=$2 user=$3
    shift 3
    expect "$code" "$text" env SHARDKV_TLS_CERT="$work/$user.pem" SHARDKV_TLS_KEY="$work/$user.key" "$ctl" "$@"
}
allow() { # USER words...
    refuse 0 "" "$@"
}
all_follow() { as_root auth status | grep "all 6 servers"; }
# One successful call would not show this: the next one may reach another server.
await_rules() { until_true 3 all_follow || fail "not all servers have the new rules within 3 seconds"; }

controllers="$(at 0),$(at 1),$(at 2)"
group="$(at 3),$(at 4),$(at 5)"
export SHARDKV_CONTROLLERS=$controllers SHARDKV_CLUSTER=auth

start_controller() {
    as server start_server "c$1" 0 "$1" "$controllers" --shards 8 --audit-log "$work/audit" "${@:2}"
}
start_replica() { as server start_server "g$1" 1 "$1" "$group" --audit-log "$work/audit" --audit-writes; }
for i in 1 2 3; do start_controller $i; start_replica $i; done
until_true 15 as_root query || fail "no controllers"
allow root join "1=$group" --wait

# ---- off: everybody may do everything; it cannot be switched on by whom it would lock out

allow bob put orders/1 one
refuse 0 "authorization is off" bob auth status
refuse 1 "lock & out & '(unknown)'" root auth enable
allow root user add root
refuse 1 "your user 'root' lacks" root auth enable
allow root user grant-role root admin
refuse 1 "lock you out" alice auth enable

# ---- on

allow root auth enable
refuse 0 "all 6 servers" root auth status
refuse 1 "no user & 'bob'" bob get orders/1
allow root user add bob
await_rules
refuse 1 "'bob' & has no permission" bob get orders/1
allow root role add orders
allow root role grant-permission orders read orders/
allow root user grant-role bob orders
can() { as "$@" >"$work/out" 2>"$work/err"; }
await_rules
allow bob get orders/1
refuse 1 "'bob' & write & 'orders/1'" bob put orders/1 two
refuse 1 "'bob' & read & 'other'" bob get other
refuse 1 "'bob' & read & all keys" bob ls
refuse 0 "orders/1" bob ls orders/
refuse 1 "'bob' & read & 'order'" bob ls order
refuse 1 "'bob' & read & 'other'" bob watch other
refuse 1 "'bob' & read & all keys" bob watch --tag orders
refuse 1 "read & all keys" bob backup "$work/backup"
refuse 1 "read & all keys" bob export
refuse 0 "orders/1" bob export --prefix=orders/
allow root role add exports
allow root role grant-permission exports read
allow root user add exporter --role=exports
certificate exporter
until_true 3 can exporter "$ctl" export --confirm=always || fail "the right to read is not enough for a confirmed export"
refuse 1 "'bob' & admin" bob leave 1 --force
refuse 1 "no admin permission" bob member remove 1 3
refuse 1 "no admin permission" bob transfer 1
refuse 1 "no admin permission" bob user add eve --role=admin
refuse 1 "no admin permission" bob auth disable
refuse 1 "no admin permission" bob scrub
refuse 1 "'bob' & write & 'orders/1' & no key was deleted" bob delete --prefix orders/
refuse 0 "would delete 1 key" bob delete --prefix orders/ --dry-run
refuse 1 "'bob' & write & 'orders/job.lock' & not run" bob lock orders/job -- true
allow bob status
allow root role grant-permission orders write orders/
await_rules
allow bob put orders/1 two

# ---- locks and range deletion need permission to read and write their keys

allow bob lock orders/job -- "$ctl" put orders/old 1
refuse 1 "'bob' & read & 'job.lock'" bob lock job -- true
refuse 1 "'bob' & read & no key was deleted" bob delete --from orders/o --to p
refuse 0 "deleted 1 key" bob delete --from orders/o --to orders/p

# ---- a transaction needs the right to each of its keys

allow root put '{orders}x' 1
refuse 1 "read & '{orders}x'" bob txn 'if {orders}x = 1' 'put {orders}y 2'

# ---- quotas: of a prefix for everybody, of a user for him alone; and `list` tells what all groups count

refuse 1 "no admin permission" bob quota set --prefix=orders/ --bytes=4
allow root quota set --prefix=orders/ --bytes=4
refuse 4 "no user & 'eve'" root quota set --user=eve --ops=1
full() { as bob "$ctl" put orders/1 two >"$work/said" 2>&1 && ! as bob "$ctl" put orders/1 more >"$work/said" 2>&1 && has_keywords "quota & 'orders/' & full" "$work/said"; }
until_true 15 full || fail "a quota of bytes does not hold: $(cat "$work/said")"
allow bob get orders/1
allow root put other 1
used() { as_root quota list --json >"$work/out" 2>"$work/err" && grep -q '"bytes_used":\(11\|12\)' "$work/out"; } # orders/1: two or more
until_true 10 used || fail "the bytes that a quota has are not told"
allow root quota remove --prefix=orders/
allow root quota set --user=bob --ops=1
slow() { ! as bob "$ctl" get orders/1 --timeout=200ms >"$work/said" 2>&1 && has_keywords "quota & 'bob' & 1 operation" "$work/said"; }
until_true 15 slow || fail "a rate does not hold: $(cat "$work/said")"
allow root get orders/1
allow bob get orders/1 # it waits as it is told
allow root quota remove --user=bob

# ---- tokens: whatever the certificate, it is the token's user

as_root user add app --role=orders --token >"$work/token" 2>"$work/err" || fail "no token"
grep -q '^app\.[0-9a-f]\{64\}$' "$work/token" || fail "that is no token: $(cat "$work/token")"
by_token() { as alice "$ctl" get orders/1 --token-file "$work/token"; }
await_rules
by_token >"$work/out" || fail "the token is refused"
refuse 1 "'app' & read & 'other'" root get other --token-file "$work/token"
SHARDKV_TOKEN=$(cat "$work/token") refuse 1 "'app' & admin" root user list
sed 's/.$/x/' "$work/token" >"$work/wrong"
refuse 1 "token & app & not valid" root get orders/1 --token-file "$work/wrong"
expect 2 "token & TLS" env -u SHARDKV_TLS_CA "$ctl" get k --token-file "$work/token"

cat >"$work/login.py" <<'end'
import asyncio, os, sys
import shardkv

files = {"tls_ca_file": os.environ["SHARDKV_TLS_CA"], "tls_certificate_file": "alice.pem", "tls_key_file": "alice.key"}

def refused(error):
    assert error.code == shardkv.Code.DENIED and all(word in str(error) for word in ("'app'", "read", "'other'")), error

async def main(token):
    async with shardkv.connect_async(token=token, **files) as db:
        assert await db.get("orders/1")
        try:
            await db.get("other")
        except shardkv.NotDone as error:
            return refused(error)
    raise AssertionError("it was let in")

with shardkv.connect(token_file="token", **files) as db:
    assert db.get("orders/1")
    for read in lambda: db.get("other"), lambda: db.snapshot(["orders/1", "other"]), lambda: list(db.scan(prefix="other")):
        try:
            read()
        except shardkv.NotDone as error:
            refused(error)
        else:
            raise AssertionError("it was let in")
asyncio.run(main(open("token").read().strip()))
end
(cd "$work" && PYTHONPATH=$package SHARDKV_LIBRARY=$bin/../lib/libshardkv.so.0 timeout 60 /usr/bin/python3 login.py) ||
    fail "a token does not let Python programs in as its user"

as_root user token app >/dev/null || fail "no second token"
until_true 3 refuses by_token || fail "the former token still works"

# ---- each method of the tables, on each kind of server

probe() { # RIGHTS CERTIFICATE
    local kind address
    for kind in controllers replicas; do
        address=$([ $kind = controllers ] && at 0 || at 3)
        expect 0 " 0 wrong" "$probe" "$address" $kind "$1" "$work/ca.pem" "$work/$2.pem" "$work/$2.key"
        echo "$2 to $kind: $(cat "$work/out")"
    done
}
allow root role add k
allow root role grant-permission k read k/
allow root user add reader --role=k
allow root role add kw
allow root role grant-permission kw write k/
allow root user add writer --role=kw
allow root user add idle
await_rules
allow writer put k/1 x
probe 0 alice # nobody
probe 0 idle  # a user without a role
probe 1 reader
probe 2 writer
probe 7 root
probe 8 server

# ---- a sorted load writes the rows before a forbidden one, also without read permission

{ seq -f 'k/sorted%g=v' 200 && echo forbidden=v; } >"$work/sorted.env"
refuse 1 "line 201: & has no permission to write 'forbidden'" writer load --ingest=always --outstanding=4 "$work/sorted.env"
[ "$(as_root count k/sorted)" = 200 ] || fail "rows before the forbidden one are missing"
refuse 4 "not found" root get forbidden

# ---- a stream that is open when the right is taken away

mkfifo "$work/rows"
as writer "$ctl" load "$work/rows" --timeout 5s >"$work/load.out" 2>"$work/load.err" &
loading=$!
exec 9>"$work/rows"
row() { printf '{"key":"k/%s","value":"%s"}\n' "$1" "$(printf "%${2}s" x)" >&9; }
for i in $(seq 2 40); do row "$i" 8000; done # more than is read ahead
until_true 10 can root "$ctl" get k/2 || fail "the first rows are not loaded while more may come"
allow root user revoke-role writer kw
until_true 3 refuses as writer "$ctl" put k/1 y || fail "a right that was taken away still holds after 3 seconds"
trap '' PIPE # it may end at the first that is refused
for i in $(seq 102 140); do row "$i" 8000; done 2>/dev/null
exec 9>&-
wait $loading && fail "rows were loaded without the right to"
grep -q "user 'writer' has no permission to write" "$work/load.err" || fail "load does not say why: $(head -1 "$work/load.err")"
refuse 4 "not found" root get k/140

# ---- the audit log: what happened, and no secret

said() { until_true 15 grep -qE "$1" "$work/audit" || fail "the audit log has no line with $1"; }
said '"event":"admin","user":"root".*Controller/Join","what":"groups 1","outcome":"OK"'
said '"event":"admin","user":"root".*"what":"user grant-role bob orders"'
said '"event":"refused","user":"bob".*"key":"other"'
said '"event":"write","user":"bob".*"key":"orders/1","outcome":"OK"'
python3 -c 'import json, sys
for line in open(sys.argv[1]): json.loads(line)' "$work/audit" || fail "a line of the audit log is no JSON"
! grep -qE "$(cut -d. -f2 "$work/token")|two" "$work/audit" || fail "the audit log has a secret or a value"

# ---- servers go on speaking with each other: a new group is founded, is joined, and takes shards over

start_other() { as server start_server other 2 1 "$(at 6)" --audit-log "$work/audit" \
    --metrics "$(at 7)" --metrics-tls; }
start_other
until_true 15 as_root join "2=$(at 6)" || fail "a second group cannot be joined"
expect 0 "shardkv_raft_is_leader" python3 -c 'import ssl, sys, urllib.request
print(urllib.request.urlopen(sys.argv[1], timeout=10, context=ssl.create_default_context(cafile=sys.argv[2])).read().decode())' \
    "https://$(at 7)/metrics" "$work/ca.pem"
allow root wait --wait-timeout 30s
refuse 0 "orders/1" root ls orders/
allow root put after-the-move 1
allow root leave 2 --wait
allow root get after-the-move
end other TERM

# ---- SIGHUP reads certificates at once: twice within the ten seconds after which a server looks by itself

renewed() { [ "$(grep -c tls.renewed "$work/g1.log")" -ge "$1" ]; }
for i in 1 2; do
    certificate server "IP:127.0.0.1"
    kill -HUP "${process[g1]}"
    until_true 4 renewed $i || fail "SIGHUP does not read certificate $i"
done

# ---- nobody is locked out

refuse 1 "admin & remove your own" root user delete root
refuse 1 "admin & remove your own" root user revoke-role root admin

# ---- servers start again, without the controllers: the rules are still there

for i in 1 2 3; do end "c$i" 9; end "g$i" 9; done
for i in 1 2 3; do start_replica $i; done
until_true 15 grep -c ready "$work/g1.log" || fail "a replica does not start"
judges() { "$probe" "$(at 3)" replicas 0 "$work/ca.pem" "$work/alice.pem" "$work/alice.key"; }
until_true 10 judges || fail "replicas that start without the controllers judge nobody"
for i in 1 2 3; do start_controller $i; done
until_true 15 can root "$ctl" get orders/1 || fail "the cluster does not come back"
refuse 1 "no admin permission" bob auth disable

# ---- all controllers lose their disks: the group keeps its rules, and gives them back

lose_controllers() {
    for i in 1 2 3; do end "c$i" 9; rm -rf "$work/c$i"; done
    for i in 1 2 3; do start_controller $i "$@"; done
    until_true 15 as_root query || fail "no new controllers"
}
rules() { as_root user list && as_root role list && as_root quota list | grep '^prefix'; }
rules_are_back() {
    until_true 15 all_follow || fail "not all servers follow the new controllers"
    rules | cmp - "$work/rules" || fail "other users, roles or quotas than before"
    refuse 1 "no admin permission" bob auth disable
    refuse 1 "no user & 'alice'" alice get orders/1
    allow alice get orders/1 --token-file "$work/token"
}
as_root user token app >"$work/token" || fail "no token"
allow root quota set --prefix=small/ --bytes=4
until_true 15 all_follow || fail "not all servers know the quota"
rules >"$work/rules" || fail "the rules are not told"
allow root config save "$work/configs"

lose_controllers
allow root user add hasty
until_true 15 grep roles.not_followed "$work/g1.log" || fail "a replica does not say that it keeps its rules"
judges >"$work/out" || fail "controllers that lost their memory have switched rights off"
# One with an empty disk accepts their rules until it hears from its group.
end g3 9
rm -rf "$work/g3" "$work/g3.log"
start_replica 3
until_true 15 grep roles.taken "$work/g3.log" || fail "an empty replica takes no rules"
refuse 1 "controllers & no groups" root auth restore
refuse 1 "no user & 'alice'" alice config restore "$work/configs"
refuse 1 "no admin permission" bob config restore "$work/configs"
refuse 0 "1 quota & authorization is on" root config restore "$work/configs" --dry-run
refuse 0 "hasty" alice user list
allow root config restore "$work/configs"
rules_are_back

lose_controllers --trust=root
as bob "$ctl" user add hasty --timeout=1s >"$work/said" 2>&1 && fail "empty controllers obey a user that --trust omits"
has_keywords "empty & --trust" "$work/said" || fail "the refusal does not name --trust: $(cat "$work/said")"
as_root config rebuild --from="$(at 3)" --dry-run | grep -o '^config [0-9]*' >"$work/words"
input=$work/words allow root config rebuild --from="$(at 3)"
rules_are_back
refuse 0 "nothing to restore & have all rules" root auth restore

# ---- the controllers are recovered from a disk that lacks the last change

end c1 9
allow root user delete idle
rules >"$work/rules" || fail "the rules are not told"
only_one_lacks_it() { as_root auth status | grep "^1 of 6 servers"; }
until_true 15 only_one_lacks_it || fail "the group does not hear of a change"
for i in 2 3; do end "c$i" 9; rm -rf "$work/c$i"; done
expect 0 "" "$bin/shardctrler" recover --data "$work/c1" --confirm=recover
for i in 1 2 3; do start_controller $i; done
until_true 15 as_root query || fail "no recovered controllers"
refuse 0 "shardctl auth restore" root status
refuse 0 "authorization is on" root auth restore
rules_are_back

# ---- an added controller accepts the leader that --trust names

expect 2 "--trust needs" env -u SHARDKV_TLS_CA "$bin/shardctrler" --id 4 --listen "$(at 8)" --data "$work/c4" --trust=a --check
as server start c4 "$bin/shardctrler" --id 4 --listen "$(at 8)" --trust=127.0.0.1
until_true 15 as_root member add controllers "4=$(at 8)" || fail "the controller is not added"
until_true 15 as_root member promote controllers 4 || fail "the added controller does not catch up"

# ---- off again

allow root auth disable
allow alice get orders/1

[ "$failures" -eq 0 ] && echo "rights hold ($SECONDS s)"
exit $((failures > 0))
