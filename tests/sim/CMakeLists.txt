# ---- The Raft core on a simulated network and disk: the course's Raft tests, and a swarm of random faults.
skv_test_program(raft_suite SOURCES raft/*.c raft/engine/*.c USES raft-core)
set(course InitialElection ReElection ManyElections BasicAgree RPCBytes FollowerFailure LeaderFailure FailAgree
    FailNoAgree ConcurrentStarts Rejoin Backup Count Persist1 Persist2 Persist3 Figure8 UnreliableAgree
    Figure8Unreliable ReliableChurn UnreliableChurn SnapshotBasic SnapshotInstall SnapshotInstallUnreliable
    SnapshotInstallCrash SnapshotInstallUnCrash SnapshotAllCrash SnapshotInit)
list(TRANSFORM course PREPEND Test)
set(course_time ${CMAKE_CURRENT_SOURCE_DIR}/raft/course_time.sh)
foreach(name ${course})
    skv_test(raft.${name} default COMMAND ${course_time} run $<TARGET_FILE:raft_suite> ${name} PROPERTIES FIXTURES_SETUP RaftCourse)
endforeach()
skv_test(raft.VirtualTime default COMMAND ${course_time} check 600 ${course} PROPERTIES FIXTURES_REQUIRED RaftCourse)
skv_test(raft.Swarm default COMMAND raft_suite --test Swarm)
skv_test(raft.Planted default COMMAND raft_suite --test Planted)

# ---- A whole cluster (cluster/engine/sim.h). The linker replaces what is below the product: all of base/rpc/ (the simulator
# defines its functions, so its library is not used), the threads, the clock and the system's randomness.
skv_test_program(sim_suite SOURCES cluster/*.c cluster/engine/*.c cluster/ranges/*.c cluster/suites/*.c cluster/suites/reads/*.c
    USES shardkv shardctrler shardctl test-fake-store test-lin)
foreach(function
        clock_system rng_seed_from_system pthread_create pthread_join pthread_setname_np pthread_cond_wait pthread_cond_timedwait
        pthread_cond_signal pthread_cond_broadcast pthread_detach pthread_timedjoin_np sem_wait routine_pool_slot
        node_create node_add_methods node_start node_stop node_destroy node_propose node_read node_transfer
        store_failure_stop node_change_member node_status node_is_leader node_stores_more node_space node_waits node_log_time node_joined_log_time node_fill_status
        node_read_any node_read_small
        raft_core_read core__on_round core__on_snapshot session_check kv_machine_read kv__apply_block kv__apply_config
        kv__apply_chunk kv__apply_drop)
    target_link_options(sim_suite PRIVATE -Wl,--wrap=${function})
endforeach()

# The course's tests keep the course's names.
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
    sim.IngestOnlyWithoutLimits sim.IngestCrashCancelAndReturn sim.IngestWrongFile
    sim.LastGroupLeaves sim.RottenHeader sim.DamagedFrame sim.SlowClockRead sim.ReadAcrossAMove sim.SourceRestarts
    sim.DestinationCrashes sim.DelayedDrop sim.OldDriver sim.LateSnapshot sim.WipedGroupRejoins sim.MoveFromAReplacedLeader
    sim.SourceLies sim.PutsGoOnDuringAMove sim.MovingShardIsFound sim.ShardIsFoundBehind sim.LeaseSkew sim.TransferToTheDead
    sim.JobForADeadGroup sim.ControllersBalance sim.DestinationDiesAndSourceHasLeft sim.ShardIsAskedBack
    sim.JobCancelledAtEveryStep sim.JobIsPaused sim.JobIsLimited sim.JobIsLimitedToAGroup sim.JobIsLimitedFromAGroup
    sim.HandOverIsTimed sim.LeavingGroupServes sim.SilentReplicaHoldsUpNoHandOver sim.ShardsAreSwapped sim.DestinationLeaves
    sim.ScrubStopsOne sim.ScrubNeverStopsTwo sim.NoReadsBeforeReplay sim.MembersDuringAPartition sim.WipedReplicaReturns
    sim.FollowerReads sim.FollowerReadsFallBack sim.FollowerReadsOfExpiredKey sim.FollowerReadsWhenLeaderIsSlow sim.StalenessIsBounded
    sim.SessionExpires sim.SessionExpiresInFlight sim.KeyIsGoneAtOnce sim.KeyStaysGone
    sim.PreparedTransactionOutlivesFailover
    sim.PreparedTransactionMigrates sim.TtlRunsWhileFrozen sim.TtlThroughRestartsOfOneReplica sim.TicksStopWithTheLastTtl
    sim.MultiKeyReads
    sim.HistoryMigrates sim.HistoryOutlivesItsSource sim.ManyTransactionsWithoutOwner sim.NoWriteSkew sim.TransactionsAmongOthers
    sim.ControllersRebuiltAmidAMove sim.ControllersRebuiltWithoutTheDestination sim.ControllersRestoredFromAnOlderSave
    sim.ControllersThatKnowHalf sim.FrozenShardIsTakenBack sim.ShardStaysUntilItIsFetched sim.LostShardsDoNotBeginEmpty
    sim.GroupsWaitForALostOneUntilTold sim.GroupOutlivesItsFounders sim.ReplicasMoveHouse sim.SourceIsReplaced
    sim.LeaverIsReplaced sim.ChangeOfMembersIsUndone sim.RequestAttemptsRace sim.RequestFailureIsFinal
    sim.TransactionKeepsTagOrder sim.RangeFailovers sim.RangeLostReplies sim.PrefixUnderLoad sim.SplitWaitsForTransaction
    sim.RequestChangesProtocol sim.TransactionCosts sim.TransactionsInOppositeOrders sim.TransactionLosesFinish
    sim.GroupTransactions sim.GroupTransactionAfterMigration)
foreach(name ${sim_tests})
    skv_test(${name} default COMMAND sim_suite --test ${name})
endforeach()
skv_test(sim.SwarmSample default COMMAND sim_suite --test sim.Swarm --seed 1 --seeds 3)
skv_test(sim.Swarm full TIMEOUT 600 COMMAND sim_suite --test sim.Swarm)
skv_test(sim.SwarmOrderedSample default COMMAND sim_suite --test sim.SwarmOrdered --seed 1 --seeds 3)
skv_test(sim.SwarmOrdered full TIMEOUT 900 COMMAND sim_suite --test sim.SwarmOrdered)
set(long_sim_tests sim.TransactionsTogether sim.ImportedHistoryIsReleased sim.BusyShardArrives
    sim.JobOutlivesLeaders sim.WritersAreSlowedDown sim.TtlThroughRollingRestarts sim.ChangesAcrossHandOvers
    sim.ChangesWhileJobsRun sim.LeaseAndADelayedOrder sim.WatchTellsEachChangeOnce sim.TransactionsWithoutOwners sim.KeysExpire
    sim.TtlThroughGroupRestarts sim.ScrubFindsNothing sim.JobStandsForLong sim.TablesOutliveFaults sim.LeasePause sim.CopyGoesOn
    sim.ControllersRebuilt sim.DestinationDiesAtHandOver sim.RequestsMigrateAndExpire
    sim.LargeTransactions sim.InteractiveScans sim.WatchedWritersAreSlowedDown sim.HistoryOutrunsTheLimit)
# These also run on ordered keys, as NAMEOrdered (cluster/ranges/churn.h).
set(long_ordered sim.WatchTellsEachChangeOnce sim.TransactionsWithoutOwners sim.GroupTransactions sim.NoWriteSkew
    sim.TransactionsAmongOthers sim.RequestAttemptsRace sim.KeysExpire sim.ScrubFindsNothing sim.MultiKeyReads sim.FollowerReads
    sim.TablesOutliveFaults sim.LargeTransactions sim.InteractiveScans
    kvraft.TestBasic shardkv.StaticShards shardkv.Rejection shardkv.Concurrent2 shardkv.Challenge2Partial)
set(full_ordered ${sim_tests})
list(FILTER full_ordered INCLUDE REGEX "^(kvraft|shardkv)\\.")
list(REMOVE_ITEM full_ordered ${long_ordered}
    kvraft.TestSpeed kvraft.TestOnePartition kvraft.TestSnapshotRPC kvraft.TestSnapshotSize shardkv.ProgressJoin)
list(APPEND full_ordered sim.ManyTransactionsWithoutOwner sim.ShardsAreSwapped sim.ChangesWhileJobsRun sim.LastGroupLeaves)
list(TRANSFORM long_ordered APPEND Ordered)
list(TRANSFORM full_ordered APPEND Ordered)
list(APPEND long_sim_tests ${long_ordered})
foreach(name ${full_ordered})
    skv_test(${name} full TIMEOUT 900 COMMAND sim_suite --test ${name})
endforeach()
foreach(name ${long_sim_tests})
    skv_test(${name} long TIMEOUT 600 COMMAND sim_suite --test ${name})
endforeach()
skv_test(sim.ShardGoesThereAndBackSample long TIMEOUT 600 COMMAND sim_suite --test sim.ShardGoesThereAndBack --seeds 3)
skv_test(sim.ShardGoesThereAndBack full TIMEOUT 600 COMMAND sim_suite --test sim.ShardGoesThereAndBack)
skv_test(sim.AllRegistered default NO_SANITIZER
    COMMAND ${CMAKE_CURRENT_SOURCE_DIR}/all_registered.sh $<TARGET_FILE:sim_suite> ${sim_tests} ${long_sim_tests}
        ${full_ordered} sim.ShardGoesThereAndBack sim.Swarm sim.SwarmOrdered)
skv_test(sim.Deterministic long COMMAND ${CMAKE_COMMAND} -DPROGRAM=$<TARGET_FILE:sim_suite> -DTEST=sim.Swarm
    -DWORK_DIR=${CMAKE_BINARY_DIR}/sim-deterministic -P ${CMAKE_CURRENT_SOURCE_DIR}/cluster/deterministic.cmake)
# It keeps a core busy, and this tier runs two tests per core.
skv_test(sim.Swarm500 full TIMEOUT 1200 PROPERTIES PROCESSORS 2
    COMMAND ${SHARDKV_RELEASE_DIR}/tests/sim_suite --test sim.Swarm --seed 1 --seeds 500 --require-often)
# Tests the soak script. A few seconds are too short for every rare event, so its exit code means nothing here.
skv_test(sim.Soak full COMMAND ${tests}/soak.sh --minutes 0.2 --no-build --build ${SHARDKV_RELEASE_DIR} --seed 700000
    --results ${CMAKE_BINARY_DIR}/sim-soak/results.json
    PROPERTIES PASS_REGULAR_EXPRESSION "minutes: [1-9][0-9]* seeds .[1-9][0-9]* of whole clusters.*, 0 failed")

# ---- Replica hosts: several groups on three machines, with a shared log on each (host/main.c).
skv_test_program(host_sim SOURCES host/*.c USES test-node-harness)
skv_test(sim.HostSweep default NO_SANITIZER COMMAND host_sim Sweep)
skv_test(sim.HostSwarmSample default COMMAND host_sim Swarm --seed 24 --seeds 5)
skv_test(sim.HostSweepAll full TIMEOUT 1200 COMMAND ${SHARDKV_RELEASE_DIR}/tests/host_sim SweepAll)
skv_test(sim.HostSwarm full TIMEOUT 1200 COMMAND ${SHARDKV_RELEASE_DIR}/tests/host_sim Swarm --seeds 500)

# ---- The replica placement planner, on a model of machines and Raft groups (placement/world.h).
skv_test_program(placement_sim SOURCES placement/*.c USES cluster-placement)
skv_test(placement.Swarm default COMMAND placement_sim Swarm --seeds 200)
skv_test(placement.LostMajority default COMMAND placement_sim LostMajority --seeds 20)
skv_test(placement.Unfit default COMMAND placement_sim Unfit --seeds 14)
skv_test(placement.Resize default COMMAND placement_sim Resize --seeds 8)
skv_test(placement.Thousand full COMMAND placement_sim Thousand)
