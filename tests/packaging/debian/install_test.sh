#!/usr/bin/env bash
# The Debian packages in a Debian 12 that has nothing else: apt installs them with what they depend on, systemd checks the
# units, their commands run as their user, and a purge leaves the data. The root is made by debootstrap and has no init.
# It needs root and Debian's packages, and takes a few minutes, so it is a command of its own.
#
#   deploy/package.sh && tests/packaging/debian/install_test.sh build/packages
set -euo pipefail
fail() {
    echo "FAIL: $*"
    exit 1
}

# In the new root, with processes and a network of its own: whatever it starts ends with it.
use_packages() {
    ip link set lo up
    echo "== the units"
    local said unit
    said=$(systemd-analyze verify --man=no shardkv-node.service shardkv-etcd.service shardkv-redis.service shardctrler.service shardkv@1.service 2>&1) && [ -z "$said" ] || fail "$said"
    for unit in shardkv-node.service shardkv-etcd.service shardkv-redis.service shardctrler.service shardkv@.service; do
        systemd-analyze security --offline=true --threshold=30 "/lib/systemd/system/$unit" | tail -n 1
    done
    [ "$(systemctl is-enabled shardkv-node)" = disabled ] || fail "the node is enabled before it has settings"
    systemctl enable shardkv-node shardctrler shardkv@1
    shardkv-etcd --config /usr/share/doc/shardkv/examples/etcd.conf --check
    shardkv-redis --config /usr/share/doc/shardkv/examples/redis.conf --check

    echo "== a node, as install.md sets it up"
    local token before path
    token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
    printf '%s\n' "join = 127.0.0.1" "token = $token" "cpu-priority = 0" >>/etc/shardkv/node.conf
    before=$(cat /etc/shardkv/node.conf)
    dpkg -i /packages/shardkv_*.deb >/dev/null
    [ "$(cat /etc/shardkv/node.conf)" = "$before" ] || fail "an upgrade has changed node.conf"
    [ "$(stat -c '%U:%G %a' /etc/shardkv/node.conf)" = "root:shardkv 640" ] || fail "node.conf is not private"
    start_unit shardkv-node.service node
    shardctl init --join=127.0.0.1 --token="$token" --replicas=1 || fail "no cluster: $(tail -n 3 /tmp/node.log)"
    shardctl put greeting hello

    echo "== a cluster from the examples"
    local certs=(/usr/share/doc/shardctl/examples/certs.sh --dir /root/certs)
    "${certs[@]}" authority
    "${certs[@]}" server a 127.0.0.1
    "${certs[@]}" client root
    install -g shardkv -m 640 /root/certs/{ca.pem,a.pem,a.key} /etc/shardkv
    copy_example shardctrler.conf shardctrler
    copy_example group.conf 1
    start_unit shardctrler.service shardctrler
    start_unit shardkv@.service 1
    export SHARDKV_CONTROLLERS=127.0.0.1:7000 SHARDKV_CLUSTER=prod
    export SHARDKV_TLS_CA=/root/certs/ca.pem SHARDKV_TLS_CERT=/root/certs/root.pem SHARDKV_TLS_KEY=/root/certs/root.key
    until shardctl join 1=127.0.0.1:7100 --wait; do
        [ $SECONDS -lt 60 ] || fail "the group cannot join: $(tail -n 3 /tmp/*.log)"
        sleep 0.2
    done
    shardctl put greeting hello
    python3 -c "import shardkv
with shardkv.connect('127.0.0.1:7000', cluster='prod') as db:
    print(db.get('greeting'))" | grep hello || fail "Python does not read what was put"
    for path in /etc/shardkv/node.conf /var/lib/shardkv/node /var/lib/shardctrler; do
        setpriv --reuid shardkv-redis --regid shardkv-redis --init-groups test ! -r "$path" || fail "the gateway can read $path"
    done
    # shellcheck disable=SC2046  # one word a server
    kill $(jobs -p)
    wait

    echo "== purge"
    dpkg --purge shardkv shardctl python3-shardkv libshardkv-dev libshardkv0 >/dev/null
    [ ! -e /usr/bin/shardkv ] || fail "the programs are still there"
    [ "$(stat -c %U /var/lib/shardkv/1/identity)" = shardkv ] || fail "the data is gone, or not that of the user shardkv"
    [ -e /var/lib/shardkv/node/node.json ] || fail "the node's data is gone"
    [ ! -e /etc/shardkv/node.conf ] || fail "the token is still there"
}

copy_example() { # EXAMPLE NAME: as the only replica
    sed -E 's/^(peers = 1=|controllers = )a(:[0-9]+).*/\1127.0.0.1\2/' "/usr/share/doc/shardkv/examples/$1" \
        >"/etc/shardkv/$2.conf"
}

start_unit() { # FILE NAME: what systemd would do with it
    local unit=/lib/systemd/system/$1 name=$2 user
    setting() { sed -n "s/%i/$name/; s/^$1=//p" "$unit"; }
    user=$(setting User)
    install -d -o "$user" -m "$(setting StateDirectoryMode)" "/var/lib/$(setting StateDirectory)"
    # shellcheck disable=SC2046  # words are what is wanted
    setpriv --reuid "$user" --regid "$user" --clear-groups $(setting ExecStart) 2>"/tmp/$name.log" &
}

if [ "${1:-}" = --inside ]; then
    use_packages
    exit
fi
compgen -G "${1:-}/shardkv_*.deb" >/dev/null || {
    sed -n '2,6s/^# \{0,1\}//p' "$0" >&2
    exit 2
}
[ "$(id -u)" = 0 ] && command -v debootstrap >/dev/null || fail "this needs root, and the package debootstrap"
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root
inside=(env DEBIAN_FRONTEND=noninteractive LC_ALL=C PATH=/usr/sbin:/usr/bin:/sbin:/bin
    unshare --pid --kill-child --mount-proc="$root/proc")
quietly() { "$@" >"$work/log" 2>&1 || fail "$*: $(tail -n 5 "$work/log")"; }

echo "== an empty Debian 12"
quietly debootstrap --variant=minbase bookworm "$root"
mkdir "$root/packages"
cp "$1"/*.deb "$0" "$root/packages"
rm -f "$root"/packages/*-dbgsym_*.deb # they would bring nothing to test, and keep the others from being purged
echo "== install"
quietly "${inside[@]}" chroot "$root" sh -c \
    'apt-get update && apt-get install -y --no-install-recommends systemd iproute2 openssl /packages/*.deb'
"${inside[@]}" --net chroot "$root" "/packages/$(basename "$0")" --inside
echo "packages: installed, checked, used and purged"
