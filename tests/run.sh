#!/usr/bin/env bash
# Installs missing packages, builds, and runs the tests. docs/TESTING.md describes the tiers.
#
#   tests/run.sh                  the default tier: deterministic, one build, a few minutes
#   tests/run.sh --integration    also real processes, faults, sanitizers and compatibility
#   tests/run.sh --full           everything: also long runs, mutants, packages and containers
#
#   --strict-skips    fail if a test skips and tests/expected_skips.txt does not list it
#   other arguments go to ctest, as in: tests/run.sh --full -R '^fault'
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"
# shellcheck source-path=SCRIPTDIR source=support/builds.sh
. tests/support/builds.sh

tier=default
report_options=()
ctest_options=()
for argument; do
    case $argument in
    -h | --help)
        sed -n '2,9s/^# \{0,1\}//p' "$0"
        exit 0
        ;;
    --integration | --full) tier=${argument#--} ;;
    --strict-skips) report_options=(--expected tests/expected_skips.txt) ;;
    *) ctest_options+=("$argument") ;;
    esac
done

results=()
status=0
# run_tests BUILD JOBS CTEST_SELECTION...: a failure does not stop the later stages.
run_tests() {
    local result=$root/build/$1/results-${#results[@]}.xml
    echo "== test $1: ${*:3} ($SECONDS s)"
    rm -f "$result"
    results+=("$result")
    ctest --test-dir "build/$1" --output-on-failure --output-junit "$result" --test-output-size-passed 4000000 \
        -j "$2" "${@:3}" "${ctest_options[@]}" || status=1
}

case $tier in
default) deploy/install-packages.sh build unit ;;
integration) deploy/install-packages.sh build test lint ;;
full) deploy/install-packages.sh build test lint package ;;
esac

cores=$(nproc)
build release default_tests
# Some tests wait for the disk or for timers, so more tests than cores run at once.
run_tests release $((cores + 1)) -L default

if [ $tier != default ]; then
    fetch_promtool
    labels='default|integration'
    if [ $tier = full ]; then
        fetch_minio
        labels+='|full'
    fi
    build release release_tools
    build tsan threaded_tests
    run_tests tsan $((cores + 1)) -L threaded
    build asan all
    # As root, real servers raise their CPU priority. Beside them, the fake servers of the threaded tests would miss the
    # client's deadlines.
    run_tests asan $((cores + 1)) -L "$labels" -L threaded
    run_tests asan $((cores * 2)) -L "$labels" -LE threaded
fi

echo "== summary ($SECONDS s)"
python3 tests/support/report.py "${report_options[@]}" "${results[@]}" || status=1
exit $status
