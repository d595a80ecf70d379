#!/usr/bin/env bash
# The drill of docs/operations/restore.md: rows are saved while programs write, and again what changed since, with shards that
# move and a leader that dies in between. Everything is destroyed, and a new cluster with another number of groups and
# shards is given the rows back, row by row.
#   backup_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"

start_controller() { start_server "$1" 0 1 "$2" --shards "$3"; }
start_replica() { # NAME GROUP ID ADDRESSES [FLAG...]
    start_server "$1" "$2" "$3" "$4" --controllers "$SHARDKV_CONTROLLERS" "${@:5}"
}
lose() { # NAME: at once, with all that it had
    end "$1" KILL
    rm -rf "${work:?}/$1"
}

# ---- the first cluster: 8 shards, a group of three replicas and one of one

export SHARDKV_CLUSTER=first SHARDKV_CONTROLLERS
SHARDKV_CONTROLLERS=$(at 0)
three="$(at 1),$(at 2),$(at 3)"
start_controller c "$(at 0)" 8
for i in 1 2 3; do start_replica "g1-$i" 1 $i "$three"; done
start_replica g2-1 2 1 "$(at 4)"
until_true 15 "$ctl" query || fail "no controller"
expect 4 "no group" "$ctl" backup "$work/none"
[ ! -e "$work/none" ] || fail "a folder was made for nothing"
expect 0 "" "$ctl" join "1=$three" --wait
expect 0 "" "$ctl" join "2=$(at 4)" --wait

# Rows of all kinds: any bytes, empty values, the longest key, the largest value. And in one shard, a first and a last
# row with megabytes between them, which a program sets to one number after the other, the first one first.
python3 - "$work" <<'P'
import base64, json, os, random, sys
random.seed(7)
def part(name, raw):
    try:
        return {name: raw.decode()}
    except UnicodeDecodeError:
        return {name + "_base64": base64.b64encode(raw).decode()}
rows = {b"row\xff\x00%d" % i if i % 3 == 0 else b"row%d" % i: random.randbytes(i % 200) for i in range(20000)}
rows[b"l" * 4096] = b"of the longest key"
rows[b"largest"] = random.randbytes(8 * 1024 * 1024)
rows[b"empty"] = b""
for i in range(400):
    rows[b"{m}m%03d" % i] = random.randbytes(20000)
rows[b"{m}a"] = rows[b"{m}z"] = b"0"
with open(sys.argv[1] + "/rows", "w") as out:
    for key, value in rows.items():
        out.write(json.dumps(part("key", key) | part("value", value)) + "\n")
P
json 'o["done"] == 20405 and o["outcome"] == "done"' "$ctl" load "$work/rows"

expect 0 "" "$ctl" put --ttl=1h ends slowly
expect 0 "" "$ctl" put --ttl=1ms gone soon

# One row after the other, each acknowledged before the next: {m}a is never behind {m}z, and never more than one ahead.
touch "$work/writing"
python3 - "$work/writing" <<'P' | "$ctl" load - --outstanding 1 --json >"$work/writer" 2>"$work/writer.err" &
import itertools, json, os, sys
for n in itertools.count(1):
    if not os.path.exists(sys.argv[1]):
        break
    for key in ("{m}a", "{m}z", f"new{n}"):
        print(json.dumps({"key": key, "value": str(n)}), flush=True)
P
process[writer]=$!
has_begun() { [ "$("$ctl" get "{m}z")" -gt 9 ]; }
until_true 30 has_begun || fail "no program writes"

# Every change from now on is written down, whatever happens to groups and shards below.
follow() { # [DIR]
    "$ctl" backup "${1:-$work/followed}" --follow --rate=none >>"$work/follow.log" 2>&1 &
    process[follow]=$!
    disown
}
# Whether all of it goes up to a moment, without a gap.
followed_until() { # UNIX_MS
    "$ctl" backup ls "$work/followed" --json | python3 -c 'import json, sys
spans = json.load(sys.stdin)["journal"]
sys.exit(0 if len(spans) == 1 and spans[0]["to_unix_ms"] > int(sys.argv[1]) else 1)' "$1"
}
expect 2 "--follow & not apply to backup ls" "$ctl" backup ls "$work/followed" --follow
follow
until_true 30 followed_until 0 || fail "there is no journal: $(cat "$work/follow.log")"

