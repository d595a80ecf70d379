#!/usr/bin/env bash
# sanitized.sh COMMAND...: runs a test, and fails it if any of its processes reports to a sanitizer.
#
# Reports go to files, so they count even if the test ignores the process's output and exit code, kills it or restarts it.
# A test that sets one of these variables must append to its value.
set -u
reports=$(mktemp -d -t shardkv-sanitizer-XXXXXX) || exit
trap 'rm -rf "$reports"' EXIT
chmod 1777 "$reports" # some tests run servers as other users

log="log_path=$reports/report:log_exe_name=1"
# Tests preload libraries into servers. The default quarantine of 256 MiB is too large for 30 servers on one machine.
export ASAN_OPTIONS="verify_asan_link_order=0:quarantine_size_mb=32:${ASAN_OPTIONS:-}:$log"
# With gcc, only the summary reaches the file. The stack trace is in the process's standard error.
export UBSAN_OPTIONS="print_stacktrace=1:${UBSAN_OPTIONS:-}:print_summary=1:$log"
LSAN_OPTIONS="suppressions=$(dirname "$(realpath "$0")")/third_party_leaks.txt:print_suppressions=0:${LSAN_OPTIONS:-}"
export LSAN_OPTIONS

"$@"
code=$?

# The files also have warnings, for example from a process that was killed during its leak check.
mapfile -t found < <(grep -rlE '(ERROR|SUMMARY): [A-Za-z]+Sanitizer|Sanitizer:? CHECK failed|runtime error:' "$reports")
if [ ${#found[@]} -gt 0 ]; then
    head -v -n 120 "${found[@]:0:20}"
    echo "FAILED: sanitizer reports from ${#found[@]} processes"
    exit 1
fi
exit $code
