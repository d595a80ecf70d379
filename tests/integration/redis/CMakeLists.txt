# Each test_NAME.py is the test redis.NAME of the integration tier, and each full_NAME.py one of the full tier.
# A build with a sanitizer tests its own gateway.
file(GLOB scripts CONFIGURE_DEPENDS test_*.py full_*.py */test_*.py */full_*.py)
foreach(script ${scripts})
    string(REGEX MATCH "/(test|full)_([a-z_]+)[.]py$" match ${script})
    set(options integration TIMEOUT 600)
    if(CMAKE_MATCH_1 STREQUAL "full")
        set(options full TIMEOUT 1800)
    endif()
    skv_test(redis.${CMAKE_MATCH_2} ${options}
        ENV PYTHONPATH=${tests}/support/python:${CMAKE_CURRENT_SOURCE_DIR} PYTHONDONTWRITEBYTECODE=1
            SHARDKV_REDIS_PROGRAM=${CMAKE_BINARY_DIR}/bin/shardkv-redis
        COMMAND ${PYTHON3} ${script})
endforeach()

set_property(TEST redis.applications APPEND PROPERTY LABELS normal-priority)
