#!/usr/bin/env bash
# Which point a restore selects, which rows --overwrite writes, and which keys --rollback deletes.
#   restore_point_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

export SHARDKV_CLUSTER=points SHARDKV_CONTROLLERS TZ=XST-5
SHARDKV_CONTROLLERS=$(at 0)
backup=$work/backup

new_cluster() { # SHARDS
    local name
    for name in "${!process[@]}"; do end "$name" KILL; done
    rm -rf "${work:?}"/{c,g}
    start_server c 0 1 "$(at 0)" --shards "$1"
    start_server g 1 1 "$(at 1)"
    until_true 30 "$ctl" query || fail "no controller"
    until_true 30 "$ctl" health "$(at 1)" || fail "no replica"
    ok join "1=$(at 1)" --wait
}
ok() { expect 0 "" "$ctl" "$@"; }
load() { # PREFIX COUNT
    seq -f "{\"key\":\"$1%g\",\"value\":\"v\"}" "$2" >"$work/rows"
    ok load "$work/rows"
}
field() { python3 -c 'import json, sys; o = json.load(sys.stdin); print(eval(sys.argv[1]))' "$1"; }
listed() { "$ctl" backup ls "$backup" --json | field "$1"; }
printed_times() { grep -oE '[0-9-]{10} [0-9:.]+( UTC)?'; }
has_keys() { [ "$("$ctl" count)" = "$1" ] || fail "$("$ctl" count) keys instead of $1"; }
follow() {
    rm -f "$work/follow.log"
    "$ctl" backup "$backup" --follow >"$work/follow.log" 2>&1 &
    process[follow]=$!
    disown
    until_true 60 grep -q "every change" "$work/follow.log" || fail "the follower does not start"
}
# shellcheck disable=SC2317  # called by until_true
reaches() { [ "$(listed 'o["journal"][-1]["to_unix_ms"]')" -gt "$1" ]; }
stop_following() {
    until_true 60 reaches "$(date +%s%3N)" || fail "the journal does not advance"
    end follow TERM
}
selects() { json "o['rows'] == $1" "$ctl" restore "$backup" --dry-run "${@:2}"; } # ROWS flags...
copy() { rm -rf "$work/copy" && cp -r "$backup" "$work/copy"; }
flip() { # FILE OFFSET
    python3 -c 'import pathlib, sys
path = pathlib.Path(sys.argv[1])
data = bytearray(path.read_bytes())
data[int(sys.argv[2])] ^= 1
path.write_bytes(data)' "$@"
}

echo "== each printed time selects its backup"
new_cluster 131 # a prime, and more shards than a rollback opens at once
load a/ 300
for key in same longer shorter persisted; do ok put "t/$key" v --ttl=1h; done
ok backup "$backup"
verified=$("$ctl" backup verify "$backup" | printed_times)
ok put b/0 v
parent=$("$ctl" backup "$backup" | printed_times)
first=$(listed 'o["backups"][0]["backup"]')
for time in "$verified" "$parent" "$("$ctl" backup ls "$backup" | printed_times | sed -n 1p)" "$first" \
    $(listed '" ".join(str(v) for k, v in o["backups"][0].items() if k.endswith("unix_ms"))'); do
    selects 304 --until="$time"
    selects 304 --backup="$time"
done
selects 305 --until=latest
expect 1 "no journal & --backup=20" "$ctl" restore "$backup" --until=0s

echo "== the default is the end of the journal"
for key in b/1 b/2 b/3; do
    follow
    ok put $key v
    stop_following
done
last=$(listed 'o["journal"][-1]["to_unix_ms"]')
json "o['rows'] == 308 and o['journal'] and o['point_unix_ms'] == $last" "$ctl" restore "$backup" --dry-run
selects 308 --until="$(field 'o["point"]' <"$work/out")"
selects 308 --until="$("$ctl" backup ls "$backup" | printed_times | tail -n 1)"
selects 307 --until="$(printed_times <"$work/follow.log")"
selects 305 --backup=latest
expect 0 "journal is not applied" "$ctl" restore "$backup" --backup=latest --dry-run

echo "== a faulty journal is never skipped"
copy
files=("$work"/copy/journal/*.log)
rm "${files[1]}"
expect 1 "journal & --until= & Nothing was written" "$ctl" restore "$work/copy"
json 'o["rows"] == 306' "$ctl" restore "$work/copy" --dry-run --until="$(printed_times <"$work/err")"
rm "${files[0]}"
expect 1 "gap & --backup=" "$ctl" restore "$work/copy"
for offset in 20 -20; do
    copy
    flip "${files[2]}" $offset
    expect 1 "journal & checksum" "$ctl" restore "$work/copy"
done
copy
truncate -s -5 "${files[2]}"
json 'o["rows"] == 308 and "incomplete" in o["warning"]' "$ctl" restore "$work/copy" --dry-run

echo "== --overwrite writes only what differs"
check_overwrite() {
    local before
    before=$("$ctl" get a/9 --json && "$ctl" get t/same --json | field 'o["version"]')
    ok put a/1 other
    ok delete a/2
    ok put a/3 v --ttl=1h
    ok put a/4 v
    ok put t/longer v --ttl=2h
    ok put t/shorter v --ttl=20m
    ok put t/persisted v
    json 'o["different"] == 5 and o["absent"] == 1' "$ctl" restore "$backup" --dry-run
    json 'o["put"] == 6' "$ctl" restore "$backup" --overwrite
    json 'o["put"] == 0' "$ctl" restore "$backup" --overwrite
    json 'o["put"] == 0' "$ctl" restore "$backup"
    [ "$before" = "$("$ctl" get a/9 --json && "$ctl" get t/same --json | field 'o["version"]')" ] ||
        fail "an equal row was written"
}
check_overwrite
new_cluster 4
json 'o["put"] == 308' "$ctl" restore "$backup"
check_overwrite

echo "== a rollback needs a confirmation and a readable backup"
on_terminal=(python3 -c 'import os, subprocess, sys
primary, secondary = os.openpty()
os.write(primary, sys.argv[1].encode() + b"\n")
sys.exit(subprocess.call(sys.argv[2:], stdin=secondary))')
load a/ 9300
ok put z later
json 'o["extra"] == 9001 and o["deleted"] == 0' "$ctl" restore "$backup" --rollback --yes --dry-run
echo yes >"$work/yes"
input=$work/yes expect 2 "terminal & --yes" "$ctl" restore "$backup" --rollback
expect 1 "would delete 9001" "${on_terminal[@]}" no "$ctl" restore "$backup" --rollback
copy
flip "$work/copy/shard-00129.rows" -1
expect 1 "shard-00129.rows" "$ctl" restore "$work/copy" --rollback --yes
has_keys 9309

echo "== a rollback of a prefix, an interrupted one, and one to an earlier point"
expect 0 "4 keys deleted" "${on_terminal[@]}" yes "$ctl" restore "$backup" --rollback --prefix=b/ --until="$verified"
has_keys 9305
"$ctl" restore "$backup" --rollback --yes --rate=100kB/s >/dev/null 2>&1 &
restore=$!
until_true 60 refuses "$ctl" get a/1000 || fail "the rollback deletes nothing"
kill -KILL $restore 2>/dev/null
wait $restore 2>/dev/null
ok restore "$backup" --rollback --yes
has_keys 308
ok put a/1 other
json 'o["deleted"] == 4 and o["put"] == 1' "$ctl" restore "$backup" --rollback --yes --until="$first"
has_keys 304
ok put a/1 other
expect 0 "1 row written" "$ctl" restore "$backup" --rollback --yes --until="$first"
[ "$failures" -eq 0 ]
