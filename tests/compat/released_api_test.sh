#!/usr/bin/env bash
# Every public name of the last release still exists: library symbols, gRPC methods, protobuf field numbers, flags and Redis commands.
# Starts no servers.
#   released_api_test.sh BIN_DIR SOURCE_DIR
set -euo pipefail
export LC_ALL=C
bin=$1 source=$2
released=$(sort -u "$source/tests/compat/released/0.4.0/api.txt")

list_symbols() {
    nm -D --defined-only "$bin/../lib/libshardkv.so.0" | awk '$3 ~ /^skv_/ { sub(/@.*/, "", $3); print "symbol " $3 }'
}

list_protocol() { # FILE PREFIX
    sed 's://.*::' "$source/proto/$1" | awk -v prefix="$2" '
        /^(service|message|enum) / { scope = prefix $2 }
        $1 == "rpc" { sub(/\(.*/, "", $2); print "rpc " scope "." $2 }
        match($0, /[A-Za-z_0-9]+ = [0-9]+/) { print "field " scope "." substr($0, RSTART, RLENGTH) }'
}

# Lists the flags in the --help output of each program and subcommand that the release had.
list_flags() {
    local program command
    sed -n 's/^flag \(.*\) --.*/\1/p' <<<"$released" | sort -u | while read -r program command; do
        "$bin/$program" ${command:+"$command"} --help 2>&1 </dev/null | grep -E '^ +--' | grep -oE '(^ +|, )--[a-z0-9-]+' |
            sed -E "s/^[ ,]+/flag $program${command:+ $command} /" || true
    done
}

# shellcheck disable=SC2016  # the backticks are Markdown
list_redis_commands() {
    "$bin/shardkv-redis" commands | grep -E '^`' | grep -oE '`[A-Z_ -]+`' | tr -d '`' | sed 's/^/redis /'
}

list_names() {
    list_symbols
    list_protocol shardkv.proto ""
    list_protocol shardkv_api.proto api.
    list_flags
    list_redis_commands
}

missing=$(list_names | sort -u | comm -13 - <(echo "$released"))
if [ -n "$missing" ]; then
    printf 'FAIL: these released names are missing:\n%s\n' "$missing"
    exit 1
fi
echo "all $(wc -l <<<"$released") released names exist"
