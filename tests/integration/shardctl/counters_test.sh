#!/usr/bin/env bash
# incr, decr and the TTL options of put, cas and get.
#   counters_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
SHARDKV_CONTROLLERS=$(at 0)
export SHARDKV_CLUSTER=counters SHARDKV_CONTROLLERS

prints() { # TEXT arguments...
    expect 0 "" "$ctl" "${@:2}"
    [ "$(cat "$work/out")" = "$1" ] || fail "does not print '$1': ${*:2}"
}
has() { # KEY VALUE TTL_HOURS
    json "o['value'] == '$2' and round(o.get('ttl_ms', 0) / 3600e3) == $3" "$ctl" get "$1"
}

start_server ctl 0 1 "$(at 0)" --shards 4
start_server g1 1 1 "$(at 1)"
until_true 60 "$ctl" join --wait "1=$(at 1)" || fail "the group does not join"

echo "== counters"
prints 1 incr n
prints 11 incrby n +10
prints -9 incr n -20
prints -10 decr n
prints -5 decrby n -5 --timeout=30s
prints -2 incr -- -1 -2
json 'o == {"outcome": "done", "value": -4}' "$ctl" incr --hex 6e
for amount in 1.5 -1.5 1k 0x10 +-1 9223372036854775808; do expect 2 amount "$ctl" incr n "$amount"; done
expect 2 "is empty" "$ctl" incr n ''
expect 2 amount "$ctl" decr n -9223372036854775808
expect 2 negative "$ctl" incr n --ttl -5s
expect 1 overflow "$ctl" decr n 9223372036854775807
has n -4 0
prints OK put text hello
expect 1 integer "$ctl" incr text

echo "== TTL options"
prints 1 incr k --ttl=1h --keep-ttl
prints 2 incr k --ttl=2h --keep-ttl
prints 3 incr k
prints OK put k 7 --keep-ttl
has k 7 1
prints 8 incr k --ttl=2h
version() { "$ctl" get k --json | sed 's/.*"version":\([0-9]*\).*/\1/'; }
prints OK cas k "$(version)" a --keep-ttl
expect 5 "$(version)" "$ctl" cas k 0 b --ttl=3h
has k a 2
prints OK cas k "$(version)" b --ttl=3h
has k b 3
prints OK cas k "$(version)" ''
has k '' 0

echo "== a full storage quota refuses increments"
long_key=q/$(printf '%02000d' 0)
expect 0 "" "$ctl" put "$long_key" 1
expect 0 "" "$ctl" quota set --prefix=q/ --bytes=1KiB
until_true 30 refuses "$ctl" append "$long_key" 1 || fail "the quota does not apply"
expect 1 quota "$ctl" incr q/new
exit $((failures > 0))
