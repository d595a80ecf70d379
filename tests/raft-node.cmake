# Tests of raft/node.
skv_test(NAME test_session SOURCES unit/raft/replica/test_session.c USES raft/node base LABELS unit raft-node TIMEOUT 30)
skv_test(NAME test_message_codec SOURCES unit/raft/replica/test_message_codec.c USES raft/node proto base
    LABELS unit raft-node TIMEOUT 60)
skv_test(NAME test_node_files SOURCES unit/raft/replica/test_node_files.c USES raft/node base LIBRARIES test-fake-vfs
    LABELS unit raft-node TIMEOUT 60)
skv_test(NAME test_attachment SOURCES unit/raft/replica/test_attachment.c USES raft/node raft/wal base LIBRARIES test-fake-vfs
    LABELS unit raft-node TIMEOUT 60)

# Replicas over virtual time, fake disks and a fake network; the seed of the simulator of whole clusters.
add_library(test-node-harness STATIC support/node/harness.c support/node/harness_check.c support/node/harness_net.c support/node/kv_ask.c
    support/node/kv_machine.c sim/raft/engine/sim_clock.c)
target_include_directories(test-node-harness PUBLIC ${CMAKE_CURRENT_SOURCE_DIR})
target_link_libraries(test-node-harness PUBLIC raft-node base test-fake-vfs)

skv_test(NAME test_replica SOURCES unit/raft/replica/test_replica.c USES raft/node base LIBRARIES test-node-harness
    LABELS unit raft-node TIMEOUT 120)
skv_test(NAME test_replica_gather SOURCES unit/raft/replica/test_replica_gather.c USES raft/node base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 60)
skv_test(NAME test_replica_alone SOURCES unit/raft/replica/test_replica_alone.c USES raft/node raft/wal proto base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 60)

# Real nodes: threads, rpc on loopback, directories.
foreach(test node node_members)
    skv_test(NAME test_${test} SOURCES unit/test_${test}.c unit/raft/node/node_fixture.c support/ports.c support/sanitizers.c
        USES raft/node rpc proto base LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 240)
endforeach()
skv_test(NAME test_node_threads SOURCES unit/raft/node/test_node_threads.c support/sanitizers.c USES raft/node raft/core raft/wal
    rpc base LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 120)
skv_test(NAME test_replica_snapshot SOURCES unit/raft/replica/test_replica_snapshot.c USES raft/node base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 240)
skv_test(NAME test_replica_founding SOURCES unit/raft/replica/test_replica_founding.c USES raft/node raft/core raft/wal base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 120)
skv_test(NAME test_replica_random SOURCES unit/raft/replica/test_replica_random.c USES raft/node base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 240)
skv_test(NAME test_replica_recover SOURCES unit/raft/replica/test_replica_recover.c USES raft/node base
    LIBRARIES test-node-harness LABELS unit raft-node TIMEOUT 120)
skv_test(NAME test_replica_room SOURCES unit/raft/replica/test_replica_room.c USES server auth rpc base LIBRARIES test-node-harness
    LABELS unit raft-node TIMEOUT 60)
skv_test(NAME test_replica_reads SOURCES unit/raft/replica/test_replica_reads.c USES raft/node base LIBRARIES test-node-harness
    LABELS unit raft-node TIMEOUT 60)
skv_test(NAME test_replica_slow SOURCES unit/raft/replica/test_replica_slow.c USES raft/node base LIBRARIES test-node-harness
    LABELS unit raft-node TIMEOUT 60)
