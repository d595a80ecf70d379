#!/usr/bin/env bash
# The current programs open the directories of three secure nodes of version 0.4.0, and restore their backup.
# The directories contain fixed addresses, so the test runs in its own network namespace.
#   released_secure_nodes_test.sh BIN_DIR SOURCE_DIR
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
archive=$2/tests/compat/released/0.4.0/cluster.tgz
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
export SHARDKV_PROFILE=$work/.config/shardkv
join=127.0.0.1,127.0.0.2,127.0.0.3

start_nodes() {
    for n in 1 2 3; do
        start "data$n" "$bin/shardkv" node --listen "127.0.0.$n" --join $join --token "$(cat "$work/token")" --memory 2GiB \
            --redis-listen "127.0.0.$n:6379" --etcd-listen "127.0.0.$n:2379" --cpu-priority 0 \
            --server-config "$work/server.conf" --controller-config "$work/controller.conf"
    done
}

# shellcheck disable=SC2317  # called by until_true
has_redis_data() { # TOKEN CA
    REDISCLI_AUTH=$1 redis-cli -h 127.0.0.2 --tls --cacert "$2" <"$work/redis.txt" | cmp - "$work/redis.expected"
}

etcd() { # DIR arguments...
    ETCDCTL_API=3 etcdctl --endpoints=https://127.0.0.3:2379 --cacert="$1/ca.pem" --cert="$1/etcd-prod.pem" \
        --key="$1/etcd-prod.key" "${@:2}"
}

# shellcheck disable=SC2317  # called by until_true
has_etcd_data() { # DIR
    etcd "$1" get --prefix / -w fields | grep -E '"(Key|Value|CreateRevision|ModRevision|Version|Lease)"' |
        cmp - "$work/etcd.expected" && [ "$(etcd "$1" get /a --rev=3 --print-value-only)" = v2 ]
}

check_rows() { # DESCRIPTION
    expect 0 "" "$ctl" export --timeout=30s --output "$work/rows"
    python3 - "$work/rows" "$work/expected.jsonl" <<'P' || fail "the rows differ $1"
import json, sys
with open(sys.argv[1]) as exported, open(sys.argv[2]) as expected:
    rows = [{"key": row["key"], "value": row["value"], "expires": "ttl_ms" in row} for row in map(json.loads, exported)]
    sys.exit(sorted(rows, key=lambda row: row["key"]) != [json.loads(line) for line in expected])
P
    expect 0 "orders/" "$ctl" quota list
}

check_all() { # DESCRIPTION
    check_rows "$1"
    until_true 60 has_redis_data "$(cat "$work/redis.token")" "$work/certs/ca.pem" || fail "the Redis data differs $1"
    until_true 60 has_etcd_data "$work/certs" || fail "the etcd keyspace differs $1"
    expect 0 "series/01000" "$ctl" ordered list
}

tar xzf "$archive" -C "$work" --no-same-owner

echo "== the nodes' directories"
start_nodes
until_true 180 "$ctl" node wait --wait-timeout 5s || fail "the nodes do not become healthy"
check_all "in the nodes' directories"
json 'all(g["state"] == "done" and g["level"] > 11 for g in o["groups"])' "$ctl" upgrade finish --timeout=30s
check_all "after the upgrade"
for n in 1 2 3; do
    end "data$n" TERM
    rm -r "${work:?}/data$n"
done
rm -r "$SHARDKV_PROFILE"

echo "== an encrypted backup"
start_nodes
until_true 180 "$ctl" init --join $join --token "$(cat "$work/token")" || fail "the new cluster does not start"
# The restore rotates the CA to that of the backup, which alone takes about 45 seconds.
seconds=180 expect 0 "" "$ctl" restore "$work/backup" --key-file "$work/backup.key" --timeout=30s
until_true 60 "$ctl" status || fail "the restored cluster does not answer"
check_rows "after the restore"
for n in 1 2 3; do
    end "data$n" TERM
done
[ "$failures" -eq 0 ]
