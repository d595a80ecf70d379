#!/usr/bin/env bash
# Builds the programs of the last release from this repository's history, for tests that begin with them.
#   release_programs.sh SOURCE_DIR BUILD_DIR [COMPILER_LAUNCHER]     the programs are in BUILD_DIR/bin
# RELEASE_CFLAGS in the environment replaces the release's own -O2 -g.
# 77: the history is not here, as in an archive of the source or a shallow clone.
set -euo pipefail
release=efb95932
source=$1 build=$2 launcher=${3:-}
programs=(shardctl shardctrler shardkv shardkv-redis shardkv-etcd)
[ -x "$build/bin/${programs[-1]}" ] && exit 0
git -C "$source" cat-file -e "$release^{commit}" 2>/dev/null || {
    echo "SKIP: commit $release is not in the git history"
    exit 77
}
rm -rf "$build"
mkdir -p "$build/source"
git -C "$source" archive "$release" | tar x -C "$build/source"
# The release sets its flags itself, and ignores those on cmake's command line. It treats warnings as errors, and a newer
# compiler has more of them.
echo "set(CMAKE_C_FLAGS_RELEASE \"${RELEASE_CFLAGS:--O2 -g} -w\")" >>"$build/source/cmake/Toolchain.cmake"
cmake -G Ninja -S "$build/source" -B "$build" -DCMAKE_BUILD_TYPE=Release -DBUILD_TESTING=OFF -DCMAKE_C_COMPILER=gcc \
    -DCMAKE_C_COMPILER_LAUNCHER="$launcher" >"$build/log" 2>&1 &&
    ninja -C "$build" "${programs[@]/%/-bin}" >>"$build/log" 2>&1 || {
    tail -n 30 "$build/log"
    exit 1
}
