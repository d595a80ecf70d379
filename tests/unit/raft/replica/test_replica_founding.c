/* How replicas come to belong to a group, and come back to it with an empty disk: a group is founded once,
 * by all of its first members, and nobody who has forgotten something counts for it. */
#include "base/log.h"
#include "first_release_disk.h"
#include "support/node/kv_ask.h"
#include "raft/replica/storage/damage.h"
#include "raft/replica/storage/identity.h"
#include "server/recover_command.h"
#include "raft/wal/wal.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#define LIMIT_NS (20 * SIM_S)

static struct harness_options options_with_kv(uint64_t seed)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    return options;
}

static struct harness *group_of_three(uint64_t seed)
{
    struct harness_options options = options_with_kv(seed);
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    return harness;
}

static struct node_status status_of(struct harness *harness, uint32_t slot)
{
    struct node_status status;
    assert_true(harness_is_up(harness, slot));
    replica_status(harness_replica(harness, slot), &status);
    return status;
}

static uint32_t leader_of(struct harness *harness)
{
    int leader = harness_wait_leader(harness, LIMIT_NS);
    assert_true(leader >= 0);
    return (uint32_t)leader;
}

static void come_back_empty(struct harness *harness, uint32_t slot)
{
    harness_crash(harness, slot, FAKE_CRASH_KEEP);
    harness_wipe(harness, slot);
    assert_int_equal(harness_start(harness, slot), 0);
}

static bool all_are_sound_voters(struct harness *harness, void *context)
{
    (void)context;
    for (uint32_t slot = 0; slot < 3; slot++) {
        struct node_status status = status_of(harness, slot);
        if (status.attention != NODE_SOUND || status.role == NODE_LEARNER ||
            raft_membership_voter_count(&status.raft.membership) != 3) {
            return false;
        }
    }
    return true;
}

static void assert_one_foundation(struct harness *harness, uint64_t foundation)
{
    for (uint32_t slot = 0; slot < 3; slot++) {
        assert_int_equal(status_of(harness, slot).foundation, foundation);
    }
}

/* ---- the first start ------------------------------------------------------------------------- */

static void test_founding_waits_for_every_first_member(void **state)
{
    (void)state;
    struct harness_options options = options_with_kv(1);
    struct harness *harness = harness_create(&options);
    assert_int_equal(harness_start(harness, 0), 0);
    assert_int_equal(harness_start(harness, 2), 0);
    assert_int_equal(harness_wait_leader(harness, 10 * SIM_S), -1);
    for (uint32_t slot = 0; slot < 3; slot += 2) {
        struct node_status status = status_of(harness, slot);
        assert_int_equal(status.attention, NODE_SEEKS_FIRST_MEMBER);
        assert_int_equal(status.attention_peer, 2);
        assert_int_equal(status.foundation, 0);
        assert_int_equal(status.raft.term, 0);
    }
    assert_int_equal(harness_start(harness, 1), 0);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_int_not_equal(status_of(harness, 0).foundation, 0);
    assert_one_foundation(harness, status_of(harness, 0).foundation);
    assert_int_equal(status_of(harness, 0).raft.membership.level, NODE_LEVEL_NEWEST);
    harness_destroy(harness);
}

/* Founding may be cut short at any step of the disk of the one who does it. */
static void test_founding_crash_at_every_step_ends_in_one_group(void **state)
{
    (void)state;
    size_t crashed = 0;
    for (uint64_t step = 1; step < 40; step++) {
        struct harness_options options = options_with_kv(100 + step);
        struct harness *harness = harness_create(&options);
        fake_vfs_halt_at(harness_disk(harness, 0), step);
        crashed += harness_start(harness, 0) == 0 ? 0 : 1;
        harness_start_all(harness);
        harness_run_for(harness, 2 * SIM_S);
        crashed += harness_is_up(harness, 0) ? 0 : 1;
        harness_start_all(harness);
        assert_true(kv_put(harness, "a", "1", LIMIT_NS));
        assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
        assert_one_foundation(harness, status_of(harness, 0).foundation);
        harness_destroy(harness);
    }
    assert_true(crashed > 5);
}

struct guard {
    int answer;
    uint32_t asked;
};

static int guard_answer(void *context)
{
    struct guard *guard = context;
    guard->asked++;
    return guard->answer;
}