# ---- the backup

expect 2 "cannot create the directory" "$ctl" backup "$work/none/none"
expect 2 "--rate=fast" "$ctl" backup "$work/backup" --rate=fast
json 'o["outcome"] == "done" and o["shards"] == 8 and o["rows"] >= 20405' "$ctl" backup "$work/backup" --rate=8MB/s
cp -r "$work/backup" "$work/one"
touch "$work/not_empty"
expect 2 "backup & new or empty" "$ctl" backup "$work"

# The second into the same place: only what changed, and a shard that has moved is no exception.
change() { # N: some rows are written and deleted
    expect 0 "" "$ctl" put "row$((30 * $1 + 1))" "changed $1"
    expect 0 "" "$ctl" delete "row$((30 * $1 + 4))"
    expect 0 "" "$ctl" put "added$1" "$1"
    expect 0 "" "$ctl" put --ttl=1ms "gone$1" soon
}
only_changes='(o["outcome"] == "done" and o["saved_whole_again"] == [] and o["parent"] and o["rows"] >= 20405 and
    0 < o["written_bytes"] < o["bytes"] / 10)'
change 1
owner=$("$ctl" query --json | python3 -c 'import json, sys
print(json.load(sys.stdin)["owners"][3])') || fail "query gives no owners"
expect 0 "" "$ctl" move 3 $((3 - owner)) --wait
json "$only_changes" "$ctl" backup "$work/backup"

# Another one, during which a leader is killed and shards move away from what is being read.
leader() {
    "$ctl" member list 1 --json | python3 -c 'import json, sys
print(*[m["id"] for m in json.load(sys.stdin) if m["leader"]])'
}
"$ctl" backup "$work/second" --rate=4MB/s >"$work/second.out" 2>&1 &
process[second]=$!
until_true 30 test -e "$work/second/shard-00002.rows" || fail "the second backup does not begin"
victim=$(leader)
kill -9 "${process[g1-$victim]}"
until_true 10 gone "${process[g1-$victim]}" || fail "the leader does not end"
start_replica "g1-$victim" 1 "$victim" "$three"
for shard in 0 1 2 3 4 5 6 7; do expect 0 "" "$ctl" move $shard 2 --force; done
wait "${process[second]}" || fail "the second backup: $(cat "$work/second.out")"
unset "process[second]"
expect 0 "is intact" "$ctl" backup verify "$work/second"

change 2
json "$only_changes" "$ctl" backup "$work/backup"
expect 0 "and 2 earlier backups" "$ctl" backup verify "$work/backup"
json '(len(o["backups"]) == 3 and o["backups"][0]["parent"] is None and
    [b["parent"] for b in o["backups"][1:]] == [b["backup"] for b in o["backups"][:2]])' "$ctl" backup ls "$work/backup"
expect 0 "incremental since 20" "$ctl" backup ls "$work/backup"

# Rows can be had as they were between these two writes, though nobody was there to write them down.
end follow KILL
expect 0 "" "$ctl" put moment before
expect 0 "" "$ctl" delete row5
moment=$(date -u +%FT%T.%3NZ)
sleep 0.01
after_ms=$(date +%s%3N)
expect 0 "" "$ctl" put moment after
again_ms=$(date +%s%3N)
expect 0 "" "$ctl" put row5 again
follow
until_true 30 followed_until "$(date +%s%3N)" || fail "the journal does not go on: $(cat "$work/follow.log")"
expect 2 "another backup & written" "$ctl" backup "$work/followed" --follow
end follow TERM
grep -q "are missing" "$work/follow.log" && fail "the journal has a gap: $(cat "$work/follow.log")"

