#!/bin/sh
# Builds a small program in a project that fetches shardkv by git (FetchContent), against the shared library and the archive. The
# project must keep its own flags, build type and tests, and may build nothing of shardkv that it does not link with.
#   test_subproject.sh SOURCE_DIR C_COMPILER [COMPILER_LAUNCHER]
set -eu
source=$1 compiler=$2 launcher=${3:-}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() {
    echo "FAIL: $*"
    exit 1
}
step() { # name, command...
    name=$1
    shift
    "$@" >"$work/log" 2>&1 || {
        cat "$work/log"
        fail "$name"
    }
}

# The files as they are here, committed or not.
mkdir "$work/repository"
if git -C "$source" rev-parse >/dev/null 2>&1; then
    (cd "$source" && git ls-files -z --cached --others --exclude-standard | tar c --null -T - --ignore-failed-read) 2>/dev/null
else
    tar c -C "$source" --exclude=./build .
fi | tar x -C "$work/repository"
step "git init" git -C "$work/repository" init --initial-branch main
step "git add" git -C "$work/repository" add --all
step "git commit" git -C "$work/repository" -c user.name=test -c user.email=test@localhost commit --quiet --message all

step configure cmake -G Ninja -S "$source/tests/packaging/install/parent" -B "$work/build" -DSHARDKV_GIT_URL="file://$work/repository" \
    -DCMAKE_C_COMPILER="$compiler" -DCMAKE_C_COMPILER_LAUNCHER="$launcher"
step "build all" cmake --build "$work/build"
for needless in libshardkv.a shardkv shardctrler shardctl 'test_*'; do
    found=$(find "$work/build" -type f -name "$needless" ! -name '*.c*' ! -path '*/shardkv-src/*')
    [ -z "$found" ] || fail "the parent's 'all' has built $found"
done
tests=$(ctest --test-dir "$work/build" -N | grep -c 'Test *#' || true)
[ "$tests" = 1 ] || fail "the parent has $tests tests instead of its one"
step "run, shared" timeout 30 "$work/build/consumer-shared"
step "build the static one" cmake --build "$work/build" --target consumer-static
step "run, static" timeout 30 "$work/build/consumer-static"
step "install" cmake --install "$work/build" --prefix "$work/root"
echo "built and run as a part of another project, shared and static"
