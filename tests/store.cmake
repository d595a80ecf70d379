# Tests of the real store against the RocksDB bugs that docs/STORAGE.md lists.
skv_test(NAME test_store_sequence SOURCES unit/shardkv/store/test_store_sequence.c USES shardkv LIBRARIES RocksDB::rocksdb-shared
    LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_store_assumptions SOURCES unit/shardkv/store/test_store_assumptions.c USES shardkv
    LIBRARIES RocksDB::rocksdb-shared LABELS unit shardkv TIMEOUT 120)
skv_test(NAME test_store_disk_errors SOURCES unit/shardkv/store/test_store_disk_errors.c fault/store/faults.c USES shardkv
    LIBRARIES RocksDB::rocksdb-shared LABELS unit shardkv TIMEOUT 300)

# The randomized stress test of the real store. It is no cmocka program: it takes seeds as arguments.
add_executable(store_stress fault/store/faults.c fault/store/model.c fault/store/stress_main.c fault/store/stress_steps.c fault/store/stress_worker.c)
set_target_properties(store_stress PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${PROJECT_BINARY_DIR}/tests)
target_include_directories(store_stress PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(store_stress PRIVATE shardkv base RocksDB::rocksdb-shared)
add_test(NAME store.Stress COMMAND store_stress --seeds 12)
set_tests_properties(store.Stress PROPERTIES LABELS shardkv TIMEOUT 600)
