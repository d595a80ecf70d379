# Released programs and data against this version. The programs are built from the repository's history. That takes
# minutes, so only the full tier builds 0.1.0, and the later releases are built without optimization.
set(here ${CMAKE_CURRENT_SOURCE_DIR})
set(v0_1 ${SHARDKV_RELEASE_DIR}/release-programs)
set(v0_2 ${SHARDKV_RELEASE_DIR}/release-programs-0.2)
set(v0_3 ${SHARDKV_RELEASE_DIR}/release-programs-0.3)
set(v0_4 ${SHARDKV_RELEASE_DIR}/release-programs-0.4)
skv_test(cluster.ReleasePrograms full TIMEOUT 900 PROPERTIES FIXTURES_SETUP v0_1
    COMMAND ${here}/release_programs.sh ${PROJECT_SOURCE_DIR} ${v0_1} ${CMAKE_C_COMPILER_LAUNCHER})
skv_test(cluster.ReleasePrograms0.2 long TIMEOUT 900 ENV RELEASE_COMMIT=48de3df RELEASE_CFLAGS=-O0 PROPERTIES FIXTURES_SETUP v0_2
    COMMAND ${here}/release_programs.sh ${PROJECT_SOURCE_DIR} ${v0_2} ${CMAKE_C_COMPILER_LAUNCHER})
skv_test(cluster.ReleasePrograms0.3 long TIMEOUT 900 ENV RELEASE_COMMIT=10f6be6 RELEASE_CFLAGS=-O0 PROPERTIES FIXTURES_SETUP v0_3
    COMMAND ${here}/release_programs.sh ${PROJECT_SOURCE_DIR} ${v0_3} ${CMAKE_C_COMPILER_LAUNCHER})
skv_test(cluster.ReleasePrograms0.4 long TIMEOUT 900 ENV RELEASE_COMMIT=efb95932 RELEASE_CFLAGS=-O0 PROPERTIES FIXTURES_SETUP v0_4
    COMMAND ${here}/release_programs.sh ${PROJECT_SOURCE_DIR} ${v0_4} ${CMAKE_C_COMPILER_LAUNCHER})

set(with_0_4 ENV SHARDKV_OLD_BIN_DIR=${v0_4}/bin PROPERTIES FIXTURES_REQUIRED v0_4)
set(with_0_3 ENV SHARDKV_OLD_BIN_DIR=${v0_3}/bin PROPERTIES FIXTURES_REQUIRED v0_3)
set(with_0_1 ENV SHARDKV_OLD_BIN_DIR=${v0_1}/bin PROPERTIES FIXTURES_REQUIRED v0_1)
skv_test(cluster.Released integration COMMAND ${here}/released_test.sh ${bin})
skv_test(cluster.ReleasedRollback full ${with_0_1} COMMAND ${here}/released_test.sh ${bin})
skv_test(cluster.ReleasedAmidMoves full ${with_0_1} COMMAND ${here}/released_moves_test.sh ${bin})
skv_test(cluster.ReleasedShardctl full ${with_0_1} COMMAND ${here}/released_shardctl_test.sh ${bin})
skv_test(cluster.UpgradeFinish full ${with_0_1} COMMAND ${here}/upgrade_test.sh ${bin})
skv_test(cluster.RevertToFirstRelease full ${with_0_1} COMMAND ${PYTHON3} -B ${here}/test_revert_to_0_1.py ${bin})
skv_test(cluster.RecoverDuringUpgrade full ${with_0_3} COMMAND ${PYTHON3} -B ${here}/test_recover_from_0_3.py ${bin})
skv_test(cluster.UpgradeFullHistory full TIMEOUT 600 ENV SHARDKV_OLD_BIN_DIR=${v0_3}/bin
    PYTHONPATH=${here}/../support/python:${here}/../integration/ordered
    PROPERTIES FIXTURES_REQUIRED v0_3 COMMAND ${PYTHON3} -B ${here}/test_full_history.py ${bin})
