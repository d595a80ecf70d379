# Cluster identity, and versions after events that discard history.
skv_test(NAME test_identity SOURCES unit/client/test_identity.c USES client rpc proto base LABELS unit client TIMEOUT 60)
skv_test(NAME test_client_groups SOURCES unit/client/test_client_groups.c USES client rpc proto base LABELS unit client TIMEOUT 60)
add_test(NAME cluster.ForeignServers
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/foreign_servers_test.sh ${SHARDKV_RELEASE_DIR}/bin)
add_test(NAME cluster.VersionFloor
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/integration/cluster/version_floor_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.ForeignServers cluster.VersionFloor PROPERTIES LABELS cluster TIMEOUT 300)

set(programs_0_2 ${CMAKE_BINARY_DIR}/release-programs-0.2)
add_test(NAME cluster.ReleasePrograms0.2 COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/release_programs.sh ${CMAKE_SOURCE_DIR}
    ${programs_0_2} ${CMAKE_C_COMPILER_LAUNCHER})
set_tests_properties(cluster.ReleasePrograms0.2 PROPERTIES LABELS cluster TIMEOUT 900 SKIP_RETURN_CODE 77
    ENVIRONMENT RELEASE_COMMIT=48de3df FIXTURES_SETUP ReleasePrograms0.2)
add_test(NAME cluster.VersionFloorDuringUpgrade COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/compat/version_floor_upgrade_test.sh
    ${SHARDKV_RELEASE_DIR}/bin ${programs_0_2}/bin)
set_tests_properties(cluster.VersionFloorDuringUpgrade PROPERTIES LABELS cluster TIMEOUT 300 SKIP_RETURN_CODE 77
    FIXTURES_REQUIRED ReleasePrograms0.2)