static void test_founding_asks_who_would_know(void **state)
{
    (void)state;
    struct guard guard = {.answer = ERR_UNAVAILABLE};
    struct harness_options options = options_with_kv(2);
    options.replica.may_found = guard_answer;
    options.replica.may_found_context = &guard;
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    assert_int_equal(harness_wait_leader(harness, 5 * SIM_S), -1);
    assert_true(guard.asked > 0);
    assert_int_equal(status_of(harness, 0).attention, NODE_ASKS_WHO_KNOWS);
    guard.answer = ERR_EXISTS;
    assert_int_equal(harness_wait_leader(harness, 5 * SIM_S), -1);
    assert_int_equal(status_of(harness, 0).attention, NODE_KNOWN_ELSEWHERE);
    guard.answer = 0;
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    harness_destroy(harness);
}

/* ---- coming back empty ----------------------------------------------------------------------- */

static void test_founding_two_emptied_of_three_found_no_other_group(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(3);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_wait_applied(harness, 2, LIMIT_NS));
    uint64_t foundation = status_of(harness, 2).foundation;
    for (uint32_t slot = 0; slot < 3; slot++) {
        harness_crash(harness, slot, FAKE_CRASH_KEEP);
    }
    harness_wipe(harness, 0);
    harness_wipe(harness, 1);
    harness_run_for(harness, SIM_S); /* what was still on its way has arrived nowhere */
    /* Without the third they cannot know that there is a group: they wait for it. */
    assert_int_equal(harness_start(harness, 0), 0);
    assert_int_equal(harness_start(harness, 1), 0);
    assert_int_equal(harness_wait_leader(harness, 10 * SIM_S), -1);
    assert_int_equal(status_of(harness, 0).attention, NODE_SEEKS_FIRST_MEMBER);
    assert_int_equal(harness_start(harness, 2), 0);
    assert_int_equal(harness_wait_leader(harness, 20 * SIM_S), -1);
    assert_int_equal(status_of(harness, 0).attention, NODE_HAS_NOTHING);
    assert_int_equal(status_of(harness, 0).attention_peer, 3);
    assert_int_equal(status_of(harness, 0).raft.term, 0);
    assert_int_equal(status_of(harness, 2).foundation, foundation);
    assert_true(status_of(harness, 2).raft.last.index >= 2); /* what was acknowledged is there */
    harness_destroy(harness);
}

/* Two disks are lost, and the data of the third was put aside as damaged: it is all there is left. */
static void test_founding_needs_nobody_whose_data_lies_aside(void **state)
{
    (void)state;
    for (uint32_t damaged = 0; damaged < 3; damaged++) {
        struct harness *harness = group_of_three(20 + damaged);
        assert_true(kv_put(harness, "a", "1", LIMIT_NS));
        assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
        for (uint32_t slot = 0; slot < 3; slot++) {
            harness_crash(harness, slot, FAKE_CRASH_KEEP);
            if (slot != damaged) {
                harness_wipe(harness, slot);
            }
        }
        const struct vfs *vfs = fake_vfs_vfs(harness_disk(harness, damaged));
        assert_int_equal(damage_note(vfs, HARNESS_DIR, "a bit"), 0);
        assert_int_equal(damage_set_aside(vfs, HARNESS_DIR), 0);
        harness_start_all(harness);
        assert_int_equal(harness_wait_leader(harness, 20 * SIM_S), -1);
        assert_int_equal(status_of(harness, damaged).attention, NODE_LIES_ASIDE);
        assert_int_equal(status_of(harness, (damaged + 1) % 3).attention, NODE_HAS_NOTHING);
        assert_int_equal(status_of(harness, (damaged + 1) % 3).attention_peer, damaged + 1);
        harness_destroy(harness);
    }
}

/* One of three is given its data again, as ever. */
static void test_founding_damaged_one_is_taken_back(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(23);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    harness_crash(harness, 1, FAKE_CRASH_KEEP);
    const struct vfs *vfs = fake_vfs_vfs(harness_disk(harness, 1));
    assert_int_equal(damage_note(vfs, HARNESS_DIR, "a bit"), 0);
    assert_int_equal(damage_set_aside(vfs, HARNESS_DIR), 0);
    assert_int_equal(harness_start(harness, 1), 0);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_true(kv_holds(harness, 1, "a", "1"));
    harness_destroy(harness);
}

