#!/usr/bin/env bash
# Runs the go command offline, with Debian's gRPC packages and with the generated package "shardkv/api/v1".
#
#   client/go/go.sh run ./client/go/counter -servers 127.0.0.1:7001
set -euo pipefail
root=$(realpath "$(dirname "$(realpath "$0")")/../..")
for tool in go protoc protoc-gen-go protoc-gen-go-grpc; do
    if ! command -v $tool >/dev/null; then
        echo "go.sh: $tool is missing; run 'deploy/install-packages.sh go'" >&2
        exit 2
    fi
done

workspace=$root/build/go
package=$workspace/src/shardkv/api/v1
mkdir -p "$package"
# Renaming keeps a concurrent build from reading a partial file.
staging=$(mktemp -d -p "$workspace")
protoc -I "$root/proto" --go_out="paths=source_relative:$staging" --go-grpc_out="paths=source_relative:$staging" shardkv_api.proto
mv "$staging"/*.go "$package"
rmdir "$staging"

export GO111MODULE=off GOPATH=$workspace:/usr/share/gocode GOCACHE=${GOCACHE:-$workspace/cache}
exec go "$@"
