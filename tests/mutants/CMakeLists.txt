skv_test(mutants.Catalogue default NO_SANITIZER COMMAND ${tests}/mutants.sh --check)
if(SHARDKV_MUTANTS)
    skv_test(mutants.All full TIMEOUT 1800 COMMAND ${tests}/mutants.sh --build ${CMAKE_BINARY_DIR} --jobs 2)
endif()
