# Each test_NAME.py or full_NAME.py is the test ordered.NAME. It takes no arguments, and finds the programs in SHARDKV_BIN_DIR.
file(GLOB scripts CONFIGURE_DEPENDS test_*.py full_*.py)
foreach(script ${scripts})
    string(REGEX MATCH "/(test|full)_([a-z_]+)[.]py$" match ${script})
    set(options integration TIMEOUT 600)
    if(CMAKE_MATCH_1 STREQUAL "full")
        set(options full TIMEOUT 1200)
    endif()
    skv_test(ordered.${CMAKE_MATCH_2} ${options}
        ENV ${snapshot_environment} SHARDKV_BIN_DIR=${bin} PYTHONDONTWRITEBYTECODE=1
        COMMAND ${PYTHON3} ${script})
endforeach()

set_property(TEST ordered.growth ordered.statistics APPEND PROPERTY LABELS normal-priority)
