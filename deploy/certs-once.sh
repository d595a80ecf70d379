#!/bin/sh
# Creates the certificates of a Compose cluster on one machine. Run again, it extends them, and adds a new HOST.
#
#   certs-once.sh HOST SERVER_DIR ADMIN_DIR
#
# SERVER_DIR gets ca.pem, server.pem and server.key. ADMIN_DIR keeps the CA's key, root.pem and root.key.
set -eu
host=$1 servers=$2 admin=$3
certs() { shardkv-certs --dir "$admin" "$@"; }

[ -e "$admin/ca.pem" ] || certs authority
[ -e "$admin/root.pem" ] || certs client root --days 3600 --replace
if [ "$(cat "$admin/host" 2>/dev/null)" != "$host" ]; then
    certs server server "$host" 127.0.0.1 --days 3600 --replace
    echo "$host" >"$admin/host"
fi
certs renew ca server root --within 1800 --days 3650
for name in ca.pem server.key server.pem; do
    cp "$admin/$name" "$servers/$name.new"
    sync "$servers/$name.new"
    mv "$servers/$name.new" "$servers/$name"
done
