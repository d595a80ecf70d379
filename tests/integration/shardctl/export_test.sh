#!/usr/bin/env bash
# An export has all rows once, or fails: with a leader whose disk lacks a row, and with kills and moves while a pipe is full.
#   export_test.sh BIN_DIR LOSE_ROW STALL_SYNC_LIBRARY
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
# shellcheck disable=SC2317  # functions are called by until_true and amid
. "$(dirname "$0")/../../support/cluster/servers.sh"
lose_row=$2
stall_sync=$3
group="$(at 1),$(at 2),$(at 3)"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=export SHARDKV_CONTROLLERS

# No scrub: it would find the missing row first. The long election timeout keeps the chosen leader on a busy machine.
replica() { start_server "r$1" 1 "$1" "$group" --scrub-rate=0 --election-timeout=2s; }
single() {
    LD_PRELOAD=$stall_sync STALL_SYNC_FILE=$work/stall start_server single 2 1 "$(at 4)"
}
lead() {
    until_true 30 "$ctl" health "$(at "$1")" || fail "replica $1 is not well"
    until_true 30 "$ctl" transfer 1 --to "$1" || fail "replica $1 does not lead"
}
all_rows() { LC_ALL=C sort "$1" | cmp - "$work/rows" || fail "other rows than were loaded: $2"; }
lie() {
    end r1 TERM
    expect 0 "" "$lose_row" "$work/r1/state"
    replica 1
    lead 1
}
heal() {
    until_true 10 gone "${process[r1]}" || { fail "the replica that lies goes on"; end r1 KILL; }
    replica 1
    until_true 30 "$ctl" health || fail "it does not get its rows back"
}
# amid CODE command...: runs it while an export waits for its pipe in the first shard, which is of several pieces.
# With $bytes, the export has printed that much by then. $flag is passed to it.
amid() {
    local want=$1 pipe
    shift
    timeout 60 "$ctl" export ${flag:+"$flag"} >"$work/pipe" 2>"$work/said" &
    local id=$!
    exec {pipe}<"$work/pipe"
    head -c "${bytes:-1}" <&"$pipe" >"$work/piped"
    "$@"
    cat <&"$pipe" >>"$work/piped"
    exec {pipe}<&-
    wait $id
    [ $? -eq "$want" ] || fail "an export amid '$*' does not end with $want: $(cat "$work/said")"
}
confirmed_amid() {
    amid 0 "$@"
    all_rows "$work/piped" "amid $*"
    # A slow export reports its progress.
    ! grep -qvE '^[0-9]+ rows, [0-9]+/s, [0-9]+%$' "$work/said" || fail "amid '$*': $(cat "$work/said")"
}

start_server ctl 0 1 "$(at 0)" --shards 2
for i in 1 2 3; do replica $i; done
single
mkfifo "$work/pipe"
python3 -c 'for i in range(2000):
    print("{\"key\":\"row%04d\",\"value\":\"%s\"}" % (i, "%04d" % i * 750))' >"$work/rows"
until_true 30 "$ctl" join --wait "1=$group" || fail "group 1 does not join"
expect 0 "" "$ctl" load "$work/rows"

echo "== a leader's disk lacks a row"
lie
expect 0 "1999 rows" "$ctl" export --confirm=never --output "$work/file"
expect 0 "2000 rows" "$ctl" export --output "$work/file"
all_rows "$work/file" "in a file"
heal
lie
expect 0 "2000 rows" "$ctl" export --per-shard --output "$work/file"
all_rows "$work/file" "in a file, without a snapshot"
heal
lie
end r3 KILL # one disk's word against another's
expect 1 "Rows may be missing" "$ctl" export --timeout=1s --output "$work/file"
all_rows "$work/file" "in the file that was there"
replica 3
until_true 30 "$ctl" health || fail "replica 3 does not come back"
lead 1
expect 1 "do not match & replicas & checksum" "$ctl" export
heal

echo "== a part of the rows"
expect 0 "unconfirmed" "$ctl" export --prefix=row001
expect 0 "10 rows" "$ctl" export --prefix=row001 --keys-only --confirm=always --output "$work/file"
exec {closed}> >(true)
wait $!
"$ctl" export --prefix=row0001 1>&"$closed" 2>"$work/err" # so little that it is written at the very end
[[ $? -eq 141 && ! -s $work/err ]] || fail "a short export into a closed pipe does not end quietly"
expect 2 "auto, always or never" "$ctl" export --confirm=perhaps

echo "== the leader is killed, and stays away; the shards move"
lead 1
confirmed_amid end r1 KILL
move_all() {
    expect 0 "" "$ctl" join "2=$(at 4)"
    expect 0 "" "$ctl" leave --wait 1
}
confirmed_amid move_all

echo "== a group serves reads, but cannot write to its log"
touch "$work/stall"
expect 6 "cannot & snapshot & group 2 & --per-shard" "$ctl" export --timeout=2s --output "$work/stalled"
[ ! -e "$work/stalled" ] || fail "an export without a snapshot leaves a file"
expect 0 "2000 rows" "$ctl" export --timeout=2s --per-shard --confirm=never --output "$work/stalled"
all_rows "$work/stalled" "from a group that cannot commit"
rm "$work/stall"

echo "== the moment is lost"
restart() {
    end single TERM
    single
}
confirmed_amid restart
flag=--per-shard confirmed_amid restart
first=$(head -1 "$work/piped" | cut -d'"' -f4)
change_and_restart() {
    expect 0 "" "$ctl" put "$first" "other $((++changes))"
    restart
}
changes=0
bytes=3600000 confirmed_amid change_and_restart # the first shard is complete, and the second is unchanged
amid 1 change_and_restart
has_keywords "already printed & changed" "$work/said" || fail "two snapshots are mixed: $(cat "$work/said")"
flag=--per-shard amid 0 change_and_restart
has_keywords "1 of & unconfirmed & already printed & changed" "$work/said" || fail "changed rows pass for confirmed"

echo "== the moment of a disk that lacks a row is lost, and a sound one goes on"
end single TERM
cp -a "$work/single/state" "$work/sound"
expect 0 "" "$lose_row" "$work/single/state"
expect 0 "" "$lose_row" "$work/single/state"
single
mend() {
    end single TERM
    rm -r "$work/single/state"
    mv "$work/sound" "$work/single/state"
    single
}
amid 1 mend
[ "$failures" -eq 0 ]
