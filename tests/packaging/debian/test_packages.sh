#!/usr/bin/env bash
# The Debian packages as their users meet them: made, judged, unpacked into an empty root, and started there from config
# files, with a socket of the test's own in the place of systemd's. Nothing is installed into this machine.
#   test_packages.sh SOURCE_DIR C_COMPILER
set -euo pipefail
# shellcheck source-path=SCRIPTDIR source=../../support/keywords.sh
. "$(dirname "$0")/../../support/keywords.sh"
source=$1 compiler=$2
for tool in dpkg-buildpackage dh help2man lintian python3 pkg-config redis-cli; do
    command -v "$tool" >/dev/null || {
        echo "SKIP: $tool is missing; deploy/install-packages.sh package test installs it"
        exit 77
    }
done
work=$(mktemp -d)
out=$work/packages
declare -A process=() # name -> id
failures=0
clean() {
    local id
    for id in "${process[@]}"; do
        kill -9 "$id" 2>/dev/null || true
    done
    wait 2>/dev/null || true
    rm -rf "$work"
}
trap clean EXIT
fail() {
    failures=$((failures + 1))
    echo "FAIL: $*"
}
step() { echo "== $* ($SECONDS s)"; }
until_true() { # SECONDS command...
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$end" ] || return 1
        sleep 0.1
    done
}
# expect CODE WORDS command...
expect() {
    local code=$1 words=$2 got=0
    shift 2
    timeout 30 "$@" >"$work/said" 2>&1 </dev/null || got=$?
    if [ "$got" != "$code" ] || ! has_keywords "$words" "$work/said"; then
        fail "$* ended with $got instead of $code, or did not say \"$words\": $(head -c 400 "$work/said")"
    fi
}

