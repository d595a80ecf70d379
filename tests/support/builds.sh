# shellcheck shell=bash
# The builds and tools of tests/run.sh and .ci/run. Source it in the project's root.

# configure NAME: release (gcc, optimized), asan (gcc, address and undefined behavior sanitizers, mutants) or tsan (clang).
configure() {
    local options=(-DSHARDKV_RELEASE_DIR="$PWD/build/release")
    case $1 in
    release) options+=(-DCMAKE_BUILD_TYPE=Release -DCMAKE_C_COMPILER=gcc) ;;
    asan) options+=(-DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=gcc -DSHARDKV_SANITIZE=address -DSHARDKV_MUTANTS=ON) ;;
    tsan) options+=(-DCMAKE_BUILD_TYPE=Debug -DCMAKE_C_COMPILER=clang -DSHARDKV_SANITIZE=thread) ;;
    esac
    if command -v ccache >/dev/null; then
        options+=(-DCMAKE_C_COMPILER_LAUNCHER=ccache)
    fi
    mkdir -p build
    if ! cmake -G Ninja -S . -B "build/$1" "${options[@]}" -DBUILD_TESTING=ON >"build/$1.configure.log" 2>&1; then
        cat "build/$1.configure.log" >&2
        return 1
    fi
}

# build NAME TARGET
build() {
    echo "== build $1: $2 ($SECONDS s)"
    configure "$1"
    ninja --quiet -C "build/$1" "$2"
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
