#!/usr/bin/env bash
# Builds the Debian packages shardkv, shardctl, libshardkv0, libshardkv-dev and python3-shardkv from the working tree,
# into build/packages. --install-tools first installs the build dependencies, except CMake and the compiler (cc, or CC).
#
#   deploy/package.sh [--install-tools] [OUTPUT_DIR]
#
# To install them, see docs/operations/install.md. DEB_BUILD_OPTIONS=parallel=N limits the number of build jobs.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
out='' install_tools=false
for word in "$@"; do
    case "$word" in
    -h | --help)
        sed -n '2,7s/^# \{0,1\}//p' "$0"
        exit 0
        ;;
    --install-tools) install_tools=true ;;
    -*)
        echo "package.sh: unknown option '$word'; see --help" >&2
        exit 2
        ;;
    *) out=$word ;;
    esac
done
out=${out:-$root/build/packages}
"$root/deploy/check-toolchain.sh"
! $install_tools || "$root/deploy/install-packages.sh" build package
for tool in dpkg-buildpackage dh help2man; do
    command -v $tool >/dev/null || {
        echo "package.sh: $tool is missing; deploy/package.sh --install-tools installs it" >&2
        exit 1
    }
done

# What was changed but not committed counts, what git ignores does not.
source=$out/source
rm -rf "$source"
mkdir -p "$source"
source=$(cd "$source" && pwd)
out=$(dirname "$source")
version=$(sed -n 's/^project(shardkv VERSION \([0-9.]*\).*/\1/p' "$root/CMakeLists.txt")
cd "$root"
if [ -e .git ]; then
    git ls-files -z --cached --others --exclude-standard | while IFS= read -r -d '' file; do
        [ ! -e "$file" ] || printf '%s\0' "$file"
    done | tar --null -T - -cf - | tar -xf - -C "$source"
    SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
    # Newer than the release of this number, and than what was packed of earlier commits.
    git describe --exact-match --tags >/dev/null 2>&1 ||
        version=$version+$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d.%H%M%S).$(git log -1 --format=%h)
else
    tar --exclude=./build --exclude='./build-*' -cf - . | tar -xf - -C "$source"
    SOURCE_DATE_EPOCH=$(stat -c %Y CHANGELOG.md)
fi
export SOURCE_DATE_EPOCH

cp -r "$source/deploy/debian" "$source/debian"
cat >"$source/debian/changelog" <<END
shardkv ($version) unstable; urgency=medium

  * See CHANGELOG.md in the sources.

 -- $(sed -n 's/^Maintainer: //p' deploy/debian/control)  $(date -R -u -d "@$SOURCE_DATE_EPOCH")
END

if command -v ccache >/dev/null; then # debhelper gives the build a home of its own
    CCACHE_DIR=${CCACHE_DIR:-$(ccache -k cache_dir)}
    export CCACHE_DIR CCACHE_BASEDIR="$source" CCACHE_NOHASHDIR=1
fi
rm -f "$out"/*.deb "$out"/*.changes "$out"/*.buildinfo
cd "$source"
# The built-in dependency is build-essential, whose compiler is not used.
dpkg-buildpackage --build=binary --no-sign --ignore-builtin-builddeps >"$out/build.log" 2>&1 || {
    tail -n 40 "$out/build.log" >&2
    echo "package.sh: the build failed; see $out/build.log" >&2
    exit 1
}
cd "$out"
rm -rf "$source"
ls "$out"/*.deb
