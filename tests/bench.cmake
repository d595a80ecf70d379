# The benchmark: bin/shardkv-bench (tests/bench/run.sh compares with etcd) and its tests.
add_library(test-bench STATIC bench/load/etcd.c bench/load/histogram.c bench/load/keys.c bench/load/load.c bench/load/options.c
    bench/load/protocol_shardkv.c bench/load/report.c bench/load/report_svg.c bench/load/target_library.c bench/load/target_unary.c
    bench/load/target_watched.c)
target_include_directories(test-bench PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(test-bench PUBLIC client proto rpc base m PRIVATE PkgConfig::JANSSON PkgConfig::XXHASH
    Threads::Threads)

add_executable(shardkv-bench bench/load/main.c)
set_target_properties(shardkv-bench PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(shardkv-bench PRIVATE interpose test-bench)

# Scans against single gets: bench/scan.sh.
add_executable(shardkv-scan-bench bench/scan.c)
set_target_properties(shardkv-scan-bench PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(shardkv-scan-bench PRIVATE client rpc proto base Threads::Threads)
add_executable(shardkv-count-rows bench/count_rows.c)
set_target_properties(shardkv-count-rows PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(shardkv-count-rows PRIVATE client rpc proto base Threads::Threads)

# Puts while others watch: bench/watch.sh.
add_executable(shardkv-watch-bench bench/watch.c)
set_target_properties(shardkv-watch-bench PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(shardkv-watch-bench PRIVATE client rpc proto base Threads::Threads)

foreach(part histogram keys options)
    skv_test(NAME test_bench_${part} SOURCES unit/test_bench_${part}.c USES base LIBRARIES test-bench LABELS unit bench)
endforeach()

add_executable(bench_suite bench/smoke_suite.c support/ports.c support/cluster/harness.c support/cluster/harness_net.c support/cluster/harness_status.c
    support/suite.c)
set_target_properties(bench_suite PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_include_directories(bench_suite PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(bench_suite PRIVATE client rpc proto base PkgConfig::JANSSON Threads::Threads)
add_dependencies(bench_suite shardkv-bench)
add_test(NAME bench.Smoke COMMAND bench_suite Smoke)
set_tests_properties(bench.Smoke PROPERTIES LABELS "bench;cluster" TIMEOUT 180
    ENVIRONMENT "SHARDKV_BIN_DIR=${SHARDKV_RELEASE_DIR}/bin;SHARDKV_BENCH=$<TARGET_FILE:shardkv-bench>")
