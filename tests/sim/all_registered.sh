#!/usr/bin/env bash
# Fails if the simulator has a test that ctest never runs.
#   all_registered.sh SIM_SUITE REGISTERED_NAME...
set -euo pipefail
suite=$1
shift
if ! diff <("$suite" --list | sort) <(printf '%s\n' "$@" | sort); then
    echo "FAIL: the simulator's tests (<) differ from those in tests/sim/CMakeLists.txt (>)"
    exit 1
fi
