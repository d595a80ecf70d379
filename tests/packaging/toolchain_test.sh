#!/usr/bin/env bash
# Without a sufficient CMake or compiler, the quickstart and package.sh stop with one sentence, before they install or build.
#   toolchain_test.sh SOURCE_DIR C_COMPILER
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
compiler=$(command -v "$2")
# These copies have no sources to build and no install-packages.sh to call.
mkdir "$work/deploy" "$work/bin"
cp "$1"/deploy/{check-toolchain,package,quickstart}.sh "$work/deploy"
for tool in bash cat date dirname flock mkdir sed sort; do ln -s "$(command -v $tool)" "$work/bin"; done
run() { env -i PATH="$work/bin" ${CC:+CC="$CC"} "$work/deploy/$1" "${@:2}"; }

fake() { # NAME SCRIPT
    printf '#!/bin/sh\nPATH=%q\n%s\n' "$PATH" "$2" >"$work/bin/$1"
    chmod +x "$work/bin/$1"
}
fake_cmake() { fake cmake "echo cmake version $1"; }
fake_compiler() { # NAME GCC_VERSION CLANG_VERSION
    fake "$1" "exec '$compiler' -U__GNUC__ -D__GNUC__=$2 -U__clang_major__ ${3:+-D__clang_major__=$3} \"\$@\""
}
refused() { # PATTERN
    local command said
    for command in "quickstart.sh start" "package.sh --install-tools"; do
        # shellcheck disable=SC2086  # a command and its argument
        if said=$(run $command 2>&1 >/dev/null) || [[ $said == *$'\n'* || ! $said =~ $1 ]]; then
            echo "FAIL: $command: expected one line with '$1', got: $said"
            exit 1
        fi
    done
}

unset CC
refused "CMake 4.4 .* no cmake"
fake_cmake 3.25.1
refused "CMake 4.4 .* is 3.25.1"
fake_cmake 4.3.9
refused "CMake 4.4 .* is 4.3.9"
fake_cmake 4.10.0
refused "GCC 16 or Clang 22.* gcc is not installed"
fake_compiler gcc 16
run check-toolchain.sh
fake_compiler cc 15
refused "GCC 16 or Clang 22.*/cc is version"
fake_compiler clang 4 21
CC=clang refused "GCC 16 or Clang 22.* clang is version"
fake_compiler clang 4 22
CC="clang -O2" run check-toolchain.sh
echo "toolchain: missing and old versions are refused"
