# The deterministic whole-cluster simulator (tests/sim/sim.h) and the course's KV and shard suites on it. What stands below the
# product is replaced here, at link time: rpc/ entirely (the suite defines its functions, so its library is not drawn in), the threads
# of raft/node and of the product, the clock and the system's randomness.
add_executable(sim_suite
    sim/cluster/sim_main.c sim/cluster/sometimes.c sim/cluster/sometimes_watch.c sim/cluster/engine/sim_report.c sim/cluster/engine/sim_events.c sim/cluster/engine/sim_world.c sim/cluster/engine/sim_threads.c sim/cluster/engine/sim_net.c sim/cluster/engine/sim_rpc.c sim/cluster/engine/sim_rpc_stream.c
    sim/cluster/engine/sim_node.c sim/cluster/engine/sim_node_api.c sim/cluster/cluster.c sim/cluster/cluster_server.c sim/cluster/cluster_admin.c sim/cluster/oracle.c sim/cluster/applied.c sim/cluster/clerk.c sim/cluster/bank.c sim/cluster/linear.c sim/cluster/suites/kv_test.c
    sim/cluster/suites/suite_kvraft.c sim/cluster/suites/suite_kvraft_faults.c sim/cluster/suites/suite_rsm.c sim/cluster/suites/shard_test.c sim/cluster/suites/suite_shardkv.c
    sim/cluster/suites/suite_shardkv_changes.c sim/cluster/suites/suite_moves.c sim/cluster/suites/suite_jobs.c sim/cluster/suites/job_test.c sim/cluster/suites/suite_hand_over.c sim/cluster/suites/suite_controllers.c ${CMAKE_SOURCE_DIR}/shardctl/config/config_plan.c
    sim/cluster/suites/suite_replicas.c sim/cluster/suites/suite_members.c sim/cluster/suites/suite_rare.c sim/cluster/suites/suite_expiry.c sim/cluster/suites/suite_fill.c sim/cluster/suites/suite_scrub.c sim/cluster/suites/suite_watch.c sim/cluster/suites/suite_swarm.c sim/cluster/storm_faults.c sim/cluster/storm_members.c sim/cluster/suites/suite_across.c
    sim/cluster/suites/suite_clock.c sim/cluster/suites/suite_watch_history.c
    support/fake_store.c)
