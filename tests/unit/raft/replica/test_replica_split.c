/* A disk is reverted to a time when its replica was the group's only voter. */
#include "base/log.h"
#include "first_release_disk.h"
#include "proto/messages/messages.h"
#include "revert_group.h"

enum { FIRST = 0, GROWN_WRITES = 20 };

static void change_member(struct group *group, enum raft_change_kind kind, uint32_t slot)
{
    struct kv_ask ask;
    kv_ask_init(&ask);
    harness_change_member(group->harness, FIRST, kind, slot + 1, kv_ask_changed, &ask);
    assert_true(kv_ask_wait(group->harness, &ask, LIMIT_NS));
    assert_int_equal(ask.error, 0);
    kv_ask_deinit(&ask);
    harness_run_for(group->harness, 2 * SIM_S);
}

static struct harness *create_only_voter(uint64_t seed)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    options.member_count = 1;
    return harness_create(&options);
}

/* With an odd seed, the image knows the other replicas as learners. */
static struct group grow_group_in(struct harness *harness, uint64_t seed)
{
    struct group group = start_group_in(harness, seed);
    for (uint32_t slot = 1; slot < MEMBERS; slot++) {
        harness_set_waiting(group.harness, slot, true);
        start(&group, slot);
        change_member(&group, RAFT_ADD_LEARNER, slot);
    }
    if (seed % 2 == 1) {
        take_image(&group, FIRST);
    }
    change_member(&group, RAFT_PROMOTE, group.follower);
    change_member(&group, RAFT_PROMOTE, group.other);
    assert_true(kv_put_many(group.harness, "grown", GROWN_WRITES, 10, LIMIT_NS));
    put_new(&group);
    return group;
}

static struct group grow_group(uint64_t seed)
{
    return grow_group_in(create_only_voter(seed), seed);
}

/* The fork is shorter than the group's log, longer, or so long that it is compacted. */
static void revert_and_fork(struct group *group, uint64_t seed)
{
    static const uint32_t WRITES[] = {0, 1, 2 * GROWN_WRITES, 20 * GROWN_WRITES};
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        harness_connect(group->harness, slot, false);
    }
    revert(group, FIRST);
    harness_expect_split(group->harness, FIRST);
    harness_forget_entries(group->harness);
    start(group, FIRST);
    assert_int_equal(harness_wait_leader(group->harness, LIMIT_NS), FIRST);
    assert_true(kv_put_many(group->harness, "fork", WRITES[(seed / 2) % 4], 1000, LIMIT_NS));
    harness_forget_entries(group->harness);
}

/* The fork's newest membership then follows the group's, as if the peers had been removed. */
static void change_members_and_compact(struct group *group, uint64_t seed)
{
    change_member(group, seed % 2 == 1 ? RAFT_REMOVE : RAFT_ADD_LEARNER, group->follower);
    assert_true(kv_put_many(group->harness, "fork", 20 * GROWN_WRITES, 1000, LIMIT_NS));
    const struct raft_status status = status_of(group, FIRST).raft;
    assert_true(status.log_start.index > status.membership.position.index);
    harness_forget_entries(group->harness);
}

static void greet(struct group *group, uint32_t from, uint32_t to)
{
    struct buf frame = {0};
    replica_greeting(harness_replica(group->harness, from), to + 1, &frame);
    struct blob *bytes = blob_take_buf(&frame);
    assert_int_equal(replica_receive(harness_replica(group->harness, to), bytes), from + 1);
    blob_unref(bytes);
}

static void assert_others_serve(struct group *group)
{
    assert_true(kv_put(group->harness, "later", "3", LIMIT_NS));
    harness_run_for(group->harness, SIM_S);
    for (uint32_t slot = 1; slot < MEMBERS; slot++) {
        assert_true(kv_holds(group->harness, slot, "new", "2"));
        assert_true(kv_holds(group->harness, slot, "later", "3"));
        assert_int_equal(status_of(group, slot).attention, NODE_SOUND);
    }
}

static void assert_stays_down(struct group *group)
{
    harness_run_for(group->harness, 10 * SIM_S);
    assert_int_equal(status_of(group, FIRST).raft.state, RAFT_FOLLOWER);
    assert_int_equal(status_of(group, FIRST).attention, NODE_SPLIT);
}

static void test_former_only_voter_stops_until_its_disk_is_emptied(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 4ULL * SEEDS; seed++) {
        struct group group = grow_group(seed);
        revert_and_fork(&group, seed);
        harness_connect(group.harness, group.follower, true);
        harness_connect(group.harness, group.other, true);
        if (seed <= SEEDS) { /* the others elect a leader first */
            harness_run_for(group.harness, 10 * SIM_S);
        }
        harness_connect(group.harness, FIRST, true);
        assert_stays_down(&group);
        assert_others_serve(&group);

        crash(&group, FIRST);
        harness_connect(group.harness, FIRST, false);
        harness_forget_entries(group.harness);
        start(&group, FIRST);
        assert_stays_down(&group);

        crash(&group, FIRST);
        harness_wipe(group.harness, FIRST);
        harness_set_waiting(group.harness, FIRST, true);
        harness_connect(group.harness, FIRST, true);
        harness_forget_entries(group.harness);
        start(&group, FIRST);
        assert_repaired(&group);
        end_group(&group);
    }
}