/* Every disk of the group is replaced, one after the other, each when the one before votes again. */
static void test_founding_emptied_one_by_one_loses_nothing(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < 10; seed++) {
        struct harness *harness = group_of_three(200 + seed);
        assert_true(kv_put(harness, "a", "1", LIMIT_NS));
        assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
        uint64_t foundation = status_of(harness, 0).foundation;
        for (uint32_t slot = 0; slot < 3; slot++) {
            come_back_empty(harness, slot);
            assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
            assert_true(kv_holds(harness, slot, "a", "1"));
            assert_true(kv_put(harness, "b", "2", LIMIT_NS));
        }
        assert_one_foundation(harness, foundation);
        harness_destroy(harness);
    }
}

/* One that came back empty does not count before it has caught up. */
static void test_founding_emptied_one_does_not_vote(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(4);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    uint32_t leader = leader_of(harness);
    uint32_t emptied = (leader + 1) % 3;
    harness_crash(harness, (leader + 2) % 3, FAKE_CRASH_KEEP);
    come_back_empty(harness, emptied);
    assert_false(kv_put(harness, "b", "2", 10 * SIM_S));
    assert_int_equal(status_of(harness, emptied).attention, NODE_HAS_NOTHING);
    assert_int_equal(status_of(harness, emptied).raft.last.index, 0);
    harness_start_all(harness);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    harness_destroy(harness);
}

/* The former disk turns up again when the one that took its place is gone, too: it counts for nothing before it
 * has what it missed. */
static void test_founding_former_disk_is_taken_back_as_a_learner(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(5);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    uint32_t slot = (leader_of(harness) + 1) % 3;
    harness_crash(harness, slot, FAKE_CRASH_KEEP);
    struct fake_vfs *former = fake_vfs_clone(harness_disk(harness, slot));
    harness_wipe(harness, slot);
    assert_int_equal(harness_start(harness, slot), 0);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    harness_crash(harness, slot, FAKE_CRASH_KEEP);
    harness_swap_disk(harness, slot, former);
    assert_int_equal(harness_start(harness, slot), 0);
    harness_crash(harness, (slot + 1) % 3, FAKE_CRASH_KEEP);
    assert_false(kv_put(harness, "c", "3", 5 * SIM_S));
    harness_start_all(harness);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_true(kv_holds(harness, slot, "b", "2"));
    harness_destroy(harness);
}

static void ignore_change(void *context, int error)
{
    (void)context;
    (void)error;
}

static bool leads(struct harness *harness, void *context)
{
    return harness_leader(harness) == (int)*(const uint32_t *)context;
}

static bool is_sound(struct harness *harness, void *context)
{
    struct node_status status = status_of(harness, *(const uint32_t *)context);
    return status.attention == NODE_SOUND && status.raft.leader != 0 &&
           kv_holds(harness, *(const uint32_t *)context, "b", "2");
}

/* Who was away when a disk was replaced knows the member on its former one, and hears of the new one from that very
 * member when it leads. */
static void test_founding_one_that_was_away_follows_a_leader_on_a_new_disk(void **state)
{
    (void)state;
    enum { AWAY = 0, EMPTIED = 1 };
    uint32_t away = AWAY;
    uint32_t emptied = EMPTIED;
    struct harness_options options = options_with_kv(9);
    options.slot_count = options.member_count = 5;
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    harness_run_for(harness, SIM_S);
    harness_crash(harness, AWAY, FAKE_CRASH_KEEP);
    come_back_empty(harness, EMPTIED);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    assert_true(harness_run_until(harness, is_sound, &emptied, LIMIT_NS));
    harness_transfer(harness, leader_of(harness), EMPTIED + 1, ignore_change, NULL);
    assert_true(harness_run_until(harness, leads, &emptied, LIMIT_NS));
    assert_int_equal(harness_start(harness, AWAY), 0);
    assert_true(harness_run_until(harness, is_sound, &away, LIMIT_NS));
    assert_int_equal(harness_leader(harness), EMPTIED);
    harness_destroy(harness);
}

static bool has_two_voters(struct harness *harness, void *context)
{
    struct node_status status = status_of(harness, *(const uint32_t *)context);
    return raft_membership_voter_count(&status.raft.membership) == 2;
}

/* A leader dies after it took an empty disk for member 3 and before anybody else heard of that. Then the disk that had
 * not been mounted is there, and its replica leads. */
