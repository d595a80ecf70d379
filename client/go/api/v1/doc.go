// Package shardkvapi is the generated stub of the KeyValue service. It does not retry. Most
// applications should use the package "shardkv".
//
// After changing the .proto file, run: client/go/go.sh generate ./client/go/api/v1
package shardkvapi

//go:generate protoc -I ../../../../proto --go_out=paths=source_relative:. --go-grpc_out=paths=source_relative:. shardkv_api.proto
