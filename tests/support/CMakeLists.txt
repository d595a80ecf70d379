# Fakes, harnesses and tools that tests of several kinds share.

# Every cmocka program has these two objects; the linker would not take them from a library.
add_library(test-unit OBJECT unit_select.c sanitizers.c)
target_link_libraries(test-unit PUBLIC base PkgConfig::CMOCKA)
target_link_options(test-unit INTERFACE -Wl,--wrap=_cmocka_run_group_tests)

skv_test_library(test-ports SOURCES ports.c USES base)
skv_test_library(test-suite SOURCES suite.c USES test-ports)
skv_test_library(test-fake-vfs SOURCES fake_vfs*.c USES base)
skv_test_library(test-fake-store SOURCES fake_store.c USES shardkv test-fake-vfs)
skv_test_library(test-kv-harness SOURCES kv_fixture.c USES test-fake-store PkgConfig::CMOCKA)
skv_test_library(test-fake-cluster SOURCES fake_cluster.c USES client cluster-policy test-ports PkgConfig::CMOCKA)
skv_test_library(test-messages SOURCES message_cases.c USES proto)
skv_test_library(test-rpc-world SOURCES rpc/world.c USES base-rpc test-ports PkgConfig::CMOCKA)

# Replicas on a virtual clock, fake disks and a fake network.
skv_test_library(test-node-harness SOURCES node/*.c ../sim/raft/engine/sim_clock.c USES raft-runtime test-fake-vfs)

# Clusters of real processes on loopback.
skv_test_library(test-cluster SOURCES cluster/harness*.c cluster/append_load.c cluster/disk_probe.c
    USES client test-suite PkgConfig::JANSSON)
skv_test_program(lose_row SOURCES cluster/lose_row.c USES RocksDB::rocksdb-shared)
skv_test_program(shardctl-as-gateway TOOL SOURCES shardctl_as_gateway.c ${PROJECT_SOURCE_DIR}/shardctl/main.c
    USES shardctl PkgConfig::CRYPTO -Wl,--wrap=ctl_open)
skv_preload_library(shift-wall-clock cluster/shift_wall_clock.c)
skv_preload_library(stall-sleep cluster/stall_sleep.c)
skv_preload_library(stall-sync cluster/stall_sync.c)
skv_preload_library(stall-server cluster/stall_server.c)
skv_preload_library(machine-faults cluster/machine_faults.c)

# The linearizability checker.
skv_test_library(test-lin SOURCES lin/*.c EXCEPT "main.c$" USES base PkgConfig::JANSSON)
skv_test_library(test-lin-generate SOURCES lin/generate/*.c EXCEPT "main.c$" USES test-lin)
skv_test_program(lincheck TOOL SOURCES lin/main.c USES test-lin)
add_dependencies(default_tests lincheck shardkv-redis-bin shardkv-etcd-bin)  # for mixed.Quick
skv_test_program(lin_generate TOOL SOURCES lin/generate/generate_main.c USES test-lin-generate)
