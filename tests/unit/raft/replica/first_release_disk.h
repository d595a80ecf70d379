/* A disk as an earlier release left it after its first start. The members are in the log's base,
 * without their incarnations. */
#ifndef TESTS_UNIT_RAFT_REPLICA_FIRST_RELEASE_DISK_H
#define TESTS_UNIT_RAFT_REPLICA_FIRST_RELEASE_DISK_H

#include "proto/node_level.h"
#include "raft/replica/storage/identity.h"
#include "raft/wal/wal.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

/* At NODE_LEVEL_V0_1, the disk has no instance ID. */
static inline void make_disk_at_level(struct harness *harness, uint32_t slot, uint32_t member_count,
                                      uint32_t level)
{
    const struct vfs *vfs = fake_vfs_vfs(harness_disk(harness, slot));
    uint64_t foundation = level == NODE_LEVEL_V0_1 ? 0 : 0xf0f0;
    struct raft_membership members = {
        .count = member_count, .foundation = foundation, .level = level};
    for (uint32_t i = 0; i < member_count; i++) {
        members.members[i] = (struct raft_member){.id = i + 1, .role = RAFT_VOTER};
        snprintf(members.members[i].address, RAFT_ADDRESS_BYTES_MAX, "%s",
                 harness_address(harness, i));
    }
    struct wal_options options = wal_options_default();
    options.prewrite = false;
    options.segment_bytes = 64 * 1024;
    options.seed = slot + 1;
    struct wal *wal;
    struct wal_recovery recovery;
    char why[512];
    assert_int_equal(vfs_make_dirs(vfs, HARNESS_DIR "/wal"), 0);
    assert_int_equal(
        wal_open(vfs, HARNESS_DIR "/wal", &options, &members, 0, &wal, &recovery, why, sizeof(why)),
        0);
    wal_recovery_free(&recovery);
    wal_close(wal);
    struct identity identity = {.cluster_id = 0x5eed,
                                .group_id = 7,
                                .replica_id = slot + 1,
                                .incarnation = 1000 + slot,
                                .foundation = foundation};
    assert_int_equal(identity_store(vfs, HARNESS_DIR, &identity), 0);
}

static inline void make_disk_of_first_release(struct harness *harness, uint32_t slot,
                                              uint32_t member_count)
{
    make_disk_at_level(harness, slot, member_count, NODE_LEVEL_V0_1);
}

#endif
