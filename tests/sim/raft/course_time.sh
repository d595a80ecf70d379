#!/usr/bin/env bash
# The course limits the total time of its Raft tests. This checks the total without running them twice.
#
#   course_time.sh run RAFT_SUITE TEST      runs one test and keeps its report in the current directory
#   course_time.sh check SECONDS TEST...    fails if their runs with seed 1 took more virtual time in total
set -euo pipefail
case $1 in
run) "$2" --test "$3" | tee "$3.report" ;;
check)
    limit=$2
    shift 2
    awk -v limit="$limit" -v expected=$# '
        $4 == "virtual" && $NF == 1 { seconds += $2; count++ }
        END {
            printf "%d of %d tests reported %.1f s of virtual time; the limit is %d s\n", count, expected, seconds, limit
            exit count != expected || seconds > limit
        }' "${@/%/.report}"
    ;;
*)
    echo "course_time.sh: unknown command '$1'; use run or check" >&2
    exit 2
    ;;
esac
