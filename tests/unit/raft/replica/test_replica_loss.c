/* Disks that are reverted to a snapshot, and replicas that lag. */
#include "base/log.h"
#include "first_release_disk.h"
#include "revert_group.h"

static void test_reverted_follower_catches_up_under_the_same_leader(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        uint64_t term = status_of(&group, group.leader).raft.term;
        if (seed > SEEDS / 2) { /* so that it needs a snapshot */
            assert_true(kv_put_many(group.harness, "k", 300, 1000, LIMIT_NS));
            harness_run_for(group.harness, 2 * SIM_S);
            assert_true(status_of(&group, group.leader).raft.log_start.index > 10);
        }
        put_new(&group);
        revert(&group, group.follower);
        start(&group, group.follower);
        assert_repaired(&group);
        assert_int_equal(status_of(&group, group.leader).raft.term, term);
        crash(&group, group.leader); /* it votes again, also after a restart */
        crash(&group, group.follower);
        start(&group, group.follower);
        assert_true(kv_put(group.harness, "last", "3", LIMIT_NS));
        end_group(&group);
    }
}

/* Only the leader and the reverted follower had the write, and the leader fails before the repair. */
static void test_reverted_follower_elects_no_leader_that_lacks_its_writes(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        crash(&group, group.other);
        put_new(&group);
        revert(&group, group.follower);
        harness_run_for(group.harness, 2 * SIM_S);
        harness_cut(group.harness, group.follower, group.leader, true);
        start(&group, group.follower);
        harness_run_for(group.harness, 2 * SIM_S);
        assert_int_equal(status_of(&group, group.follower).attention, NODE_LOST_ENTRIES);
        crash(&group, group.leader);
        crash(&group, group.follower); /* now only its disk knows of the loss */
        harness_heal(group.harness);
        start(&group, group.follower);
        start(&group, group.other);
        assert_no_leader(&group);
        start(&group, group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

static void test_reverted_leader_is_detected_by_a_follower(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        crash(&group, group.other);
        put_new(&group);
        revert(&group, group.leader);
        harness_cut(group.harness, group.leader, group.follower, true);
        start(&group, group.leader);
        harness_run_for(group.harness, 2 * SIM_S);
        assert_int_equal(status_of(&group, group.leader).attention, NODE_LOST_ENTRIES);
        harness_heal(group.harness);
        assert_no_leader(&group);
        start(&group, group.other);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* The intact replica cannot campaign at first, so the other two would elect each other. With an odd
 * seed it has restarted, and knows only its own log. */
static void test_reverted_majority_follows_the_intact_replica(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        put_new(&group);
        assert_true(kv_put(group.harness, "commit hint", "3", LIMIT_NS));
        revert(&group, group.follower);
        revert(&group, group.other);
        harness_run_for(group.harness, 2 * SIM_S);
        if (seed % 2 == 1) {
            crash(&group, group.leader);
            start(&group, group.leader);
        }
        harness_cut(group.harness, group.follower, group.leader, true);
        harness_cut(group.harness, group.other, group.leader, true);
        start(&group, group.follower);
        start(&group, group.other);
        harness_cut(group.harness, group.follower, group.other, true);
        harness_run_for(group.harness, 2 * SIM_S);
        harness_cut(group.harness, group.follower, group.other, false);
        assert_no_leader(&group);
        harness_heal(group.harness);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* Only the leader and the follower store the write, and the follower is reverted. The leader is down
 * too, and its disk does not say that the write is committed. */
static struct group start_group_with_one_copy(uint64_t seed)
{
    struct group group = start_group(seed);
    crash(&group, group.other);
    put_new(&group);
    crash(&group, group.leader);
    revert(&group, group.follower);
    return group;
}

/* The network reports no failed sends, as when a connection is still being made. */
static void silence_losses(struct group *group)
{
    struct harness_net net = harness_net_reliable();
    net.report_losses = false;
    harness_set_net(group->harness, &net);
}

static void test_restarted_group_elects_the_longest_log(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= 2 * SEEDS; seed++) {
        struct group group = start_group_with_one_copy(seed);
        harness_start_all(group.harness);
        assert_int_equal(harness_wait_leader(group.harness, 3 * SIM_S / 2), group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* With an odd seed, the stale replica has known a leader, so only the reverted one waits. */
static void test_restarted_replica_waits_for_a_slow_connection(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        silence_losses(&group);
        harness_connect(group.harness, group.other, false);
        put_new(&group);
        crash(&group, group.leader);
        revert(&group, group.follower);
        if (seed % 2 == 0) {
            crash(&group, group.other);
        }
        harness_connect(group.harness, group.other, true);
        harness_connect(group.harness, group.leader, false);
        harness_start_all(group.harness);
        assert_int_equal(harness_wait_leader(group.harness, 2 * SIM_S), -1);
        harness_heal(group.harness);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* Connections to the intact replica fail until it starts, between 0.5 and 2.25 seconds late. */
static void test_restarted_replica_waits_for_a_voter_that_starts_late(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group_with_one_copy(seed);
        start(&group, group.follower);
        start(&group, group.other);
        assert_int_equal(harness_wait_leader(group.harness, (seed + 1) * SIM_S / 4), -1);
        start(&group, group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* The intact replica reports its log, and then stalls for most of the wait. */
static void test_restarted_replica_waits_for_a_better_log_that_falls_silent(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group_with_one_copy(seed);
        harness_start_all(group.harness);
        harness_run_for(group.harness, 100 * SIM_MS);
        harness_connect(group.harness, group.leader, false);
        assert_int_equal(harness_wait_leader(group.harness, 2 * SIM_S), -1);
        harness_heal(group.harness);
        assert_repaired(&group);
        end_group(&group);
    }
}

static void test_longest_log_that_cannot_win_delays_the_election_briefly(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group_with_one_copy(seed);
        harness_forget_entries(group.harness);
        harness_cut(group.harness, group.follower, group.leader, true);
        harness_cut(group.harness, group.other, group.leader, true);
        harness_start_all(group.harness);
        assert_int_equal(harness_wait_leader(group.harness, 2 * SIM_S), -1);
        assert_int_not_equal(harness_wait_leader(group.harness, 3 * SIM_S), -1);
        end_group(&group);
    }
}

static void test_wait_for_an_absent_voter_is_bounded(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        bool is_refused = seed % 2 == 0;
        if (!is_refused) {
            silence_losses(&group);
        }
        for (uint32_t slot = 0; slot < MEMBERS; slot++) {
            crash(&group, slot);
        }
        start(&group, group.follower);
        start(&group, group.other);
        assert_int_not_equal(harness_wait_leader(group.harness, 5 * SIM_S), -1);
        end_group(&group);
    }
}

/* The restarted follower never hears the third voter. The leader is cut off until it steps down. */
static void test_replica_that_has_known_a_leader_does_not_wait(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        silence_losses(&group);
        crash(&group, group.other);
        crash(&group, group.follower);
        start(&group, group.follower);
        put_new(&group);
        harness_connect(group.harness, group.leader, false);
        harness_run_for(group.harness, 4 * SIM_S / 5);
        assert_int_equal(harness_leader(group.harness), -1);
        harness_heal(group.harness);
        assert_int_not_equal(harness_wait_leader(group.harness, SIM_S), -1);
        end_group(&group);
    }
}

/* The image has uncommitted entries at indexes that the replica later acknowledged for others. */
static void test_reverted_replica_applies_no_overwritten_entry(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct kv_ask puts[4];
        harness_connect(group.harness, group.leader, false);
        for (size_t i = 0; i < 4; i++) {
            static char large[20 * 1024]; /* so that each is an entry of its own */
            memset(large, 'x', sizeof(large) - 1);
            kv_ask_init(&puts[i]);
            kv_ask_put(group.harness, group.leader, "never", large, &puts[i]);
            harness_run_for(group.harness, 10 * SIM_MS);
        }
        harness_run_for(group.harness, 3 * SIM_S);
        take_image(&group, group.leader);
        put_new(&group);
        harness_connect(group.harness, group.leader, true);
        assert_repaired(&group);
        revert(&group, group.leader);
        start(&group, group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

static void test_replica_keeps_writes_that_a_reverted_majority_has_lost(void **state)
{
    (void)state;
    struct group group = start_group(1);
    put_new(&group);
    harness_connect(group.harness, group.leader, false);
    harness_forget_entries(group.harness);
    revert(&group, group.follower);
    revert(&group, group.other);
    harness_run_for(group.harness, 2 * SIM_S);
    start(&group, group.follower);
    start(&group, group.other);
    assert_true(kv_put_many(group.harness, "k", 5, 10, LIMIT_NS));
    harness_connect(group.harness, group.leader, true);
    assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
    harness_run_for(group.harness, 10 * SIM_S);
    assert_int_equal(status_of(&group, group.leader).attention, NODE_DIVERGED);
    assert_true(kv_holds(group.harness, group.leader, "new", "2"));
    assert_false(kv_holds(group.harness, group.leader, "later", "3"));
    end_group(&group);
}

static bool has_lost_entries(struct harness *harness, void *context)
{
    struct node_status status;
    replica_status(harness_replica(harness, *(const uint32_t *)context), &status);
    return status.attention == NODE_LOST_ENTRIES;
}

/* Only the leader and the follower had the write. The leader fails before the repair. */
static void test_follower_reverted_with_its_memory_stops_voting_and_catches_up(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.follower, seed);
        harness_connect(group.harness, group.other, false);
        put_new(&group);
        crash(&group, group.follower);
        harness_cut(group.harness, group.follower, group.leader, true);
        harness_resume(group.harness, image);
        assert_true(harness_run_until(group.harness, has_lost_entries, &group.follower, SIM_S));
        crash(&group, group.leader);
        harness_heal(group.harness);
        assert_no_leader(&group);
        start(&group, group.leader);
        assert_repaired(&group);
        crash(&group, group.leader);
        assert_true(kv_put(group.harness, "last", "3", LIMIT_NS));
        end_group(&group);
    }
}

static bool follower_has_acknowledged_all(struct harness *harness, void *context)
{
    const struct group *group = context;
    const struct node_status leader = status_of(group, group->leader);
    (void)harness;
    for (size_t i = 0; i < leader.progress_count; i++) {
        if (leader.progress[i].id == group->follower + 1) {
            return leader.progress[i].match == leader.raft.last.index &&
                   status_of(group, group->follower).raft.last.index == leader.raft.last.index;
        }
    }
    return false;
}

/* Both runs continue from the same state of the random number generator. */
static void test_follower_reverted_again_during_its_repair_catches_up(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *first = take_image_with_memory(&group, group.follower, seed);
        struct harness_image *second = take_image_with_memory(&group, group.follower, seed);
        put_new(&group);
        crash(&group, group.follower);
        harness_resume(group.harness, first);
        assert_true(harness_run_until(group.harness, follower_has_acknowledged_all, &group, SIM_S));
        crash(&group, group.follower);
        harness_resume(group.harness, second);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* Before it hears a peer, the leader appends another write at the index and term of the lost one.
 * In half of the seeds, the others have elected a new leader by then. */
static void test_leader_reverted_with_its_memory_discards_what_it_appends(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        put_new(&group);
        crash(&group, group.leader);
        harness_run_for(group.harness, seed > SEEDS / 2 ? 2 * SIM_S : 0);
        harness_connect(group.harness, group.leader, false);
        harness_resume(group.harness, image);
        struct kv_ask put;
        kv_ask_init(&put);
        kv_ask_put(group.harness, group.leader, "never", "3", &put);
        harness_run_for(group.harness, 20 * SIM_MS);
        harness_heal(group.harness);
        assert_true(kv_ask_wait(group.harness, &put, LIMIT_NS));
        assert_int_equal(put.error, ERR_LEADER_LOST);
        kv_ask_deinit(&put);
        assert_repaired(&group);
        assert_false(kv_holds(group.harness, group.leader, "never", "3"));
        end_group(&group);
    }
}

static bool follower_is_ahead_of_the_commit(struct harness *harness, void *context)
{
    const struct group *group = context;
    (void)harness;
    return status_of(group, group->follower).raft.last.index >
           status_of(group, group->leader).raft.commit;
}

/* The third voter stays down, so a leader that took itself for reverted would block the group. */
static void test_abandoned_entries_are_not_lost_entries(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        crash(&group, group.other);
        struct kv_ask put;
        kv_ask_init(&put);
        kv_ask_put(group.harness, group.leader, "new", "2", &put);
        assert_true(
            harness_run_until(group.harness, follower_is_ahead_of_the_commit, &group, SIM_S));
        assert_true(replica_abandon_term(harness_replica(group.harness, group.leader)));
        assert_true(kv_ask_wait(group.harness, &put, LIMIT_NS));
        assert_int_equal(put.error, ERR_LEADER_LOST);
        kv_ask_deinit(&put);
        assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
        end_group(&group);
    }
}

/* The leader is reverted before it tells the follower that the write is committed. */
static void test_leader_reverted_with_its_memory_notices_an_unannounced_commit(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.leader, seed);
        harness_connect(group.harness, group.other, false);
        assert_true(kv_put(group.harness, "new", "2", LIMIT_NS));
        crash(&group, group.leader);
        const struct raft_status follower = status_of(&group, group.follower).raft;
        assert_true(follower.commit < follower.last.index);
        harness_resume(group.harness, image);
        if (seed % 2 == 0) { /* as when it finds its connections gone */
            assert_false(replica_abandon_term(harness_replica(group.harness, group.leader)));
        }
        harness_run_for(group.harness, 150 * SIM_MS);
        harness_heal(group.harness);
        assert_true(kv_put(group.harness, "later", "3", LIMIT_NS));
        assert_repaired(&group);
        end_group(&group);
    }
}

/* The intact replica has restarted, and the lagging one was cut off. With an odd seed, the intact
 * replica starts a second after the other two meet. */
static void test_follower_reverted_with_its_memory_is_outvoted_after_a_partition(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        struct harness_image *image = take_image_with_memory(&group, group.follower, seed);
        harness_connect(group.harness, group.other, false);
        put_new(&group);
        crash(&group, group.leader);
        crash(&group, group.follower);
        harness_run_for(group.harness, 5 * SIM_S);
        harness_heal(group.harness);
        harness_resume(group.harness, image);
        harness_run_for(group.harness, seed % 2 * SIM_S);
        start(&group, group.leader);
        assert_repaired(&group);
        end_group(&group);
    }
}

static void test_wait_after_a_partition_is_bounded(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group(seed);
        harness_connect(group.harness, group.other, false);
        put_new(&group);
        crash(&group, group.leader);
        harness_run_for(group.harness, 5 * SIM_S);
        harness_heal(group.harness);
        assert_int_equal(harness_wait_leader(group.harness, 5 * SIM_S), group.follower);
        end_group(&group);
    }
}

