#!/usr/bin/env bash
# One dialect of C, where the compiler and clang-format accept two (CONTRIBUTING.md).
#
#   check_dialect.sh SOURCE_DIR
set -euo pipefail
cd "$1"
mapfile -t files < <(find backup base client cluster gateway mapreduce node proto raft server shardctl shardctrler shardkv tests -name '*.[ch]' ! -path '*/released/*')
echo "${#files[@]} files"
((${#files[@]} > 100))
if grep -nE '\bsizeof [^(]' "${files[@]}"; then
    echo "FAIL: sizeof(x) has its parentheses" >&2
    exit 1
fi
