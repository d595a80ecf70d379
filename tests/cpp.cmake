# The C++ header, with each compiler that is there; the project itself needs none. As with the Python package, the sanitizers'
# build tries it with the release's library.
find_package(Python3 3.11 COMPONENTS Interpreter QUIET)
if(Python3_Interpreter_FOUND AND (NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR))
    foreach(compiler g++ clang++)
        find_program(SHARDKV_TEST_${compiler} ${compiler})
        if(SHARDKV_TEST_${compiler})
            add_test(NAME cpp.${compiler} COMMAND Python3::Interpreter ${CMAKE_CURRENT_SOURCE_DIR}/integration/cpp/test_binding.py
                ${SHARDKV_RELEASE_DIR} ${SHARDKV_TEST_${compiler}})
            set_tests_properties(cpp.${compiler} PROPERTIES LABELS cpp TIMEOUT 180)
        endif()
    endforeach()
endif()
