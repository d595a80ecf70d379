/* Configs worked out from what groups say, and saved configs as a file. */
#include "unit/shardctrler/config_test.h"

#include "shardctl/config/config_file.h"
#include "cluster/policy/config_plan.h"
#include "support/keywords.h"
#include <string.h>

enum { SHARDS = 4, GROUPS = 3 };

/* Up to three groups; group i + 1 is at numbers[i], and says what is in `shards`. */
struct fixture {
    struct plan_group groups[GROUPS];
    struct msg_shard_status shards[GROUPS][SHARDS];
    size_t group_count;
    struct config *saved[4];
    size_t saved_count;
    struct config_plan plan;
};

static int setup(void **state)
{
    struct fixture *fixture = mem_calloc(1, sizeof(*fixture));
    for (uint32_t i = 0; i < GROUPS; i++) {
        fixture->groups[i] = (struct plan_group){
            .group = test_group(i + 1), .cluster_shards = SHARDS, .shards = fixture->shards[i]};
        fixture->groups[i].group.foundation = 0xf000 + i;
    }
    fixture->group_count = GROUPS;
    *state = fixture;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *fixture = *state;
    config_plan_deinit(&fixture->plan);
    for (size_t i = 0; i < fixture->saved_count; i++) {
        config_free(fixture->saved[i]);
    }
    free(fixture);
    return 0;
}

static void says(struct fixture *fixture, uint64_t group, uint32_t shard,
                 enum shard_state shard_state, uint64_t number, uint64_t peer)
{
    struct plan_group *to = &fixture->groups[group - 1];
    fixture->shards[group - 1][to->shard_count++] = (struct msg_shard_status){
        .shard = shard, .state = shard_state, .config_number = number, .peer_group = peer};
}

static void serves(struct fixture *fixture, uint64_t group, uint32_t from, uint32_t to)
{
    for (uint32_t i = from; i < to; i++) {
        says(fixture, group, i, SHARD_SERVING, 1, 0);
    }
}

static const struct config *make(struct fixture *fixture)
{
    struct plan_input input = {.groups = fixture->groups,
                               .group_count = fixture->group_count,
                               .saved = fixture->saved,
                               .saved_count = fixture->saved_count};
    config_plan_deinit(&fixture->plan);
    config_plan_make(&input, &fixture->plan);
    for (size_t i = 0; i < fixture->plan.config_count; i++) { /* each is one that travels */
        struct buf bytes;
        struct config *again = NULL;
        buf_init(&bytes);
        config_encode(fixture->plan.configs[i], &bytes);
        assert_int_equal(config_decode(buf_view(&bytes), &again), 0);
        config_free(again);
        buf_deinit(&bytes);
    }
    return fixture->plan.config_count == 0 ? NULL
                                           : fixture->plan.configs[fixture->plan.config_count - 1];
}

/* The config a group finds under this number. */
static const struct config *under(const struct fixture *fixture, uint64_t number)
{
    const struct config *found = NULL;
    for (size_t i = 0; i < fixture->plan.config_count; i++) {
        if (fixture->plan.configs[i]->number <= number) {
            found = fixture->plan.configs[i];
        }
    }
    assert_non_null(found);
    return found;
}

static void test_settled_groups_keep_what_they_serve_and_their_number(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 2;
    fixture->groups[0].config_number = 57;
    fixture->groups[1].config_number = 57;
    serves(fixture, 1, 0, 1);
    serves(fixture, 2, 1, SHARDS);
    const struct config *newest = make(fixture);
    assert_non_null(newest);
    assert_int_equal(fixture->plan.problems_found, 0);
    assert_int_equal(newest->number, 57);
    assert_int_equal(newest->shard_count, SHARDS);
    assert_int_equal(test_count_owned(newest, 1), 1);
    assert_int_equal(newest->owners[0], 1);
    assert_int_equal(newest->sources[0], 1); /* a group that lost its data must not begin anew */
    assert_int_equal(config_find_group(newest, 2)->foundation, 0xf001);
}

/* The source has frozen shard 0 for group 2 under 8, which is still at 6. */
static void test_destination_that_is_behind_finds_the_move_under_its_number(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 2;
    fixture->groups[0].config_number = 8;
    fixture->groups[1].config_number = 6;
    says(fixture, 1, 0, SHARD_FROZEN, 8, 2);
    serves(fixture, 1, 1, SHARDS);
    assert_int_equal(make(fixture)->number, 8);
    assert_int_equal(fixture->plan.shards_moving, 1);
    assert_int_equal(fixture->plan.shards_missing, 0);
    assert_int_equal(under(fixture, 6)->owners[0], 1);
    assert_int_equal(under(fixture, 7)->owners[0], 1);
    assert_int_equal(under(fixture, 8)->owners[0], 2);
    assert_int_equal(under(fixture, 8)->sources[0], 1);
}

