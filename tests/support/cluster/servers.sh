# For tests in the shell that start servers on loopback: sourced with the folder of the programs as $1.
#
# Ends the processes that were started by their ids, and removes the test's folder; that stays when something failed.
# shellcheck shell=bash
set -uo pipefail
# shellcheck source-path=SCRIPTDIR source=../keywords.sh
. "$(dirname "${BASH_SOURCE[0]}")/../keywords.sh"
bin=$(cd "$1" && pwd)
# shellcheck disable=SC2034  # the tests use it
ctl=$bin/shardctl
support=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
work=$(mktemp -d)
declare -A process=() # name -> id
failures=0

# shellcheck disable=SC2317  # called by the trap
clean() {
    local id
    for id in "${process[@]}"; do
        kill -9 "$id" 2>/dev/null
    done
    wait 2>/dev/null
    if [ "$failures" -eq 0 ]; then
        rm -rf "$work"
    else
        echo "$failures failed; logs and data are kept in $work"
    fi
}
trap clean EXIT

fail() {
    failures=$((failures + 1))
    echo "FAIL: $*"
    head -5 "$work/out" "$work/err" 2>/dev/null | cut -c1-400
}
# expect CODE TEXT command...: checks the exit code, and that the output has the keywords in TEXT, which may be empty
# (see has_keywords). The command may take one minute, or `seconds`.
expect() {
    local want=$1 text=$2 code
    shift 2
    timeout "${seconds:-60}" "$@" >"$work/out" 2>"$work/err" <"${input:-/dev/null}"
    code=$?
    [ "$code" -eq "$want" ] || fail "exit $code instead of $want: ${*:1:12}"
    [ -z "$text" ] || has_keywords "$text" "$work/out" "$work/err" || fail "does not say '$text': ${*:1:12}"
}
# json EXPRESSION command...: exits with 0 and prints one object, `o`, for which the Python expression is true.
json() {
    local expression=$1
    shift
    expect 0 "" "$@" --json
    python3 -c 'import json, sys
o = json.loads(sys.stdin.read())
sys.exit(0 if eval(sys.argv[1]) else 1)' "$expression" <"$work/out" || fail "not true: $expression, of: $*"
}
# refuses command...: it does not succeed.
refuses() { ! "$@"; }
is_finalized() {
    "$ctl" upgrade status --json | python3 -c 'import json, sys
sys.exit({(g["state"], g["level"] > 11) for g in json.load(sys.stdin)["groups"]} != {("done", True)})'
}
until_true() { # SECONDS command...
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || return 1
        sleep 0.1
    done
}

read -r -a ports < <("$support/ports.py" 13)
at() { echo "127.0.0.1:${ports[$1]}"; }

background() { # NAME command...
    "${@:2}" >>"$work/$1.log" 2>&1 &
    process[$1]=$!
    disown
}
start() { background "$@" --data "$work/$1"; } # NAME command...: for a test that spells out the flags
# start_server NAME GROUP ID ADDRESSES [FLAG...]: a replica of the group whose first members have these addresses, or
# with group 0 a controller. `bin=DIR start_server ...` starts another release. python/servers.py builds the command.
start_server() {
    local command
    mapfile -t command < <(python3 -B "$support/python/servers.py" "$bin" "$2" "$3" "$work/$1" "$4")
    background "$1" "${command[@]}" "${@:5}"
}
# shellcheck disable=SC2317  # called by until_true
gone() { ! kill -0 "$1" 2>/dev/null; }
end() { # NAME SIGNAL
    local id=${process[$1]}
    unset "process[$1]"
    kill "-$2" "$id"
    until_true 10 gone "$id" || fail "$1 does not end"
}
