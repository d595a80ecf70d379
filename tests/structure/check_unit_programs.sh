#!/usr/bin/env bash
# check_unit_programs.sh OBJECTS...: a unit test file that shares a program exports only its main(). Any other function would
# replace the library's function of that name for the other files too. Each argument is a CMake list.
set -euo pipefail
symbols=$(printf '%s;' "$@" | xargs --delimiter=';' nm --print-file-name --extern-only --defined-only)
if grep -E '/test_[a-z0-9_]+[.]c[.]o:' <<<"$symbols" | grep -vE ' T test_[a-z0-9_]+_main$'; then
    echo "FAIL: make these symbols static, or add their files to the list 'alone' in tests/unit/CMakeLists.txt"
    exit 1
fi
echo "$(grep -cE ' T test_[a-z0-9_]+_main$' <<<"$symbols") test files export only their main()"
