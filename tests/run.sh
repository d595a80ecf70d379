#!/usr/bin/env bash
# Installs missing packages, builds, and runs the tests. docs/development/testing.md describes the tiers.
#
#   tests/run.sh                  the default tier: deterministic, one build, a few minutes
#   tests/run.sh --integration    also long searches, the sanitizers, real processes, faults and compatibility
#   tests/run.sh --full           everything, in parts; it omits the parts that have passed on the current sources
#   tests/run.sh --full=PART,...  only these parts, even if they have passed
#   tests/run.sh --outstanding    show which parts have passed on the current sources; exits with 1 unless all have
#   tests/run.sh --dependencies   the last part: conda-forge's gRPC, RocksDB and libcurl, or those in SHARDKV_DEPS_PREFIX
#
#   --coverage        run --full or its parts in a build that counts lines, and print the coverage; no part is remembered
#   --lint            with --integration, also run .ci/lint
#   --strict-skips    fail if a test skips and tests/expected_skips.txt does not list it
#   other arguments go to ctest, as in: tests/run.sh --full -R '^fault'. Such a run does not count as a pass of a part.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"
# shellcheck source-path=SCRIPTDIR source=support/run/builds.sh
. tests/support/run/builds.sh
# shellcheck source-path=SCRIPTDIR source=support/run/parts.sh
. tests/support/run/parts.sh
# shellcheck source-path=SCRIPTDIR source=support/run/phases.sh
. tests/support/run/phases.sh

tier=default
parts=()
sanitized=asan
lints=false
report_options=()
ctest_options=()
for argument; do
    case $argument in
    -h | --help)
        sed -n '2,14s/^# \{0,1\}//p' "$0"
        exit 0
        ;;
    --outstanding)
        show_parts
        exit 0
        ;;
    --integration | --full | --dependencies) tier=${argument#--} ;;
    --full=*)
        tier=full
        IFS=, read -ra parts <<<"${argument#--full=}"
        for part in "${parts[@]:-}"; do
            if ! grep -qxF -e "$part" <<<"$(all_parts)"; then
                echo "error: unknown part '$part'; choose from: $(all_parts | xargs)" >&2
                exit 2
            fi
        done
        ;;
    --coverage) tier=full sanitized=coverage ;;
    --lint) lints=true ;;
    --strict-skips) report_options=(--expected tests/expected_skips.txt) ;;
    *) ctest_options+=("$argument") ;;
    esac
done

if $lints && [ "$tier" != integration ]; then
    echo "error: --lint needs --integration; .ci/lint runs the linters alone" >&2
    exit 2
fi

forget_phases
cores=$(nproc)
results=()
failures=0

# run_ctest RESULT BUILD JOBS CTEST_SELECTION...
run_ctest() {
    echo "== test $2: ${*:4} ($SECONDS s)"
    rm -f "$1"
    phase "test $2: ${*:4}" ctest --test-dir "build/$2" --output-on-failure --output-junit "$1" \
        --test-output-size-passed 4000000 -j "$3" "${@:4}" "${ctest_options[@]}"
}

# run_tests BUILD JOBS CTEST_SELECTION...: a failure does not stop the later stages.
run_tests() {
    results+=("$root/build/$1/results-${#results[@]}.xml")
    run_ctest "${results[-1]}" "$@" || failures=$((failures + 1))
}

# test_default CTEST_SELECTION...
test_default() {
    # Some tests wait for the disk or for timers, so more tests than cores run at once.
    run_tests release $((cores + 1)) -L default "$@"
}

# As root, real servers raise their CPU priority and starve other processes. So the long tests and the threaded tests, whose
# fake servers must meet the client's deadlines, never run beside them. Only the tests with the label `background` can.
test_long() {
    run_tests release $((cores + 1)) -L long "$@"
}

test_threaded() {
    build tsan threaded_tests
    run_tests tsan $((cores + 1)) -L threaded
}

# test_processes BUILD CTEST_SELECTION...: nodes keep the normal priority, so they too run only beside each other.
test_processes() {
    local more=0
    [ "$tier" != integration ] || more=1 # its tests wait more than those of the full tier
    run_tests "$1" $((cores * 2 + more)) "${@:2}" -LE 'threaded|normal-priority'
    # Three sanitized clusters of nodes overload two cores, so that health checks time out.
    run_tests "$1" "$([ "$1" = release ] && echo $((cores + 1 + more)) || echo "$cores")" "${@:2}" -L normal-priority
}

fetch_tools() {
    fetch_promtool
    fetch_grpcurl
    install_npm_packages release
}

