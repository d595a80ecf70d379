#!/usr/bin/env bash
# The current programs open the data directories of version 0.2.0 and restore its backups.
# The data directories contain fixed addresses, so the test runs in its own network namespace.
#   released_data_test.sh BIN_DIR SOURCE_DIR
if [ "${3:-}" != inside ]; then
    isolated=(unshare --net)
    [ "$(id -u)" -eq 0 ] || isolated+=(--user --map-root-user)
    if ! "${isolated[@]}" ip link set lo up 2>/dev/null; then
        echo "SKIP: cannot create a network namespace"
        exit 77
    fi
    exec "${isolated[@]}" "$0" "$1" "$2" inside
fi
ip link set lo up
archive=$2/tests/compat/released/0.2.0/cluster.tgz
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
export SHARDKV_CLUSTER=compat SHARDKV_CONTROLLERS=127.0.0.1:27601

start_cluster() {
    local flags=(--id 1 --segment-size=64KiB)
    start ctl "$bin/shardctrler" "${flags[@]}" --peers "1=$SHARDKV_CONTROLLERS" --shards 16
    start g1 "$bin/shardkv" "${flags[@]}" --peers 1=127.0.0.1:27611 --group 1
    start g2 "$bin/shardkv" "${flags[@]}" --peers 1=127.0.0.1:27621 --group 2
    until_true 30 "$ctl" query || fail "the controller does not start"
}

check_rows() { # DESCRIPTION
    expect 0 "" "$ctl" export --timeout=30s --output "$work/rows"
    python3 - "$work/rows" "$work/expected.jsonl" <<'P' || fail "the rows differ $1"
import json, sys
with open(sys.argv[1]) as exported, open(sys.argv[2]) as expected:
    rows = [{"key": row["key"], "value": row["value"], "expires": "ttl_ms" in row} for row in map(json.loads, exported)]
    sys.exit(sorted(rows, key=lambda row: row["key"]) != [json.loads(line) for line in expected])
P
}

tar xzf "$archive" -C "$work" --no-same-owner
mv "$work"/data/* "$work"

echo "== data directories"
start_cluster
check_rows "in the data directories"
until_true 30 is_finalized || fail "the cluster does not finalize by itself"
expect 0 "alice & orders" "$ctl" user list
expect 0 "orders/" "$ctl" quota list

echo "== a full and an incremental backup"
for name in ctl g1 g2; do
    end $name TERM
    rm -r "${work:?}/$name"
done
start_cluster
until_true 30 "$ctl" join --wait 1=127.0.0.1:27611 2=127.0.0.1:27621 || fail "the groups do not join"
expect 0 "" "$ctl" restore "$work/backup" --timeout=30s
check_rows "after the restore"
[ "$failures" -eq 0 ]
