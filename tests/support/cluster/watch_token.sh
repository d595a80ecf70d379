# Sourced after servers.sh.
# shellcheck shell=bash disable=SC2154,SC2034  # variables of servers.sh; `token` is for the caller

# watch_token ARGUMENT...: sets `token` to the position of a new watch.
watch_token() {
    : >"$work/token"
    "$ctl" watch "$@" --tokens --json >>"$work/token" 2>"$work/err" &
    local id=$!
    until_true 30 grep -q '"token"' "$work/token" || fail "no token for: $*"
    kill "$id" 2>/dev/null
    wait "$id" 2>/dev/null
    token=$(sed -n '1s/.*"token":"\([^"]*\)".*/\1/p' "$work/token")
}