/* Group 2 is pulling shard 0 under 8, and its source has not come to 8 yet. */
static void test_source_that_is_behind_finds_the_move_under_its_number(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 2;
    fixture->groups[0].config_number = 7;
    fixture->groups[1].config_number = 8;
    serves(fixture, 1, 0, SHARDS);
    says(fixture, 2, 0, SHARD_PULLING, 8, 1);
    assert_int_equal(make(fixture)->number, 8);
    assert_int_equal(fixture->plan.problems_found, 0);
    assert_int_equal(fixture->plan.shards_moving, 1);
    assert_int_equal(under(fixture, 7)->owners[0], 1);
    assert_int_equal(under(fixture, 8)->owners[0], 2);
    assert_int_equal(under(fixture, 8)->sources[0], 1);
}

/* 1 gave shard 0 to 2 under 7 and has not dropped it; 2 gave it on to 3 under 8. */
static void test_shard_on_its_way_through_two_groups_ends_at_the_third(void **state)
{
    struct fixture *fixture = *state;
    fixture->groups[0].config_number = 7;
    fixture->groups[1].config_number = 8;
    fixture->groups[2].config_number = 7;
    says(fixture, 1, 0, SHARD_DROPPING, 7, 2);
    says(fixture, 2, 0, SHARD_FROZEN, 8, 3);
    serves(fixture, 1, 1, 2);
    serves(fixture, 2, 2, SHARDS);
    assert_int_equal(make(fixture)->owners[0], 3);
    assert_int_equal(fixture->plan.problems_found, 0);
    assert_int_equal(under(fixture, 7)->owners[0], 2);
    assert_int_equal(under(fixture, 8)->sources[0], 2);
    assert_non_null(config_find_group(under(fixture, 8), 3));
}

static void test_shard_that_two_groups_serve_is_planned_by_nobody(void **state)
{
    struct fixture *fixture = *state;
    fixture->groups[0].config_number = 5;
    fixture->groups[1].config_number = 3;
    serves(fixture, 1, 0, 3);
    serves(fixture, 2, 2, SHARDS);
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CLAIMED_TWICE));
    assert_keywords(fixture->plan.problems[0].text, "shard 2 & served & group 1");
}

static void test_shard_that_nobody_has_is_told_and_given_to_nobody(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 1;
    fixture->groups[0].config_number = 5;
    serves(fixture, 1, 0, 3);
    const struct config *newest = make(fixture);
    assert_int_equal(newest->owners[3], 0);
    assert_int_equal(newest->sources[3], 0);
    assert_int_equal(fixture->plan.shards_missing, 1);
    assert_true(config_plan_has(&fixture->plan, PLAN_MISSING));
    assert_false(config_plan_has(&fixture->plan, PLAN_SILENT));
}

/* The last group has left: its data waits for an owner, and must not be begun anew. */
static void test_shard_without_an_owner_keeps_its_source(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 1;
    fixture->groups[0].config_number = 5;
    for (uint32_t i = 0; i < SHARDS; i++) {
        says(fixture, 1, i, SHARD_FROZEN, 4, 0);
    }
    const struct config *newest = make(fixture);
    assert_int_equal(fixture->plan.shards_missing, 0);
    assert_int_equal(newest->owners[3], 0);
    assert_int_equal(newest->sources[3], 1);
    assert_true(config_find_group(newest, 1)->departed);
}

static void test_shard_frozen_for_a_group_that_is_gone_is_given_back(void **state)
{
    struct fixture *fixture = *state;
    fixture->group_count = 1;
    fixture->groups[0].config_number = 5;
    says(fixture, 1, 0, SHARD_FROZEN, 5, 9);
    serves(fixture, 1, 1, SHARDS);
    const struct config *newest = make(fixture);
    assert_int_equal(newest->number, 6); /* one that group 1 has not seen */
    assert_int_equal(newest->owners[0], 1);
    assert_int_equal(fixture->plan.shards_missing, 0);
    assert_keywords(fixture->plan.problems[0].text, "reassigned to group 1");
}

static void test_groups_of_two_clusters_fit_nowhere(void **state)
{
    struct fixture *fixture = *state;
    fixture->groups[0].config_number = 5;
    fixture->groups[1].config_number = 5;
    fixture->groups[1].cluster_shards = 2 * SHARDS;
    serves(fixture, 1, 0, SHARDS);
    assert_null(make(fixture));
    fixture->groups[1].cluster_shards = SHARDS;
    fixture->groups[1].group.id = 1;
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CONTRADICTION));
}

