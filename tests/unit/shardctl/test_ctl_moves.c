/* What `shardctl moves` and --dry-run make of fixed answers: shardctl/cluster/moves.h and moves_time.h. */
#include "support/base_test.h"

#include "shardctl/cluster/moves_time.h"

#include <string.h>

enum { SHARDS = 2, GROUPS = 3, MB = 1000 * 1000 };

/* gives: groups 1 to 3, and these owners. */
static struct config *config_of(uint64_t first, uint64_t second)
{
    struct config *config = config_create(4, SHARDS);
    config->group_count = GROUPS;
    config->groups = mem_calloc(GROUPS, sizeof(*config->groups));
    for (uint32_t i = 0; i < GROUPS; i++) {
        config->groups[i].id = i + 1;
    }
    config->owners[0] = first;
    config->owners[1] = second;
    return config;
}

/* Shard 0 goes from group 1, whose leader tells `here`, to group 2. */
static void expect_wait(bool by_job, struct msg_shard_status here, uint32_t delays_there,
                        const char *waits_for, const char *words)
{
    struct msg_shard_status there = {
        .state = by_job ? SHARD_ABSENT : SHARD_PULLING, .moved_bytes = 1, .delays = delays_there};
    struct msg_status_response statuses[2];
    struct view_replica replicas[2];
    for (uint32_t i = 0; i < 2; i++) {
        statuses[i] = (struct msg_status_response){.group_id = i + 1,
                                                   .role = "leader",
                                                   .term = 1,
                                                   .config_number = 4,
                                                   .shard_count = 1,
                                                   .shards = i == 0 ? &here : &there};
        replicas[i] = (struct view_replica){.group_id = i + 1, .id = 1, .status = &statuses[i]};
    }
    struct view view = {.config = config_of(by_job ? 1 : 2, 1), .replicas = replicas, .count = 2};
    if (by_job) {
        view.config->job_count = 1;
        view.config->jobs = mem_alloc(sizeof(struct config_job));
        view.config->jobs[0] = (struct config_job){.number = 1, .to = 2, .since = 4};
    }
    struct move move;
    assert_true(move_find(&view, 0, &move));
    assert_string_equal(move.waits_for != NULL ? move.waits_for : "", waits_for);
    assert_non_null(strstr(move.state, words));
    assert_int_equal(move.copies, move.waits_for == NULL);
    assert_int_equal(view_settling(&view).moved_bytes, 1);
    config_free(view.config);
}

static void test_move_that_is_delayed_says_by_what(void **state)
{
    (void)state;
    for (int by_job = 0; by_job < 2; by_job++) {
        struct msg_shard_status here = {.state = SHARD_SERVING};
        expect_wait(by_job, here, 0, "", "copying");
        expect_wait(by_job, here, 1u << 20, "", "copying"); /* of a later version */
        expect_wait(by_job, here, MSG_DELAY_FULL | MSG_DELAY_CHANGES, "room", "full");
        expect_wait(by_job, here, MSG_DELAY_CHANGES, "changes", "recent writes");
        expect_wait(by_job, here, MSG_DELAY_OUTRUN | MSG_DELAY_CHANGES, "writers", "outpace");
        here.delays = MSG_DELAY_UPGRADE;
        expect_wait(by_job, here, 0, "upgrade", "upgraded");
        here.delays = MSG_DELAY_UNCONFIRMED;
        expect_wait(by_job, here, MSG_DELAY_OUTRUN, "confirmation", "not verified");
    }
    expect_wait(false, (struct msg_shard_status){.state = SHARD_FROZEN}, MSG_DELAY_FULL, "",
                "handing over");
}

