#!/usr/bin/env bash
# Clusters that run 0.4.0 on the data of earlier releases, and were never finalized, are upgraded to this version.
# The data directories contain fixed addresses, so the test runs in its own network namespace.
#   never_finalized_test.sh BIN_DIR     SHARDKV_OLD_BIN_DIR has the programs of 0.4.0
if [ ! -x "${SHARDKV_OLD_BIN_DIR:-}/shardkv" ]; then
    echo "SKIP: SHARDKV_OLD_BIN_DIR does not contain the programs of 0.4.0"
    exit 77
fi
if [ "${2:-}" != inside ]; then
    isolated=(unshare --net)
    [ "$(id -u)" -eq 0 ] || isolated+=(--user --map-root-user)
    if ! "${isolated[@]}" ip link set lo up 2>/dev/null; then
        echo "SKIP: cannot create a network namespace"
        exit 77
    fi
    exec "${isolated[@]}" "$0" "$1" inside
fi
ip link set lo up
here=$(dirname "$0")
released=$here/released
old=$SHARDKV_OLD_BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"

address() { echo "127.0.0.1:$port_prefix$1$2"; } # GROUP ID

run() { # BIN_DIR NAME: ctl, g1 or g2 for a stored replica, or g1-ID for an added one
    case $2 in
    ctl) bin=$1 start_server ctl 0 1 "$(address 0 1)" --shards 16 --segment-size=64KiB ;;
    g?) bin=$1 start_server "$2" "${2#g}" 1 "$(address "${2#g}" 1)" --segment-size=64KiB ;;
    *) start "$2" "$1/shardkv" --group 1 --id "${2#g1-}" --listen "$(address 1 "${2#g1-}")" --segment-size=64KiB ;;
    esac
}

save_rows() { # FILE
    expect 0 "" "$ctl" export --timeout=30s --output "$work/rows"
    sed 's/,"ttl_ms":[0-9]*//' "$work/rows" | grep -v '"key":"counter"' | LC_ALL=C sort >"$1"
}

begin() { # ARCHIVE CLUSTER PORT_PREFIX LEVEL
    port_prefix=$3 level=$4
    SHARDKV_CONTROLLERS=$(address 0 1)
    export SHARDKV_CLUSTER=$2 SHARDKV_CONTROLLERS
    mkdir "$work/archive"
    tar xzf "$released/$1" -C "$work/archive" --no-same-owner
    mv "$work"/archive/data/* "$work"
    rm -r "$work/archive"
    for name in ctl g1 g2; do run "$old" $name; done
    until_true 30 "$old/shardctl" wait --timeout=5s || fail "the cluster does not start"
    expect 0 "" "$old/shardctl" move --wait 0 1
    json "[g['level'] for g in o['groups']] == [$4] * 3" "$old/shardctl" upgrade status
    expect 0 "" "$old/shardctl" export --timeout=30s --output "$work/rows"
    sed 's/,"ttl_ms":[0-9]*//' "$work/rows" | LC_ALL=C sort >"$work/before"
}

finish() {
    until_true 60 is_finalized || fail "the cluster does not finalize by itself"
    until_true 60 "$ctl" wait --timeout=5s || fail "a migration does not finish"
    save_rows "$work/after"
    cmp "$work/before" "$work/after" || fail "the rows differ"
    expect 0 "" "$ctl" put later value --ttl=1h
    expect 0 "" "$ctl" scrub --wait
    for name in "${!process[@]}"; do
        end "$name" KILL
        [ "$failures" -ne 0 ] || rm -r "${work:?}/$name" "$work/$name.log"
    done
    [ "$failures" -eq 0 ] || exit 1
}

# Shard 0 is frozen at group 1, and group 2 has begun to pull it. Both groups are killed.
interrupt_migration() {
    : >"$work/g1.log"
    : >"$work/g2.log"
    kill -STOP "${process[g2]}"
    expect 0 "" "$old/shardctl" move --force 0 2
    until_true 30 grep -q " shard.frozen " "$work/g1.log" || fail "the source does not freeze the shard"
    end g1 KILL
    kill -CONT "${process[g2]}"
    until_true 30 grep -q " shard.pulling " "$work/g2.log" || fail "the destination does not pull the shard"
    end g2 KILL
}

restart() { # NAME
    end "$1" TERM
    run "$bin" "$1"
    until_true 30 "$ctl" health || fail "the cluster is not healthy after the restart of $1"
}

# Group 1 gets three replicas. Between the restarts, shard 0 migrates in both directions and the key `counter` grows.
roll() {
    local id name count=0
    for id in 2 3; do
        run "$old" g1-$id
        expect 0 "" "$old/shardctl" member add 1 "$id=$(address 1 $id)"
        until_true 30 "$old/shardctl" member promote 1 $id || fail "replica $id does not become a voter"
    done
    for name in "$@"; do
        json "max(g['level'] for g in o['groups']) <= 11" "$ctl" upgrade status # a server still runs 0.4.0
        restart "$name"
        # The new version leads while the other replicas still run 0.4.0.
        [ "$name" != g1-2 ] || until_true 30 "$ctl" transfer 1 --to=2 || fail "replica 2 does not lead"
        # 0.1.0 has no transactions. Some of these have two shards in one group.
        for id in $(seq $((level > 0 ? 6 : 0))); do expect 0 "" "$ctl" txn "delete none" "delete none$id"; done
        for id in 2 1; do
            expect 0 "" "$ctl" move --wait 0 $id
            expect 0 "" "$ctl" append counter x
            count=$((count + 1))
        done
    done
    json "o['value'] == 'x' * $count" "$ctl" get counter
}

echo "== all servers stop in the middle of a migration at the level of 0.1.0"
begin 0.1.0.tgz released 270 0
interrupt_migration
end ctl KILL
for name in ctl g1 g2; do run "$bin" $name; done
finish

echo "== only the source is upgraded in the middle of such a migration"
begin 0.1.0.tgz released 270 0
interrupt_migration
run "$bin" g1
run "$old" g2
until_true 60 "$ctl" wait --timeout=5s || fail "the shard does not arrive"
json 'o["owners"][0] == 2' "$ctl" query
restart g2
restart ctl
finish

echo "== the history has as many configs as 0.3.0 allows"
begin 0.2.0/cluster.tgz compat 276 9
end g1 TERM
end g2 TERM
expect 0 "" env PYTHONPATH="$here/../support/python:$here/../integration/ordered" \
    /usr/bin/python3 -B "$here/lengthen_history.py" "$SHARDKV_CONTROLLERS" 65535
expect 1 "maximum" "$old/shardctl" move --force 0 2
end ctl TERM
for name in ctl g1 g2; do run "$bin" $name; done
expect 0 "" "$ctl" move --wait --timeout=60s 0 2
json 'o["number"] > 65535 and o["owners"][0] == 2' "$ctl" query
finish

echo "== a rolling restart at the level of 0.1.0, the controller last"
begin 0.1.0.tgz released 270 0
roll g1-2 g1 g1-3 g2 ctl
finish

echo "== a rolling restart at the level of 0.2.0, the controller first"
begin 0.2.0/cluster.tgz compat 276 9
roll ctl g1-2 g1-3 g1 g2
finish
