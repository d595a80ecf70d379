#!/usr/bin/env bash
# A restore that is large enough to go as whole tables: into the same and other numbers of shards, with replicas that are
# away or die, begun again, and where tables are refused. Each time the cluster has the rows, one by one.
#   restore_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

export SHARDKV_CLUSTER=tables SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
three="$(at 1),$(at 2),$(at 3)"
rows=36000

start_replica() { # ID
    start_server "g$1" 1 "$1" "$three" --controllers "$(at 0)" \
        --flush-log-size=1GiB --metrics "$(at $((4 + $1)))"
}
new_cluster() { # SHARDS
    local name i
    for name in "${!process[@]}"; do end "$name" KILL; done
    rm -rf "${work:?}"/{c,g1,g2,g3}
    start_server c 0 1 "$(at 0)" --shards "$1"
    for i in 1 2 3; do start_replica $i; done
    until_true 15 "$ctl" query || fail "no controller"
    expect 0 "" "$ctl" join "1=$three" --wait
}
member() { # True or False: one that leads, or does not
    "$ctl" member list 1 --json | python3 -c 'import json, sys
print([m["id"] for m in json.load(sys.stdin) if str(m["leader"]) == sys.argv[1]][0])' "$1"
}
metric() { # ID NAME
    python3 -c 'import sys, urllib.request
text = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://{sys.argv[1]}/metrics").read().decode()
print(*[int(float(line.split()[1])) for line in text.splitlines() if line.startswith(sys.argv[2])])' \
        "$(at $((4 + $1)))" "shardkv_$2"
}
filled_at_least() { [ "$(metric "$1" fill_row)" -ge "$2" ]; } # ID ROWS
has_the_rows() {
    expect 0 "" "$ctl" export --output "$work/restored"
    python3 - "$work/rows" "$work/restored" <<'P' || fail "the rows are not those that were saved: $1"
import json, sys
saved, restored = (sorted((r["key"], r["value"], "ttl_ms" in r) for r in map(json.loads, open(name))) for name in sys.argv[1:])
sys.exit(saved != restored)
P
}
all_put='o["outcome"] == "done" and o["rows"] == o["put"] == o["equal"]'

# 36 MB, of which those under b/ have some that expire among them.
python3 - "$work/rows" $rows <<'P'
import json, random, sys
random.seed(19)
with open(sys.argv[1], "w") as out:
    for i in range(int(sys.argv[2])):
        row = {"key": f"{'ab'[i % 4 == 0]}/{i}", "value": random.randbytes(random.randrange(1000)).hex()}
        print(json.dumps(row | ({"ttl_ms": 3600000} if i % 400 == 0 else {})), file=out)
P
lasting=$((rows - rows / 400))
new_cluster 2
expect 0 "" "$ctl" load "$work/rows"
expect 0 "" "$ctl" backup "$work/backup" --rate=none

# ---- a replica is away, and gets the tables from the leader's log; each is on its disk once

new_cluster 2
away=$(member False)
end "g$away" KILL
json "$all_put" "$ctl" restore "$work/backup"
leader=$(member True)
[ "$(metric "$leader" fill_row)" -eq $lasting ] || fail "rows that do not expire did not go as tables"
start_replica "$away"
until_true 30 filled_at_least "$away" $lasting || fail "the replica that was away does not catch up"
[ -n "$(find "$work/g$away/wal" -name '*.attached' -links 2)" ] || fail "log and store do not share the tables"
for i in 1 2 3; do end "g$i" KILL; done
for i in 1 2 3; do start_replica $i; done
has_the_rows "after all were killed"
expect 0 "" "$ctl" scrub --wait

# ---- other numbers of shards; a prefix first, and the rest finds it there

for shards in 3 4; do
    new_cluster $shards
    json "$all_put and o['rows'] == $((rows * 3 / 4))" "$ctl" restore "$work/backup" --prefix=a/
    filled_at_least "$(member True)" $((rows * 3 / 4)) || fail "rows did not go as tables into $shards shards"
    json "o['equal'] == $rows and o['put'] == $((rows / 4))" "$ctl" restore "$work/backup"
    has_the_rows "$shards shards"
done
expect 0 "" "$ctl" put a/1 another
json "o['put'] == 1 and o['equal'] == $rows" "$ctl" restore "$work/backup" --overwrite
has_the_rows "overwritten"

# ---- in the middle the leader dies, or a program deletes a row that was read back already

restore_around() { # CODE TEXT command...: which runs once the first table is there
    local code
    new_cluster 2
    leader=$(member True)
    "$ctl" restore "$work/backup" --prefix=a/ --rate=16MiB/s >"$work/restore.out" 2>&1 &
    process[restore]=$!
    until_true 30 has_a_row || fail "no table comes"
    kill -STOP "${process[restore]}"
    "${@:3}"
    kill -CONT "${process[restore]}"
    wait "${process[restore]}"
    code=$?
    unset "process[restore]"
    if [ $code -ne "$1" ] || ! has_keywords "$2" "$work/restore.out"; then
        fail "exit $code instead of $1 with '$2': $(tail -n 1 "$work/restore.out")"
    fi
}
has_a_row() { "$ctl" get a/1; }
kill_leader() { end "g$leader" KILL; }
restore_around 0 "$((rows * 3 / 4)) rows written" kill_leader
filled_at_least "$(member True)" $((rows / 2)) || fail "the next leader got no tables"
expect 0 "$((rows * 3 / 4))" "$ctl" count
restore_around 1 "1 key & absent & 0 have & a/1" expect 0 "" "$ctl" delete a/1

# ---- who watches hears of each row

new_cluster 2
"$ctl" watch --prefix "" >"$work/watched" 2>&1 &
process[watch]=$!
disown
is_heard() { "$ctl" put first row && grep -q first "$work/watched"; }
until_true 30 is_heard || fail "the watch does not begin: $(cat "$work/watched")"
expect 0 "" "$ctl" delete first
json "$all_put" "$ctl" restore "$work/backup"
has_heard_all() { [ "$(grep -c '[ab]/[0-9]' "$work/watched")" -eq $rows ]; }
until_true 30 has_heard_all || fail "the watch has not heard of each row"
has_the_rows "watched"
[ "$failures" -eq 0 ]