static void test_who_waits_is_told_of_copies_that_are_deleted(void **state)
{
    (void)state;
    struct msg_shard_status shards[] = {{.shard = 0, .state = SHARD_DROPPING},
                                        {.shard = 1, .state = SHARD_SERVING}};
    struct msg_status_response status = {
        .group_id = 1, .role = "leader", .config_number = 4, .shard_count = 2, .shards = shards};
    struct view_replica leader = {.group_id = 1, .id = 1, .status = &status};
    const struct view view = {.config = config_of(2, 1), .replicas = &leader, .count = 1};
    assert_int_equal(view_settling(&view).shards_moving, 1);
    assert_int_equal(view_settling(&view).deleting, 1);
    shards[0].state = SHARD_FROZEN;
    assert_int_equal(view_settling(&view).deleting, 0);
    config_free(view.config);
}

static void look(struct move_pace *pace, uint64_t second, uint64_t copied)
{
    move_pace_look(pace, &(struct move){.to = 2, .copies = true, .copied = copied},
                   second * NS_PER_S);
}

static void test_pace_is_of_the_last_looks_at_one_copy(void **state)
{
    (void)state;
    struct move_pace pace = {0};
    uint64_t number = 0;
    look(&pace, 1, 100);
    assert_false(move_pace_rate(&pace, &number));
    look(&pace, 2, 100);
    look(&pace, 3, 300);
    assert_true(move_pace_rate(&pace, &number));
    assert_int_equal(number, 100);
    assert_true(move_pace_left(&pace, 1000, &number));
    assert_int_equal(number, 7);
    assert_false(move_pace_left(&pace, 200, &number));
    for (uint64_t i = 0; i < MOVE_PACE_LOOKS; i++) {
        look(&pace, 4 + i, 300);
    }
    assert_true(move_pace_rate(&pace, &number));
    assert_int_equal(number, 0);
    assert_false(move_pace_left(&pace, 1000, &number));
    look(&pace, 20, 50); /* it has begun anew */
    assert_false(move_pace_rate(&pace, &number));
    move_pace_look(&pace, &(struct move){.to = 2, .copied = 60}, 21 * NS_PER_S); /* paused */
    assert_false(move_pace_rate(&pace, &number));
}

static void expect_estimate(const struct config *present, const struct config *next,
                            struct moves_estimate wanted)
{
    struct moves_estimate estimate =
        moves_estimate(present, next, (uint64_t[]){300 * MB, 600 * MB});
    assert_int_equal(estimate.seconds, wanted.seconds);
    assert_int_equal(estimate.limited, wanted.limited);
    assert_int_equal(estimate.assumed, wanted.assumed);
}

static void test_estimate_is_of_the_group_that_takes_longest(void **state)
{
    (void)state;
    struct config *present = config_of(1, 1);
    struct config *next = config_of(2, 3);
    expect_estimate(present, next, (struct moves_estimate){.seconds = 30, .assumed = true});
    present->groups[1].copy_to_bytes_per_s = 3 * MB;
    expect_estimate(present, next,
                    (struct moves_estimate){.seconds = 100, .limited = true, .assumed = true});
    present->copy_bytes_per_s = 2 * MB;
    expect_estimate(present, next, (struct moves_estimate){.seconds = 300, .limited = true});
    present->groups[0].copy_from_bytes_per_s = MB;
    expect_estimate(present, next, (struct moves_estimate){.seconds = 900, .limited = true});
    next->owners[0] = 0; /* nobody copies it */
    next->owners[1] = 1;
    expect_estimate(present, next, (struct moves_estimate){0});
    config_free(present);
    config_free(next);
    char text[32];
    assert_string_equal(moves_time_text(119, text), "119 s");
    assert_string_equal(moves_time_text(900, text), "15 min");
    assert_string_equal(moves_time_text(9000, text), "2.5 h");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_move_that_is_delayed_says_by_what),
        cmocka_unit_test(test_who_waits_is_told_of_copies_that_are_deleted),
        cmocka_unit_test(test_pace_is_of_the_last_looks_at_one_copy),
        cmocka_unit_test(test_estimate_is_of_the_group_that_takes_longest),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
