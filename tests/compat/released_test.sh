#!/usr/bin/env bash
# What a release stored opens whole; and until the upgrade is finished, nothing is written that the release cannot read. In a
# network of its own, since the disks name their servers' addresses.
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
# The release has no snapshots. The export blocks on the pipe until a key that it has printed has changed.
export_fails_if_torn() {
    head -c 200000 /dev/zero | tr '\0' x >"$work/value"
    for n in 1 2 3; do
        input=$work/value expect 0 "" "$ctl" put "large/$n" -
    done
    "$ctl" export --prefix=large/ 2>"$work/torn" | {
        read -r line
        "$ctl" put "$(grep -oE 'large/[0-9]' <<<"$line")" changed
        cat
    } >/dev/null && fail "a torn export succeeds"
    has_keywords "keys changed & upgrade finish" "$work/torn" || fail "the export does not say why it failed"
    for n in 1 2 3; do
        expect 0 "" "$ctl" delete "large/$n"
    done
}
same_rows() { # FILE
    expect 0 "" "$ctl" export --output "$work/rows"
    LC_ALL=C sort "$work/rows" | cmp - "$1" || fail "other rows than in $1"
}

for archive in "$here"/released/*.tgz; do
    echo "== $archive"
    tar xzf "$archive" -C "$work" --strip-components=1
    LC_ALL=C sort "$work/expected.jsonl" -o "$work/expected.jsonl"

    servers "$bin"
    same_rows "$work/expected.jsonl"
    json '[g["state"] for g in o["groups"]] == ["kept"] * 3' "$ctl" upgrade status
    expect 0 "" "$ctl" put between versions
    expect 0 "" "$ctl" move --wait 0 2
    expect 0 "" "$ctl" move --wait 0 1
    expect 1 "" "$ctl" put later value --ttl=1h # the release has no such entry
    "$ctl" export | LC_ALL=C sort >"$work/kept.jsonl"
    stop_all

    servers "$bin"
    json '[g["state"] for g in o["groups"]] == ["kept"] * 3' "$ctl" upgrade status
    export_fails_if_torn
    expect 0 "" "$ctl" upgrade finish
    json '[g["state"] for g in o["groups"]] == ["done"] * 3' "$ctl" upgrade status
    same_rows "$work/kept.jsonl"
    until_true 10 "$ctl" put later value --ttl=1h || fail "no key expires after the upgrade"
    expect 0 "" "$ctl" delete later
    stop_all

    servers "$bin" # and what is written then opens again
    json '[g["state"] for g in o["groups"]] == ["done"] * 3' "$ctl" upgrade status
    same_rows "$work/kept.jsonl"
    stop_all
    rm -rf "$work/ctl" "$work/g1" "$work/g2"

    tar xzf "$archive" -C "$work" --strip-components=1 # who wants no way back need type nothing
    SHARDKV_KEEP_WAY_BACK=false servers "$bin"
    until_true 10 "$ctl" put later value --ttl=1h || fail "no key expires, though no way back is kept"
    stop_all
    rm -rf "$work/ctl" "$work/g1" "$work/g2"
done
[ "$failures" -eq 0 ]
