# The mixed-workload test (docs/TESTING.md): one round that injects each fault once. It uses the release build's programs and
# library, because Python is not built with the sanitizers.
find_package(Python3 3.11 COMPONENTS Interpreter QUIET)
if(Python3_Interpreter_FOUND AND (NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR))
    add_test(NAME mixed.Short COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/integration/mixed/main.py
        --build ${SHARDKV_RELEASE_DIR} --seed 1)
    set_tests_properties(mixed.Short PROPERTIES LABELS cluster TIMEOUT 900 RUN_SERIAL ON)
    add_test(NAME mixed.Quick COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/integration/mixed/main.py
        --build ${SHARDKV_RELEASE_DIR} --quick)
    set_tests_properties(mixed.Quick PROPERTIES LABELS cluster TIMEOUT 900)
endif()
