#!/usr/bin/env bash
# What deploy/rolling.sh, gen-compose.py and gen-kubernetes.py say and refuse, without servers: a shardctl of our own tells a status.
#   scripts_test.sh SOURCE_DIR
set -uo pipefail
# shellcheck source-path=SCRIPTDIR source=../../support/keywords.sh
. "$(dirname "$0")/../../support/keywords.sh"
deploy=$1/deploy
work=$(mktemp -d "${TMPDIR:-/tmp}/shardkv-scripts-XXXXXX")
trap 'rm -rf "$work"' EXIT
failures=0

# expect CODE TEXT command...: the exit code, and keywords of what it prints.
expect() {
    local want=$1 text=$2 code
    shift 2
    timeout 30 "$@" >"$work/out" 2>&1 </dev/null
    code=$?
    if [ "$code" -ne "$want" ] || { [ -n "$text" ] && ! has_keywords "$text" "$work/out"; }; then
        failures=$((failures + 1))
        echo "FAIL: exit $code, wanted $want and '$text': $*"
        head -5 "$work/out"
    fi
}
lines() { # COUNT: of what was said last
    [ "$(wc -l <"$work/out")" -eq "$1" ] && return
    failures=$((failures + 1))
    echo "FAIL: not $1 lines:"
    cat "$work/out"
}

cat >"$work/shardctl" <<'END'
#!/bin/sh
cat "$(dirname "$0")/status"
END
chmod +x "$work/shardctl"
export PATH=$work:$PATH
status() { # ADDRESS of the group's third replica
    cat >"$work/status" <<END
{"controllers": [{"id": 1, "address": "a:7000", "role": "leader", "version": "1", "member": true}],
 "groups": [{"id": 4, "departed": false, "replicas": [
    {"id": 1, "address": "a:7100", "role": "leader", "version": "1", "member": true},
    {"id": 2, "address": "[::1]:7100", "role": "follower", "version": "1", "member": true},
    {"id": 3, "address": "$1", "role": "follower", "version": "1", "member": true},
    {"id": 7, "address": "gone:7100", "error": "unreachable", "member": false}]},
  {"id": 5, "departed": true, "replicas": [{"id": 1, "address": "left:7100", "role": "leader", "version": "1", "member": true}]}]}
END
}

status c:7100
expect 0 "controller 1 (a:7000), leader, version 1: ssh a sudo systemctl restart shardctrler" \
    "$deploy/rolling.sh" --systemd --dry-run
expect 0 "replica 2 ([::1]:7100), follower, version 1: ssh ::1 sudo systemctl restart shardkv@4" \
    "$deploy/rolling.sh" --systemd --dry-run
lines 4 # none that is no member, or of a group that has left
"$deploy/gen-compose.py" --groups 4 >"$work/four.yml"
expect 0 "-f '$work/four.yml' up -d --no-deps --no-build --force-recreate group4-3" \
    "$deploy/rolling.sh" --compose "$work/four.yml" --dry-run --skip a:7000,a:7100
lines 2
"$deploy/gen-compose.py" --groups 4 --machines a,b,c --this 3 --tls certs >"$work/machine-3.yml"
expect 0 "--force-recreate group4-3" "$deploy/rolling.sh" --compose "$work/machine-3.yml" --dry-run
expect 0 "3 servers are not in" "$deploy/rolling.sh" --compose "$work/machine-3.yml" --dry-run
lines 2
"$deploy/gen-compose.py" --groups 1 --machines a,b,c --this 3 >"$work/foreign.yml"
expect 2 "no server of this cluster" "$deploy/rolling.sh" --compose "$work/foreign.yml"
expect 0 "x c 7100 c:7100 4 3" "$deploy/rolling.sh" --restart 'x {host} {port} {address} {group} {id}' --dry-run
expect 1 "controllers & 3 voters" "$deploy/rolling.sh" --systemd
status 'c;reboot:7100'
expect 1 "'c;reboot:7100' is not a valid HOST:PORT" "$deploy/rolling.sh" --systemd --dry-run

expect 2 "specify how & server" "$deploy/rolling.sh"
expect 2 "one of & --systemd & --compose & --restart" "$deploy/rolling.sh" --systemd --restart x
expect 2 "file & 'nowhere.yml'" "$deploy/rolling.sh" --compose nowhere.yml
expect 2 "--wait & 'soon' & seconds" "$deploy/rolling.sh" --systemd --wait soon
expect 2 "--restart needs a value" "$deploy/rolling.sh" --restart
expect 2 "unknown argument '--now'" "$deploy/rolling.sh" --now
status c:7100
expect 2 "no server & 'd:7100'" "$deploy/rolling.sh" --systemd --dry-run --skip d:7100
echo '{"nodes": [{"name": "a:7400", "replicas": 3, "controller": true}]}' >"$work/status"
expect 2 "runs on nodes & node drain" "$deploy/rolling.sh" --systemd
expect 0 "Exit codes:" "$deploy/rolling.sh" --help