static void test_founding_replacement_that_nobody_heard_of_is_rolled_back(void **state)
{
    (void)state;
    uint32_t old = 0;
    uint32_t member = 2;
    struct harness *harness = group_of_three(11);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    if (leader_of(harness) != old) {
        harness_transfer(harness, leader_of(harness), old + 1, ignore_change, NULL);
        assert_true(harness_run_until(harness, leads, &old, LIMIT_NS));
    }
    harness_crash(harness, member, FAKE_CRASH_KEEP);
    struct fake_vfs *mounted_late = fake_vfs_clone(harness_disk(harness, member));
    harness_wipe(harness, member);
    assert_int_equal(harness_start(harness, member), 0);
    assert_true(harness_run_until(harness, has_two_voters, &old, LIMIT_NS));
    harness_connect(harness, old, false);
    harness_run_for(harness, 20 * SIM_MS);
    harness_crash(harness, old, FAKE_CRASH_KEEP);
    assert_false(has_two_voters(harness, &(uint32_t){1}));
    harness_crash(harness, member, FAKE_CRASH_KEEP);
    harness_swap_disk(harness, member, mounted_late);
    assert_int_equal(harness_start(harness, member), 0);
    harness_connect(harness, old, true);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    if (leader_of(harness) != member) {
        harness_transfer(harness, leader_of(harness), member + 1, ignore_change, NULL);
        assert_true(harness_run_until(harness, leads, &member, LIMIT_NS));
    }
    assert_int_equal(harness_start(harness, old), 0);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_true(harness_run_until(harness, is_sound, &old, LIMIT_NS));
    harness_destroy(harness);
}

static bool has_something(struct harness *harness, void *context)
{
    return status_of(harness, *(const uint32_t *)context).raft.last.index > 0;
}

/* Who is given the data anew reads in the oldest part of it that it votes. It has forgotten what it promised on the
 * disk that is meant there, so it neither votes nor stands for election before it has read that it is another. */
static void test_founding_emptied_one_with_half_of_the_data_does_not_vote(void **state)
{
    (void)state;
    enum { LAGS = 0, EMPTIED = 1, LEADS = 2 };
    uint32_t emptied = EMPTIED;
    uint32_t leader = LEADS;
    struct harness_options options = options_with_kv(10);
    options.slot_count = 4;
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    if (leader_of(harness) != LEADS) {
        harness_transfer(harness, leader_of(harness), LEADS + 1, ignore_change, NULL);
        assert_true(harness_run_until(harness, leads, &leader, LIMIT_NS));
    }
    harness_crash(harness, LAGS, FAKE_CRASH_KEEP);
    struct kv_ask change = {0};
    harness_change_member(harness, LEADS, RAFT_ADD_LEARNER, 4, kv_ask_changed, &change);
    assert_true(kv_ask_wait(harness, &change, LIMIT_NS));
    assert_int_equal(change.error, 0);
    assert_true(kv_put_many(harness, "much", 400, 2000, 60 * SIM_S));
    /* It is there, and its disk is slow: for long it has nothing of what it missed. */
    harness_set_latency(harness, LAGS, REPLICA_PERSIST,
                        (struct harness_latency){100 * SIM_MS, 200 * SIM_MS});
    assert_int_equal(harness_start(harness, LAGS), 0);
    harness_run_for(harness, SIM_S);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    come_back_empty(harness, EMPTIED);
    assert_true(harness_run_until(harness, has_something, &emptied, LIMIT_NS));
    harness_crash(harness, LEADS, FAKE_CRASH_KEEP);
    assert_false(kv_holds(harness, LAGS, "b", "2"));
    assert_false(kv_holds(harness, EMPTIED, "b", "2"));
    assert_int_equal(harness_wait_leader(harness, 20 * SIM_S), -1);
    assert_int_equal(harness_start(harness, LEADS), 0);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, 60 * SIM_S));
    for (uint32_t slot = 0; slot < 3; slot++) {
        assert_true(kv_holds(harness, slot, "b", "2"));
    }
    harness_destroy(harness);
}

/* ---- what is left of a lost group ------------------------------------------------------------ */