static void test_no_group_with_a_config_is_no_plan(void **state)
{
    struct fixture *fixture = *state;
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CONTRADICTION));
}

/* Saved at 3, when group 1 had all. */
static void save(struct fixture *fixture)
{
    for (uint64_t number = 1; number <= 3; number++) {
        struct config *config = config_create(number, SHARDS);
        config->groups = mem_calloc(1, sizeof(*config->groups));
        config->groups[0] = fixture->groups[0].group;
        config->group_count = 1;
        for (uint32_t i = 0; i < SHARDS; i++) {
            config->owners[i] = 1;
            config->sources[i] = number == 1 ? 0 : 1;
        }
        fixture->saved[fixture->saved_count++] = config;
    }
}

static void test_saved_configs_come_back_as_they_were(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    fixture->group_count = 1;
    fixture->groups[0].config_number = 2;
    serves(fixture, 1, 0, SHARDS);
    assert_int_equal(make(fixture)->number, 3);
    assert_int_equal(fixture->plan.problems_found, 0);
    assert_int_equal(fixture->plan.config_count, 3);
    assert_int_equal(fixture->plan.configs[0]->sources[0], 0);
    fixture->group_count = 0; /* also when nobody answers, but that is said */
    assert_int_equal(make(fixture)->number, 3);
    assert_true(config_plan_has(&fixture->plan, PLAN_SILENT));
}

/* Group 2 came after the last save: what the groups know goes on from there. */
static void test_what_came_after_the_save_is_added(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    fixture->group_count = 2;
    fixture->groups[0].config_number = 5;
    fixture->groups[1].config_number = 5;
    serves(fixture, 1, 0, 2);
    says(fixture, 2, 2, SHARD_SERVING, 4, 0);
    says(fixture, 2, 3, SHARD_SERVING, 5, 0);
    const struct config *newest = make(fixture);
    assert_int_equal(newest->number, 5);
    assert_int_equal(fixture->plan.problems_found, 0);
    assert_int_equal(under(fixture, 3)->owners[2], 1);
    assert_int_equal(newest->owners[1], 1);
    assert_int_equal(newest->owners[2], 2);
    assert_int_equal(newest->owners[3], 2);
}

/* After a rebuild, the history starts with configs that have no owners. */
static void test_saved_placeholders_contradict_no_group(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    config_free(fixture->saved[0]);
    fixture->saved[0] = config_create(1, SHARDS);
    fixture->group_count = 1;
    serves(fixture, 1, 0, SHARDS);
    for (uint64_t applied = 2; applied <= 5; applied++) {
        fixture->groups[0].config_number = applied;
        assert_non_null(make(fixture));
        assert_int_equal(fixture->plan.problems_found, 0);
    }
    fixture->saved[2]->owners[0] = 0; /* the newest one is never a placeholder */
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CONTRADICTION));
}

/* Group 2 gave shard 0 to group 1 in config 2, now a placeholder, and has not deleted its copy. */
static void test_saved_placeholders_contradict_no_old_copy(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    config_free(fixture->saved[1]);
    fixture->saved[1] = config_create(2, SHARDS);
    fixture->group_count = 2;
    fixture->groups[0].config_number = 3;
    fixture->groups[1].config_number = 3;
    serves(fixture, 1, 0, SHARDS);
    const enum shard_state states[] = {SHARD_FROZEN, SHARD_DROPPING};
    for (size_t i = 0; i < sizeof(states) / sizeof(*states); i++) {
        fixture->groups[1].shard_count = 0;
        says(fixture, 2, 0, states[i], 2, 1);
        const struct config *newest = make(fixture);
        assert_non_null(newest);
        assert_int_equal(newest->owners[0], 1);
        assert_int_equal(fixture->plan.problems_found, 0);
    }
    fixture->groups[1].config_number = 2; /* a config that the group has not passed must agree */
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CONTRADICTION));
}

/* Group 2 got shard 0 in a config that was not saved, and is still inside the gap. */
static void test_saved_gap_has_the_owners_of_its_end(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    struct config *newest = fixture->saved[2];
    const struct config_job jobs[] = {
        {.number = 1, .shard = 1, .to = 2, .since = 2, .why = CONFIG_JOB_MOVE},
        {.number = 2, .shard = 2, .to = 2, .since = 400, .why = CONFIG_JOB_MOVE}};
    newest->number = 500;
    newest->groups = mem_realloc(newest->groups, 2 * sizeof(*newest->groups));
    newest->groups[newest->group_count++] = fixture->groups[1].group;
    newest->owners[0] = newest->sources[0] = 2;
    config_set_jobs(newest, jobs, 2);
    newest->jobs_made = 2;
    fixture->group_count = 0;
    assert_int_equal(make(fixture)->number, 500);
    assert_int_equal(under(fixture, 2)->owners[0], 1);
    assert_int_equal(under(fixture, 300)->owners[0], 2);
    assert_int_equal(under(fixture, 300)->job_count, 1);
    assert_int_equal(under(fixture, 500)->job_count, 2);
}