skv_test(lock.Released full ENV SHARDKV_OLD_BIN_DIR=${v0_3}/bin SHARDKV_LIBRARY=${build}/lib/libshardkv.so
    PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python
    PROPERTIES FIXTURES_REQUIRED v0_3 COMMAND ${PYTHON3} -B ${here}/../integration/locks/test_queue.py ${bin} Released)
skv_test(cluster.ReleasedLibraryUser integration COMMAND ${here}/released_library_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedApi default NO_SANITIZER COMMAND ${here}/released_api_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedData integration COMMAND ${here}/released_data_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedNode integration COMMAND ${here}/released_node_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(cluster.ReleasedSecureNodes integration TIMEOUT 600 LABELS normal-priority
    COMMAND ${here}/released_secure_nodes_test.sh ${bin} ${PROJECT_SOURCE_DIR})
skv_test(nodes.UpgradeFromLastRelease integration TIMEOUT 600 LABELS normal-priority ${with_0_4}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_upgrade.py ${build} Upgrade.test_UpgradeAndRollBack)
skv_test(access.UpgradeFromLastRelease full TIMEOUT 900 LABELS normal-priority ${with_0_4}
    COMMAND ${PYTHON3} -B ${here}/test_access_rules_0_4.py ${build})
skv_test(nodes.UpgradeCa full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_upgrade.py ${build} Upgrade.test_UpgradeCa)
skv_test(nodes.UpgradeKeys full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_upgrade.py ${build} Upgrade.test_UpgradeKeys)
skv_test(nodes.RunnerBesideOldFollower full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_backup_runner.py ${build} Runner.test_RunnerBesideOldFollower)
skv_test(nodes.UpgradeAndRollBack full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_upgrade.py ${build} Upgrade.test_UpgradeAndRollBack)
skv_test(nodes.RevertToOldRelease integration TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_upgrade.py ${build} Upgrade.test_RevertToOldRelease)
skv_test(nodes.OldReleaseReturns full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_fencing.py ${build} Fencing.test_OldReleaseReturns)
skv_test(nodes.PostdatedByOldRelease full TIMEOUT 600 LABELS normal-priority ${with_0_3}
    COMMAND ${PYTHON3} ${here}/../integration/nodes/test_clocks.py ${build} Clocks.test_PostdatedByOldRelease)
skv_test(redis.upgrade integration ENV SHARDKV_OLD_BIN_DIR=${v0_3}/bin PYTHONPATH=${here}/../support/python PYTHONDONTWRITEBYTECODE=1
    SHARDKV_REDIS_PROGRAM=${CMAKE_BINARY_DIR}/bin/shardkv-redis PROPERTIES FIXTURES_REQUIRED v0_3
    COMMAND ${PYTHON3} ${here}/../integration/redis/recovery/upgrade_from_0_3.py)
skv_test(api.Upgrade integration ENV SHARDKV_OLD_BIN_DIR=${v0_2}/bin PROPERTIES FIXTURES_REQUIRED v0_2
    COMMAND ${PYTHON3} ${here}/../integration/api/test_unary.py ${bin} Upgrade)
skv_test(forwarding.OldLeader integration ENV SHARDKV_OLD_BIN_DIR=${v0_2}/bin PROPERTIES FIXTURES_REQUIRED v0_2
    COMMAND ${PYTHON3} ${here}/../integration/access/test_forwarding.py ${build} OldLeader)
skv_test(cluster.VersionFloorDuringUpgrade integration PROPERTIES FIXTURES_REQUIRED v0_2
    COMMAND ${here}/version_floor_upgrade_test.sh ${bin} ${v0_2}/bin)
skv_test(cluster.CountersDuringUpgrade integration PROPERTIES FIXTURES_REQUIRED v0_2
    COMMAND ${here}/../integration/shardctl/counters_test.sh ${bin} ${v0_2}/bin)
function(old_clients_test release tier)
    skv_test(ordered.old_clients_${release} ${tier} TIMEOUT 600
        ENV SHARDKV_BIN_DIR=${bin} SHARDKV_OLD_BIN_DIR=${${release}}/bin PYTHONPATH=${here}/../support/python
        PROPERTIES FIXTURES_REQUIRED ${release} COMMAND ${PYTHON3} -B ${here}/test_ordered_old_clients.py)
endfunction()
old_clients_test(v0_1 full)
old_clients_test(v0_2 full)
old_clients_test(v0_3 integration)
function(adoption_test name tier)
    skv_test(nodes.Adoption${name} ${tier} TIMEOUT 600 ENV SHARDKV_OLD_BIN_DIR=${v0_2}/bin
        LABELS normal-priority PROPERTIES FIXTURES_REQUIRED v0_2
        COMMAND ${PYTHON3} ${here}/../integration/nodes/test_adoption.py ${build} Adoption.test_${name})
endfunction()
adoption_test(Secure integration)
adoption_test(Plaintext full)

if(SHARDKV_OTHER_BIN_DIR)  # programs of this version that were built with other libraries
    skv_test(cluster.RocksDbVersions full TIMEOUT 600 COMMAND ${here}/rocksdb_versions_test.sh ${bin} ${SHARDKV_OTHER_BIN_DIR})
endif()

# released_library_test.sh compiles these applications itself. The target gives the linters their compile commands.
add_library(released-applications OBJECT EXCLUDE_FROM_ALL released/0.1.0/client.c released/0.2.0/client.c
    released/0.3.0/client.c released/0.4.0/client.c)

# deploy/rolling.sh. The case NobodyNotices is a benchmark: see tests/bench/rolling.sh.
skv_suite(rolling TIMEOUT 600 FULL StopsAtTheFirstTrouble)
skv_test(rolling.ForwardAndBack integration TIMEOUT 600 ${with_0_4} COMMAND rolling_suite ForwardAndBack)
skv_test(rolling.ForwardAndBack0.3 full TIMEOUT 600 ${with_0_3} COMMAND rolling_suite ForwardAndBack)
skv_test(rolling.ForwardAndBack0.1 full TIMEOUT 600 ${with_0_1} COMMAND rolling_suite ForwardAndBack)
# They count elections and bound the latency of calls.
set_tests_properties(rolling.StopsAtTheFirstTrouble rolling.ForwardAndBack rolling.ForwardAndBack0.3 rolling.ForwardAndBack0.1
    PROPERTIES RUN_SERIAL ON)
skv_test(mixed.ClientsDuringUpgrade full TIMEOUT 600 PROPERTIES FIXTURES_REQUIRED v0_3
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_3} --seed 1
        --faults kill,migration --workloads interactive,locks,token-rotations)
skv_test(mixed.NodeUpgrade full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE FIXTURES_REQUIRED v0_3
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_3} --seed 1 --nodes --ordered
        --faults gateway-kill,kill,migration,rest)
skv_test(mixed.NodeUpgradeFromLastRelease full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE FIXTURES_REQUIRED v0_4
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_4} --seed 1 --nodes --ordered
        --faults gateway-kill,kill,migration,rest)
skv_test(mixed.OrderedAfterUpgrade full TIMEOUT 1500 PROPERTIES RUN_SERIAL TRUE FIXTURES_REQUIRED v0_3
    COMMAND ${PYTHON3} ${here}/../integration/mixed/main.py --build ${build} --old ${v0_3} --quick --ordered)
skv_test(ordered.released_restore full ENV SHARDKV_OLD_BIN_DIR=${v0_3}/bin SHARDKV_BIN_DIR=${bin} SHARDKV_LIBRARY=${build}/lib/libshardkv.so
    PYTHONPATH=${PROJECT_SOURCE_DIR}/client/python:${here}/../support/python
    PROPERTIES FIXTURES_REQUIRED v0_3 COMMAND ${PYTHON3} -B ${here}/../integration/ordered/released_restore.py)
