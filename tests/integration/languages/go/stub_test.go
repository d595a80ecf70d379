package tests

import (
	"os"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"

	api "shardkv/api/v1"
)

func TestStubMatchesProtoFile(t *testing.T) {
	var files descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(must(os.ReadFile("api.descriptors")), &files))
	if !proto.Equal(files.File[0], protodesc.ToFileDescriptorProto(api.File_shardkv_api_proto)) {
		t.Error("the stub is outdated; run client/go/go.sh generate ./client/go/api/v1")
	}
}
