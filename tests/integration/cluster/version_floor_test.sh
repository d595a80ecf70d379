#!/usr/bin/env bash
# After each event that discards history, new versions are above all earlier ones and old watch tokens get `lost`.
#   version_floor_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/watch_token.sh
. "$(dirname "$0")/../../support/cluster/watch_token.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=floor SHARDKV_CONTROLLERS
key='{t}lock'

quick=(--election-timeout=50ms --heartbeat=20ms) # a restarted only voter waits for ten election timeouts
controller() { start_server ctl 0 1 "$(at 0)" "${quick[@]}" --shards "$1"; }
replica() { start_server "g$1" "$1" 1 "$(at "$1")" "${quick[@]}"; }
join() { until_true 60 "$ctl" join --wait "$1=$(at "$1")" || fail "group $1 does not join"; }
wipe() {
    end "$1" KILL
    rm -r "${work:?}/$1"
}
new_cluster() { # SHARDS
    wipe g1
    wipe ctl
    controller "$1"
    replica 1
    join 1
}
# Runs a command that may ask for words to be typed, and types them.
confirmed() {
    "$ctl" "$@" </dev/null >"$work/asked" 2>&1 && return
    sed -n "s/.*Type '\(.*\)' to do it.*/\1/p" "$work/asked" >"$work/words"
    input=$work/words expect 0 "" "$ctl" "$@"
}
version() { "$ctl" get "$key" --json | sed 's/.*"version":\([0-9]*\).*/\1/'; }
write() { # COUNT
    local i
    for i in $(seq "$1"); do expect 0 "" "$ctl" put "$key" "value $i"; done
}
# The same position in the token format of version 0.2, which names no cluster.
format_1() {
    python3 - "$1" <<'PY'
import base64, sys
token = base64.b64decode(sys.argv[1])
assert token[0] == 2
rest = token[5:-8]  # without the instance ID
crc = 3 ^ 0xFFFFFFFF  # the checksum of a tag watch starts at 3
for byte in b"t" + rest:
    crc ^= byte
    for _ in range(8):
        crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
print(base64.b64encode(b"\1" + (crc ^ 0xFFFFFFFF).to_bytes(4, "little") + rest).decode())
PY
}
# Writes, and remembers the highest version and a token.
remember() {
    write 3
    highest=$(version)
    watch_token --tag t
}
expect_lost() { # TOKEN WHEN
    : >"$work/seen"
    "$ctl" watch --tag t --from "$1" --json >>"$work/seen" 2>"$work/err" &
    local id=$!
    until_true 20 test -s "$work/seen"
    kill "$id" 2>/dev/null
    wait "$id" 2>/dev/null
    head -1 "$work/seen" | grep -q '"lost"' || fail "no 'lost' $2: $(head -1 "$work/seen")"
}
# With the change log on, and more changes than the old history had, a token is not simply ahead of the shard.
write_past_the_token() {
    local old=$token
    watch_token other
    token=$old
    write 16
}
expect_new_history() { # WHEN
    local now
    now=$(version)
    [ "$now" -gt "$highest" ] || fail "version $now after $highest, $1"
    [ "$now" -lt $((1 << 53)) ] || fail "version $now does not fit a JSON number, $1"
    write_past_the_token
    expect_lost "$token" "$1"
    expect_lost "$(format_1 "$token")" "for a token of version 0.2, $1"
}

controller 4
replica 1
join 1
write 1
[ "$(version)" = 1 ] || fail "a new cluster starts at version $(version)"
expect 0 "" "$ctl" backup "$work/first"
remember # versions that the backup does not know
"$ctl" watch --tag t --json >"$work/live" 2>&1 &
process[live]=$!
disown

echo "== restore into the running cluster discards nothing"
expect 0 "" "$ctl" restore "$work/first" --overwrite
[ "$(version)" = $((highest + 1)) ] || fail "version $(version) after $highest"
expect 0 "value 1" "$ctl" watch --tag t --from "$token" --limit 1
expect 0 "value 1" "$ctl" watch --tag t --from "$(format_1 "$token")" --limit 1
# shellcheck disable=SC2317  # called by until_true
live_sees_a_put() { "$ctl" put '{t}probe' v && grep -q probe "$work/live"; }
until_true 30 live_sees_a_put || fail "the open watch does not start"
watch_token --tag t

