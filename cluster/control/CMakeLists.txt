# The messages and credentials that shardctl, nodes and the controllers exchange.
set(schema ${PROJECT_SOURCE_DIR}/proto/control.proto)
set(tables ${CMAKE_CURRENT_BINARY_DIR}/json_tables)
add_custom_command(
    OUTPUT ${tables}.c
    COMMAND ${PROTOC} --include_source_info --descriptor_set_out=${tables}.bin control.proto
    COMMAND ${PYTHON3} -B generate/json_tables.py ${tables}.bin ${tables}.c
    DEPENDS ${schema} ${PROJECT_SOURCE_DIR}/proto/generate/json_tables.py ${PROJECT_SOURCE_DIR}/proto/generate/schema.py
    WORKING_DIRECTORY ${PROJECT_SOURCE_DIR}/proto
    COMMENT "tables of control.proto"
    VERBATIM)
skv_room(NAME cluster/control GENERATED ${tables}.c USES base proto cluster/placement cluster/policy base/rpc client
         LIBRARIES PkgConfig::CRYPTO ${ZXCVBN_LIBRARY})
target_link_libraries(cluster-control PUBLIC PkgConfig::JANSSON)