step "make the packages"
DEB_BUILD_OPTIONS="noautodbgsym parallel=${SHARDKV_PACKAGE_JOBS:-1}" "$source/deploy/package.sh" "$out"
step "judge them"
lintian --allow-root --fail-on error,warning "$out"/*.changes || fail "lintian complains"

root=$work/root
mkdir "$root"
for name in shardkv shardctl libshardkv0 libshardkv-dev python3-shardkv; do
    dpkg -x "$out/${name}_"*.deb "$root" || fail "there is no package $name"
done
bin=$root/usr/bin
lib=$(dirname "$(find "$root" -name libshardkv.so.0)")
expect 0 "Build ID" readelf --notes "$bin/shardkv"
for script in certs.sh rolling.sh; do
    "$root/usr/share/doc/shardctl/examples/$script" --help >/dev/null || fail "$script of the package does not run"
done

step "a lost symbol is noticed, and a new one that is not listed"
symbols=$source/deploy/debian/libshardkv0.symbols
mkdir -p "$work/library/debian"
cp "$source/deploy/debian/control" "$work/library/debian"
gensymbols() { # symbols file
    (cd "$work/library" && dpkg-gensymbols -c2 -plibshardkv0 -v9 -P"$work" -e"$lib/libshardkv.so.0" -I"$1" -O"$work/made")
}
gensymbols "$symbols" >"$work/said" 2>&1 || fail "the library and its list of symbols differ: $(cat "$work/said")"
{ cat "$symbols" && echo " skv_that_was_lost@Base 0.1.0"; } >"$work/more.symbols"
if gensymbols "$work/more.symbols" >"$work/said" 2>&1; then
    fail "a symbol that is gone would not break the build"
fi

step "a program that loads libraries from a compiler's directory is not packaged"
mkdir "$work/library/debian/tmp"
cp -r "$root/usr" "$work/library/debian/tmp"
check_paths=(make -C "$work/library" -f "$source/deploy/debian/rules" execute_before_dh_install)
expect 0 "Leaving directory" "${check_paths[@]}"
patchelf --set-rpath /opt/compiler/lib "$work/library/debian/tmp/usr/bin/shardctl"
expect 2 "/opt/compiler/lib & would load libraries" "${check_paths[@]}"

step "the units"
for unit in shardkv-etcd.service shardkv-redis.service shardkv@.service shardctrler.service; do
    grep -q '^InaccessiblePaths=.*-/etc/shardkv/node.conf' "$root/lib/systemd/system/$unit" || fail "$unit can read the join token"
done
for unit in shardkv-node.service shardkv-etcd.service shardkv-redis.service shardkv@.service shardctrler.service; do
    user=$(sed -n 's/^User=//p' "$root/lib/systemd/system/$unit")
    grep -q "^u $user " "$root/usr/lib/sysusers.d/shardkv.conf" || fail "the package does not create the user of $unit"
    if ! command -v systemd-analyze >/dev/null; then
        echo "SKIP: the check of $unit, because systemd-analyze is not installed"
        continue
    fi
    systemd-analyze security --offline=true --threshold=30 "$root/lib/systemd/system/$unit" >"$work/said" 2>&1 ||
        fail "$unit is exposed: $(tail -n 1 "$work/said")"
    grep -q "Overall exposure" "$work/said" || fail "$unit was not judged: $(head -c 400 "$work/said")"
done

step "mistakes in a config"
examples=$root/usr/share/doc/shardkv/examples
expect 0 "the settings are valid" "$bin/shardkv" --config "$examples/group.conf" --check
expect 0 "the settings are valid" "$bin/shardctrler" --config "$examples/shardctrler.conf" --check
mistake() { # what is said, line to put in the place of the one that sets the same name
    local name=${2%% *}
    { grep -v "^$name " "$examples/group.conf" || true; } >"$work/bad.conf"
    echo "$2" >>"$work/bad.conf"
    expect 2 "$work/bad.conf" "$bin/shardkv" --config "$work/bad.conf" --check
    expect 2 "line $(grep -c '' "$work/bad.conf")" "$bin/shardkv" --config "$work/bad.conf" --check
    expect 2 "$1" "$bin/shardkv" --config "$work/bad.conf" --check
}
mistake "did you mean peers?" "peer = 1=a:7100"
mistake "is not NAME = VALUE" "lease-reads"
mistake "decimal number" "id = one"
mistake "at least 1" "id = 0"
mistake "must not be empty" "cluster = "
mistake "true & false" "lease-reads = yes"
mistake "duration & units" "tick = 10"
mistake "a number of bytes" "row-cache-size = much"
mistake "replica 1 & --id & not" "peers = 2=b:7100"
mistake "is not HOST:PORT" "peers = 1=a"
mistake "'b' is not host:port" "controllers = a:7000,b"
mistake "half & --election-timeout" "heartbeat = 10s"
mistake "debug & info & warn & error" "log-level = loud"
mistake "text & json & journal" "log-format = xml"
expect 2 "not found" "$bin/shardkv" --config "$work/none.conf" --check
grep -v '^tls-key ' "$examples/group.conf" >"$work/bad.conf"
expect 2 "$work/bad.conf & line & must be used together" "$bin/shardkv" --config "$work/bad.conf" --check
grep -v '^data ' "$examples/group.conf" >"$work/bad.conf"
expect 2 "--data=DIR is required" "$bin/shardkv" --config "$work/bad.conf" --check
[ ! -e /var/lib/shardkv/1/lock ] || fail "--check has opened the data"

step "a cluster of one replica"
read -r controller_port group_port redis_port < <("$source/tests/support/ports.py" 3)
common="cluster = packages
id = 1"
cat >"$work/shardctrler.conf" <<END
$common
peers = 1=127.0.0.1:$controller_port
data = $work/controller
shards = 4
END
cat >"$work/group.conf" <<END
$common
group = 1
peers = 1=127.0.0.1:$group_port
data = $work/data
controllers = 127.0.0.1:$controller_port
END
start() { # program, config
    python3 "$source/tests/packaging/debian/listen.py" "$work/$1.socket" "$work/$1.heard" &
    process[$1-listener]=$!
    until_true 10 test -S "$work/$1.socket" || fail "no listener for $1"
    env -u SHARDKV_CONTROLLERS -u SHARDKV_CLUSTER NOTIFY_SOCKET="$work/$1.socket" WATCHDOG_USEC=1500000 \
        "$bin/$1" --config "$work/$2" 2>"$work/$1.log" </dev/null &
    process[$1]=$!
    until_true 30 grep -qx "READY=1" "$work/$1.heard" || fail "$1 does not say that it serves: $(tail -n 3 "$work/$1.log")"
}
start shardctrler shardctrler.conf
start shardkv group.conf
ctl=("$bin/shardctl" --controllers="127.0.0.1:$controller_port" --cluster=packages)
until_true 30 "${ctl[@]}" --timeout=2s join "1=127.0.0.1:$group_port" --wait || fail "the group cannot join"
expect 0 "OK" "${ctl[@]}" put greeting hello
expect 0 "hello" "${ctl[@]}" get greeting
expect 0 "hello" env PYTHONPATH="$root/usr/lib/python3/dist-packages" LD_LIBRARY_PATH="$lib" python3 -c "import shardkv
with shardkv.connect('127.0.0.1:$controller_port', cluster='packages') as db:
    print(db.get('greeting'))"
"$bin/shardkv-worker" --controllers="127.0.0.1:$controller_port" --writable="$work" 2>"$work/worker.log" </dev/null &
process[worker]=$!
echo "a word and a word" >"$work/text"
expect 0 "done" "${ctl[@]}" job run wc --input "$work/text" --output "$work/counts" --parts 1
printf 'a\t2\nand\t1\nword\t2\n' | cmp - "$work/counts/part-00000" || fail "wc does not count"
sed "s/^controllers = .*/controllers = 127.0.0.1:$controller_port/; s/^#listen = .*/listen = 127.0.0.1:$redis_port/" \
    "$examples/redis.conf" >"$work/redis.conf"