"$deploy/gen-compose.py" >"$work/compose.yml"
expect 0 "" cmp "$work/compose.yml" "$deploy/docker-compose.yml"
expect 0 "" diff <(grep -oP -- '--metrics \K\S+' "$work/compose.yml") <(grep -oP '^ +- \K[0-9.]+:\d+' "$deploy/watch/prometheus.yml")
expect 0 "" grep -qF "url: http://$(grep -oP 'web.listen-address=\K\S+' "$work/compose.yml")" "$deploy/watch/grafana/datasources.yml"
expect 0 "--listen b:7102" "$deploy/gen-compose.py" --machines a,b,c --this 2
expect 0 "group9-3:" "$deploy/gen-compose.py" --groups 9
expect 0 "./certs:/etc/shardkv/tls:ro" cat "$work/machine-3.yml"
expect 0 "SHARDKV_TLS_KEY: /etc/shardkv/tls/c.key" cat "$work/machine-3.yml"
expect 0 "--listen-tls-cert /etc/shardkv/tls/b.pem" "$deploy/gen-compose.py" --machines a,b,c --this 2 --tls certs
expect 0 "refuse to start without --tls" "$deploy/gen-compose.py" --machines a,b,c --this 2
expect 1 "" grep -q INSECURE "$work/compose.yml" "$work/machine-3.yml" "$work/foreign.yml"
expect 0 "shardkv-join-once --enable-auth" cat "$work/compose.yml"
expect 0 'SHARDKV_INSECURE: "true"' "$deploy/gen-compose.py" --insecure
expect 2 "plaintext & --insecure" "$deploy/gen-compose.py" --tls certs --tls-mode optional
expect 2 "need --tls" "$deploy/gen-compose.py" --tls-mode optional
expect 2 "cannot mount & 'a:b'" "$deploy/gen-compose.py" --tls a:b
expect 2 "--tls-name" "$deploy/gen-compose.py" --machines "[::1],b,c" --this 1 --tls certs
expect 2 "10 & 1 to 9" "$deploy/gen-compose.py" --groups 10
expect 2 "--machines & --this & together" "$deploy/gen-compose.py" --machines a,b,c
expect 2 "give 3 different ones" "$deploy/gen-compose.py" --machines a,b,a --this 1
expect 2 "'b c' & name & address" "$deploy/gen-compose.py" --machines "a,b c,d" --this 1

"$deploy/gen-kubernetes.py" --nodes 3 >"$work/nodes.yml"
expect 0 "" cmp "$work/nodes.yml" "$deploy/kubernetes.yml"
expect 0 "shardkv-node-2.shardkv-node.kv.svc:7400" "$deploy/gen-kubernetes.py" --nodes 5 --namespace kv
expect 2 "2 is not & 3 to 99" "$deploy/gen-kubernetes.py" --nodes 2
expect 2 "--groups & not allowed & --nodes" "$deploy/gen-kubernetes.py" --nodes 3 --groups 3
"$deploy/gen-kubernetes.py" >"$work/kubernetes.yml"
expect 0 "" cmp "$work/kubernetes.yml" <("$deploy/gen-kubernetes.py" --groups 3)
expect 0 "shardkv-7-3.shardkv-7.kv.svc:7100" "$deploy/gen-kubernetes.py" --groups 7 --namespace kv
expect 1 "" grep -qE "INSECURE|^kind: (Namespace|PersistentVolumeClaim)" "$work/nodes.yml" "$work/kubernetes.yml"
expect 0 'SHARDKV_INSECURE: "true"' "$deploy/gen-kubernetes.py" --insecure
count() { grep -c "$1" "$work/kubernetes.yml"; }
expect 0 "" test "$(count ' image: ')" = "$(count 'imagePullPolicy: IfNotPresent')"
expect 0 "" test "$(count livenessProbe:)" = "$(count startupProbe:)"
# A server cannot see its pod's memory request, so the manifest must set a budget within it.
budget_mib=$(sed -n 's/.*SHARDKV_MEMORY: \([0-9]*\)MiB.*/\1/p' "$work/kubernetes.yml")
request_gib=$(sed -n 's/.*requests:.*memory: \([0-9]*\)Gi.*/\1/p' "$work/kubernetes.yml" | sort -u)
expect 0 "" test "$budget_mib" -lt $((request_gib * 1024))
expect 2 "0 is not & 1 to 99" "$deploy/gen-kubernetes.py" --groups 0
expect 2 "'20' & size & 20Gi" "$deploy/gen-kubernetes.py" --storage 20
expect 2 "'My_Space' & name & Kubernetes" "$deploy/gen-kubernetes.py" --namespace My_Space
[ $failures -eq 0 ] && echo "all as promised"
