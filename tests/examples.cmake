# The examples in C, built with the installed library as a reader builds them, on a cluster of real processes. The
# sanitizers' build tries them with what the release installs, since they are not built with sanitizers.
find_package(Python3 3.11 COMPONENTS Interpreter QUIET)
if(Python3_Interpreter_FOUND AND (NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR))
    add_test(NAME examples COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/integration/examples/test_examples.py
        ${SHARDKV_RELEASE_DIR} ${CMAKE_SOURCE_DIR} ${CMAKE_C_COMPILER})
    set_tests_properties(examples PROPERTIES LABELS client TIMEOUT 180)
endif()