env -u SHARDKV_CONTROLLERS -u SHARDKV_CLUSTER "$bin/shardkv-redis" --config "$work/redis.conf" 2>"$work/redis.log" </dev/null &
process[gateway]=$!
until_true 30 redis-cli -p "$redis_port" ping || fail "the gateway does not answer: $(tail -n 3 "$work/redis.log")"
expect 0 "OK" redis-cli -p "$redis_port" set greeting hello
expect 0 "hello" redis-cli -p "$redis_port" eval "return cjson.encode(redis.call('get', KEYS[1]))" 1 greeting
expect 0 "WRONGTYPE" redis-cli -p "$redis_port" eval "return redis.call('lpop', KEYS[1])" 1 greeting
kill "${process[gateway]}"
wait "${process[gateway]}" || fail "the gateway exited with $? on SIGTERM"
unset "process[gateway]"
zgrep -qF 'rediss://' "$root/usr/share/man/man1/shardkv-redis.1.gz" || fail "the manual lacks shardkv-redis import"
for program in shardkv shardctrler; do
    until_true 30 grep -qx "STATUS=leads its group" "$work/$program.heard" || fail "$program does not tell its status"
    until_true 10 grep -qx "WATCHDOG=1" "$work/$program.heard" || fail "$program gives no sign of life"
    kill "${process[$program]}"
    code=0
    wait "${process[$program]}" || code=$?
    unset "process[$program]"
    [ "$code" = 0 ] || fail "$program ended with $code when told to stop"
    until_true 10 grep -qx "STOPPING=1" "$work/$program.heard" || fail "$program does not say that it stops"
done

step "a node from the packaged settings"
zgrep -qF 'token' "$root/usr/share/man/man1/shardkv-node.1.gz" || fail "the manual lacks the flags of shardkv node"
host=127.$((RANDOM % 250 + 2)).$((RANDOM % 256)).1
token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
sed -e "s|^data = .*|data = $work/node|; s/^#join = .*/join = $host/; s/^#token = .*/token = $token/" \
    -e "s/^#redis-listen = .*/redis-listen = $host:$redis_port/" \
    -e 's/^#cpu-priority = .*/cpu-priority = 0/' "$root/usr/share/shardkv/node.conf" >"$work/node.conf"
"$bin/shardkv" node --config "$work/node.conf" 2>"$work/node.log" </dev/null &
process[node]=$!
admin=(env -u SHARDKV_CONTROLLERS -u SHARDKV_CLUSTER SHARDKV_PROFILE="$work/profile" "$bin/shardctl")
expect 0 "is ready" "${admin[@]}" init --join="$host" --token="$token" --replicas=1
expect 0 "OK" "${admin[@]}" put greeting hello
redis=(redis-cli -h "$host" -p "$redis_port" --tls --cacert "$work/profile/ca.pem")
until_true 30 "${redis[@]}" ping || fail "the node's gateway does not answer"
expect 0 "NOAUTH" "${redis[@]}" get greeting
kill "${process[node]}"
wait "${process[node]}" || fail "the node exited with $? on SIGTERM"
unset "process[node]"

step "damage that no restart mends"
echo "planted by a test" >"$work/data/damaged"
expect 7 "the only replica" env NOTIFY_SOCKET="$work/shardkv.socket" "$bin/shardkv" --config "$work/group.conf"
expect 6 "the only replica" env -u NOTIFY_SOCKET "$bin/shardkv" --config "$work/group.conf"
for unit in "$root"/lib/systemd/system/{shardkv@,shardctrler}.service; do
    grep -qx "RestartPreventExitStatus=2 5 7" "$unit" || fail "$unit would start it again and again"
done

step "a program is built against the library"
PKG_CONFIG_PATH=$lib/pkgconfig
export PKG_CONFIG_PATH
# shellcheck disable=SC2046  # words are what is wanted
"$compiler" -std=c17 -Wall -Werror $(pkg-config --cflags shardkv) "$source/tests/packaging/install/consumer.c" -o "$work/consumer" \
    $(pkg-config --libs shardkv) || fail "it does not compile"
[ -f "$root/usr/include/shardkv.hpp" ] || fail "the header for C++ is missing"
LD_LIBRARY_PATH=$lib timeout 30 "$work/consumer" || fail "it does not run"
LD_LIBRARY_PATH=$lib ldd "$work/consumer" >"$work/said" || true
grep -q "=> $lib/libshardkv.so.0" "$work/said" || fail "it runs with another library"

step "done, $failures failed"
[ "$failures" = 0 ]
