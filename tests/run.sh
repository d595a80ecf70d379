#!/usr/bin/env bash
# Installs what is missing, builds and runs every test. The last lines are ctest's.
#
#   tests/run.sh              everything (20 to 45 minutes on 2 cores)
#   tests/run.sh -R REGEX     tests whose name matches (any ctest option may follow: -L, -E, --repeat ...)
#
# Three builds: build/asan (gcc, address and undefined behaviour sanitizers) runs the tests; build/tsan (clang, thread
# sanitizer) runs the threaded rooms' tests once more, as the test 'tsan'; build/release (gcc, optimised) gives the
# programs that the tests of whole clusters start.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
cd "$root"
case "${1:-}" in -h | --help)
    sed -n '2,9s/^# \{0,1\}//p' "$0"
    exit 0
    ;;
esac

deploy/install-packages.sh build test package

# A real S3 server for the test of backups into buckets, which is skipped without one.
if [ -z "${SHARDKV_MINIO:-}" ] && ! command -v minio >/dev/null && command -v micromamba >/dev/null; then
    [ -x build/tools/bin/minio ] || timeout 300 micromamba create --yes --quiet --prefix build/tools --channel conda-forge \
        minio-server >/dev/null 2>&1 || echo "no MinIO could be installed"
    [ ! -x build/tools/bin/minio ] || export SHARDKV_MINIO=$root/build/tools/bin/minio
fi

# Prometheus's own judge of rules and metrics; without it monitor.Rules is skipped. Debian 12 has it only in the server's
# package, which would start a service, so that one is unpacked and not installed.
fetch_promtool() (
    mkdir -p build/promtool && cd build/promtool && timeout 300 apt-get -qq download prometheus &&
        dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/promtool && rm prometheus_*.deb
)
PATH=$PATH:$root/build/promtool
command -v promtool >/dev/null || fetch_promtool || echo "no promtool could be fetched"

launcher=()
if command -v ccache >/dev/null; then
    launcher=(-DCMAKE_C_COMPILER_LAUNCHER=ccache)
fi
configure() {
    local dir=$1
    shift
    cmake -G Ninja -S . -B "build/$dir" "${launcher[@]}" "$@" >"build/$dir.configure.log" 2>&1 || {
        cat "build/$dir.configure.log" >&2
        exit 1
    }
}
mkdir -p build
echo "== configure and build (release, asan, tsan)"
configure release -DCMAKE_BUILD_TYPE=Release -DCMAKE_C_COMPILER=gcc
configure tsan -DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=clang -DSHARDKV_SANITIZE=thread
configure asan -DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=gcc -DSHARDKV_SANITIZE=address \
    -DSHARDKV_RELEASE_DIR="$root/build/release" -DSHARDKV_TSAN_DIR="$root/build/tsan"
ninja --quiet -C build/release for_others
ninja --quiet -C build/tsan threaded
ninja --quiet -C build/asan

echo "== test"
exec ctest --test-dir build/asan --output-on-failure --timeout 600 -j 2 "$@"
