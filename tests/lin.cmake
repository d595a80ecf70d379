# The linearizability checker (docs/TESTING.md, "Histories and the checker"): a library for tests (test-lin), the program
# bin/lincheck, and their tests.
add_library(test-lin STATIC support/lin/check.c support/lin/history.c support/lin/history_build.c support/lin/history_json.c support/lin/map.c support/lin/memo.c
    support/lin/model.c support/lin/reading.c support/lin/report.c support/lin/report_svg.c support/lin/search.c support/lin/search_prepare.c support/lin/shrink.c)
target_include_directories(test-lin PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(test-lin PUBLIC base PRIVATE PkgConfig::JANSSON)
add_library(test-lin-generate STATIC support/lin/generate/generate.c support/lin/generate/mutate.c)
target_link_libraries(test-lin-generate PUBLIC test-lin)

add_executable(lincheck support/lin/main.c)
set_target_properties(lincheck PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(lincheck PRIVATE test-lin)
add_executable(lin_generate support/lin/generate/generate_main.c)
set_target_properties(lin_generate PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
target_link_libraries(lin_generate PRIVATE test-lin-generate)

skv_test(NAME test_lin_random SOURCES unit/lin/test_lin_random.c unit/lin/lin_brute.c USES base LIBRARIES test-lin
    LABELS unit lin TIMEOUT 300)
skv_test(NAME test_lin_generated SOURCES unit/lin/test_lin_generated.c USES base LIBRARIES test-lin-generate
    LABELS unit lin TIMEOUT 300)
skv_test(NAME test_lin_check SOURCES unit/lin/test_lin_check.c USES base LIBRARIES test-lin LABELS unit lin TIMEOUT 60)
skv_test(NAME test_lin_history SOURCES unit/lin/test_lin_history.c USES base LIBRARIES test-lin-generate
    LABELS unit lin TIMEOUT 60)
skv_test(NAME test_lin_report SOURCES unit/lin/test_lin_report.c USES base LIBRARIES test-lin-generate PkgConfig::JANSSON
    LABELS unit lin TIMEOUT 60)

# The programs themselves, of the release build: what is promised of time and memory is promised of that one.
add_executable(lin_suite unit/lin/suite.c support/suite.c)
set_target_properties(lin_suite PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_include_directories(lin_suite PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(lin_suite PRIVATE base)
foreach(test Bounds BoundsBroken Limits CommandLine)
    add_test(NAME lin.${test} COMMAND lin_suite ${test})
    set_tests_properties(lin.${test} PROPERTIES LABELS lin TIMEOUT 300
        ENVIRONMENT "SHARDKV_BIN_DIR=${SHARDKV_RELEASE_DIR}/bin")
endforeach()
