# Tests of shardkv. The store in memory and the words for commands are shared with the simulator of whole clusters.
add_library(test-kv-harness STATIC support/fake_store.c support/kv_fixture.c)
target_include_directories(test-kv-harness PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(test-kv-harness PUBLIC shardkv base test-fake-vfs PkgConfig::CMOCKA)

foreach(unit change_log comparison empty_span kv_expiry kv_fill kv_floor kv_hold kv_machine kv_mover kv_mover_controllers kv_strain kv_yield kv_parts kv_live kv_return kv_sample kv_scan kv_scrub kv_shards kv_snapshot kv_txn kv_watch kv_txn_part
        op_metrics row_cache row_pieces row_readers server_main server_notify server_reload server_unlink slow_calls store store_tables write_buffer write_buffer_pieces write_buffer_tables)
    skv_test(NAME test_${unit} SOURCES unit/test_${unit}.c USES shardkv LIBRARIES test-kv-harness
        LABELS unit shardkv TIMEOUT 120)
endforeach()
skv_test(NAME test_kv_barrier SOURCES unit/shardkv/machine/test_kv_barrier.c USES shardkv LIBRARIES test-kv-harness
    LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_kv_moves SOURCES unit/shardkv/move/test_kv_moves.c USES shardkv shardctrler LIBRARIES test-kv-harness
    LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_levels SOURCES unit/shardkv/machine/test_levels.c USES shardkv shardctrler LIBRARIES test-kv-harness
    LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_store_damage SOURCES unit/shardkv/store/test_store_damage.c USES shardkv LIBRARIES RocksDB::rocksdb-shared
    LABELS unit shardkv TIMEOUT 300)
skv_test(NAME test_store_views SOURCES unit/shardkv/store/test_store_views.c USES shardkv LIBRARIES RocksDB::rocksdb-shared
    LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_store_failure SOURCES unit/shardkv/store/test_store_failure.c USES shardkv LIBRARIES RocksDB::rocksdb-shared
    LABELS unit shardkv TIMEOUT 60)
foreach(unit kv_service kv_service_batch kv_service_fill kv_service_quota kv_service_slow kv_service_views kv_service_watch)
    skv_test(NAME test_${unit} SOURCES unit/test_${unit}.c unit/shardkv/service/kv_service_fixture.c USES shardkv
        LIBRARIES test-kv-harness LABELS unit shardkv TIMEOUT 120)
endforeach()
target_link_options(test_kv_service_fill PRIVATE -Wl,--wrap=node_members_level)
