# The mutation points in the sources match the catalogue. tests/mutants.sh --build runs the mutants.
add_test(NAME mutants.Catalogue COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/mutants.sh --check)
set_tests_properties(mutants.Catalogue PROPERTIES TIMEOUT 60 LABELS mutant)