static void test_saved_configs_of_another_past_are_refused(void **state)
{
    struct fixture *fixture = *state;
    save(fixture);
    fixture->group_count = 2;
    fixture->groups[0].config_number = 3;
    fixture->groups[1].config_number = 3;
    serves(fixture, 1, 0, 3);
    serves(fixture, 2, 3, SHARDS);
    assert_null(make(fixture));
    assert_true(config_plan_has(&fixture->plan, PLAN_CONTRADICTION));
    fixture->groups[0].shard_count = 0;
    fixture->groups[1].shard_count = 0;
    serves(fixture, 1, 0, SHARDS);
    fixture->groups[0].group.foundation = 0xbad; /* founded anew, under the old name */
    assert_null(make(fixture));
    assert_non_null(strstr(fixture->plan.problems[0].text, "another instance"));
}

/* ---- the file ---- */

static void test_file_keeps_everything_and_any_change_is_found(void **state)
{
    struct fixture *fixture = *state;
    char why[TEXT_BYTES_MAX];
    save(fixture);
    fixture->saved[2]->groups[0].foundation = 0xfedcba9876543210;
    fixture->saved[2]->groups[0].members_index = 77;
    struct config_file file = {.cluster_id = 0x8000000000000001,
                               .foundation = 0xffffffffffffffff,
                               .configs = fixture->saved,
                               .config_count = fixture->saved_count};
    struct config_file again;
    struct buf bytes, first, second;
    buf_init(&bytes);
    buf_init(&first);
    buf_init(&second);
    config_file_encode(&file, &bytes);
    assert_int_equal(config_file_decode(buf_view(&bytes), &again, why, sizeof(why)), 0);
    assert_true(again.cluster_id == file.cluster_id && again.foundation == file.foundation);
    assert_int_equal(again.config_count, 3);
    for (size_t i = 0; i < 3; i++) {
        buf_clear(&first);
        buf_clear(&second);
        config_encode(file.configs[i], &first);
        config_encode(again.configs[i], &second);
        assert_true(bytes_equal(buf_view(&first), buf_view(&second)));
    }
    config_file_deinit(&again);
    for (size_t i = 0; i < bytes.size; i++) {
        bytes.data[i] ^= 1;
        assert_int_equal(config_file_decode(buf_view(&bytes), &again, why, sizeof(why)),
                         ERR_INVALID);
        bytes.data[i] ^= 1;
    }
    for (size_t size = 0; size < bytes.size; size++) {
        assert_int_equal(config_file_decode(bytes_of(bytes.data, size), &again, why, sizeof(why)),
                         ERR_INVALID);
    }
    buf_deinit(&bytes);
    buf_deinit(&first);
    buf_deinit(&second);
}

#define PLAN_TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        PLAN_TEST(test_settled_groups_keep_what_they_serve_and_their_number),
        PLAN_TEST(test_destination_that_is_behind_finds_the_move_under_its_number),
        PLAN_TEST(test_source_that_is_behind_finds_the_move_under_its_number),
        PLAN_TEST(test_shard_on_its_way_through_two_groups_ends_at_the_third),
        PLAN_TEST(test_shard_that_two_groups_serve_is_planned_by_nobody),
        PLAN_TEST(test_shard_that_nobody_has_is_told_and_given_to_nobody),
        PLAN_TEST(test_shard_without_an_owner_keeps_its_source),
        PLAN_TEST(test_shard_frozen_for_a_group_that_is_gone_is_given_back),
        PLAN_TEST(test_groups_of_two_clusters_fit_nowhere),
        PLAN_TEST(test_no_group_with_a_config_is_no_plan),
        PLAN_TEST(test_saved_configs_come_back_as_they_were),
        PLAN_TEST(test_what_came_after_the_save_is_added),
        PLAN_TEST(test_saved_placeholders_contradict_no_group),
        PLAN_TEST(test_saved_placeholders_contradict_no_old_copy),
        PLAN_TEST(test_saved_gap_has_the_owners_of_its_end),
        PLAN_TEST(test_saved_configs_of_another_past_are_refused),
        PLAN_TEST(test_file_keeps_everything_and_any_change_is_found),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
