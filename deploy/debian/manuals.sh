#!/bin/sh
# Makes the manual pages out of what the programs say of themselves.
#   manuals.sh BIN_DIR OUTPUT_DIR
set -eu
bin=$1 out=$2
mkdir -p "$out"

page() { # program, what it is, more options of help2man...
    program=$1 is=$2
    shift 2
    help2man --no-info --section=1 --manual="shardkv" --name="$is" "$@" --output="$out/$program.1" "$bin/$program"
}
page shardkv "run one replica of a shardkv replica group"
page shardkv-worker "run MapReduce tasks for a shardkv cluster"
page shardctrler "run one replica of the shardkv shard controller"

# Each command of shardctl has more to say than the list of them.
{
    echo "[COMMAND REFERENCE]"
    "$bin/shardctl" --help | sed -n '1,/^Global flags:/s/^  \([a-z_][a-z_]*\) .*/\1/p' | while read -r command; do
        echo ".SS $command"
        echo ".nf"
        "$bin/shardctl" "$command" --help | sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^\([.']\)/\\\\\&\1/"
        echo ".fi"
    done
} >"$out/shardctl.h2m"
page shardctl "command-line client for shardkv" --include="$out/shardctl.h2m"
