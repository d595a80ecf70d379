# Matches messages by their key words, so that tests survive a change of wording. Source this file.
# shellcheck shell=bash

# has_keywords KEYWORDS [FILE...]
# Succeeds if one line of the files (or of standard input) contains all of the keywords, in any order.
# Keywords are fixed strings separated by " & ", as in "bob & write & orders/1".
has_keywords() {
    [ "$(lines_with_keywords "$@" | wc -l)" -gt 0 ]
}

lines_with_keywords() {
    if [[ $1 == *" & "* ]]; then
        grep -ahF -- "${1%% & *}" "${@:2}" | lines_with_keywords "${1#* & }"
    else
        grep -ahF -- "$@"
    fi
}
