# Faults on real processes and the real store.

# The preloaded library that makes disks and clocks fail, and the test's side of it.
skv_preload_library(fault-shim tools/shim.c)
skv_test_library(test-shim SOURCES tools/shim_use.c USES base PkgConfig::JANSSON)
target_compile_definitions(test-shim PRIVATE FAULT_SHIM_LIBRARY="$<TARGET_FILE:fault-shim>")
add_dependencies(test-shim fault-shim)
skv_test_library(test-fault-tools SOURCES tools/*.c EXCEPT "shim" USES test-cluster test-lin test-shim)

# Scenarios J1 to J15. Each records a history, which the linearizability checker verifies. A new case also needs an entry in
# the table of fault_suite.c.
set(cases J1 J2 J3 J4 J5 J6 J7 J8 J9 J9.Planted J10 J11 J12 J12.Planted J13 J14 J15)
set(variants J10.Running J10.Sums J12.Lease J14.Room J14.Memory J14.Files J14.Errors J14.Stall J14.Slow J14.Slower J14.Reads
    J14.Transfer)
skv_suite(fault SOURCES fault_*.c USES test-fault-tools TIMEOUT 600 INTEGRATION ${cases} FULL ${variants})
list(APPEND cases ${variants})
list(TRANSFORM cases PREPEND fault.)
set_tests_properties(${cases} PROPERTIES RESOURCE_LOCK fault)
# They bound latencies or compare those of replicas.
set_tests_properties(fault.J14.Reads fault.J14.Stall fault.J14.Slow fault.J14.Slower PROPERTIES RUN_SERIAL ON)

# Kills a server at each of its storage calls.
skv_test_program(crash_points_suite SOURCES crash_points*.c USES test-cluster test-shim)
skv_test(fault.CrashPoints full TIMEOUT 600 COMMAND crash_points_suite CrashPoints PROPERTIES RESOURCE_LOCK fault)

# Malformed requests, slow clients and lying peers. ABUSE_FACTOR=10 in the environment does ten times as much of each.
skv_suite(abuse SOURCES abuse/*.c USES raft-runtime
    INTEGRATION WrongCalls RandomFrames HalfOpen LyingPeers
    FULL SlowBodies UnreadAnswers Floods Resets UnreadErrors ConcurrentResets ConnectionChurn
        TenThousandConnections MoreConnectionsThanFiles)

skv_test_program(store_stress SOURCES store/*.c USES shardkv RocksDB::rocksdb-shared)
skv_test(store.StressShort integration COMMAND store_stress --seeds 1)
skv_test(store.Stress full TIMEOUT 600 COMMAND store_stress --seeds 12)
