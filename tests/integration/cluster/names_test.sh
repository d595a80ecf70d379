#!/usr/bin/env bash
# Servers that are known by names: a name gets another address, and nobody is told. In a network of its own, with a name
# server of its own.
#   names_test.sh BIN_DIR
# 77: this system does not let us make such a network. Ends the processes it started by their ids, and removes its folder.
set -uo pipefail
bin=$(cd "$1" && pwd)
if [ "${2:-}" != inside ]; then
    for tool in unshare ip ss mount; do
        command -v $tool >/dev/null || { echo "SKIP: $tool is not installed"; exit 77; }
    done
    apart=(unshare --mount --net)
    [ "$(id -u)" -eq 0 ] || apart+=(--user --map-root-user)
    "${apart[@]}" ip link set lo up 2>/dev/null || { echo "SKIP: cannot create a network namespace"; exit 77; }
    exec "${apart[@]}" "$0" "$bin" inside
fi

work=$(mktemp -d)
declare -A process=() # name -> id
passed=false
# shellcheck disable=SC2317  # called by the trap
clean() {
    local id
    for id in "${process[@]}"; do
        kill -9 "$id" 2>/dev/null
    done
    wait 2>/dev/null
    umount /etc/resolv.conf 2>/dev/null
    if $passed; then rm -rf "$work"; else echo "logs and data are kept in $work"; fi
}
trap clean EXIT
fail() {
    echo "FAIL: $*"
    exit 1
}
within() { # SECONDS command...
    local end=$((SECONDS + $1))
    shift
    until "$@" >"$work/out" 2>&1; do
        [ $SECONDS -lt $end ] || { cat "$work/out"; fail "not in time: $*"; }
        sleep 0.1
    done
}

ip link set lo up
declare -A place=([ctl.test]=127.0.1.9 [r1.test]=127.0.1.1 [r2.test]=127.0.1.2 [r3.test]=127.0.1.3 [r4.test]=127.0.1.4)
write_names() {
    for name in "${!place[@]}"; do echo "${place[$name]} $name"; done >"$work/names.new"
    mv "$work/names.new" "$work/names"
}
write_names
printf 'nameserver 127.0.0.1\n' >"$work/resolv"
if ! mount --bind "$work/resolv" /etc/resolv.conf; then
    passed=true
    echo "SKIP: cannot use the test's own DNS server"
    exit 77
fi
python3 "$(dirname "$0")/names.py" "$work/names" 127.0.0.1 2>"$work/names.log" &
process[names]=$!

start() { # NAME command...
    local name=$1
    shift
    "$@" --cluster names --data "$work/$name" >>"$work/$name.log" 2>&1 &
    process[$name]=$!
}
start_controller() {
    start ctl "$bin/shardctrler" --id 1 --peers 1=ctl.test:7000 --listen "${place[ctl.test]}:7000" --shards 8
}
start_replica() { # ID
    start "r$1" "$bin/shardkv" --group 1 --id "$1" --peers 1=r1.test:7100,2=r2.test:7100,3=r3.test:7100 \
        --listen "${place[r$1.test]}:7100" --controllers ctl.test:7000
}
move() { # NAME ADDRESS: it is gone, and its name leads elsewhere
    kill -9 "${process[$1]}"
    wait "${process[$1]}" 2>/dev/null # without a word of the shell
    place[$1.test]=$2
    write_names
}
ctl() { timeout 30 "$bin/shardctl" "$@"; }
connected() { # ADDRESS COUNT: so many connections lead there, and stay
    [ "$(ss -Htn state established dst "$1" | wc -l)" -ge "$2" ]
}

export SHARDKV_CONTROLLERS=ctl.test:7000 SHARDKV_CLUSTER=names
start_controller
for id in 1 2 3; do start_replica $id; done
within 60 ctl join --wait 1=r1.test:7100,r2.test:7100,r3.test:7100
within 20 ctl put key value

move r2 127.0.2.2
start_replica 2
within 60 ctl health
within 60 connected 127.0.2.2 2 # both others have found it there
ctl query | grep -q r2.test:7100 || fail "the config does not list r2 by its name"

# The groups' way to the controllers, and that of programs.
move ctl 127.0.2.9
start_controller
start r4 "$bin/shardkv" --group 2 --id 1 --peers 1=r4.test:7100 --listen "${place[r4.test]}:7100" --controllers ctl.test:7000
within 60 ctl join --wait 2=r4.test:7100
[ "$(ctl get key)" = value ] || fail "key has not its value"
passed=true
echo passed
