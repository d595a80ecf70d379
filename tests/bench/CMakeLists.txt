# The benchmark programs. docs/development/benchmarks.md lists the scripts that run them.
skv_test_library(test-bench SOURCES load/*.c EXCEPT "main.c$" USES client m PkgConfig::JANSSON PkgConfig::XXHASH)
# interpose comes first, so that the linker takes only the Abseil setting from it and no libc override.
skv_test_program(shardkv-bench TOOL SOURCES load/main.c USES base-interpose test-bench)
skv_test_program(shardkv-ycsb TOOL SOURCES large/ycsb.c USES base-interpose test-bench)
skv_test_program(shardkv-scan-bench TOOL SOURCES scan.c USES client)
skv_test_program(shardkv-range-plan-bench TOOL SOURCES range_plan.c USES cluster-policy)
skv_test_program(shardkv-count-rows TOOL SOURCES count_rows.c USES client)
skv_test_program(shardkv-watch-bench TOOL SOURCES watch.c USES client)
skv_preload_library(pretend-cores secure/pretend_cores.c)

skv_suite(bench SOURCES smoke_suite.c INTEGRATION Smoke)
add_dependencies(bench_suite shardkv-bench)
set_property(TEST bench.Smoke APPEND PROPERTY ENVIRONMENT SHARDKV_BENCH=$<TARGET_FILE:shardkv-bench>)