/* The intact replica has restarted, so it knows only its own log, and it avoids leadership. */
static void test_stalled_replica_campaigns_before_the_wait_ends(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct group group = start_group_with_one_copy(seed);
        harness_start_all(group.harness);
        raft_core_avoid_leadership(harness_replica(group.harness, group.leader)->core, true);
        assert_repaired(&group);
        end_group(&group);
    }
}

/* Writes for ten seconds, and returns how often in 100 looks the follower was behind. */
static uint32_t count_behind(struct group *group, uint64_t sync_ns)
{
    uint32_t count = 0;
    harness_set_latency(group->harness, group->follower, REPLICA_PERSIST,
                        (struct harness_latency){sync_ns, sync_ns});
    for (uint32_t i = 0; i < 100; i++) {
        assert_true(kv_put(group->harness, "new", "2", LIMIT_NS));
        harness_run_for(group->harness, 100 * SIM_MS);
        count += status_of(group, group->follower).attention == NODE_BEHIND;
    }
    return count;
}

static void test_lagging_follower_is_reported_steadily(void **state)
{
    (void)state;
    struct group group = start_group(1);
    assert_int_equal(count_behind(&group, SIM_S), 0);
    assert_true(count_behind(&group, 7 * SIM_S) > 0);
    assert_int_equal(count_behind(&group, 7 * SIM_S), 100);
    assert_int_equal(count_behind(&group, 7 * SIM_S), 100);
    (void)count_behind(&group, SIM_MS);
    assert_repaired(&group);
    end_group(&group);
}

