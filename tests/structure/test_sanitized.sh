#!/usr/bin/env bash
# test_sanitized.sh: sanitized.sh fails a test on each kind of report, even if the test ignores the process that reported.
set -euo pipefail
sanitized=$(dirname "$0")/../support/sanitized.sh
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

gcc -fsanitize=address,undefined -fno-sanitize-recover=all -o "$work/faulty" -x c - <<'C'
#include <limits.h>
#include <stdlib.h>
#include <string.h>
int main(int argc, char **argv)
{
    int *volatile number = calloc(1, sizeof(int));
    if (strcmp(argv[1], "leak") == 0) {
        for (int i = 0; i < 100; i++) {
            number = malloc(sizeof(int));
        }
    }
    *number = strcmp(argv[1], "overflow") == 0 ? INT_MAX : 0;
    *number += argc;
    free(number);
    return strcmp(argv[1], "use-after-free") == 0 ? *number : 0;
}
C

# check FAULT EXIT_CODE_OF_THE_TEST EXPECTED_EXIT_CODE EXPECTED_TEXT
check() {
    local code=0 output
    # shellcheck disable=SC2016
    output=$("$sanitized" sh -c '"$0" "$1" 2>/dev/null; exit "$2"' "$work/faulty" "$1" "$2") || code=$?
    if [ $code != "$3" ] || [[ $output != *"$4"* ]]; then
        echo "FAILED: $1: expected exit code $3 and '$4', got $code and '$output'"
        exit 1
    fi
}

check none 0 0 ""
check none 3 3 ""
check none 77 77 ""
check use-after-free 0 1 heap-use-after-free
check overflow 0 1 UndefinedBehaviorSanitizer
check leak 77 1 "detected memory leaks"
