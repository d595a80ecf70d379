/* A leader that is resumed from a memory snapshot creates second entries with the same index and term. */
#include "base/log.h"
#include "raft/replica/storage/loss_marker.h"
#include "revert_group.h"

enum { LOST_COUNT = 4, VALUE_BYTES = 20 * 1024 /* so that each put is an entry of its own */ };

static void put_lost(struct group *group)
{
    put_new(group);
    assert_true(kv_put_many(group->harness, "lost", LOST_COUNT - 1, 10, LIMIT_NS));
}

/* The leader appends `count` entries while it reaches no peer, and then crashes. */
static void resume_and_fork(struct group *group, struct harness_image *image, uint32_t count)
{
    static char value[VALUE_BYTES];
    struct kv_ask puts[2 * LOST_COUNT];
    memset(value, 'x', sizeof(value) - 1);
    harness_connect(group->harness, group->leader, false);
    harness_resume(group->harness, image);
    uint64_t first = status_of(group, group->leader).raft.last.index;
    for (uint32_t i = 0; i < count; i++) {
        kv_ask_init(&puts[i]);
        kv_ask_put(group->harness, group->leader, "never", value, &puts[i]);
        harness_run_for(group->harness, 10 * SIM_MS);
    }
    harness_run_for(group->harness, 50 * SIM_MS);
    assert_int_equal(status_of(group, group->leader).raft.durable, first + count);
    crash(group, group->leader);
    for (uint32_t i = 0; i < count; i++) {
        kv_ask_deinit(&puts[i]);
    }
    harness_connect(group->harness, group->leader, true);
}

/* The seed is the number of forked entries, so the forked log is shorter, as long, or longer. */
static void test_restarted_leader_replaces_its_forked_entries(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= 2 * LOST_COUNT; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        put_lost(&group);
        crash(&group, group.leader);
        assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
        resume_and_fork(&group, image, seed);
        if (seed % 2 == 0) { /* so that all checksums come from the disks */
            crash(&group, group.follower);
            crash(&group, group.other);
            start(&group, group.follower);
            start(&group, group.other);
            assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
        }
        start(&group, group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* Only the leader and the follower had the writes, and no newer term exists. The leader has no
 * record of its term, as after a full disk. */
static void test_longer_forked_log_is_not_elected(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        crash(&group, group.other);
        put_lost(&group);
        crash(&group, group.leader);
        resume_and_fork(&group, image, 2 * LOST_COUNT);
        const struct vfs *disk = fake_vfs_vfs(harness_disk(group.harness, group.leader));
        assert_int_equal(disk->remove(disk->context, HARNESS_DIR "/" LOSS_MARKER_LED), 0);
        if (seed % 2 == 0) {
            crash(&group, group.follower);
        }
        harness_start_all(group.harness);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* The follower has restarted too, and its disk does not say that the only write is committed. */
static void test_former_leader_yields_to_an_entry_that_seems_uncommitted(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        crash(&group, group.other);
        assert_true(kv_put(group.harness, "new", "2", LIMIT_NS));
        crash(&group, group.leader);
        crash(&group, group.follower);
        resume_and_fork(&group, image, seed);
        harness_start_all(group.harness);
        const struct raft_status follower = status_of(&group, group.follower).raft;
        assert_true(follower.commit < follower.last.index);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* The leader still reaches the lagging replica, and commits with it. With an odd seed, that replica
 * leads by the time the follower returns. */
static void test_committed_fork_is_reported_and_its_writes_are_kept(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        harness_connect(group.harness, group.other, false);
        assert_true(kv_put(group.harness, "new", "2", LIMIT_NS));
        assert_true(kv_put_many(group.harness, "lost", LOST_COUNT - 1, 10, LIMIT_NS));
        crash(&group, group.leader);
        harness_connect(group.harness, group.follower, false);
        harness_connect(group.harness, group.other, true);
        harness_forget_entries(group.harness);
        harness_resume(group.harness, image);
        uint64_t term = status_of(&group, group.leader).raft.term;
        assert_true(kv_put_many(group.harness, "fork", 2 * LOST_COUNT, 10, LIMIT_NS));
        assert_int_equal(status_of(&group, group.leader).raft.term, term);
        if (seed % 2 == 1) {
            crash(&group, group.leader);
            start(&group, group.leader);
            assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
        }
        harness_heal(group.harness);
        harness_run_for(group.harness, 10 * SIM_S);
        assert_int_equal(status_of(&group, group.follower).attention, NODE_DIVERGED);
        assert_true(kv_holds(group.harness, group.follower, "new", "2"));
        end_group(&group);
    }
}

/* A greeting leaves between an append that replaces the last entry and the next poll. */
static void test_frame_never_has_the_checksum_of_another_entry(void **state)
{
    (void)state;
    struct group group = start_group(1);
    struct replica *replica = harness_replica(group.harness, group.leader);
    const struct raft_position previous = replica->status.last;
    struct kv_ask put;
    kv_ask_init(&put);
    harness_connect(group.harness, group.leader, false);
    kv_ask_put(group.harness, group.leader, "never", "1", &put);
    harness_run_for(group.harness, 50 * SIM_MS);
    assert_int_equal(replica->status.last.index, previous.index + 1);
    const struct raft_entry entry = {.position = {previous.index + 1, previous.term + 1},
                                     .kind = RAFT_ENTRY_NOOP};
    const struct raft_message append = {.kind = RAFT_MSG_APPEND,
                                        .from = group.follower + 1,
                                        .to = group.leader + 1,
                                        .term = entry.position.term,
                                        .position = previous,
                                        .entries = &entry,
                                        .entry_count = 1};
    raft_core_step(replica->core, &append);
    assert_int_not_equal(raft_core_checksum_at(replica->core, entry.position.index), 0);
    replica__sender_refresh(replica);
    assert_int_equal(replica->sender.last.term, previous.term);
    assert_int_equal(replica->sender.last_checksum, 0);
    end_group(&group);
    kv_ask_deinit(&put);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_restarted_leader_replaces_its_forked_entries),
        cmocka_unit_test(test_longer_forked_log_is_not_elected),
        cmocka_unit_test(test_former_leader_yields_to_an_entry_that_seems_uncommitted),
        cmocka_unit_test(test_committed_fork_is_reported_and_its_writes_are_kept),
        cmocka_unit_test(test_frame_never_has_the_checksum_of_another_entry),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
