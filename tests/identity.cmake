# Cluster identity, and versions after events that discard history.
skv_test(NAME test_identity SOURCES unit/test_identity.c USES client rpc proto base LABELS unit client TIMEOUT 60)
add_test(NAME cluster.ForeignServers
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/cluster/foreign_servers_test.sh ${SHARDKV_RELEASE_DIR}/bin)
add_test(NAME cluster.VersionFloor
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/cluster/version_floor_test.sh ${SHARDKV_RELEASE_DIR}/bin)
set_tests_properties(cluster.ForeignServers cluster.VersionFloor PROPERTIES LABELS cluster TIMEOUT 300)
