#!/usr/bin/env bash
# What people type by habit, and the files and places that they have: a value '-', export into what is no plain file, flags and
# commands of other tools, files for load as other programs write them.
#   habits_test.sh BIN_DIR
# shellcheck source-path=SCRIPTDIR source=../../support/cluster/servers.sh
. "$(dirname "$0")/../../support/cluster/servers.sh"
cd "$work" || exit 1

# expect CODE OUT ERR command...: the exit code, and a part of standard output and of standard error; a word of - wants that one empty.
expect() {
    local want=$1 out=$2 err=$3 code
    shift 3
    timeout 30 "$@" >"$work/out" 2>"$work/err" </dev/null
    code=$?
    [ "$code" -eq "$want" ] || fail "exit $code instead of $want: $*"
    says "$work/out" "$out" || fail "standard output is not '$out': $*"
    says "$work/err" "$err" || fail "standard error is not '$err': $*"
}
says() { # FILE KEYWORDS
    if [ "$2" = - ]; then [ ! -s "$1" ]; else has_keywords "$2" "$1" || [ -z "$2" ]; fi
}
is() { # KEY VALUE
    local got
    got=$("$ctl" get -- "$1" 2>/dev/null)
    [ "$got" = "$2" ] || fail "the value of '$1' is '$got' instead of '$2'"
}

controller=$(at 0) group=$(at 1)
export SHARDKV_CONTROLLERS=$controller SHARDKV_CLUSTER=habits
start_server c 0 1 "$controller" --shards 8
start_server g 1 1 "$group"
until_true 30 "$ctl" join "1=$group" --wait || fail "the group does not join"

# ---- a value that is a dash

printf 'a 1\nb -\nc 3\n' | while read -r key value; do "$ctl" put "$key" -- "$value" >/dev/null; done
is a 1
is b -
is c 3
echo "from a pipe" | "$ctl" put d - >/dev/null
is d "from a pipe"
echo "by its name" | "$ctl" put --stdin d >/dev/null
is d "by its name"
expect 2 - "put -- before it" "$ctl" put d -
expect 0 OK - "$ctl" put d --stdin
is d ""
expect 2 - "usage: shardctl put" "$ctl" put d x --stdin
expect 2 "value & terminal" - script --quiet --return --command "'$ctl' put d -" /dev/null

# ---- what a delete found

expect 0 "OK & no such key" - "$ctl" delete never
expect 0 '"was_there":false' - "$ctl" delete never --json
"$ctl" put d x >/dev/null
expect 0 OK - "$ctl" delete d
grep -qx OK out || fail "a delete of what is there says more than OK"

# ---- several keys at once

expect 0 OK - "$ctl" txn 'if {7}state absent' 'put {7}state paid in full' 'append {7}log paid;'
is '{7}state' "paid in full"
expect 5 - "not hold & if {7}state = open" "$ctl" txn 'put {7}state sent' 'if {7}state = open' 'append {7}log sent;'
is '{7}state' "paid in full"
is '{7}log' "paid;"
printf 'if {7}state = paid in full\ndelete {7}state\n' | "$ctl" txn >/dev/null || fail "steps from standard input"
expect 4 - "not found" "$ctl" get '{7}state'
expect 0 '"version":' - "$ctl" txn --hex --json 'put 7b377d78 00ff'
expect 0 00ff - "$ctl" get --hex 7b377d78
expect 0 OK - "$ctl" txn 'if lock absent' 'put_ttl lock 3600000 held by me'
expect 5 - "not hold & if lock absent" "$ctl" txn 'if lock absent' 'put_ttl lock 3600000 held by you'
expect 0 35 - "$ctl" ttl lock
expect 0 OK - "$ctl" txn 'put apart1 1' 'put apart2 2' 'put apart3 3' 'put apart4 4' # in several shards
expect 5 - "not hold & if apart3 = 4" "$ctl" txn 'delete apart1' 'delete apart2' 'if apart3 = 4'
for i in 1 2 3 4; do is "apart$i" "$i"; done
expect 2 - "invalid step" "$ctl" txn 'set a 1'
expect 2 - "invalid step" "$ctl" txn 'delete {7}log {7}state' # of one key, not of one with a blank
printf 'if {7}log exists \r\ndelete {7}log \r\n' | "$ctl" txn >/dev/null || fail "steps with blanks behind them"
expect 4 - "not found" "$ctl" get '{7}log'

# ---- places to export to

