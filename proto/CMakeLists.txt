# The structs and codecs of the messages are generated from the .proto files: docs/development/messages.md.
set(proto_generated ${CMAKE_CURRENT_BINARY_DIR}/generated)
set(proto_codecs)
file(MAKE_DIRECTORY ${proto_generated}/proto/generated)
file(GLOB generator CONFIGURE_DEPENDS generate/*.py)
# proto_codec(FILE PREFIX): proto/generated/<name of FILE>.h and .c, whose C names begin with PREFIX.
function(proto_codec file prefix)
    cmake_path(GET file STEM name)
    set(out ${proto_generated}/proto/generated/${name})
    add_custom_command(
        OUTPUT ${out}.c ${out}.h
        COMMAND ${PROTOC} --include_source_info --descriptor_set_out=${out}.bin ${file}
        COMMAND ${PYTHON3} -B generate/generate.py ${out}.bin ${prefix} ${out}
        DEPENDS ${file} ${generator}
        WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
        COMMENT "messages of ${file}"
        VERBATIM)
    set(proto_codecs ${proto_codecs} ${out}.c ${out}.h PARENT_SCOPE)
endfunction()
proto_codec(shardkv.proto msg_)
proto_codec(shardkv_api.proto msg_api_)
proto_codec(peer.proto msg_peer_)
proto_codec(grpc/health/v1/health.proto msg_health_)
proto_codec(grpc/reflection/v1/reflection.proto msg_reflection_)

# What reflection tells of them: the files as protoc sees them, and which symbol is in which.
set(described shardkv.proto shardkv_api.proto peer.proto grpc/health/v1/health.proto grpc/reflection/v1/reflection.proto
    grpc/reflection/v1alpha/reflection.proto)
set(descriptors ${proto_generated}/proto/descriptors_table.c)
add_custom_command(
    OUTPUT ${descriptors}
    COMMAND ${PROTOC} -I ${CMAKE_CURRENT_SOURCE_DIR} --descriptor_set_out=${proto_generated}/descriptors.bin ${described}
    COMMAND ${PYTHON3} ${CMAKE_CURRENT_SOURCE_DIR}/descriptors.py ${proto_generated}/descriptors.bin ${descriptors}
    DEPENDS ${described} descriptors.py
    WORKING_DIRECTORY ${CMAKE_CURRENT_SOURCE_DIR}
    COMMENT "descriptors"
    VERBATIM)

skv_room(NAME proto GENERATED ${proto_codecs} ${descriptors}
    USES base
    LIBRARIES nanopb::protobuf-nanopb-static PkgConfig::XXHASH)
skv__room_target(proto target)
target_include_directories(${target} SYSTEM PUBLIC ${proto_generated})
