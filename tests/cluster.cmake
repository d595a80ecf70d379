# Tests of whole clusters of real processes. They start the programs of SHARDKV_RELEASE_DIR on loopback.
function(skv_cluster_suite name)
    cmake_parse_arguments(S "" "TIMEOUT" "SOURCES;USES;TESTS" ${ARGN})
    add_executable(${name}_suite ${S_SOURCES} support/cluster/harness.c support/cluster/harness_net.c
        support/cluster/harness_status.c support/ports.c support/suite.c)
    set_target_properties(${name}_suite PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
    target_include_directories(${name}_suite PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
    target_link_libraries(${name}_suite PRIVATE ${S_USES} PkgConfig::JANSSON Threads::Threads)
    foreach(test ${S_TESTS})
        add_test(NAME ${name}.${test} COMMAND ${name}_suite ${test})
        set_tests_properties(${name}.${test} PROPERTIES LABELS cluster TIMEOUT ${S_TIMEOUT}
            ENVIRONMENT "SHARDKV_BIN_DIR=${SHARDKV_RELEASE_DIR}/bin;SHARDKV_SOURCE_DIR=${CMAKE_SOURCE_DIR}")
    endforeach()
endfunction()

skv_cluster_suite(ctrler SOURCES integration/cluster/ctrler_suite.c USES client rpc proto base TIMEOUT 120
    TESTS LeaveJoin HistoricalQueries Move ConcurrentLeaveJoin MinimalTransfer MinimalTransferAfterLeave MinimalAgain
          MultiLeaveJoin MultiConcurrentLeaveJoin MultiMinimalTransfer AgreeConfig)

skv_cluster_suite(cluster SOURCES integration/cluster/process_suite.c support/cluster/append_load.c USES client rpc proto base TIMEOUT 900
    TESTS MillionKeysSurviveKillOfAll JoinsAndLeavesWithKills IdleReplicaIsSmall GroupOutlivesItsFounders PythonClient)
# Threads that have to wait for a processor are woken more often.
set_tests_properties(cluster.IdleReplicaIsSmall PROPERTIES RUN_SERIAL ON)

skv_cluster_suite(controllers SOURCES integration/cluster/controllers_suite.c support/cluster/append_load.c USES client rpc proto base TIMEOUT 240
    TESTS RebuiltFromTheGroups RestoredFromAFile AMajorityComesBackEmpty)

skv_cluster_suite(across SOURCES integration/cluster/across_suite.c USES client rpc proto base TIMEOUT 400
    TESTS MoneyStaysTheSame)

# deploy/rolling.sh, from the first release's programs to these where the history has it.
# NobodyNotices, for measuring, is the first half of ForwardAndBack.
skv_cluster_suite(rolling SOURCES compat/rolling_suite.c support/cluster/append_load.c support/cluster/disk_probe.c
    USES client rpc proto base TIMEOUT 600
    TESTS ForwardAndBack StopsAtTheFirstTrouble)
set_property(TEST rolling.ForwardAndBack APPEND PROPERTY
    ENVIRONMENT SHARDKV_OLD_BIN_DIR=${CMAKE_BINARY_DIR}/release-programs/bin)
set_property(TEST rolling.ForwardAndBack PROPERTY SKIP_RETURN_CODE 77)
set_property(TEST rolling.ForwardAndBack PROPERTY FIXTURES_REQUIRED ReleasePrograms)

skv_cluster_suite(addresses SOURCES integration/cluster/addresses_suite.c support/cluster/append_load.c USES client rpc proto base
    TIMEOUT 300 TESTS ReplicasMoveHouse WholeGroupMoves SlipsDoNoHarm ClusterOnIPv6)
