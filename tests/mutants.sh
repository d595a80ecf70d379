#!/usr/bin/env bash
# Checks that the tests detect each mutant. See --help, and "Mutants" in docs/development/testing.md.
set -euo pipefail
ulimit -c 0 # most mutants end in abort()
exec python3 "$(dirname "$0")/mutants/run_mutants.py" "$@"