# All work that only needs CPU time and has no deadline. The builds come first, because the last tests wait for them.
background_work() {
    local status=0
    build tsan threaded_tests # the foreground repeats each build, and reports a failure
    build asan programs
    run_ctest "$background_result" release "$cores" -L background || status=1
    if $lints; then
        echo "== lint ($SECONDS s)"
        phase lint .ci/lint || status=1
    fi
    return $status
}

# The foreground runs one kind of test at a time. Most of them wait a lot, and the background uses the CPU meanwhile.
test_integration() {
    local builder background_result=$root/build/release/results-background.xml
    build release all &
    builder=$!
    phase "fetch tools" fetch_tools
    wait $builder
    # The background reads build/release, so nothing configures or builds it from here on.
    rm -f "$background_result"
    start_background background_work background_result cores ctest_options lints
    test_default -LE background
    test_long -LE background
    test_processes release -L integration
    test_threaded
    build asan programs
    run_tests asan 1 -L sanitized-cluster
    finish_background || failures=$((failures + 1))
    results+=("$background_result")
}

test_dependencies() {
    if ! fetch_dependencies; then
        echo "error: '$SHARDKV_DEPS_PREFIX' has no gRPC, RocksDB or libcurl to test;" \
            "install micromamba, or set SHARDKV_DEPS_PREFIX to a prefix that has them" >&2
        failures=$((failures + 1))
        return
    fi
    build release shardkv-bin # for cluster.RocksDbVersions
    build release libshardkv-shared # for the mixed workload
    if ! build current dependency_tests; then
        failures=$((failures + 1))
        return
    fi
    grep '^-- Using' build/current.configure.log
    run_tests current $((cores + 1)) -L dependencies -L 'default|long|threaded'
    run_tests current "$cores" -L dependencies -LE 'default|long|threaded'
}

test_part() {
    case $1 in
    release)
        build release all
        test_default
        test_long
        test_threaded
        test_processes release -L no-sanitizer -L 'integration|full'
        ;;
    dependencies) test_dependencies ;;
    *)
        run_tests $sanitized $((cores + 1)) -L "^part:$1\$" -L 'default|long|threaded'
        test_processes $sanitized -L "^part:$1\$" -L 'integration|full'
        ;;
    esac
}

remembers_parts() {
    [ ${#ctest_options[@]} = 0 ] && [ $sanitized = asan ]
}

test_parts() {
    local digest part began first_result failures_before
    digest=$(source_digest)
    if printf '%s\n' "$@" | grep -vx -e release -e dependencies >/dev/null; then
        build release all
        build $sanitized all
    fi
    for part; do
        echo "== part $part ($SECONDS s)"
        began=$SECONDS first_result=${#results[@]} failures_before=$failures
        ! remembers_parts || forget_part "$part"
        test_part "$part"
        # An unexpected skip leaves the part outstanding, even where it does not fail the run.
        if remembers_parts && [ $failures = "$failures_before" ] &&
            python3 tests/support/run/report.py --expected tests/expected_skips.txt "${results[@]:first_result}" >/dev/null; then
            remember_part "$part" "$digest" $((SECONDS - began))
        fi
    done
}

case $tier in
default)
    deploy/install-packages.sh build unit
    build release default_tests
    test_default
    ;;
integration)
    phase "install packages" deploy/install-packages.sh build test apps lint
    test_integration
    ;;
dependencies)
    deploy/install-packages.sh build test
    fetch_minio
    test_dependencies
    ;;
full)
    if [ ${#parts[@]} = 0 ] && [ $sanitized = coverage ]; then
        rm -rf build/coverage/profiles
        mapfile -t parts < <(all_parts | grep -vx -e release -e dependencies -e mutants)
    elif [ ${#parts[@]} = 0 ] && ! remembers_parts; then
        mapfile -t parts < <(all_parts)
    elif [ ${#parts[@]} = 0 ]; then
        mapfile -t parts < <(outstanding_parts)
    fi
    if [ ${#parts[@]} = 0 ]; then
        show_parts
        exit 0
    fi
    deploy/install-packages.sh build test apps lint package patroni
    fetch_promtool
    fetch_grpcurl
    fetch_minio
    fetch_kubernetes
    install_npm_packages release $sanitized
    [ $sanitized = asan ] || deploy/install-packages.sh coverage
    test_parts "${parts[@]}"
    if [ $sanitized = asan ]; then
        show_parts || true
    else
        tests/coverage.py
    fi
    ;;
esac

echo "== summary ($SECONDS s)"
show_phases
[ ${#results[@]} -gt 0 ] && python3 tests/support/run/report.py "${report_options[@]}" "${results[@]}" || failures=$((failures + 1))
echo "== $([ $failures = 0 ] && echo passed || echo FAILED) ($SECONDS s)"
[ $failures = 0 ]