mkfifo pipe
cat pipe >through &
timeout 20 "$ctl" export --output pipe 2>/dev/null || fail "export into a fifo"
wait $!
[ -p pipe ] || fail "a fifo is replaced"
grep -q '"key":"a"' through || fail "a fifo gets no rows"
mkdir folder
echo old >folder/real
ln -s folder/real link
ln -s folder/new dangling
"$ctl" export --output link 2>/dev/null
"$ctl" export --output dangling 2>/dev/null
[ -L link ] || fail "a symbolic link is replaced"
grep -q '"key":"a"' folder/real || fail "a symbolic link is not followed"
[ -L dangling ] || fail "a symbolic link to nothing is replaced"
grep -q '"key":"a"' folder/new || fail "a symbolic link to nothing is not followed"
echo mine >x.tmp
"$ctl" export --output x 2>/dev/null
[ "$(cat x.tmp)" = mine ] || fail "a neighbour is overwritten"
expect 0 '"key":"a"' "" "$ctl" export --output -
[ ! -e ./- ] || fail "--output - makes a file"
expect 0 - "" "$ctl" export --output /dev/null
[ -c /dev/null ] || fail "a device is replaced"
expect 1 "" "No space left" "$ctl" export --output /dev/full
expect 2 - "Is a directory" "$ctl" export --output folder
echo before >kept
expect 6 - "" "$ctl" export --output kept --timeout 300ms --controllers 127.0.0.1:1
[ "$(cat kept)" = before ] || fail "an export that failed changes the file"
[ -z "$(find . -name '.shardctl-*')" ] || fail "a temporary file is left"
for i in $(seq 3000); do printf '{"key":"n%d","value":"%0500d"}\n' "$i" "$i"; done >many
"$ctl" load many >/dev/null 2>&1
"$ctl" export 2>err | head -n 1 >/dev/null
[ "${PIPESTATUS[0]}" -eq 141 ] || fail "export | head does not end by its signal"
[ ! -s err ] || fail "export | head does not end quietly"
if "$ctl" get a >/dev/full 2>err; then fail "what could not be written is not told"; fi

# ---- rows by key: the whole of the output, as scripts compare it

lists() { # OUT command...: blanks in OUT stand for ends of lines
    local want=$1
    shift
    expect 0 "" - "$@"
    [ "$(tr '\n' ' ' <"$work/out")" = "$want" ] || fail "not '$want': $*"
}
for i in 1 2 10; do "$ctl" put "by:$i" "v$i" >/dev/null; done
"$ctl" put "by{t}" "" >/dev/null
"$ctl" put --hex 62793aff00 00 >/dev/null
lists "by:1 by:10 by:2 " "$ctl" ls by: --limit 3
lists "62793aff00 62793a32 62793a3130 62793a31 " "$ctl" ls --hex 62793a --reverse
lists "by:1 v1 by:10 v10 " "$ctl" get --prefix by:1
lists "by:1 v1 by:10 v10 " "$ctl" get by:1 --prefix
lists '{"key":"by:10","value":"v10","version":'"$("$ctl" get by:10 --json | grep -o '[0-9]*}$')"' ' "$ctl" get --prefix by:10 --json
lists "by:2 " "$ctl" get --from-key by:2 --keys-only --limit 1
lists "5 " "$ctl" count by
lists '{"count":2} ' "$ctl" count by:1 --json
lists "3 " "$ctl" count by --limit 3
[ "$("$ctl" count)" = "$("$ctl" ls --json | wc -l)" ] || fail "count and ls differ"
lists "by:1 by:10 " "$ctl" keys by:1
lists "" "$ctl" ls nothing
expect 2 - "not a pattern" "$ctl" ls 'by:*'
expect 0 "by:1" "shardctl export" "$ctl" ls
expect 0 "by:1" - "$ctl" ls --keys-only
expect 2 - "mutually exclusive" "$ctl" get a --prefix --from-key
expect 2 - "--prefix" "$ctl" get a --limit 1
expect 2 - "get --prefix KEY" "$ctl" get --prefix=a
expect 6 - "" "$ctl" ls --timeout 300ms --controllers 127.0.0.1:1
"$ctl" ls 2>err | head -n 1 >/dev/null
[ "${PIPESTATUS[0]}" -eq 141 ] || [ "$("$ctl" count)" -lt 5000 ] || fail "ls | head does not end by its signal"
[ ! -s err ] || fail "ls | head does not end quietly"
if "$ctl" ls >/dev/full 2>err; then fail "a list that could not be written is not told"; fi

# ---- words of other tools

expect 0 "$controller" "" "$ctl" --endpoints "$controller" status
expect 0 '"cluster":"habits"' "-o json as --json" "$ctl" -o json status
expect 0 '"cluster":"habits"' "" "$ctl" status --write-out=json
expect 2 "" "--json" "$ctl" status -o yaml
expect 2 - "shardctl export" "$ctl" dump
expect 2 - "--reverse" "$ctl" get a --order=DESCEND
expect 0 OK - "$ctl" set f 1
expect 0 "" "groups that left" "$ctl" leave 1 --force
expect 0 "" "" "$ctl" join "1=$group" --wait
expect 1 - "--force" "$ctl" leave 1
expect 4 - "the newest is" "$ctl" query --config 99

# ---- files for load

expect 0 "0 rows put" "the input is empty" "$ctl" load /dev/null
expect 2 "" "no FILE was given" "$ctl" load
expect 1 "0 rows put" "has 3000 lines" "$ctl" load many --from-line 9999
printf '{"key":"Zg==","create_revision":2,"mod_revision":2,"version":1,"value":"w6Qx"}\n' | "$ctl" load >out 2>err
is f ä1
grep -q -- "--format=etcd" err || fail "the guess is not told"
printf 'key;value\r\nf;"x;y"\r\n' >rows.csv
expect 0 "1 row put" "--format=csv" "$ctl" load rows.csv
is f "x;y"
expect 0 '{"key":"f","value":"x;y"}' "none put" "$ctl" load --dry-run rows.csv
printf 'key,value\nf,1,2\n' >rows.csv
expect 1 "0 rows put" "line 2: & 3 columns" "$ctl" load rows.csv
[ "$(grep -c "3 columns" err)" = 1 ] || fail "the reason is told twice"

[ "$failures" -eq 0 ] && echo "habits are served ($SECONDS s)"
exit $((failures > 0))
