# Each test_NAME.py or full_NAME.py is the test etcd.NAME. It takes no arguments, and finds the programs in SHARDKV_BIN_DIR.
file(GLOB_RECURSE scripts CONFIGURE_DEPENDS test_*.py full_*.py)
foreach(script ${scripts})
    string(REGEX MATCH "/(test|full)_([a-z0-9_]+)[.]py$" match ${script})
    set(options integration TIMEOUT 600)
    if(CMAKE_MATCH_1 STREQUAL "full")
        set(options full TIMEOUT 1200)
    endif()
    skv_test(etcd.${CMAKE_MATCH_2} ${options}
        ENV ${snapshot_environment} SHARDKV_BIN_DIR=${bin} PYTHONDONTWRITEBYTECODE=1
        COMMAND ${PYTHON3} ${script})
endforeach()

set_property(TEST etcd.full_keyspaces etcd.idle etcd.import_faults etcd.node etcd.nodes APPEND PROPERTY LABELS normal-priority)

# Their leases or writes have deadlines, and their nodes keep the normal CPU priority.
set_tests_properties(etcd.check_perf etcd.kubernetes etcd.kubernetes_routine etcd.patroni PROPERTIES RUN_SERIAL ON)
