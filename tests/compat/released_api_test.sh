#!/usr/bin/env bash
# Every public name of version 0.2.0 still exists: library symbols, gRPC methods, protobuf field numbers and flags.
# Starts no servers.
#   released_api_test.sh BIN_DIR SOURCE_DIR
set -euo pipefail
export LC_ALL=C
bin=$1 source=$2
released=$source/tests/compat/released/0.2.0/api.txt

list_symbols() {
    nm -D --defined-only "$bin/../lib/libshardkv.so.0" | awk '$3 ~ /^skv_/ { sub(/@.*/, "", $3); print "symbol " $3 }'
}

list_protocol() {
    sed 's://.*::' "$source/proto/shardkv.proto" | awk '
        /^(service|message|enum) / { scope = $2 }
        $1 == "rpc" { sub(/\(.*/, "", $2); print "rpc " scope "." $2 }
        match($0, /[A-Za-z_0-9]+ = [0-9]+/) { print "field " scope "." substr($0, RSTART, RLENGTH) }'
}

# Lists the flags in the --help output of each program and subcommand that the release had.
list_flags() {
    local program command
    sed -n 's/^flag \(.*\) --.*/\1/p' "$released" | sort -u | while read -r program command; do
        "$bin/$program" ${command:+"$command"} --help 2>&1 </dev/null | grep -E '^ +--' | grep -oE '(^ +|, )--[a-z0-9-]+' |
            sed -E "s/^[ ,]+/flag $program${command:+ $command} /" || true
    done
}

missing=$({ list_symbols; list_protocol; list_flags; } | sort -u | comm -13 - "$released")
if [ -n "$missing" ]; then
    printf 'FAIL: these names of version 0.2.0 are missing:\n%s\n' "$missing"
    exit 1
fi
echo "all $(wc -l <"$released") public names of version 0.2.0 exist"
