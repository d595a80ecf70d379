#!/usr/bin/env bash
# CMake refuses unsupported versions of gRPC, RocksDB and libcurl, and warns about untested ones.
# Each case configures the project against a prefix that holds only one library's version files.
#   test_versions.sh SOURCE_DIR
set -euo pipefail
source_dir=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
lib=$work/prefix/lib

fake_library() { # NAME VERSION
    rm -rf "$lib"
    mkdir -p "$lib/cmake/${1,,}" "$lib/pkgconfig"
    case $1 in
    gRPC) touch "$lib/libgrpc.so" ;;
    RocksDB) echo 'add_library(RocksDB::rocksdb-shared INTERFACE IMPORTED)' >"$lib/cmake/rocksdb/RocksDBConfig.cmake" ;;
    libcurl) printf 'Name: libcurl\nDescription: fake\nVersion: %s\n' "$2" >"$lib/pkgconfig/libcurl.pc" ;;
    esac
    echo "set(PACKAGE_VERSION \"$2\")" >"$lib/cmake/${1,,}/$1ConfigVersion.cmake"
}

check() { # NAME VERSION EXIT_CODE PATTERN CMAKE_OPTION...
    local code=0
    fake_library "$1" "$2"
    cmake -G Ninja -S "$source_dir" -B "$work/build" -U '*GRPC_*' -U 'RocksDB_*' -U '*CURL*' -U SHARDKV_PROGRAMS \
        -DBUILD_TESTING=OFF -DCMAKE_PREFIX_PATH="$work/prefix" "${@:5}" >"$work/out" 2>&1 || code=$?
    if [[ $code != "$3" || ! $(tr -s ' \n' ' ' <"$work/out") =~ $4 ]]; then
        cat "$work/out"
        echo "FAIL: $1 $2: expected exit code $3 and '$4', got exit code $code"
        exit 1
    fi
}

check gRPC 1.30.2 1 'gRPC 1.30.2 .* not supported.* 1.51 or later'
check RocksDB 6.11.4 1 'RocksDB 6.11.4 .* not supported.* 7.8 or later'
check libcurl 7.81.0 1 'libcurl 7.81.0 .* not supported.* 7.88 or later'
check gRPC '' 1 'Cannot determine the version.*SHARDKV_GRPC_VERSION'
check gRPC '' 0 'Using gRPC 1.62.2' -DSHARDKV_GRPC_VERSION=1.62.2
check gRPC 1.999.0 0 'Warning.* gRPC 1.999.0 is newer'
check RocksDB 10.2.1 0 'Using RocksDB 10.2.1'
check RocksDB 6.11.4 0 'Using gRPC' -DSHARDKV_PROGRAMS=OFF
