#!/usr/bin/env bash
# No directory has more than 30 source files.
#
#   check_layout.sh SOURCE_DIR
set -euo pipefail
cd "$1"
find . \( -path './build*' -o -path ./var -o -name node_modules -o -name '.?*' \) -prune -o -regextype egrep -regex '.*\.(c|h|cpp|hpp|py|sh)' -printf '%h\n' |
    sort | uniq -c | awk '
        $1 > 30 { print "FAIL: " $2 " has " $1 " source files; group them in subdirectories"; failed = 1 }
        END { print NR " directories"; exit failed || NR < 50 }'
