# Disks that lie or come back empty, and clients of the first release, with real processes.
add_executable(lose_row support/cluster/lose_row.c)
set_target_properties(lose_row PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_link_libraries(lose_row PRIVATE RocksDB::rocksdb-shared)
add_library(stall-sync SHARED support/cluster/stall_sync.c)
set_target_properties(stall-sync PROPERTIES LIBRARY_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_compile_options(stall-sync PRIVATE -fno-sanitize=all -fvisibility=default)
target_link_options(stall-sync PRIVATE -fno-sanitize=all)
add_test(NAME cluster.Export
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/shardctl/export_test.sh ${SHARDKV_RELEASE_DIR}/bin $<TARGET_FILE:lose_row>
        $<TARGET_FILE:stall-sync>)
add_test(NAME cluster.LostRows
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/lost_rows_test.sh ${SHARDKV_RELEASE_DIR}/bin $<TARGET_FILE:lose_row>)
add_test(NAME cluster.LostDisks COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/lost_disks_test.sh ${SHARDKV_RELEASE_DIR}/bin)
add_test(NAME cluster.ReleasedLibraryUser COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_library_test.sh
    ${SHARDKV_RELEASE_DIR}/bin ${PROJECT_SOURCE_DIR})
add_test(NAME cluster.ReleasedApi COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_api_test.sh
    ${SHARDKV_RELEASE_DIR}/bin ${PROJECT_SOURCE_DIR})
add_test(NAME cluster.ReleasedData COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_data_test.sh
    ${SHARDKV_RELEASE_DIR}/bin ${PROJECT_SOURCE_DIR})
add_test(NAME cluster.ReleasedShardctl COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/released_shardctl_test.sh
    ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.Export cluster.LostRows cluster.LostDisks cluster.ReleasedLibraryUser cluster.ReleasedShardctl
    cluster.ReleasedApi cluster.ReleasedData PROPERTIES LABELS cluster TIMEOUT 180 SKIP_RETURN_CODE 77)
set_tests_properties(cluster.ReleasedShardctl PROPERTIES FIXTURES_REQUIRED ReleasePrograms
    ENVIRONMENT SHARDKV_OLD_BIN_DIR=${CMAKE_BINARY_DIR}/release-programs/bin)