echo "== a new cluster at the same addresses, without a restore"
kill -STOP "${process[live]}"
new_cluster 4
write_past_the_token
write "$(grep -c . "$work/live")"
expect_lost "$token" "in a new cluster"
kill -CONT "${process[live]}"
until_true 60 grep -q '"lost"' "$work/live" || fail "the open watch is not told 'lost'"
end live KILL

echo "== restore into a new cluster"
highest=$(version)
watch_token --tag t
new_cluster 4
: >"$work/live"
"$ctl" watch --prefix "" --tokens --json >>"$work/live" 2>&1 &
process[live]=$!
disown
until_true 30 grep -q '"token"' "$work/live" || fail "the open watch does not start"
expect 0 "" "$ctl" restore "$work/first"
# shellcheck disable=SC2317  # called by until_true
lost_in_every_shard() { [ "$(grep -c '"lost"' "$work/live")" = 4 ]; } # also in those without rows
until_true 30 lost_in_every_shard || fail "the open watch is not told 'lost' once per shard"
until_true 30 grep -q '"value 1"' "$work/live" || fail "the open watch misses the restored row"
end live KILL
expect_new_history "after a restore"

echo "== an incremental backup over the old history has the new rows"
expect 0 "" "$ctl" backup "$work/first"
json 'o["different"] == 0 and o["absent"] == 0' "$ctl" restore "$work/first" --dry-run

echo "== restore --until, into another number of shards"
"$ctl" backup "$work/followed" --follow --rate=none >"$work/follow.log" 2>&1 &
process[follow]=$!
disown
until_true 60 grep -q "rows of 4 shards" "$work/follow.log" || fail "there is no backup: $(cat "$work/follow.log")"
write 1
moment=$(date -u +%Y-%m-%dT%H:%M:%S.%3NZ)
remember
until_true 60 "$ctl" restore "$work/followed" --until "$moment" --dry-run || fail "the journal does not reach $moment"
end follow TERM
new_cluster 3
expect 0 "" "$ctl" restore "$work/followed" --until "$moment"
expect_new_history "after restore --until"

echo "== recover from a disk that lacks acknowledged writes"
new_cluster 4
write 1
end g1 TERM
cp -a "$work/g1" "$work/g1.behind"
replica 1
remember
expect 0 "" "$ctl" backup "$work/recovered"
wipe g1
mv "$work/g1.behind" "$work/g1"
expect 0 "Done." "$bin/shardkv" recover --data "$work/g1" --confirm=recover
replica 1
write 1
expect_new_history "after recover"
expect 0 "" "$ctl" backup "$work/recovered"
json 'o["different"] == 0 and o["absent"] == 0' "$ctl" restore "$work/recovered" --dry-run

echo "== re-created controllers"
remember
wipe ctl
controller 4
until_true 30 "$ctl" query || fail "no controller"
confirmed config rebuild --from "$(at 1)"
write 1
[ "$(version)" = $((highest + 1)) ] || fail "version $(version) after $highest, with new controllers"

echo "== a group is lost, and its shards start empty"
replica 2
join 2
for shard in 0 1 2 3; do expect 0 "" "$ctl" move --wait "$shard" 2; done
remember
wipe g2
expect 0 "" "$ctl" leave 2 --force
confirmed config rebuild --force --without=2
for shard in 0 1 2 3; do expect 0 "" "$ctl" move "$shard" 1; done
write 1
expect_new_history "in a shard that restarted empty"

echo "== a group is recovered twice, and the config names its first instance ID"
remember
end g1 TERM
for _ in 1 2; do expect 0 "Done." "$bin/shardkv" recover --data "$work/g1" --confirm=recover; done
replica 1
write 1
expect_new_history "after two recoveries"
replica 2
join 2 # moves shards, so group 1 must follow the configs
exit $((failures > 0))
