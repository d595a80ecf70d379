#!/bin/sh
# Joins the groups given as GID=ADDR,ADDR,... to a cluster that never had any, then ends. Safe to run again: what was changed by
# hand since, as a group that was retired, is left as it is.
#
# With --enable-auth as the first argument, it also makes the user root an administrator and enables authorization.
set -eu
enables_auth=
[ "$1" != --enable-auth ] || { enables_auth=yes && shift; }
config=$(shardctl --timeout 60s query)
case $config in
"config 0,"*) shardctl --timeout 60s join "$@" ;;
*) echo "groups were joined before; shardctl join adds others" ;;
esac
if [ -n "$enables_auth" ]; then
    shardctl --timeout 60s user list | grep -q '^root ' || shardctl --timeout 60s user add root --role=admin
    shardctl --timeout 60s auth enable
fi