static void test_founding_survivor_is_made_into_a_group(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(8);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    uint64_t former = status_of(harness, 2).foundation;
    for (uint32_t slot = 0; slot < 3; slot++) {
        harness_crash(harness, slot, FAKE_CRASH_KEEP);
    }
    struct fake_vfs *obsolete = fake_vfs_clone(harness_disk(harness, 1));
    harness_wipe(harness, 0);
    harness_wipe(harness, 1);
    char why[512] = "";
    const struct vfs *vfs = fake_vfs_vfs(harness_disk(harness, 2));
    struct recover_survey survey;
    assert_int_equal(recover_survey(vfs, HARNESS_DIR, &survey, why, sizeof(why)), 0);
    assert_int_equal(survey.foundation, former);
    assert_int_equal(survey.members.count, 3);
    assert_int_equal(recover_force(vfs, HARNESS_DIR, 1, BYTES_EMPTY, why, sizeof(why)), 0);
    assert_int_equal(harness_start(harness, 2), 0);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    assert_true(kv_holds(harness, 2, "a", "1"));
    /* The others come back with what is there now. */
    harness_start_all(harness);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_int_not_equal(status_of(harness, 0).foundation, former);
    assert_one_foundation(harness, status_of(harness, 0).foundation);
    assert_int_equal(status_of(harness, 0).raft.membership.former, former);
    assert_true(kv_holds(harness, 0, "a", "1"));
    /* One that was only away belongs to the group that was given up. */
    harness_crash(harness, 1, FAKE_CRASH_KEEP);
    harness_swap_disk(harness, 1, obsolete);
    assert_int_equal(harness_start(harness, 1), 0);
    harness_run_for(harness, 5 * SIM_S);
    assert_int_equal(status_of(harness, 1).attention, NODE_STRANGER);
    assert_true(kv_put(harness, "c", "3", LIMIT_NS));
    harness_destroy(harness);
}

/* The power fails while one that begins anew is given the log, whose older part is of the group that was given up. */
static void
test_founding_given_the_log_of_a_former_group_survives_a_crash_at_every_step(void **state)
{
    (void)state;
    size_t partly = 0;
    for (uint64_t step = 1; step < 30; step++) {
        struct harness_options options = options_with_kv(300 + step);
        options.replica.flush_log_bytes = 64 * 1024 * 1024; /* so that it is all there */
        struct harness *harness = harness_create(&options);
        harness_start_all(harness);
        char why[512] = "";
        assert_true(kv_put_many(harness, "much", 30, 100 * 1000, LIMIT_NS));
        assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
        for (uint32_t slot = 0; slot < 3; slot++) {
            harness_crash(harness, slot, FAKE_CRASH_KEEP);
        }
        harness_wipe(harness, 0);
        harness_wipe(harness, 1);
        assert_int_equal(recover_force(fake_vfs_vfs(harness_disk(harness, 2)), HARNESS_DIR, 1,
                                       BYTES_EMPTY, why, sizeof(why)),
                         0);
        assert_int_equal(harness_start(harness, 2), 0);
        assert_int_equal(harness_start(harness, 0), 0);
        fake_vfs_halt_at(harness_disk(harness, 0), step);
        harness_run_for(harness, SIM_S);
        harness_crash(harness, 0, FAKE_CRASH_LOSE);
        assert_int_equal(harness_start(harness, 0), 0);
        uint64_t last = status_of(harness, 0).raft.last.index;
        partly += last > 0 && last < status_of(harness, 2).raft.last.index ? 1 : 0;
        assert_int_equal(harness_start(harness, 1), 0);
        assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
        harness_destroy(harness);
    }
    assert_true(partly > 5);
}

/* ---- disks of the first release -------------------------------------------------------------- */

static void test_founding_group_of_the_first_release_is_given_a_foundation(void **state)
{
    (void)state;
    struct harness_options options = options_with_kv(6);
    struct harness *harness = harness_create(&options);
    for (uint32_t slot = 0; slot < 3; slot++) {
        make_disk_of_first_release(harness, slot, 3);
    }
    assert_int_equal(harness_start(harness, 0), 0);
    assert_int_equal(harness_start(harness, 1), 0);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    harness_run_for(harness, 10 * SIM_S);
    assert_int_not_equal(status_of(harness, 0).foundation, 0);
    assert_int_equal(harness_start(harness, 2), 0);
    harness_run_for(harness, 5 * SIM_S);
    uint64_t foundation = status_of(harness, 0).foundation;
    assert_int_not_equal(foundation, 0);
    assert_one_foundation(harness, foundation);
    for (uint32_t slot = 0; slot < 3; slot++) {
        harness_crash(harness, slot, FAKE_CRASH_LOSE);
    }
    harness_start_all(harness);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    assert_one_foundation(harness, foundation);
    come_back_empty(harness, (leader_of(harness) + 1) % 3);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    harness_destroy(harness);
}

