#!/bin/bash
# The image's health check: 0 while the server of this container answers, or where it has none; else 1. An answer is
# enough, since some engines end what is unhealthy, and that helps no replica that catches up or waits for a majority.
#
# It asks with the server's own certificate at its own address; SHARDKV_HEALTH_ADDRESS=HOST:PORT names another.
set -uo pipefail

find_server() { # SUBCOMMAND_PATTERN: sets `process` and `arguments`
    for process in /proc/[0-9]*; do
        [ "$process/ns/mnt" -ef /proc/self/ns/mnt ] || continue # with --pid=host others are seen, too
        mapfile -d '' arguments 2>/dev/null <"$process/cmdline" || continue
        [[ "${arguments[0]:-}" =~ (^|/)(shardkv|shardctrler)$ && "${arguments[1]:-}" != recover && "${arguments[1]:-}" =~ $1 ]] && return
    done
    return 1
}

setting() { # NAME: as the server takes it, of the command line, the environment or the config
    local i value='' variable=SHARDKV_${1^^}
    for i in "${!arguments[@]}"; do
        case "${arguments[i]}" in
        "--$1") value=${arguments[i + 1]:-} ;;
        "--$1="*) value=${arguments[i]#*=} ;;
        esac
    done
    [ -n "$value" ] || value=$(sed -zn "s/^${variable//-/_}=//p" "$process/environ" | tr -d '\0')
    [[ -n "$value" || -z "${config:-}" ]] || value=$(sed -En "s/\s#.*//; s/\s+$//; s/^\s*$1\s*=\s*//p" "$config")
    echo "$value"
}

# A node comes first, because the replicas that it runs come and go.
if ! find_server '^node$' && ! find_server '.*'; then
    echo "no server runs in this container"
    exit 0
fi
cd "$process/cwd" || exit 1
config=$(setting config)
flags=()
for name in cluster tls-ca tls-cert tls-key; do
    value=$(setting $name)
    [ -z "$value" ] || flags+=("--$name=$value")
done

# A certificate may name only the address among the peers, and that may be a former one: so both are tried.
listen=$(setting listen | sed 's/^0\.0\.0\.0:/127.0.0.1:/; s/^\[::\]:/[::1]:/')
own=$(setting peers | tr , '\n' | sed -n "s/^ *$(setting id)=//p")
[ "$own" != "$listen" ] || own=
if [ "${arguments[1]:-}" = node ]; then
    data=$(setting data)
    listen=$(grep -oP '"address":"\K[^"]+' "$data/node.json" | head -n 1) # the controllers' addresses come later
    if [ -z "$(setting tls-ca)" ] && [ -e "$data/tls/node.pem" ]; then
        flags+=("--tls-ca=$data/tls/ca.pem" "--tls-cert=$data/tls/node.pem" "--tls-key=$data/tls/node.key")
    elif grep -q '"tls":"built-in-ca"' "$data/node.json"; then
        echo "the node waits for its certificate"
        exit 0
    fi
fi
read -r -a addresses <<<"${SHARDKV_HEALTH_ADDRESS:-$listen $own}"
for address in "${addresses[@]}"; do
    said=$(shardctl health "$address" "${flags[@]}" --lag=0 --timeout=3s --json)
    if [[ "$said" = *'"healthy"'* ]]; then # true or false: there only when the server has told its status
        echo "$address answers"
        exit 0
    fi
done
echo "no answer at: ${addresses[*]}; if the certificate names another address, set SHARDKV_HEALTH_ADDRESS"
exit 1
