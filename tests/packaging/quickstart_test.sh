#!/usr/bin/env bash
# deploy/quickstart.sh at its default addresses, in a network of its own: the demo, a restart, and a directory with
# explicit groups. With REPEAT_DEMO=1, also an interrupted demo.
#
#   quickstart_test.sh SOURCE_DIR BUILD_DIR
set -euo pipefail
if [ "${3:-}" != inside ]; then
    apart=(unshare --net)
    [ "$(id -u)" = 0 ] || apart+=(--user --map-root-user)
    "${apart[@]}" ip link set lo up 2>/dev/null || {
        echo "SKIP: cannot create a network namespace"
        exit 77
    }
    exec "${apart[@]}" "$0" "$1" "$2" inside
fi
ip link set lo up
quickstart=$1/deploy/quickstart.sh
work=$(mktemp -d "${TMPDIR:-/tmp}/quickstart-test.XXXXXX")
dir=$work/quickstart
export PATH=$2/bin:$PATH XDG_CONFIG_HOME=$work/config SHARDKV_QUICKSTART_BUILD=$2 SHARDKV_QUICKSTART_DIR=$dir
trap '"$quickstart" stop >/dev/null; rm -rf "$work"' EXIT
trap 'echo "FAIL: line $LINENO: $BASH_COMMAND"; tail -n 20 "$work/out"' ERR

run() { "$quickstart" "$@" >"$work/out" 2>&1; }
said() { grep -q "$1" "$work/out"; }
nothing_listens() { [ -z "$(ss -Hltn)" ]; }
documented=$(grep -oP 'SHARDKV_CONTROLLERS=\K127\S+' "$1/README.md")
explicit=127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003

echo "== the demo"
run
said "SHARDKV_CONTROLLERS=$documented "
said "127.0.0.3:7001 .* dead"
[ "$(grep -c "applied once" "$work/out")" = 2 ]
[ "$(ss -Hltn | grep -cvE '127\.0\.0\.[1-4]\]?:')" = 0 ]
python3 -c "import http.client as h; c = h.HTTPConnection('127.0.0.1:7000'); c.request('GET', '/'); assert c.getresponse().status == 200"
shardctl --controllers "$documented" put greeting hello
[ "$(shardctl --controllers $explicit --cluster quickstart get greeting)" = hello ]
[ "$(redis-cli incr visits)" = 1 ]
etcdctl --endpoints=127.0.0.1:2379 put color blue
run status
said healthy

echo "== a second start, while it runs and after a stop, with Redis on the gateway's port"
run start
said "redis-cli -p 6379 "
run stop
nothing_listens
setpriv --pdeathsig=KILL redis-server --bind 127.0.0.1 --save "" --dir "$work" >/dev/null &
redis=$!
timeout 60 sh -c 'until redis-cli ping; do sleep 0.1; done' >/dev/null 2>&1
run start
said "checksum matches"
said "port 6379 is in use"
said "redis-cli -p 6380 "
[ "$(redis-cli -p 6380 incr visits)" = 2 ]
[ "$(etcdctl --endpoints=127.0.0.1:2379 get color --print-value-only)" = blue ]
kill $redis
wait $redis
[ "$(shardctl --controllers "$documented" get greeting)" = hello ]

if [ "${REPEAT_DEMO:-}" = 1 ]; then
    echo "== an interrupted demo starts over"
    rm "$dir/toured"
    run start
    said "applied once"
fi
run clean
nothing_listens
[ ! -e "$dir" ]

echo "== a directory with explicit groups keeps them"
mkdir -p "$dir/data/g0-1"
run start
shardctl --controllers $explicit put greeting again
run stop
nothing_listens
run start
[ "$(shardctl --controllers $explicit get greeting)" = again ]
[ ! -e "$dir/data/node1" ]
[ ! -e "$XDG_CONFIG_HOME" ]
echo "quickstart: started, stopped and cleaned; nothing lost"
