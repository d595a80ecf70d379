# The walls between the rooms, the tables that other languages read, and the one way of writing C.
add_test(NAME structure.symbols
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/structure/check_symbols.sh ${SHARDKV_RELEASE_DIR})
add_test(NAME structure.includes
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/structure/check_includes.sh ${CMAKE_SOURCE_DIR} ${CMAKE_BINARY_DIR})
add_test(NAME structure.methods COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/structure/check_methods.sh ${CMAKE_SOURCE_DIR})
add_test(NAME structure.dialect COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/structure/check_dialect.sh ${CMAKE_SOURCE_DIR})
set_tests_properties(structure.symbols structure.includes structure.methods structure.dialect PROPERTIES LABELS structure TIMEOUT 300)
add_test(NAME structure.lint COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/structure/test_lint.py)
set_tests_properties(structure.lint PROPERTIES LABELS structure TIMEOUT 300 SKIP_RETURN_CODE 77)
add_test(NAME structure.example_configs
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/packaging/debian/test_example_configs.py ${SHARDKV_RELEASE_DIR}/bin ${CMAKE_SOURCE_DIR})
set_tests_properties(structure.example_configs PROPERTIES LABELS structure TIMEOUT 60)
