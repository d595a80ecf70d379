#!/usr/bin/env bash
# The data directories of 0.1.0 open whole, and the cluster finalizes by itself. The directories contain fixed addresses, so
# the test runs in its own network namespace.
#   released_test.sh BIN_DIR
# 77: no such network here.
if [ "${2:-}" != inside ]; then
    apart=(unshare --net)
    [ "$(id -u)" -eq 0 ] || apart+=(--user --map-root-user)
    "${apart[@]}" ip link set lo up 2>/dev/null || { echo "SKIP: cannot create a network namespace"; exit 77; }
    exec "${apart[@]}" "$0" "$1" inside
fi
ip link set lo up
here=$(dirname "$0")
. "$here/../support/cluster/servers.sh"
export SHARDKV_CLUSTER=released SHARDKV_CONTROLLERS=127.0.0.1:27001

servers() { # BIN_DIR
    local server=(--id 1 --segment-size=64KiB)
    start ctl "$1/shardctrler" "${server[@]}" --peers 1=127.0.0.1:27001 --shards 16
    start g1 "$1/shardkv" "${server[@]}" --peers 1=127.0.0.1:27011 --group 1
    start g2 "$1/shardkv" "${server[@]}" --peers 1=127.0.0.1:27021 --group 2
    until_true 30 "$ctl" wait --timeout=5s || fail "the cluster is not there"
}
stop_all() {
    for name in ctl g1 g2; do end $name TERM; done
}
same_rows() { # FILE
    expect 0 "" "$ctl" export --output "$work/rows"
    LC_ALL=C sort "$work/rows" | cmp - "$1" || fail "other rows than in $1"
}

tar xzf "$here/released/0.1.0.tgz" -C "$work" --strip-components=1
LC_ALL=C sort "$work/expected.jsonl" -o "$work/expected.jsonl"
for _ in 1 2; do # the second start opens what the first one wrote
    servers "$bin"
    until_true 30 is_finalized || fail "the cluster does not finalize by itself"
    same_rows "$work/expected.jsonl"
    expect 0 "" "$ctl" put later value --ttl=1h
    expect 0 "" "$ctl" move --wait 0 2
    expect 0 "" "$ctl" move --wait 0 1
    expect 0 "" "$ctl" delete later
    stop_all
done
[ "$failures" -eq 0 ]
