/* A simulated group of three replicas whose disks and memory can be reverted. */
#ifndef TESTS_UNIT_RAFT_REPLICA_REVERT_GROUP_H
#define TESTS_UNIT_RAFT_REPLICA_REVERT_GROUP_H

#include "raft/replica/replica_internal.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#define LIMIT_NS (30 * SIM_S)
enum { SEEDS = 8, MEMBERS = 3 };

struct group {
    struct harness *harness;
    uint32_t leader;
    uint32_t follower;
    uint32_t other;
    struct fake_vfs *images[MEMBERS];
};

static inline struct node_status status_of(const struct group *group, uint32_t slot)
{
    struct node_status status;
    replica_status(harness_replica(group->harness, slot), &status);
    return status;
}

static inline void take_image(struct group *group, uint32_t slot)
{
    fake_vfs_destroy(group->images[slot]);
    group->images[slot] = fake_vfs_clone(harness_disk(group->harness, slot));
}

/* Every disk gets an image that has the key "old". */
static inline struct group start_group_in(struct harness *harness, uint64_t seed)
{
    struct group group = {.harness = harness};
    harness_start_all(group.harness);
    assert_true(kv_put(group.harness, "old", "1", LIMIT_NS));
    harness_run_for(group.harness, 2 * SIM_S);
    group.leader = (uint32_t)harness_wait_leader(group.harness, LIMIT_NS);
    group.follower = (group.leader + 1 + (uint32_t)(seed % 2)) % MEMBERS;
    group.other = MEMBERS - group.leader - group.follower;
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        group.images[slot] = fake_vfs_clone(harness_disk(group.harness, slot));
    }
    return group;
}

static inline struct group start_group(uint64_t seed)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    return start_group_in(harness_create(&options), seed);
}

static inline void destroy_images(struct group *group)
{
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        fake_vfs_destroy(group->images[slot]);
    }
}

static inline void end_group(struct group *group)
{
    destroy_images(group);
    harness_destroy(group->harness);
}

/* Call it directly after start_group(seed). */
static inline struct harness_image *take_image_with_memory(struct group *group, uint32_t slot,
                                                           uint64_t seed)
{
    struct harness_image *image = harness_take_image_and_rewind(group->harness, slot);
    destroy_images(group);
    *group = start_group_in(group->harness, seed);
    return image;
}

static inline void crash(struct group *group, uint32_t slot)
{
    harness_crash(group->harness, slot, FAKE_CRASH_ANY);
}

static inline void start(struct group *group, uint32_t slot)
{
    assert_int_equal(harness_start(group->harness, slot), 0);
}

static inline void revert(struct group *group, uint32_t slot)
{
    crash(group, slot);
    harness_swap_disk(group->harness, slot, fake_vfs_clone(group->images[slot]));
}

static inline void put_new(struct group *group)
{
    assert_true(kv_put(group->harness, "new", "2", LIMIT_NS));
    harness_run_for(group->harness, SIM_S / 2);
}

static inline void assert_repaired(struct group *group)
{
    harness_run_for(group->harness, 10 * SIM_S);
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        assert_true(kv_holds(group->harness, slot, "new", "2"));
        assert_int_equal(status_of(group, slot).attention, NODE_SOUND);
    }
    assert_true(kv_all_equal(group->harness));
}

static inline void assert_no_leader(struct group *group)
{
    assert_int_equal(harness_wait_leader(group->harness, 10 * SIM_S), -1);
}

#endif
