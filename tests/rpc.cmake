# Tests of rpc/: servers and clients in one process, over the loopback.
foreach(file answers channel renewal rest room server stream turns timer tls unary)
    skv_test(NAME test_rpc_${file} SOURCES unit/test_rpc_${file}.c support/rpc/world.c support/sanitizers.c USES rpc base
        LABELS unit rpc TIMEOUT 120)
endforeach()
# A peer on the bare core: the one test that speaks gRPC itself.
skv_test(NAME test_rpc_foreign SOURCES unit/rpc/test_rpc_foreign.c support/rpc/world.c support/sanitizers.c USES rpc base
    LIBRARIES gRPC::grpc LABELS unit rpc TIMEOUT 120)
skv_test(NAME rpc_torture SOURCES unit/rpc/torture.c unit/rpc/torture_side.c support/rpc/world.c support/sanitizers.c
    USES rpc base LABELS torture rpc
    ARGS --seconds 20 TIMEOUT 180)
# How servers read connections, and take in who connects.
skv_test(NAME test_server_reads SOURCES unit/interpose/test_server_reads.c support/sanitizers.c USES server base
    LABELS unit rpc TIMEOUT 120)
# The sanitizers' allocators give nothing back: so this one is always the release's.
skv_test(NAME server_memory SOURCES unit/server/test_server_memory.c support/sanitizers.c USES server base UNLISTED)
if(NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR)
    add_test(NAME test_server_memory COMMAND ${SHARDKV_RELEASE_DIR}/tests/server_memory)
    set_tests_properties(test_server_memory PROPERTIES TIMEOUT 60 LABELS "unit;rpc")
endif()
skv_test(NAME test_rpc_accept SOURCES unit/interpose/test_rpc_accept.c support/rpc/world.c support/sanitizers.c USES server rpc base
    LABELS unit rpc TIMEOUT 120)
