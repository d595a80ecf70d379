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
verbatim() {
    echo ".nf"
    sed -e 's/\\/\\e/g' -e 's/-/\\-/g' -e "s/^\([.']\)/\\\\\&\1/"
    echo ".fi"
}
page shardkv "run one replica of a shardkv replica group"
page shardkv-worker "run MapReduce tasks for a shardkv cluster"
page shardctrler "run one replica of the shardkv shard controller"
# help2man would pass --help before the subcommand.
help2man --no-info --section=1 --manual="shardkv" --name="run one machine of a shardkv cluster" \
    --help-option="node --help" --version-string="$("$bin/shardkv" --version | cut -d' ' -f2)" "$bin/shardkv" |
    sed -e 's/^\.TH SHARDKV /.TH SHARDKV-NODE /' -e 's/^shardkv \\- /shardkv-node \\- /' >"$out/shardkv-node.1"
cat >>"$out/shardkv-node.1" <<'END'
.SH FILES
.TP
.I /etc/shardkv/node.conf
The settings of shardkv\-node.service. Only root and the group shardkv can read them.
.SH "SEE ALSO"
.BR shardctl (1),
.BR shardkv (1),
.BR shardkv\-etcd (1),
.BR shardkv\-redis (1),
.BR shardctrler (1)
END

gateway_page() { # name title
    {
        echo "[IMPORT]"
        "$bin/shardkv-$1" import --help | verbatim
        printf '%s\n' "[FILES]" ".TP" ".I /etc/shardkv/$1.conf" "The settings of shardkv\\-$1.service."
    } >"$out/shardkv-$1.h2m"
    page "shardkv-$1" "serve $2 clients from a shardkv cluster" --include="$out/shardkv-$1.h2m"
}
gateway_page redis Redis
gateway_page etcd etcd

# Each command of shardctl has more to say than the list of them.
{
    echo "[COMMAND REFERENCE]"
    "$bin/shardctl" --help | sed -n '1,/^Global flags:/s/^  \([a-z_][a-z_]*\) .*/\1/p' | while read -r command; do
        echo ".SS $command"
        "$bin/shardctl" "$command" --help | verbatim
    done
} >"$out/shardctl.h2m"
page shardctl "command-line client for shardkv" --include="$out/shardctl.h2m"
