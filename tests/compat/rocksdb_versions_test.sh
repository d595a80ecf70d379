#!/usr/bin/env bash
# Replicas that were built with different versions of RocksDB read each other's files, in both directions: the SST files of a
# restore, Raft snapshots, and data directories.
#   rocksdb_versions_test.sh BIN_DIR OTHER_BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../support/cluster/servers.sh
. "$(dirname "$0")/../support/cluster/servers.sh"
other=$2
rocksdb_of() { ldd "$1/shardkv" | awk '/librocksdb/ { print $3 }'; }
if [ "$(rocksdb_of "$bin")" = "$(rocksdb_of "$other")" ]; then
    echo "SKIP: both builds use $(rocksdb_of "$bin")"
    exit 77
fi
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=versions SHARDKV_CONTROLLERS
members="$(at 1),$(at 2),$(at 3)"
short_log=(--flush-log-size=2MiB --segment-size=1MiB --log-cache-size=1MiB --memtable-size=4MiB)

replica() { # ID BIN_DIR FLAG...: starts or restarts it
    [ -z "${process[g$1]:-}" ] || end "g$1" KILL
    bin=$2 start_server "g$1" 1 "$1" "$members" "${@:3}"
}
new_cluster() { # BIN_DIR
    for name in "${!process[@]}"; do end "$name" KILL; done
    rm -rf "${work:?}"/{c,g1,g2,g3}{,.log}
    start_server c 0 1 "$(at 0)" --shards 2
    for id in 1 2 3; do replica $id "$1" --flush-log-size=1GiB; done
    expect 0 "" "$ctl" join "1=$members" --wait --timeout=30s
    until_true 60 "$ctl" health || fail "the new cluster is not healthy"
}
# The same keys for each seed. Every 100th value is repeated, so that it is compressed and may go to a blob file.
make_rows() { # SEED REPEATS
    python3 -c 'import json, random, sys
random.seed(sys.argv[1])
for i in range(36000):
    value = random.randbytes(500).hex() * (int(sys.argv[2]) if i % 100 == 0 else 1)
    print(json.dumps({"key": f"k{i}", "value": value}))' "$@" >"$work/rows$1"
}
all_replicas_have() { # FILE
    until_true 60 "$ctl" health || fail "the cluster is not healthy"
    expect 0 "" "$ctl" export --output "$work/exported" --timeout=30s
    python3 -c 'import json, sys
wanted, found = (sorted((row["key"], row["value"]) for row in map(json.loads, open(name))) for name in sys.argv[1:])
sys.exit(wanted != found)' "$1" "$work/exported" || fail "the rows differ from $1"
    expect 0 "" "$ctl" scrub --wait --timeout=30s
    # A replica that cannot read its files would hide that by copying the data again.
    ! grep -E 'store\.failed|snapshot\.(not_intact|restore_failed)' "$work"/g?.log || fail "a replica could not read a file"
    [ "$failures" -eq 0 ] || exit 1
}
# shellcheck disable=SC2317  # called by until_true
ingested_leaders_files() { [ -n "$(find "$work/g3/wal" -name '*.attached' -links +1)" ]; }

exchange() { # WRITER_BIN_DIR READER_BIN_DIR
    echo "== $(rocksdb_of "$1") writes, $(rocksdb_of "$2") reads"
    new_cluster "$1"
    end g3 KILL
    expect 0 "" "$ctl" restore "$work/backup" --timeout=30s
    replica 3 "$2" --flush-log-size=1GiB
    until_true 60 ingested_leaders_files || fail "replica 3 did not ingest the restored SST files"
    all_replicas_have "$work/rows1"

    end g3 KILL
    for id in 1 2; do replica $id "$1" "${short_log[@]}"; done
    expect 0 "" "$ctl" load "$work/rows2" --timeout=30s
    replica 3 "$2" "${short_log[@]}"
    until_true 60 grep -F snapshot.restored "$work/g3.log" || fail "replica 3 did not install a snapshot"
    all_replicas_have "$work/rows2"

    for id in 1 2; do replica $id "$2" "${short_log[@]}"; done
    all_replicas_have "$work/rows2"
    expect 0 "" "$ctl" load "$work/rows1" --timeout=30s # compacts the other version's files
    all_replicas_have "$work/rows1"
}

make_rows 1 4
make_rows 2 20
new_cluster "$bin"
expect 0 "" "$ctl" load "$work/rows1" --timeout=30s
expect 0 "" "$ctl" backup "$work/backup" --rate=none --timeout=30s
exchange "$bin" "$other"
exchange "$other" "$bin"