static void test_image_without_an_instance_id_catches_up(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct harness_options options = harness_options_default(seed);
        options.machine = kv_machine_for_harness();
        struct harness *harness = harness_create(&options);
        struct fake_vfs *images[MEMBERS];
        for (uint32_t slot = 0; slot < MEMBERS; slot++) {
            make_disk_of_first_release(harness, slot, MEMBERS);
            images[slot] = fake_vfs_clone(harness_disk(harness, slot));
        }
        struct group group = start_group_in(harness, seed);
        destroy_images(&group);
        memcpy(group.images, images, sizeof(images));
        assert_int_not_equal(status_of(&group, group.other).raft.membership.foundation, 0);
        put_new(&group);
        revert(&group, group.follower);
        start(&group, group.follower);
        assert_repaired(&group);
        end_group(&group);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_reverted_follower_catches_up_under_the_same_leader),
        cmocka_unit_test(test_reverted_follower_elects_no_leader_that_lacks_its_writes),
        cmocka_unit_test(test_reverted_leader_is_detected_by_a_follower),
        cmocka_unit_test(test_reverted_majority_follows_the_intact_replica),
        cmocka_unit_test(test_restarted_group_elects_the_longest_log),
        cmocka_unit_test(test_restarted_replica_waits_for_a_slow_connection),
        cmocka_unit_test(test_restarted_replica_waits_for_a_voter_that_starts_late),
        cmocka_unit_test(test_restarted_replica_waits_for_a_better_log_that_falls_silent),
        cmocka_unit_test(test_longest_log_that_cannot_win_delays_the_election_briefly),
        cmocka_unit_test(test_wait_for_an_absent_voter_is_bounded),
        cmocka_unit_test(test_replica_that_has_known_a_leader_does_not_wait),
        cmocka_unit_test(test_reverted_replica_applies_no_overwritten_entry),
        cmocka_unit_test(test_replica_keeps_writes_that_a_reverted_majority_has_lost),
        cmocka_unit_test(test_follower_reverted_with_its_memory_stops_voting_and_catches_up),
        cmocka_unit_test(test_follower_reverted_again_during_its_repair_catches_up),
        cmocka_unit_test(test_leader_reverted_with_its_memory_discards_what_it_appends),
        cmocka_unit_test(test_abandoned_entries_are_not_lost_entries),
        cmocka_unit_test(test_leader_reverted_with_its_memory_notices_an_unannounced_commit),
        cmocka_unit_test(test_follower_reverted_with_its_memory_is_outvoted_after_a_partition),
        cmocka_unit_test(test_wait_after_a_partition_is_bounded),
        cmocka_unit_test(test_stalled_replica_campaigns_before_the_wait_ends),
        cmocka_unit_test(test_lagging_follower_is_reported_steadily),
        cmocka_unit_test(test_image_without_an_instance_id_catches_up),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
