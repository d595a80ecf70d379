# shellcheck shell=bash
# The builds and tools of tests/run.sh. Source it in the project's root, together with phases.sh.

export TEST_RUN_ID=$$-$EPOCHREALTIME
# Go's own default. Otherwise client/go/go.sh uses a cache in build/, and each fresh clone compiles gRPC.
export GOCACHE=${GOCACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/go-build}

# configure NAME: release (gcc, optimized), asan (gcc, address and undefined behavior sanitizers, mutants), tsan (clang),
# coverage (as asan, with clang and line counters) or current (as release, with the libraries in SHARDKV_DEPS_PREFIX).
# It takes seconds, so each run configures a build only once.
configure() {
    local options=(-DSHARDKV_RELEASE_DIR="$PWD/build/release") launcher=$PWD/tests/support/run/ccache.sh
    [ "$(cat "build/$1/configured-by" 2>/dev/null)" != "$TEST_RUN_ID" ] || return 0
    case $1 in
    release) options+=(-DCMAKE_BUILD_TYPE=Release -DCMAKE_C_COMPILER=gcc) ;;
    asan) options+=(-DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=gcc -DSHARDKV_SANITIZE=address -DSHARDKV_MUTANTS=ON) ;;
    coverage)
        options+=(-DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=clang-22 -DSHARDKV_SANITIZE=address -DSHARDKV_MUTANTS=ON
            -DSHARDKV_COVERAGE=ON)
        launcher=ccache # the objects must name this clone's sources
        ;;
    tsan) options+=(-DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=clang-22 -DSHARDKV_SANITIZE=thread) ;;
    current) # --fresh, because the cache would keep the libraries of an earlier prefix
        options=(--fresh -DCMAKE_BUILD_TYPE=Release -DCMAKE_C_COMPILER=gcc -DCMAKE_PREFIX_PATH="$SHARDKV_DEPS_PREFIX"
            -DSHARDKV_OTHER_BIN_DIR="$PWD/build/release/bin")
        ;;
    esac
    if command -v ccache >/dev/null; then
        options+=(-DCMAKE_C_COMPILER_LAUNCHER="$launcher")
    fi
    if ! cmake -G Ninja -S . -B "build/$1" "${options[@]}" -DBUILD_TESTING=ON >"build/$1.configure.log" 2>&1; then
        cat "build/$1.configure.log" >&2
        return 1
    fi
    echo "$TEST_RUN_ID" >"build/$1/configured-by"
}

build_under_lock() {
    { flock 9 && configure "$1" && ninja --quiet -C "build/$1" "${@:2}"; } 9>"build/$1.lock"
}

# build NAME TARGET...: it waits for another build of NAME, which may run in the background.
build() {
    echo "== build $1: ${*:2} ($SECONDS s)"
    phase "build $1: ${*:2}" build_under_lock "$@"
}

# Debian 12 has promtool only in the server's package, which would start a service. So the package is unpacked, not installed.
fetch_promtool() {
    PATH=$PATH:$PWD/build/promtool
    command -v promtool >/dev/null && return
    (
        mkdir -p build/promtool && cd build/promtool && timeout 300 apt-get -qq download prometheus &&
            dpkg-deb --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/promtool && rm prometheus_*.deb
    ) || echo "promtool could not be downloaded; monitor.Rules will be skipped"
}

# install_npm_packages BUILD...: npm writes thousands of files, which can take minutes while the servers of other tests run.
install_npm_packages() {
    mkdir -p "${@/#/build/}"
    python3 -B tests/support/python/node_package.py "${@/#/build/}" ||
        echo "the npm packages could not be installed; the tests that need them may fail"
}

# For the guide's examples. Debian 12 has no package of grpcurl.
fetch_grpcurl() {
    PATH=$PATH:$PWD/build/grpcurl/bin
    command -v grpcurl >/dev/null ||
        timeout 300 micromamba create --yes --quiet --prefix "$PWD/build/grpcurl" --override-channels --channel conda-forge \
            grpcurl=1.9.3 >/dev/null ||
        echo "grpcurl could not be installed; the examples that use it will be skipped"
}

# A real S3 server for cluster.BackupBucketMinio.
fetch_minio() {
    if [ -n "${SHARDKV_MINIO:-}" ] || command -v minio >/dev/null; then
        return
    fi
    if [ -x build/minio/bin/minio ] ||
        timeout 300 micromamba create --yes --quiet --prefix build/minio --channel conda-forge minio-server >/dev/null; then
        export SHARDKV_MINIO=$PWD/build/minio/bin/minio
    else
        echo "MinIO could not be installed; cluster.BackupBucketMinio will be skipped"
    fi
}

# The control plane for etcd.kubernetes.
fetch_kubernetes() {
    [ -z "${SHARDKV_KUBERNETES:-}" ] || return 0
    if [ -x build/kubernetes/bin/kube-apiserver ] ||
        timeout 600 micromamba create --yes --quiet --prefix "$PWD/build/kubernetes" --override-channels --channel conda-forge \
            kubernetes-server=1.34.3 >/dev/null; then
        export SHARDKV_KUBERNETES=$PWD/build/kubernetes/bin
    else
        echo "Kubernetes could not be installed; etcd.kubernetes will be skipped"
    fi
}

# Sets SHARDKV_DEPS_PREFIX to a prefix with conda-forge's gRPC, RocksDB and libcurl, unless it already names a prefix.
fetch_dependencies() {
    if [ -z "${SHARDKV_DEPS_PREFIX:-}" ]; then
        SHARDKV_DEPS_PREFIX=$PWD/build/deps
        if [ ! -e "$SHARDKV_DEPS_PREFIX/.complete" ]; then
            timeout 900 micromamba create --yes --quiet --prefix "$SHARDKV_DEPS_PREFIX" --override-channels \
                --channel conda-forge libgrpc rocksdb libcurl >/dev/null || return
            touch "$SHARDKV_DEPS_PREFIX/.complete"
        fi
    fi
    SHARDKV_DEPS_PREFIX=$(realpath "$SHARDKV_DEPS_PREFIX") &&
        [[ -d $SHARDKV_DEPS_PREFIX/include/grpc || -d $SHARDKV_DEPS_PREFIX/include/rocksdb || -d $SHARDKV_DEPS_PREFIX/include/curl ]]
}
