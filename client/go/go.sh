#!/usr/bin/env bash
# Runs the go command offline, with Debian's gRPC and with the packages "shardkv" and "shardkv/api/v1".
#
#   client/go/go.sh run ./client/go/counter -servers 127.0.0.1:7001
set -euo pipefail
root=$(realpath "$(dirname "$(realpath "$0")")/../..")
if ! command -v go >/dev/null || [ ! -d /usr/share/gocode/src/google.golang.org/grpc ]; then
    echo "go.sh: Go or its gRPC package is missing; run 'deploy/install-packages.sh go'" >&2
    exit 2
fi

workspace=$root/build/go
mkdir -p "$workspace/path/src"
ln -sfn "$root/client/go" "$workspace/path/src/shardkv"

export GO111MODULE=off GOPATH=$workspace/path:/usr/share/gocode GOCACHE=${GOCACHE:-$workspace/cache}
exec go "$@"
