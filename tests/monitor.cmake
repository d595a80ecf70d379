# Tests of monitor/, and of what operators and their tools are told.
foreach(unit exporter exporter_tls services)
    skv_test(NAME test_${unit} SOURCES unit/test_${unit}.c USES monitor proto base LABELS unit monitor TIMEOUT 60)
endforeach()
# Its node is the test's own.
skv_test(NAME test_health SOURCES unit/monitor/test_health.c support/rpc/world.c support/sanitizers.c USES monitor raft/node proto rpc base
    LIBRARIES -Wl,--wrap=node_status LABELS unit monitor TIMEOUT 120)
skv_test(NAME test_descriptors SOURCES unit/proto/test_descriptors.c USES proto base LABELS unit proto TIMEOUT 30)
add_test(NAME cluster.Monitor
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/monitor/monitor_test.py ${SHARDKV_RELEASE_DIR}/bin ${CMAKE_SOURCE_DIR})
set_tests_properties(cluster.Monitor PROPERTIES LABELS "cluster;monitor" TIMEOUT 240)
add_test(NAME monitor.Rules COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/monitor/rules_test.py ${CMAKE_SOURCE_DIR})
set_tests_properties(monitor.Rules PROPERTIES LABELS monitor TIMEOUT 120 SKIP_RETURN_CODE 77)
