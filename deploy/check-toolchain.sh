#!/usr/bin/env bash
# Fails with one sentence unless CMake and the C compiler (CC, or else cc or gcc) can build shardkv. CMake makes the same
# checks, but only after the packages are installed, and in the middle of a build log.
set -euo pipefail
refuse() {
    echo "shardkv needs $1; see docs/operations/dependencies.md" >&2
    exit 1
}

command -v cmake >/dev/null || refuse "CMake 4.4 or later, but no cmake is on PATH"
version=$(cmake --version | sed -n '1s/.* //p')
printf '%s\n' 4.4 "$version" | sort --check=quiet --version-sort ||
    refuse "CMake 4.4 or later, but $(command -v cmake) is $version"

read -ra compiler <<<"${CC:-$(command -v cc || echo gcc)}"
wanted="GCC 16 or Clang 22, or later, as cc or in the variable CC"
command -v "${compiler[0]}" >/dev/null || refuse "$wanted, but ${compiler[0]} is not installed"
"${compiler[@]}" -E - >/dev/null 2>&1 <<'END' || refuse "$wanted, but ${compiler[0]} is version $("${compiler[@]}" -dumpversion)"
#if __GNUC__ < 16 && __clang_major__ < 22
#error
#endif
END
