# libshardkv in the hands of others: installed, and as a part of another project. The sanitizers' build tries what the release has
# installed, since a stranger's program is not built with them.
if(NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR)
    add_test(NAME test_install COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/install/test_install.sh ${SHARDKV_RELEASE_DIR}
        ${CMAKE_CURRENT_SOURCE_DIR}/install ${CMAKE_C_COMPILER})
    set_tests_properties(test_install PROPERTIES TIMEOUT 120 LABELS client)
endif()
add_test(NAME test_subproject COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/install/test_subproject.sh ${CMAKE_SOURCE_DIR}
    ${CMAKE_C_COMPILER} ${CMAKE_C_COMPILER_LAUNCHER})
set_tests_properties(test_subproject PROPERTIES TIMEOUT 600 LABELS client)