# What newer ones stand on stays, until there is one that stands alone.
cp -r "$work/backup" "$work/pruned"
expect 2 "requires --keep=N" "$ctl" backup prune "$work/pruned"
json 'o["removed"] == 0 and o["left"] == 3' "$ctl" backup prune "$work/pruned" --keep=1
json 'o["parent"] is None and o["written_bytes"] > o["bytes"]' "$ctl" backup "$work/pruned" --full
json 'o["removed"] == 3 and o["left"] == 1' "$ctl" backup prune "$work/pruned" --keep=1
expect 0 "is intact" "$ctl" backup verify "$work/pruned"
json "$only_changes" "$ctl" backup "$work/pruned"

# A file that changed is not built on: its shard is saved whole again, and the command says so.
cp -r "$work/backup" "$work/damaged"
truncate -s -1 "$work/damaged/shard-00003.rows"
expect 0 "shard 3 & full backup & shard-00003.rows & offset" "$ctl" backup "$work/damaged"

rm "$work/writing"
wait "${process[writer]}" || fail "a program could not write: $(cat "$work/writer.err")"
unset "process[writer]"

# ---- what is broken is found, without a cluster

verify=(env -u SHARDKV_CONTROLLERS "$ctl" backup verify)
expect 0 "is intact" "${verify[@]}" "$work/backup"
# broken TEXT COMMAND...: after the command in a copy of the backup, verify ends with 1 and says TEXT.
broken() {
    local text=$1
    shift
    rm -rf "$work/copy"
    cp -r "$work/one" "$work/copy"
    (cd "$work/copy" && "$@")
    expect 1 "$text" "${verify[@]}" "$work/copy"
}
flip() { # FILE OFFSET
    python3 -c 'import sys
with open(sys.argv[1], "r+b") as file:
    file.seek(int(sys.argv[2]))
    byte = file.read(1)[0]
    file.seek(int(sys.argv[2]))
    file.write(bytes([byte ^ 4]))' "$@"
}
broken "shard-00003.rows & offset 28: & block & checksum" flip shard-00003.rows 1000
broken "shard-00003.rows & offset 0: & header & checksum" flip shard-00003.rows 20
broken "shard-00002.rows: at offset " truncate -s -1 shard-00002.rows
broken "shard-00005.rows & missing" rm shard-00005.rows
broken "shard-00001.rows & offset 0: & another backup" cp "$work/second/shard-00001.rows" .
broken "shard-00001.rows & offset 0: & shard 4" cp shard-00004.rows shard-00001.rows
broken "stray & part of" touch stray
broken "manifest: checksum mismatch" flip manifest 100
broken "no file & 'manifest'" rm manifest

