# The Python package: on a cluster of real processes, as it is installed, and its types. The sanitizers' build tries it with the
# release's library, since Python is not built with them.
find_package(Python3 3.11 COMPONENTS Interpreter QUIET)
if(SHARDKV_PYTHON AND Python3_Interpreter_FOUND AND (NOT SHARDKV_SANITIZE OR NOT SHARDKV_RELEASE_DIR STREQUAL CMAKE_BINARY_DIR))
    set(python_tests ${CMAKE_CURRENT_SOURCE_DIR}/python)
    add_test(NAME python.Package COMMAND Python3::Interpreter ${python_tests}/test_package.py
        ${SHARDKV_RELEASE_DIR}/bin ${SHARDKV_RELEASE_DIR}/lib/libshardkv.so)
    add_test(NAME python.Install COMMAND Python3::Interpreter ${python_tests}/test_install.py
        ${SHARDKV_RELEASE_DIR} ${CMAKE_SOURCE_DIR}/client/python)
    add_test(NAME python.Snapshots COMMAND Python3::Interpreter ${python_tests}/test_snapshots.py
        ${SHARDKV_RELEASE_DIR}/bin ${SHARDKV_RELEASE_DIR}/lib/libshardkv.so)
    set_tests_properties(python.Package python.Install python.Snapshots PROPERTIES LABELS python TIMEOUT 180)
    find_program(MYPY mypy)
    if(MYPY)
        add_test(NAME python.Types COMMAND ${MYPY} --strict --cache-dir ${CMAKE_CURRENT_BINARY_DIR}/mypy
            ${CMAKE_SOURCE_DIR}/client/python/shardkv ${CMAKE_SOURCE_DIR}/client/python/examples/counter.py
            WORKING_DIRECTORY ${CMAKE_CURRENT_BINARY_DIR})
        set_tests_properties(python.Types PROPERTIES LABELS python TIMEOUT 120
            ENVIRONMENT "MYPYPATH=${CMAKE_SOURCE_DIR}/client/python")
    endif()
endif()