static void test_commit_of_a_former_only_voter_blocks_no_election(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 2ULL * SEEDS; seed++) {
        struct group group = grow_group(seed);
        revert_and_fork(&group, seed);
        if (seed > SEEDS) {
            change_members_and_compact(&group, seed);
        }
        for (uint32_t slot = 1; slot < MEMBERS; slot++) {
            greet(&group, FIRST, slot);
            harness_connect(group.harness, slot, true);
        }
        crash(&group, FIRST);
        assert_others_serve(&group);
        end_group(&group);
    }
}

static void test_shrunk_group_serves_beside_its_removed_members(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = grow_group(seed);
        uint32_t kept = seed <= SEEDS / 2 ? FIRST : group.follower;
        change_member(&group, RAFT_REMOVE, group.other);
        change_member(&group, RAFT_REMOVE, group.follower - kept);
        assert_true(kv_put_many(group.harness, "alone", 20 * GROWN_WRITES, 1000, LIMIT_NS));
        crash(&group, kept);
        start(&group, kept);
        greet(&group, group.other, kept);
        greet(&group, group.follower - kept, kept);
        put_new(&group);
        assert_int_equal(status_of(&group, kept).attention, NODE_SOUND);
        end_group(&group);
    }
}

static void test_former_only_voter_does_not_stop_the_current_one(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 2ULL * SEEDS; seed++) {
        struct group group = grow_group(seed);
        change_member(&group, RAFT_REMOVE, group.other);
        change_member(&group, RAFT_REMOVE, FIRST);
        crash(&group, group.follower);
        revert_and_fork(&group, seed);
        if (seed > SEEDS) {
            change_members_and_compact(&group, seed);
        }
        start(&group, group.follower);
        harness_run_for(group.harness, SIM_S); /* its disk does not have its last commit index */
        greet(&group, FIRST, group.follower);
        greet(&group, group.follower, FIRST);
        assert_stays_down(&group);
        assert_int_equal(harness_wait_leader(group.harness, LIMIT_NS), group.follower);
        end_group(&group);
    }
}

static void assert_stops_when_connected(struct group *group)
{
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        harness_connect(group->harness, slot, true);
    }
    assert_stays_down(group);
    assert_others_serve(group);
}

/* A disk of 0.1.0 has no instance ID, so the group and the fork each draw one. */
static void test_image_that_draws_its_own_instance_id_stops(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct harness *harness = create_only_voter(seed);
        make_disk_of_first_release(harness, FIRST, 1);
        struct fake_vfs *image = fake_vfs_clone(harness_disk(harness, FIRST));
        struct group group = grow_group_in(harness, seed);
        fake_vfs_destroy(group.images[FIRST]);
        group.images[FIRST] = image;
        revert_and_fork(&group, seed);
        harness_run_for(harness, SIM_S);
        assert_int_not_equal(status_of(&group, FIRST).foundation, 0);
        assert_int_not_equal(status_of(&group, FIRST).foundation,
                             status_of(&group, group.other).foundation);
        assert_stops_when_connected(&group);
        end_group(&group);
    }
}

static void test_fork_with_a_compacted_membership_change_stops(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = grow_group(seed);
        revert_and_fork(&group, 4);
        change_members_and_compact(&group, seed);
        if (seed > SEEDS / 2) {
            crash(&group, FIRST);
            start(&group, FIRST);
            harness_run_for(group.harness, 10 * SIM_S);
            harness_forget_entries(group.harness);
        }
        assert_stops_when_connected(&group);
        end_group(&group);
    }
}

/* After their restart, the peers may not know that their newest membership is committed. */
static void revert_beside_restarted_peers(struct group *group, uint64_t seed)
{
    crash(group, group->follower);
    crash(group, group->other);
    revert_and_fork(group, seed);
    start(group, group->follower);
    start(group, group->other);
    assert_stops_when_connected(group);
}

static void test_image_of_a_replaced_disk_stops(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = grow_group(seed);
        crash(&group, FIRST);
        harness_wipe(group.harness, FIRST);
        harness_set_waiting(group.harness, FIRST, true);
        start(&group, FIRST);
        assert_repaired(&group);
        revert_beside_restarted_peers(&group, seed);
        end_group(&group);
    }
}

/* The peers hear the reverted leader before it hears them. */
static void test_peers_ignore_a_leader_that_skipped_their_membership(void **state)
{
    (void)state;
    struct group group = grow_group(1);
    revert_and_fork(&group, 7);
    struct buf bytes = {0};
    struct msg_frame frame;
    replica_greeting(harness_replica(group.harness, FIRST), group.other + 1, &bytes);
    assert_int_equal(msg_frame_decode(buf_view(&bytes), &frame), 0);
    struct raft_message snapshot = {
        .kind = RAFT_MSG_SNAPSHOT, .from = FIRST + 1, .term = frame.committed_term};
    assert_false(
        replica__loss_admits(harness_replica(group.harness, group.other), &frame, &snapshot));
    buf_deinit(&bytes);
    end_group(&group);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_former_only_voter_stops_until_its_disk_is_emptied),
        cmocka_unit_test(test_commit_of_a_former_only_voter_blocks_no_election),
        cmocka_unit_test(test_shrunk_group_serves_beside_its_removed_members),
        cmocka_unit_test(test_former_only_voter_does_not_stop_the_current_one),
        cmocka_unit_test(test_image_that_draws_its_own_instance_id_stops),
        cmocka_unit_test(test_fork_with_a_compacted_membership_change_stops),
        cmocka_unit_test(test_image_of_a_replaced_disk_stops),
        cmocka_unit_test(test_peers_ignore_a_leader_that_skipped_their_membership),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
