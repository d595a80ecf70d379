# Checks of the project itself: module boundaries, RPC tables, the layout and the table of scenarios.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
skv_test(structure.symbols integration COMMAND ${here}/check_symbols.sh ${SHARDKV_RELEASE_DIR})
skv_test(structure.includes long NO_SANITIZER COMMAND ${here}/check_includes.sh ${PROJECT_SOURCE_DIR} ${CMAKE_BINARY_DIR})
skv_test(structure.methods default NO_SANITIZER COMMAND ${here}/check_methods.sh ${PROJECT_SOURCE_DIR})
skv_test(structure.operations default NO_SANITIZER COMMAND ${PYTHON3} ${here}/check_operations.py ${PROJECT_SOURCE_DIR})
skv_test(structure.conventions default NO_SANITIZER COMMAND ${PYTHON3} ${here}/check_conventions.py ${PROJECT_SOURCE_DIR})
skv_test(structure.dialect default NO_SANITIZER COMMAND ${here}/check_dialect.sh ${PROJECT_SOURCE_DIR})
skv_test(structure.layout default NO_SANITIZER COMMAND ${here}/check_layout.sh ${PROJECT_SOURCE_DIR})
skv_test(structure.skip_report default NO_SANITIZER COMMAND ${PYTHON3} ${here}/test_report.py)
skv_test(structure.parts long NO_SANITIZER COMMAND ${PYTHON3} ${here}/test_parts.py)
skv_test(structure.sanitizer_reports integration NO_SANITIZER COMMAND ${here}/test_sanitized.sh)
skv_test(structure.help default NO_SANITIZER COMMAND ${PYTHON3} ${here}/check_help.py ${bin})
skv_test(structure.cli_reference default NO_SANITIZER COMMAND ${PYTHON3} ${PROJECT_SOURCE_DIR}/docs/generate_cli.py ${bin} --check)
skv_test(structure.lint full COMMAND ${PYTHON3} ${here}/test_lint.py)
get_property(unit_objects GLOBAL PROPERTY SKV_UNIT_PROGRAMS)
list(TRANSFORM unit_objects REPLACE ".+" "$<TARGET_OBJECTS:\\0>")
skv_test(structure.unit_programs long NO_SANITIZER COMMAND ${here}/check_unit_programs.sh ${unit_objects})
# A pattern that matches no case must fail, or a renamed case would silently stop running.
skv_test(structure.unit_select default ENV "SHARDKV_TESTS=test_session_idle_* no_such_test" PROPERTIES WILL_FAIL ON
    COMMAND test_session)

include(scenarios.cmake)
skv_test(structure.scenarios default NO_SANITIZER COMMAND ${PYTHON3} ${here}/scenarios.py ${CMAKE_BINARY_DIR} ${CMAKE_CTEST_COMMAND})
