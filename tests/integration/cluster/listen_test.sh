#!/usr/bin/env bash
# Which address a server binds when its name resolves to 127.0.1.1, and the warnings about unprotected listeners.
# It runs in its own network namespace, which has only a loopback device, and with its own /etc/hosts.
#   listen_test.sh BIN_DIR
if [ "${2:-}" != inside ]; then
    isolate=(unshare --mount --net)
    [ "$(id -u)" -eq 0 ] || isolate+=(--user --map-root-user)
    "${isolate[@]}" ip link set lo up 2>/dev/null || { echo "SKIP: cannot create a network namespace"; exit 77; }
    exec "${isolate[@]}" "$0" "$1" inside
fi
ip link set lo up
ip address add 192.0.2.1/32 dev lo
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
printf '%s\n' '127.0.0.1 localhost' '127.0.1.1 a' '192.0.2.2 b' >"$work/hosts"
mount --bind "$work/hosts" /etc/hosts || fail "cannot replace /etc/hosts"
export SHARDKV_CLUSTER=listen

# A name that is bound as all interfaces counts as beyond loopback.
expect 2 "0.0.0.0:7001 & --insecure" "$bin/shardctrler" --id 1 --data "$work/unused" --peers 1=a:7001,2=b:7001 --check
expect 0 "valid" "$bin/shardctrler" --id 1 --data "$work/unused" --peers 1=a:7007,2=192.0.2.1:7017 --check

logs() { until_true 60 grep -q "$2" "$work/$1.log" || fail "$1 does not log '$2'"; }
# binds NAME external|loopback PORT command...
binds() {
    local name=$1 want=$2 port=$3 got=loopback
    shift 3
    start "$name" "$@" --id 1 --insecure
    logs "$name" " ready "
    (exec 3<>"/dev/tcp/192.0.2.1/$port") 2>/dev/null && got=external
    [ $got = "$want" ] || fail "$name listens on $got, not on $want"
}

binds remote-peer external 7001 "$bin/shardctrler" --peers 1=a:7001,2=b:7001
binds same-listen external 7002 "$bin/shardctrler" --peers 1=a:7002,2=b:7002 --listen a:7002
binds remote-controller external 7003 "$bin/shardkv" --group 1 --peers 1=a:7003 --controllers b:7000
binds new-member external 7004 "$bin/shardkv" --group 1 --listen a:7004 --controllers b:7000
binds explicit loopback 7005 "$bin/shardctrler" --peers 1=a:7005,2=b:7005 --listen 127.0.0.1:7005
binds localhost loopback 7006 "$bin/shardctrler" --peers 1=localhost:7006,2=b:7006
binds one-machine loopback 7007 "$bin/shardctrler" --peers 1=a:7007,2=192.0.2.1:7017
logs one-machine server.loopback_only
expect 1 "a:7007 listens only on loopback & --listen" "$ctl" health a:7007 --lag 0
grep server.exposed "$work"/{explicit,localhost,one-machine}.log && fail "a loopback listener is reported as exposed"

binds plain external 7008 "$bin/shardctrler" --peers 1=127.0.0.1:7008 --listen 0.0.0.0:7008
logs plain "server.exposed.*plaintext=accepted authorization=off"
expect 0 "without TLS or authorization" "$ctl" health 127.0.0.1:7008 --lag 30s
json 'any("without TLS" in note["text"] for note in o["notes"])' "$ctl" health --controllers 127.0.0.1:7008

certs() { expect 0 "" "$(dirname "$0")/../../../deploy/certs.sh" --dir "$work/tls" "$@"; }
certs authority
certs server a 192.0.2.1
certs client root
export SHARDKV_TLS_CA=$work/tls/ca.pem SHARDKV_TLS_CERT=$work/tls/root.pem SHARDKV_TLS_KEY=$work/tls/root.key
export SHARDKV_CONTROLLERS=192.0.2.1:7009
binds secure external 7009 "$bin/shardctrler" --peers 1=192.0.2.1:7009 --tls-cert "$work/tls/a.pem" --tls-key "$work/tls/a.key"
logs secure "server.exposed.*plaintext=refused authorization=off"
expect 0 "without authorization & auth enable" "$ctl" health --lag 30s
expect 0 "" "$ctl" user add root --role=admin
expect 0 "" "$ctl" auth enable
json 'not any("loopback" in note["text"] for note in o["notes"])' "$ctl" health
logs secure server.protected
[ "$failures" -eq 0 ]
