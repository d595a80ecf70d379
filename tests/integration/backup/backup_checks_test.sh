#!/usr/bin/env bash
# What makes sure of a backup and of a restore, and what that costs: one more replica counts the rows, another one when
# that is silent or dead; and a restore into an empty cluster notices a row that is not the backup's.
#   backup_checks_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

export SHARDKV_CLUSTER=checks SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
three="$(at 1),$(at 2),$(at 3)"
start_server c 0 1 "$(at 0)" --shards 48
for i in 1 2 3; do
    # A busy machine is no reason for another leader here: the one before would keep what it held.
    start_server "r$i" 1 $i "$three" --controllers "$SHARDKV_CONTROLLERS" \
        --metrics "$(at $((3 + i)))" --election-timeout=2s
done
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$three" --wait --timeout=50s

rows=4000 bytes=4000000
python3 -c 'import json, sys
for i in range(int(sys.argv[1])):
    print(json.dumps({"key": f"row{i}", "value": "v" * 1000}))' $rows >"$work/rows"
json "o['done'] == $rows" "$ctl" load "$work/rows"

metric() { # NAME REPLICA
    python3 -c 'import http.client, sys
server = http.client.HTTPConnection(sys.argv[2], timeout=20)
server.request("GET", "/metrics")
print(*[int(float(line.split()[-1])) for line in server.getresponse().read().decode().splitlines()
        if line.startswith(sys.argv[1])])' "$1" "$(at $((3 + $2)))"
}
counted() { metric shardkv_scrub_bytes "$1"; }
holds_nothing() { [ "$(metric shardkv_rocksdb_views "$1")" = 0 ]; }
back_up() { json "o['rows'] == $rows" "$ctl" backup "$work/backup" --full --rate=none; }

# ---- one replica beside the leader reads its disk, and none keeps a moment

back_up
before=(0 "$(counted 1)" "$(counted 2)" "$(counted 3)")
back_up
all=0 most=0
for i in 1 2 3; do
    until_true 20 holds_nothing $i || fail "replica $i still holds a moment"
    more=$(($(counted $i) - before[i]))
    all=$((all + more))
    [ $more -le $most ] || most=$more witness=$i
done
echo "$all bytes were counted, $most of them by replica ${witness:-none}"
((all >= bytes && all < bytes * 7 / 4)) || fail "$all bytes were counted for $bytes"

# ---- he rests for programs' sake, unless the backup is to be as fast as it goes

rests() { for i in 1 2 3; do metric shardkv_background_rests $i; done | awk '{ all += $1 } END { print all + 0 }'; }
[ "$(rests)" = 0 ] || fail "$(rests) rests under --rate=none"
json "o['rows'] == $rows" "$ctl" backup "$work/backup" --full
[ "$(rests)" -gt 0 ] || fail "no rest at the default rate"

# ---- the other one does when that is silent, and the first again when the other is dead

kill -STOP "${process[r$witness]}"
back_up
kill -CONT "${process[r$witness]}"
other=$("$ctl" member list 1 --json | python3 -c 'import json, sys
print([m["id"] for m in json.load(sys.stdin) if not m["leader"] and m["id"] != int(sys.argv[1])][0])' "$witness")
end "r$other" KILL
json "o['rows'] == $rows" "$ctl" backup "$work/backup" --full --rate=none --timeout=40s

# ---- a program writes while its rows come back

anew() {
    local name
    for name in "${!process[@]}"; do
        end "$name" KILL
        rm -rf "${work:?}/$name"
    done
    start_server c 0 1 "$(at 0)" --shards 5
    start_server alone 1 1 "$(at 7)" --controllers "$SHARDKV_CONTROLLERS"
    until_true 15 "$ctl" query || fail "no controller"
    expect 0 "" "$ctl" join "1=$(at 7)" --wait
}
has_rows() { [ "$("$ctl" count)" -gt 0 ]; }
restore_beside() { # CODE TEXT KEY: a restore into an empty cluster, in which KEY is put meanwhile
    anew
    "$ctl" restore "$work/backup" --rate=1MB/s >"$work/restore.out" 2>&1 &
    local restore=$! code
    until_true 30 has_rows || fail "no rows come"
    kill -STOP $restore
    expect 0 "" "$ctl" put "$3" another
    kill -CONT $restore
    wait $restore
    code=$?
    if [ $code -ne "$1" ] || ! has_keywords "$2" "$work/restore.out"; then
        fail "exit $code instead of $1 with '$2': $(tail -n 1 "$work/restore.out")"
    fi
}
restore_beside 1 "1 have & value & row7" row7
restore_beside 0 "all $rows & read back" stranger
[ "$failures" -eq 0 ]