/* Until the leader has logged the incarnations, only the identity file remembers them. The removal
 * may be rolled back. */
static void test_founding_uncommitted_removal_keeps_the_incarnation(void **state)
{
    (void)state;
    struct harness_options options = options_with_kv(6);
    struct harness *harness = harness_create(&options);
    for (uint32_t slot = 0; slot < 3; slot++) {
        make_disk_at_level(harness, slot, 3, NODE_LEVEL_NEWEST);
    }
    harness_start_all(harness);
    uint32_t leader = leader_of(harness);
    uint32_t wiped = (leader + 1) % 3;
    uint32_t other = (leader + 2) % 3;
    assert_int_equal(status_of(harness, leader).raft.membership.members[wiped].incarnation, 0);
    harness_crash(harness, wiped, FAKE_CRASH_KEEP);
    harness_crash(harness, other, FAKE_CRASH_KEEP);
    struct kv_ask change = {0};
    harness_change_member(harness, leader, RAFT_REMOVE, wiped + 1, kv_ask_changed, &change);
    assert_true(kv_ask_wait(harness, &change, LIMIT_NS));
    assert_int_equal(change.error, ERR_LEADER_LOST);
    assert_int_equal(status_of(harness, leader).raft.membership.count, 2);

    struct identity identity;
    char why[512];
    const struct vfs *vfs = fake_vfs_vfs(harness_disk(harness, leader));
    assert_int_equal(identity_load(vfs, HARNESS_DIR, &identity, why, sizeof(why)), 0);
    assert_int_equal(identity_peer_incarnation(&identity, wiped + 1), 1000 + wiped);
    harness_destroy(harness);
}

static void test_founding_with_older_members_uses_their_level(void **state)
{
    (void)state;
    struct harness_options options = options_with_kv(1);
    struct harness *harness = harness_create(&options);
    harness_set_reads(harness, 2, NODE_LEVEL_V0_4);
    for (uint32_t slot = 0; slot < 3; slot++) {
        assert_int_equal(harness_start(harness, slot), 0);
    }
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_int_equal(status_of(harness, 0).raft.membership.level, NODE_LEVEL_V0_4);
    harness_destroy(harness);
}

/* One follower is enough to keep the level, and the leader's word ends that. */
static void test_founding_level_is_kept_until_the_upgrade_is_finished(void **state)
{
    (void)state;
    struct harness_options options = options_with_kv(14);
    struct harness *harness = harness_create(&options);
    for (uint32_t slot = 0; slot < 3; slot++) {
        make_disk_at_level(harness, slot, 3, NODE_LEVEL_V0_4);
    }
    assert_int_equal(harness_start(harness, 0), 0);
    assert_int_equal(harness_start(harness, 1), 0);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS)); /* one of them leads */
    harness_set_keeps_level(harness, true);
    assert_int_equal(harness_start(harness, 2), 0);
    harness_run_for(harness, 10 * SIM_S);
    assert_int_equal(status_of(harness, 0).raft.membership.level, NODE_LEVEL_V0_4);
    assert_true(leader_of(harness) != 2);
    replica_finish_upgrade(harness_replica(harness, leader_of(harness)));
    harness_run_for(harness, 10 * SIM_S);
    assert_int_equal(status_of(harness, 0).raft.membership.level, NODE_LEVEL_NEWEST);
    harness_destroy(harness);
}

/* The log begins in the time when nothing said which disk a member is on. Two that are given it after `recover` are a
 * majority of the members they read of there. */
