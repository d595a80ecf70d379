# shellcheck shell=bash
# Remembers which parts of the full tier have passed. Source it in the project's root.

PARTS_STATE=build/full

all_parts() {
    awk '!/^#/ && NF { print $1 }' tests/parts.txt
}

# A digest of the files that Git tracks or would add. Editing, adding or deleting one changes it; a commit does not.
source_digest() {
    git ls-files -z --cached --others --exclude-standard | sort -zu |
        while IFS= read -rd '' file; do [ ! -f "$file" ] || printf '%s\0' "$file"; done |
        xargs -0 sha256sum | sha256sum | cut -d' ' -f1
}

# part_has_passed PART DIGEST
part_has_passed() {
    [ -f "$PARTS_STATE/$1" ] && [ "$(cut -d' ' -f1 "$PARTS_STATE/$1")" = "$2" ]
}

forget_part() {
    rm -f "$PARTS_STATE/$1"
}

# remember_part PART DIGEST SECONDS: DIGEST is from before the part's build. If the sources have changed since, the part has
# tested neither version.
remember_part() {
    if [ "$(source_digest)" = "$2" ]; then
        mkdir -p "$PARTS_STATE"
        echo "$2 $3" >"$PARTS_STATE/$1"
    else
        echo "The sources changed while part $1 ran, so it stays outstanding."
    fi
}

outstanding_parts() {
    local digest part
    digest=$(source_digest)
    for part in $(all_parts); do
        part_has_passed "$part" "$digest" || echo "$part"
    done
}

# Fails if a part is outstanding.
show_parts() {
    local digest part outstanding=0
    digest=$(source_digest)
    for part in $(all_parts); do
        if part_has_passed "$part" "$digest"; then
            printf '%-14s passed in %s s\n' "$part" "$(cut -d' ' -f2 "$PARTS_STATE/$part")"
        else
            printf '%-14s outstanding\n' "$part"
            outstanding=$((outstanding + 1))
        fi
    done
    echo "$outstanding of $(all_parts | wc -l) parts are outstanding on the current sources."
    [ $outstanding = 0 ]
}
