# The Debian packages: made, unpacked and used. They are built as releases are, so the sanitizers' run tries the same.
add_test(NAME packages COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/debian/test_packages.sh ${CMAKE_SOURCE_DIR}
    ${CMAKE_C_COMPILER})
set_tests_properties(packages PROPERTIES LABELS packages TIMEOUT 600 SKIP_RETURN_CODE 77)