set_target_properties(sim_suite PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_include_directories(sim_suite PRIVATE ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(sim_suite PRIVATE shardkv shardctrler client raft-node raft-wal raft-core proto base
    test-fake-vfs test-lin Threads::Threads)
foreach(function
        clock_system rng_seed_from_system pthread_create pthread_join pthread_setname_np pthread_cond_wait pthread_cond_timedwait
        pthread_cond_signal pthread_cond_broadcast sem_wait
        node_create node_add_methods node_start node_stop node_destroy node_propose node_read node_transfer
        store_failure_stop node_change_member node_hash node_status node_is_leader node_stores_more node_waits node_log_time node_joined_log_time node_fill_status
        node_members_level
        raft_core_read core__on_round core__on_snapshot session_check kv_machine_read kv__apply_block kv__apply_config
        kv__apply_chunk kv__apply_drop)
    target_link_options(sim_suite PRIVATE -Wl,--wrap=${function})
endforeach()

# One entry a test of the course, under the course's name.
set(sim_tests
    kvraft.TestBasic kvraft.TestSpeed kvraft.TestConcurrent kvraft.TestUnreliable kvraft.TestUnreliableOneKey
    kvraft.TestOnePartition kvraft.TestManyPartitionsOneClient kvraft.TestManyPartitionsManyClients
    kvraft.TestPersistOneClient kvraft.TestPersistConcurrent kvraft.TestPersistConcurrentUnreliable
    kvraft.TestPersistPartition kvraft.TestPersistPartitionUnreliable
    kvraft.TestPersistPartitionUnreliableLinearizable
    kvraft.TestSnapshotRPC kvraft.TestSnapshotSize kvraft.TestSnapshotRecover kvraft.TestSnapshotRecoverManyClients
    kvraft.TestSnapshotUnreliable kvraft.TestSnapshotUnreliableRecover
    kvraft.TestSnapshotUnreliableRecoverConcurrentPartition
    kvraft.TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable
    rsm.TestLeaderFailure rsm.TestLeaderPartition rsm.TestRestartReplay rsm.TestShutdown rsm.TestRestartSubmit
    shardkv.StaticShards shardkv.Rejection shardkv.JoinLeave shardkv.Snapshot shardkv.MissChange shardkv.Concurrent1
    shardkv.Concurrent2 shardkv.Concurrent3 shardkv.Unreliable1 shardkv.Unreliable2 shardkv.Unreliable3
    shardkv.Challenge1Delete shardkv.Challenge2Unaffected shardkv.Challenge2Partial shardkv.ProgressShutdown
    shardkv.ProgressJoin shardkv.RecoverCtrler shardkv.ConcurrentReliable shardkv.PartitionController
    sim.LastGroupLeaves sim.RottenHeader sim.DamagedFrame sim.Swarm sim.SlowClockRead sim.ReadAcrossAMove sim.SourceRestarts sim.DestinationCrashes sim.DelayedDrop sim.OldDriver
    sim.LateSnapshot sim.WipedGroupRejoins sim.MoveFromAReplacedLeader sim.SourceLies sim.PutsGoOnDuringAMove sim.MovingShardIsFound sim.ShardIsFoundBehind sim.LeaseSkew sim.LeasePause sim.LeaseAndADelayedOrder sim.TransferToTheDead
    sim.JobForADeadGroup sim.ControllersBalance sim.DestinationDiesAtHandOver sim.DestinationDiesAndSourceHasLeft sim.ShardIsAskedBack sim.JobCancelledAtEveryStep sim.JobOutlivesLeaders sim.JobIsPaused sim.JobStandsForLong sim.JobIsLimited sim.JobIsLimitedToAGroup sim.JobIsLimitedFromAGroup sim.HandOverIsTimed sim.LeavingGroupServes
    sim.CopyGoesOn sim.BusyShardArrives sim.WritersAreSlowedDown sim.SilentReplicaHoldsUpNoHandOver
    sim.ChangesAcrossHandOvers sim.ShardsAreSwapped sim.DestinationLeaves sim.ChangesWhileJobsRun
    sim.ScrubStopsOne sim.ScrubNeverStopsTwo sim.ScrubFindsNothing
    sim.NoReadsBeforeReplay sim.MembersDuringAPartition sim.WipedReplicaReturns sim.SessionExpires sim.SessionExpiresInFlight
    sim.WatchTellsEachChangeOnce sim.TablesOutliveFaults
    sim.KeyIsGoneAtOnce sim.KeyStaysGone sim.KeysExpire
    sim.PreparedTransactionMigratesBeforeUpgrade sim.PreparedTransactionOutlivesFailoverBeforeUpgrade
    sim.PreparedTransactionMigrates sim.TtlThroughRollingRestarts sim.TtlThroughGroupRestarts sim.TtlRunsWhileFrozen
    sim.TtlThroughRestartsOfOneReplica sim.TicksStopWithTheLastTtl sim.HistoryMigrates sim.HistoryOutlivesItsSource sim.ImportedHistoryIsReleased
    sim.TransactionsWithoutOwners sim.ManyTransactionsWithoutOwner sim.NoWriteSkew sim.TransactionsAmongOthers
    sim.ControllersRebuilt sim.ControllersRebuiltAmidAMove sim.ControllersRebuiltWithoutTheDestination
    sim.ControllersRestoredFromAnOlderSave sim.ControllersThatKnowHalf
    sim.FrozenShardIsTakenBack sim.ShardStaysUntilItIsFetched sim.ShardGoesThereAndBack sim.LostShardsDoNotBeginEmpty
    sim.GroupsWaitForALostOneUntilTold
    sim.GroupOutlivesItsFounders sim.ReplicasMoveHouse sim.SourceIsReplaced sim.LeaverIsReplaced sim.ChangeOfMembersIsUndone)
foreach(test ${sim_tests})
    add_test(NAME ${test} COMMAND sim_suite --test ${test})
    set_tests_properties(${test} PROPERTIES LABELS sim TIMEOUT 120)
endforeach()
set_tests_properties(sim.Swarm PROPERTIES TIMEOUT 600)

# Of the whole-cluster swarm, some seeds with sanitizers (above) and many without, from the release build.
add_test(NAME sim.Swarm500 COMMAND ${SHARDKV_RELEASE_DIR}/tests/sim_suite --test sim.Swarm --seed 1 --seeds 500 --require-often)
set_tests_properties(sim.Swarm500 PROPERTIES LABELS sim TIMEOUT 1200)
add_test(NAME sim.Deterministic COMMAND ${CMAKE_COMMAND} -DPROGRAM=$<TARGET_FILE:sim_suite> -DTEST=sim.Swarm "-DSEEDS=3;11"
    -DWORK_DIR=${CMAKE_BINARY_DIR}/sim-deterministic -P ${CMAKE_CURRENT_SOURCE_DIR}/sim/cluster/deterministic.cmake)
set_tests_properties(sim.Deterministic PROPERTIES LABELS sim TIMEOUT 300)
# That the soak works: a few seconds are too few for every rare thing to happen, so its exit code says nothing here.
add_test(NAME sim.Soak COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/soak.sh --minutes 0.2 --no-build --build ${SHARDKV_RELEASE_DIR}
    --seed 700000 --results ${CMAKE_BINARY_DIR}/sim-soak/results.json)
set_tests_properties(sim.Soak PROPERTIES LABELS sim TIMEOUT 300
    PASS_REGULAR_EXPRESSION "minutes: [1-9][0-9]* seeds .[1-9][0-9]* of whole clusters.*, 0 failed")
