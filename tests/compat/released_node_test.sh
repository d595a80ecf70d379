#!/usr/bin/env bash
# The current programs open the directory of a node of version 0.3.0, and restore its backups and its journal.
# The directory contains fixed addresses, so the test runs in its own network namespace.
#   released_node_test.sh BIN_DIR SOURCE_DIR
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
archive=$2/tests/compat/released/0.3.0/cluster.tgz
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
export SHARDKV_CONTROLLERS=127.0.0.1:27800 SHARDKV_PROFILE=$work/profile
redis=(redis-cli -p 27899)

start_node() {
    start data "$bin/shardkv" node --listen "$SHARDKV_CONTROLLERS" --redis-listen 127.0.0.1:27899 --cpu-priority 0 \
        --server-config "$work/server.conf" --controller-config "$work/server.conf"
    until_true 90 "$ctl" node wait --wait-timeout 5s || fail "the node does not become healthy"
    until_true 30 "${redis[@]}" ping || fail "the gateway does not start"
}

check_rows() { # FILE DESCRIPTION
    expect 0 "" "$ctl" export --timeout=30s --output "$work/rows"
    python3 - "$work/rows" "$work/$1" <<'P' || fail "the rows differ $2"
import json, sys
with open(sys.argv[1]) as exported, open(sys.argv[2]) as expected:
    native = (row for row in map(json.loads, exported) if not row.get("key", "redis:").startswith("redis:"))
    rows = [{"key": row["key"], "value": row["value"], "expires": "ttl_ms" in row} for row in native]
    sys.exit(sorted(rows, key=lambda row: row["key"]) != [json.loads(line) for line in expected])
P
    "${redis[@]}" <"$work/redis.txt" | cmp - "$work/redis.expected" || fail "the Redis data differs $2"
}

# The gateway was killed after it had committed an MSET of wide:0 to wide:2999.
check_wide_keys() { # FIRST LAST COUNT DESCRIPTION
    local keys
    mapfile -t keys < <(seq -f 'wide:%g' "$1" "$2")
    [ "$("${redis[@]}" mget "${keys[@]}" | grep -cx x)" = "$3" ] || fail "the MSET does not have $3 keys $4"
}

tar xzf "$archive" -C "$work" --no-same-owner

echo "== the node's directory"
start_node
until_true 30 is_finalized || fail "the node does not finalize by itself"
check_rows expected.jsonl "in the node's directory"
check_wide_keys 0 2999 3000 "in the node's directory"
expect 0 "alice & orders" "$ctl" user list
end data TERM
rm -r "${work:?}/data"

echo "== an encrypted full and incremental backup"
start_node
expect 0 "" "$ctl" restore "$work/encrypted" --key-file "$work/backup.key" --prefix=redis:0:list
[ "$("${redis[@]}" lrange list 0 -1 | wc -l)" = 300 ] || fail "a prefix restores a list without its pages"
json 'o["users"] == "restored"' "$ctl" restore "$work/encrypted" --key-file "$work/backup.key"
check_rows expected-backup.jsonl "after the restore"

echo "== the journal"
json 'o["put"] == 11' "$ctl" restore "$work/journal" --prefix=account/1 --until="$(cat "$work/until.txt")"
[ "$("$ctl" export --prefix=account/ | grep -c '"first"')" = 11 ] || fail "a prefix does not get its part of a transaction"
json 'o["journal"]' "$ctl" restore "$work/journal" --rollback --yes --until="$(cat "$work/until.txt")"
check_rows expected-until.jsonl "at the journal's middle"
json 'o["journal"]' "$ctl" restore "$work/journal" --rollback --yes --users=replace
check_rows expected.jsonl "at the journal's end"
expect 0 "bob" "$ctl" user list

echo "== a backup with intents, whose decision is outside the prefix"
json 'o["put"] == 1111' "$ctl" restore "$work/intents" --prefix=redis:0:wide:2
check_wide_keys 0 2999 1111 "after the restore of a prefix"
expect 0 "" "$ctl" restore "$work/intents"
check_wide_keys 0 2999 3000 "after the restore"
end data TERM
[ "$failures" -eq 0 ]
