#!/usr/bin/env bash
# Installs missing packages, builds, and runs the tests. docs/development/testing.md describes the tiers.
#
#   tests/run.sh                  the default tier: deterministic, one build, a few minutes
#   tests/run.sh --integration    also long searches, the thread sanitizer, real processes, faults and compatibility
#   tests/run.sh --full           everything: also the address sanitizer, long runs, mutants, packages and containers
#   tests/run.sh --dependencies   one stage of --full: conda-forge's gRPC, RocksDB and libcurl, or those in SHARDKV_DEPS_PREFIX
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
        sed -n '2,10s/^# \{0,1\}//p' "$0"
        exit 0
        ;;
    --integration | --full | --dependencies) tier=${argument#--} ;;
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

test_dependencies() {
    if ! fetch_dependencies; then
        echo "error: '$SHARDKV_DEPS_PREFIX' has no gRPC, RocksDB or libcurl to test;" \
            "install micromamba, or set SHARDKV_DEPS_PREFIX to a prefix that has them" >&2
        status=1
        return
    fi
    build release shardkv-bin # for cluster.RocksDbVersions
    if ! build current dependency_tests; then
        status=1
        return
    fi
    grep '^-- Using' build/current.configure.log
    run_tests current $((cores + 1)) -L dependencies -L 'default|long|threaded'
    run_tests current "$cores" -L dependencies -LE 'default|long|threaded'
}

summarize() {
    echo "== summary ($SECONDS s)"
    python3 tests/support/report.py "${report_options[@]}" "${results[@]}" || status=1
    exit $status
}

case $tier in
dependencies) deploy/install-packages.sh build test ;;
default) deploy/install-packages.sh build unit ;;
integration) deploy/install-packages.sh build test apps lint ;;
full) deploy/install-packages.sh build test apps lint package ;;
esac

cores=$(nproc)
if [ $tier = dependencies ]; then
    fetch_minio
    test_dependencies
    [ ${#results[@]} -gt 0 ] || exit 1
    summarize
fi

build release default_tests
# Some tests wait for the disk or for timers, so more tests than cores run at once.
run_tests release $((cores + 1)) -L default

# As root, real servers raise their CPU priority and starve other processes. So the long tests and the threaded tests, whose
# fake servers must meet the client's deadlines, never run beside them.
if [ $tier != default ]; then
    fetch_promtool
    fetch_grpcurl
    build release all
    run_tests release $((cores + 1)) -L long
    build tsan threaded_tests
    run_tests tsan $((cores + 1)) -L threaded
fi
if [ $tier = integration ]; then
    run_tests release $((cores * 2)) -L integration -LE threaded
elif [ $tier = full ]; then
    fetch_minio
    build asan all
    run_tests asan $((cores + 1)) -L 'default|long|threaded'
    run_tests asan $((cores * 2)) -L 'integration|full' -LE threaded
    test_dependencies
fi
summarize
