#!/usr/bin/env bash
# Installs what building, running and testing shardkv needs, from Debian's packages (Debian 12). Does nothing, and needs
# no root, when all of it is there. The compiler, CMake and Node.js are not included, because Debian 12's defaults are too
# old; see docs/operations/dependencies.md.
#
#   deploy/install-packages.sh [build|quickstart|unit|test|apps|patroni|lint|docs|go|bench|coverage|package|image]...     default: build
#
#   build   Ninja, gRPC C core, nanopb, RocksDB, libmicrohttpd, libcurl, Lua and the small libraries
#   quickstart  also redis-cli and etcdctl
#   unit    also what the default test tier uses: cmocka and openssl
#   test    also what all tiers use: cmocka, clang with its sanitizers, Python's gRPC, wheels and types, iproute2,
#           nftables, ccache, Go and Chromium
#   apps    the Python and Ruby libraries that the Redis gateway is tested with
#   patroni Patroni and PostgreSQL, which the etcd gateway is tested with
#   lint    also the linters that .ci/lint runs, except ruff, which Debian 12 does not have
#   docs    MkDocs, which builds the manual into a site
#   go      Go with gRPC and the protobuf plugins, for client/go
#   bench   also etcd, Redis and db_bench, for the benchmarks
#   coverage  also what tests/coverage.py reads its counters with
#   package   also what deploy/package.sh makes Debian packages with, and lintian
#   image     the same without lintian, and Clang 22, for deploy/Dockerfile
set -euo pipefail

build=(binutils libc6-dev ninja-build pkg-config libgrpc-dev librocksdb-dev libnanopb-dev
    protobuf-compiler python3 python3-protobuf libjansson-dev libmicrohttpd-dev libxxhash-dev libzxcvbn-dev
    libcurl4-openssl-dev libssl-dev zlib1g-dev libbz2-dev liblzma-dev libzstd-dev liblz4-dev libunistring-dev patchelf
    libarchive-dev libexpat1-dev libseccomp-dev
    libevent-dev liblua5.1-0-dev lua-cjson-dev lua-bitop-dev libhiredis-dev liblzf-dev libnghttp2-dev node-llhttp)
unit=(libcmocka-dev openssl)
docs=(mkdocs mkdocs-material)
# The upgrade tests build the last release, which needs http-parser and the generator in the package nanopb.
test=("${unit[@]}" "${docs[@]}" nanopb lz4 zstd clang-22 libclang-rt-22-dev python3-grpcio iproute2 nftables git zsh
    python3-pip python3-gunicorn python3-gevent python3-eventlet
    mypy chromium fonts-dejavu-core redis-server redis-tools tcl dpkg-dev python3-redis etcd-server etcd-client
    ccache libhttp-parser-dev)
apps=(python3-etcd3 python3-pytest python3-hypothesis python3-mock
    python3-celery python3-rq python3-django-redis python3-limits ruby-sidekiq ruby-activesupport)
lint=(clang-tidy-22 clang-format shellcheck mypy git python3)
bench=(etcd-server etcd-client redis-server rocksdb-tools)
coverage=(llvm-22)
debhelper=(dpkg-dev debhelper help2man)
package=("${debhelper[@]}" fakeroot lintian)
image=("${debhelper[@]}" clang-22)
# By default, gRPC's package would install protobuf 1.3, which panics on the messages that protoc-gen-go generates.
go=(golang-go golang-github-golang-protobuf-1-5-dev golang-google-grpc-dev golang-google-protobuf-dev protobuf-compiler
    protoc-gen-go protoc-gen-go-grpc)
test+=("${go[@]}")
lint+=("${go[@]}")

sets=("$@")
[ ${#sets[@]} -gt 0 ] || sets=(build)
wanted=()
for set in "${sets[@]}"; do
    case "$set" in
    build) wanted+=("${build[@]}") ;;
    quickstart) wanted+=(redis-tools etcd-client) ;;
    unit) wanted+=("${unit[@]}") ;;
    test) wanted+=("${test[@]}") ;;
    apps) wanted+=("${apps[@]}") ;;
    patroni) wanted+=(patroni python3-etcd postgresql) ;;
    lint) wanted+=("${lint[@]}") ;;
    docs) wanted+=("${docs[@]}") ;;
    go) wanted+=("${go[@]}") ;;
    bench) wanted+=("${bench[@]}") ;;
    coverage) wanted+=("${coverage[@]}") ;;
    package) wanted+=("${package[@]}") ;;
    image) wanted+=("${image[@]}") ;;
    *)
        echo "install-packages.sh: unknown set '$set'; use build, quickstart, unit, test, apps, patroni, lint, docs, go, bench, coverage, package or image" >&2
        exit 2
        ;;
    esac
done

missing=()
for package in "${wanted[@]}"; do
    status=$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null || true)
    [ "$status" = installed ] || missing+=("$package")
done
[ ${#missing[@]} -gt 0 ] || exit 0

as_root=()
if [ "$(id -u)" -ne 0 ]; then
    if ! command -v sudo >/dev/null; then
        echo "install-packages.sh: these packages are missing and installing them needs root or sudo: ${missing[*]}" >&2
        exit 1
    fi
    as_root=(sudo)
fi
echo "Installing ${#missing[@]} packages: ${missing[*]}"
"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -qq update
"${as_root[@]}" env DEBIAN_FRONTEND=noninteractive apt-get -qq -o Dpkg::Use-Pty=0 install -y \
    --no-install-recommends "${missing[@]}" >/dev/null
