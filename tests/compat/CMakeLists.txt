# The programs of the last release, and the stored data of every release, against this version. The programs are built from
# the repository's history, with less optimization.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
set(v0_4 ${SHARDKV_RELEASE_DIR}/release-programs-0.4)
skv_test(cluster.ReleasePrograms0.4 long TIMEOUT 900 ENV RELEASE_CFLAGS=-O1 PROPERTIES FIXTURES_SETUP v0_4
    COMMAND ${here}/release_programs.sh ${PROJECT_SOURCE_DIR} ${v0_4} ${CMAKE_C_COMPILER_LAUNCHER})

set(with_0_4 ENV SHARDKV_OLD_BIN_DIR=${v0_4}/bin PROPERTIES FIXTURES_REQUIRED v0_4)
skv_test(cluster.Released integration COMMAND ${here}/released_test.sh ${bin})
skv_test(cluster.UpgradeNeverFinalized integration TIMEOUT 600 ${with_0_4} COMMAND ${here}/never_finalized_test.sh ${bin})
skv_test(cluster.UpgradeFinish full ${with_0_4} COMMAND ${here}/upgrade_test.sh ${bin})
skv_test(lock.Released full ENV SHARDKV_OLD_BIN_DIR=${v0_4}/bin SHARDKV_LIBRARY=${build}/lib/libshardkv.so
    PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python
    PROPERTIES FIXTURES_REQUIRED v0_4 COMMAND ${PYTHON3} -B ${here}/../integration/locks/test_queue.py ${bin} Released)
skv_test(cluster.ReleasedLibraryUser integration COMMAND ${here}/released_library_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedApi default NO_SANITIZER COMMAND ${here}/released_api_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedData integration COMMAND ${here}/released_data_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedNode integration COMMAND ${here}/released_node_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedSecureNodes integration TIMEOUT 600 LABELS normal-priority
    COMMAND ${here}/released_secure_nodes_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(access.UpgradeFromLastRelease full TIMEOUT 900 LABELS normal-priority ${with_0_4}
    COMMAND ${PYTHON3} -B ${here}/test_access_rules_0_4.py ${build})
function(old_nodes_test name tier script case)
    skv_test(nodes.${name} ${tier} TIMEOUT 600 LABELS normal-priority ${with_0_4}
        COMMAND ${PYTHON3} ${here}/../integration/nodes/${script} ${build} ${case})
endfunction()
old_nodes_test(UpgradeFromLastRelease integration test_upgrade.py Upgrade.test_UpgradeAndRollBack)
old_nodes_test(UpgradeCa full test_upgrade.py Upgrade.test_UpgradeCa)
old_nodes_test(UpgradeKeys full test_upgrade.py Upgrade.test_UpgradeKeys)
old_nodes_test(RevertToOldRelease integration test_upgrade.py Upgrade.test_RevertToOldRelease)
old_nodes_test(PostdatedByOldRelease full test_clocks.py Clocks.test_PostdatedByOldRelease)
old_nodes_test(AdoptionSecure integration test_adoption.py Adoption.test_Secure)
old_nodes_test(AdoptionPlaintext full test_adoption.py Adoption.test_Plaintext)

if(SHARDKV_OTHER_BIN_DIR)  # programs of this version that were built with other libraries
    skv_test(cluster.RocksDbVersions full TIMEOUT 600 COMMAND ${here}/rocksdb_versions_test.sh ${bin} ${SHARDKV_OTHER_BIN_DIR})
endif()

# released_library_test.sh compiles this application itself. The target gives the linters its compile command.
add_library(released-applications OBJECT EXCLUDE_FROM_ALL released/0.4.0/client.c)

# deploy/rolling.sh. The case NobodyNotices is a benchmark: see tests/bench/rolling.sh.
skv_suite(rolling TIMEOUT 600 FULL StopsAtTheFirstTrouble)
skv_test(rolling.ForwardAndBack integration TIMEOUT 600 ${with_0_4} COMMAND rolling_suite ForwardAndBack)
# They count elections and bound the latency of calls.
set_tests_properties(rolling.StopsAtTheFirstTrouble rolling.ForwardAndBack PROPERTIES RUN_SERIAL ON)
skv_test(mixed.ClientsDuringUpgrade full TIMEOUT 600 PROPERTIES FIXTURES_REQUIRED v0_4
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_4} --seed 1
        --faults kill,migration --workloads interactive,locks,token-rotations)
skv_test(mixed.NodeUpgrade full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE FIXTURES_REQUIRED v0_4
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_4} --seed 1 --nodes --ordered
        --faults gateway-kill,kill,migration,rest)
skv_test(mixed.OrderedUpgrade full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE FIXTURES_REQUIRED v0_4
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_4} --quick --ordered)
