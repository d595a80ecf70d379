#!/usr/bin/env bash
# The gateway has its own user, unless it was configured for the shared user of 0.3.0.
#   gateway_user_test.sh SOURCE_DIR
set -euo pipefail
deploy=$1/deploy
command -v dpkg >/dev/null || exit 77
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
shopt -s nullglob

expect_user() { # USER PREVIOUS_VERSION FILE_IN_ETC [TEXT]
    local root user
    root=$(mktemp -d -p "$work")
    install -D /dev/null "$root/etc/shardkv/node.conf"
    install -D /dev/stdin "$root/etc/$3" <<<"${4:-}"
    DPKG_ROOT=$root sh "$deploy/debian/shardkv.postinst" configure "$2" >/dev/null
    user=$(sed -n 's/^User=//p' "$deploy/systemd/shardkv-redis.service" "$root"/etc/systemd/system/*.d/*.conf | tail -n 1)
    [ "$user" = "$1" ] || {
        echo "FAIL: after version '$2' with $3, the gateway runs as $user instead of $1"
        exit 1
    }
}
expect_user shardkv-redis "" shardkv/redis.conf
expect_user shardkv-redis 0.3.0 shardkv/1.conf
expect_user shardkv-redis 0.4.0 shardkv/redis.conf
expect_user shardkv 0.3.0 shardkv/redis.conf
expect_user shardkv 0.3.0 systemd/system/shardkv-redis.service.d/override.conf
expect_user other 0.3.0 systemd/system/shardkv-redis.service.d/override.conf User=other
