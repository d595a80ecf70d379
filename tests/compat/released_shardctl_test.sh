#!/usr/bin/env bash
# Today's export with the first release's servers; then that release's shardctl with today's, while a job copies a shard.
#   released_shardctl_test.sh BIN_DIR
# SHARDKV_OLD_BIN_DIR names the programs of the release. 77: they are not there.
[ -x "${SHARDKV_OLD_BIN_DIR:-}/shardctl" ] || { echo "SKIP: SHARDKV_OLD_BIN_DIR does not contain the programs of 0.1.0"; exit 77; }
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
old=$SHARDKV_OLD_BIN_DIR/shardctl
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=old SHARDKV_CONTROLLERS

servers() { # BIN_DIR: instead of those that run
    for name in "${!process[@]}"; do end "$name" TERM; done
    SHARDKV_KEEP_WAY_BACK=false start ctl "$1/shardctrler" --id 1 --peers "1=$(at 0)" --shards 2
    for i in 1 2; do start "g$i" "$1/shardkv" --id 1 --peers "1=$(at $i)" --group $i; done
}
all_rows() { # TEXT command...
    expect 0 "$@"
    cmp <(sort "$work/out") <(sort "$work/rows") || fail "other rows: $*"
}
unconfirmed() {
    all_rows "2 of & shards & unconfirmed" "$ctl" export
    expect 1 "older version" "$ctl" export --confirm=always
}
put_and_get() { # PREFIX: enough keys for both shards
    for key in "$1"{1..6}; do
        expect 0 "" "$old" put "$key" "of $key"
        expect 0 "of $key" "$old" get "$key"
        echo "{\"key\":\"$key\",\"value\":\"of $key\"}" >>"$work/rows"
    done
}

echo "== servers that count no rows"
servers "$SHARDKV_OLD_BIN_DIR"
python3 -c 'for i in range(2000):
    print("{\"key\":\"row%04d\",\"value\":\"%s\"}" % (i, "%04d" % i * 750))' >"$work/rows"
until_true 30 "$old" join --wait "1=$(at 1)" "2=$(at 2)" || fail "the groups do not join"
json 'o["owners"] == [1, 2]' "$old" query
expect 0 "" "$old" load "$work/rows"
unconfirmed
SHARDKV_KEEP_WAY_BACK=true servers "$bin"
unconfirmed

echo "== a job that takes long"
# There are jobs once controllers that know of them, as the limit shows, have heard of the groups' new level.
until_true 30 "$ctl" moves limit 64KB/s || fail "copies cannot be limited"
expect 0 "" "$ctl" upgrade finish
for i in 1 2; do
    until_true 60 grep -q "members.told config=[3-9]" "$work/g$i.log" || fail "group $i does not tell its level"
done
expect 0 "" "$ctl" move 0 2
json 'len(o["jobs"]) == 1' "$ctl" query
put_and_get during
expect 0 "" "$old" move --wait 1 1
put_and_get moved
all_rows "" "$old" export
json 'o["owners"] == [1, 1]' "$old" query
json 'len(o["jobs"]) == 1' "$ctl" query

echo "== the job's own shard is moved"
expect 0 "" "$old" move 0 2
expect 0 "" "$ctl" moves limit none
put_and_get after
expect 0 "" "$ctl" wait
json 'o["owners"] == [2, 1]' "$old" query
all_rows "" "$old" export
all_rows "" "$ctl" export --confirm=always
[ "$failures" -eq 0 ]