static void test_founding_two_that_are_given_an_old_log_elect_nobody(void **state)
{
    (void)state;
    char why[512] = "";
    struct harness_options options = options_with_kv(12);
    options.replica.flush_log_bytes = 64 * 1024 * 1024;
    struct harness *harness = harness_create(&options);
    for (uint32_t slot = 0; slot < 3; slot++) {
        make_disk_of_first_release(harness, slot, 3);
    }
    assert_int_equal(harness_start(harness, 0), 0);
    assert_int_equal(harness_start(harness, 1), 0);
    assert_true(kv_put_many(harness, "much", 30, 100 * 1000, LIMIT_NS));
    assert_int_equal(harness_start(harness, 2), 0);
    harness_run_for(harness, 5 * SIM_S);
    assert_int_not_equal(status_of(harness, 2).foundation, 0);
    for (uint32_t slot = 0; slot < 3; slot++) {
        harness_crash(harness, slot, FAKE_CRASH_KEEP);
    }
    harness_wipe(harness, 0);
    harness_wipe(harness, 1);
    assert_int_equal(recover_force(fake_vfs_vfs(harness_disk(harness, 2)), HARNESS_DIR, 1,
                                   BYTES_EMPTY, why, sizeof(why)),
                     0);
    assert_int_equal(harness_start(harness, 2), 0);
    for (uint32_t slot = 0; slot < 2; slot++) {
        assert_int_equal(harness_start(harness, slot), 0);
        assert_true(harness_run_until(harness, has_something, &slot, LIMIT_NS));
        harness_cut(harness, 2, slot, true);
        assert_true(status_of(harness, slot).raft.last.index < 30);
    }
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    harness_run_for(harness, 5 * SIM_S);
    assert_int_equal(harness_leader(harness), 2);
    assert_int_equal(status_of(harness, 0).attention, NODE_CATCHES_UP);
    assert_int_equal(status_of(harness, 0).role, NODE_LEARNER);
    harness_heal(harness);
    assert_true(harness_run_until(harness, all_are_sound_voters, NULL, LIMIT_NS));
    assert_true(kv_holds(harness, 0, "b", "2"));
    harness_destroy(harness);
}

/* ---- changes that would cost the majority ---------------------------------------------------- */

static void test_founding_removal_that_costs_the_majority_is_refused(void **state)
{
    (void)state;
    struct harness *harness = group_of_three(7);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    uint32_t leader = leader_of(harness);
    harness_crash(harness, (leader + 1) % 3, FAKE_CRASH_KEEP);
    harness_run_for(harness, 2 * SIM_S);
    struct kv_ask change = {0};
    harness_change_member(harness, leader, RAFT_REMOVE, (leader + 2) % 3 + 1, kv_ask_changed,
                          &change);
    assert_true(kv_ask_wait(harness, &change, LIMIT_NS));
    assert_int_equal(change.error, ERR_NO_QUORUM);
    assert_true(kv_put(harness, "b", "2", LIMIT_NS));
    harness_destroy(harness);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_founding_waits_for_every_first_member),
        cmocka_unit_test(test_founding_crash_at_every_step_ends_in_one_group),
        cmocka_unit_test(test_founding_asks_who_would_know),
        cmocka_unit_test(test_founding_two_emptied_of_three_found_no_other_group),
        cmocka_unit_test(test_founding_needs_nobody_whose_data_lies_aside),
        cmocka_unit_test(test_founding_damaged_one_is_taken_back),
        cmocka_unit_test(test_founding_emptied_one_by_one_loses_nothing),
        cmocka_unit_test(test_founding_emptied_one_does_not_vote),
        cmocka_unit_test(test_founding_former_disk_is_taken_back_as_a_learner),
        cmocka_unit_test(test_founding_one_that_was_away_follows_a_leader_on_a_new_disk),
        cmocka_unit_test(test_founding_replacement_that_nobody_heard_of_is_rolled_back),
        cmocka_unit_test(test_founding_emptied_one_with_half_of_the_data_does_not_vote),
        cmocka_unit_test(test_founding_survivor_is_made_into_a_group),
        cmocka_unit_test(
            test_founding_given_the_log_of_a_former_group_survives_a_crash_at_every_step),
        cmocka_unit_test(test_founding_group_of_the_first_release_is_given_a_foundation),
        cmocka_unit_test(test_founding_uncommitted_removal_keeps_the_incarnation),
        cmocka_unit_test(test_founding_with_older_members_uses_their_level),
        cmocka_unit_test(test_founding_level_is_kept_until_the_upgrade_is_finished),
        cmocka_unit_test(test_founding_two_that_are_given_an_old_log_elect_nobody),
        cmocka_unit_test(test_founding_removal_that_costs_the_majority_is_refused),
    };
    log_set_level(getenv("TEST_LOG") == NULL ? LOG_ERROR : LOG_INFO);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
