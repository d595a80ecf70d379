# The messages' tables are generated from the .proto files at build time. They are this room's secret: the generated
# headers are in a private include directory.
set(proto_generated ${CMAKE_CURRENT_BINARY_DIR}/generated)
set(proto_tables)
file(MAKE_DIRECTORY ${proto_generated}/proto)
# A .proto file by its path here, without the ending. Beside it may lie .options for nanopb.
function(proto_table name)
    set(out ${proto_generated}/proto/${name})
    file(GLOB options ${CMAKE_CURRENT_SOURCE_DIR}/${name}.options)
    # The plugin is named by its path: whatever else is first on PATH, it starts the interpreter it was packaged for.
    add_custom_command(
        OUTPUT ${out}.pb.c ${out}.pb.h
        COMMAND ${PROTOC} --plugin=protoc-gen-nanopb=${PROTOC_GEN_NANOPB}
                -I ${CMAKE_CURRENT_SOURCE_DIR}
                "--nanopb_opt=-q --error-on-unmatched -I ${CMAKE_CURRENT_SOURCE_DIR}"
                --nanopb_out=${proto_generated}/proto ${CMAKE_CURRENT_SOURCE_DIR}/${name}.proto
        DEPENDS ${name}.proto ${options}
        COMMENT "nanopb ${name}.proto"
        VERBATIM)
    set(proto_tables ${proto_tables} ${out}.pb.c ${out}.pb.h PARENT_SCOPE)
endfunction()
proto_table(shardkv)
proto_table(shardkv_api)
proto_table(peer)
proto_table(grpc/health/v1/health)
proto_table(grpc/reflection/v1/reflection)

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
# Not our code, not our warnings.
set_source_files_properties(${proto_tables} PROPERTIES COMPILE_OPTIONS -w)

skv_room(NAME proto GENERATED ${proto_tables} ${descriptors}
    USES base
    LIBRARIES nanopb::protobuf-nanopb-static PkgConfig::XXHASH)
skv__room_target(proto target)
target_include_directories(${target} SYSTEM PRIVATE ${proto_generated} ${proto_generated}/proto)
