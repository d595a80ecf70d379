# The core's simulator: the course's Raft suite under its own names, a random swarm, and planted faults it must find.
add_library(raft_suite_objects OBJECT
    sim/raft/main.c sim/raft/engine/sim_checker.c sim/raft/engine/sim_clock.c sim/raft/engine/sim_cluster.c sim/raft/engine/sim_counters.c sim/raft/engine/sim_disk.c
    sim/raft/engine/sim_net.c sim/raft/engine/sim_replica.c sim/raft/engine/sim_replica_check.c sim/raft/engine/sim_replica_io.c sim/raft/engine/sim_report.c sim/raft/engine/sim_sm.c
    sim/raft/suite_agree.c sim/raft/suite_churn.c sim/raft/suite_election.c sim/raft/suite_persist.c sim/raft/suite_snapshot.c
    sim/raft/swarm.c sim/raft/swarm_draw.c)
target_include_directories(raft_suite_objects PRIVATE ${CMAKE_SOURCE_DIR}/tests)
target_link_libraries(raft_suite_objects PRIVATE base raft-core)
add_executable(raft_suite $<TARGET_OBJECTS:raft_suite_objects>)
set_target_properties(raft_suite PROPERTIES RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/tests)
target_link_libraries(raft_suite PRIVATE base raft-core)

foreach(name InitialElection ReElection ManyElections BasicAgree RPCBytes FollowerFailure LeaderFailure FailAgree
             FailNoAgree ConcurrentStarts Rejoin Backup Count Persist1 Persist2 Persist3 Figure8 UnreliableAgree
             Figure8Unreliable ReliableChurn UnreliableChurn SnapshotBasic SnapshotInstall SnapshotInstallUnreliable
             SnapshotInstallCrash SnapshotInstallUnCrash SnapshotAllCrash SnapshotInit)
    add_test(NAME raft.Test${name} COMMAND raft_suite --test Test${name})
    set_tests_properties(raft.Test${name} PROPERTIES TIMEOUT 120 LABELS raft)
endforeach()
add_test(NAME raft.WholeSuite COMMAND raft_suite)  # at most 600 s of virtual time in all
add_test(NAME raft.Swarm COMMAND raft_suite --test Swarm)
add_test(NAME raft.Planted COMMAND raft_suite --test Planted)  # faults of the disk and the owner; the core's: mutants
set_tests_properties(raft.WholeSuite raft.Swarm raft.Planted PROPERTIES TIMEOUT 300 LABELS raft)