# The same among several, where one stands on the other.
later=$("$ctl" backup ls "$work/backup" --json | python3 -c 'import json, sys
print(json.load(sys.stdin)["backups"][1]["backup"])')
cp -r "$work/backup" "$work/several"
flip "$work/several/$later/shard-00003.rows" 40
expect 1 "$later/shard-00003.rows & offset 28: & block & checksum" "${verify[@]}" "$work/several"
rm "$work/several/$later/shard-00003.rows"
expect 1 "$later/shard-00003.rows & missing" "${verify[@]}" "$work/several"
rm "$work/several/$later/manifest"
expect 1 "$later/manifest & missing" "${verify[@]}" "$work/several"
expect 1 "depends on & with ID" "${verify[@]}" "$work/several"
expect 1 "missing & Nothing & written" "$ctl" restore "$work/several"

# A journal that lost a part says which.
expect 0 "a journal & from 20" "${verify[@]}" "$work/followed"
cp -r "$work/followed" "$work/cut"
flip "$work/cut/journal/$(find "$work/cut/journal" -name '000000000001-*' -printf %f)" 2000
expect 1 "block & checksum" "${verify[@]}" "$work/cut"

# Backups of earlier versions stay readable for ever.
tar xzf "$(dirname "$0")/../../compat/released/backups/1.tgz" -C "$work"
expect 0 "intact & 41 rows & 4 shards" "${verify[@]}" "$work/1"

# ---- everything is lost

for name in c g1-1 g1-2 g1-3 g2-1; do lose $name; done

# ---- a new cluster: 5 shards, three groups of one replica

SHARDKV_CLUSTER=second
SHARDKV_CONTROLLERS=$(at 5)
start_controller c "$(at 5)" 5
for i in 1 2 3; do start_replica "g$i" "$i" 1 "$(at $((5 + i)))"; done
until_true 15 "$ctl" query || fail "no controller"
expect 6 "group & shard 0 & shardctl join" "$ctl" restore "$work/backup"
for i in 1 2 3; do expect 0 "" "$ctl" join "$i=$(at $((5 + i)))" --wait; done

expect 2 "backups & cluster first & is cluster second" "$ctl" backup "$work/backup"

rm "$work/copy/shard-00004.rows"
cp "$work/one/manifest" "$work/copy/manifest"
expect 1 "nothing was written" "$ctl" restore "$work/copy"

expect 0 "41 rows & has 0 & 41 are absent" "$ctl" restore "$work/1" --dry-run

# Killed in the middle, and begun again.
"$ctl" restore "$work/backup" --rate=4MB/s >/dev/null 2>&1 &
process[restore]=$!
disown
has_rows() { [ "$("$ctl" count)" -gt 100 ]; }
until_true 30 has_rows || fail "no rows come"
lose restore
expect 0 "" "$ctl" put stranger stays
json 'o["outcome"] == "done" and o["equal"] == o["rows"] and 0 < o["put"] < o["rows"] - 100' "$ctl" restore "$work/backup"

# What is in the way is left alone until it is said.
expect 0 "" "$ctl" put row1 another
expect 0 "" "$ctl" delete row2
expect 1 "different value & row1. & Nothing & written" "$ctl" restore "$work/backup"
expect 4 "" "$ctl" get row2
json 'o["different"] == 1 and o["absent"] == 1 and o["put"] == 0' "$ctl" restore "$work/backup" --dry-run
expect 0 "all 1  & read back" "$ctl" restore "$work/backup" --prefix=largest
json 'o["put"] == 2 and o["rows"] == o["equal"]' "$ctl" restore "$work/backup" --prefix=row --overwrite

# An earlier moment is there, too: it had the rows that were deleted since.
first=$("$ctl" backup ls "$work/backup" --json | python3 -c 'import json, sys
print(json.load(sys.stdin)["backups"][0]["backup"])')
json 'o["absent"] == 2 and o["different"] == 2' "$ctl" restore "$work/backup" --backup="$first" --prefix=row --dry-run
expect 1 "no backup & '1999'" "$ctl" restore "$work/backup" --backup=1999

# ---- row by row

python3 -c 'import sys; sys.exit(0 if 0 < int(sys.argv[1]) <= 3600000 else 1)' "$("$ctl" ttl ends)" ||
    fail "a key that expires did not keep the time it had left"
expect 0 "" "$ctl" export --output "$work/restored"
"$ctl" backup ls "$work/backup" --json >"$work/list"
python3 - "$work" <<'P' || fail "the rows are not those that were saved"
import base64, json, sys
def part(row, name):
    return base64.b64decode(row[name + "_base64"]) if name + "_base64" in row else row[name].encode()
def rows(name):
    found = {}
    for line in open(f"{sys.argv[1]}/{name}"):
        row = json.loads(line)
        key = part(row, "key")
        assert key not in found, key
        found[key] = part(row, "value")
    return found
saved = rows("rows")
restored = rows("restored")
for n in (1, 2):
    saved[b"row%d" % (30 * n + 1)] = b"changed %d" % n
    saved[b"added%d" % n] = b"%d" % n
    del saved[b"row%d" % (30 * n + 4)]
newest = json.load(open(sys.argv[1] + "/list"))["backups"][-1]
assert restored.pop(b"stranger") == b"stays"
assert len(restored) == newest["rows"], (len(restored), newest)
first, last = (int(restored.pop(b"{m}" + end)) for end in (b"a", b"z"))
print("the program had got to", first, last)
assert last > 9 and first - last in (0, 1), "one shard has rows of two moments"
assert restored.pop(b"ends") == b"slowly"
for key, value in saved.items():
    assert key in (b"{m}a", b"{m}z") or restored.pop(key, None) == value, key
for key, value in restored.items():
    assert key == b"new" + value, key
P

# ---- all is lost again, and comes back as it was at a moment

for name in c g1 g2 g3; do lose $name; done
SHARDKV_CLUSTER=third
start_controller c "$(at 5)" 3
start_replica g1 1 1 "$(at 6)" --watch-history-size=1MiB
until_true 15 "$ctl" query || fail "no controller"
expect 0 "" "$ctl" join "1=$(at 6)" --wait
expect 2 "--until=yesterday: give a point in time" "$ctl" restore "$work/followed" --until yesterday
expect 1 "journal & from 20" "$ctl" restore "$work/followed" --until "2001-01-01T00:00Z"
json 'o["outcome"] == "done" and o["equal"] == o["rows"] == o["put"]' "$ctl" restore "$work/followed" --until "$moment"
cp "$work/out" "$work/printed"
expect 0 "" "$ctl" export --output "$work/past"
python3 - "$work" "$after_ms" "$again_ms" <<'P' || fail "the rows are not those of $moment"
import base64, json, sys
def part(row, name):
    return base64.b64decode(row[name + "_base64"]) if name + "_base64" in row else row[name].encode()
def rows(name):
    return {part(row, "key"): part(row, "value") for row in map(json.loads, open(f"{sys.argv[1]}/{name}"))}
saved = rows("rows")
past = rows("past")
for n in (1, 2):
    saved[b"row%d" % (30 * n + 1)] = b"changed %d" % n
    saved[b"added%d" % n] = b"%d" % n
    del saved[b"row%d" % (30 * n + 4)]
del saved[b"row5"]
# A later write may be restored only if it was sent within the printed interval.
latest_ms = json.load(open(sys.argv[1] + "/printed"))["latest_unix_ms"]
states = [(b"before", None), (b"after", None), (b"after", b"again")]
allowed = states[:1 + sum(int(sent_ms) <= latest_ms for sent_ms in sys.argv[2:])]
state = past.pop(b"moment"), past.pop(b"row5", None)
assert state in allowed, (state, latest_ms, sys.argv[2:])
assert past.pop(b"ends") == b"slowly"
first, last = (int(past.pop(b"{m}" + end)) for end in (b"a", b"z"))
assert first - last in (0, 1), (first, last)
for key, value in saved.items():
    assert key in (b"{m}a", b"{m}z") or past.pop(key, None) == value, key
# What is left are the program's rows, one put after the other; in other shards, whose times may differ a little.
news = sorted(int(value) for key, value in past.items() if key == b"new" + value)
assert len(news) == len(past), past.keys()
print("the program had got to", first, last, news[-1])
assert abs(news[-1] - last) < 50 and news[:-50] == list(range(1, len(news) - 49)), news[-60:]
P

# ---- away for longer than the servers keep changes: said, and mended by a backup

spans() { # COUNT
    "$ctl" backup ls "$work/gap" --json | python3 -c 'import json, sys
sys.exit(len(json.load(sys.stdin)["journal"]) != int(sys.argv[1]))' "$1"
}
follow "$work/gap"
until_true 30 spans 1 || fail "there is no journal: $(cat "$work/follow.log")"
end follow KILL
head -c 2000000 /dev/zero | tr '\0' a >"$work/large"
input=$work/large expect 0 "" "$ctl" put large -
moment=$(date -u +%FT%T.%3NZ)
expect 0 "" "$ctl" put large small
follow "$work/gap"
until_true 30 spans 2 || fail "there is no second journal: $(cat "$work/follow.log")"
expect 0 "" "$ctl" put large last
end=$(date -u +%FT%T.%3NZ)
end follow TERM # not before it has all until here
has_keywords "changes & missing & from 20" "$work/follow.log" || fail "the gap is not told"
expect 1 ", and from 20" "$ctl" restore "$work/gap" --until "$moment"
expect 0 "" "$ctl" put large other
json 'o["different"] == 1 and o["absent"] == 0' "$ctl" restore "$work/gap" --until "$end" --dry-run
[ "$failures" -eq 0 ]
