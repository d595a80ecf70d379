#include "config_test.h"

#include "base/codec.h"
#include "base/rng.h"
#include "shardctrler/history.h"
#include "shardctrler/jobs.h"
#include "shardctrler/transition.h"
#include <string.h>

enum { SHARDS = 12, GROUPS = 5, CONFIGS = 400 };

static const struct config_group *member(const struct config *config, uint64_t id)
{
    const struct config_group *group = config_find_group(config, id);
    return group != NULL && !group->departed ? group : NULL;
}

/* As the controllers do it: what is asked for is made as if all jobs were done. NULL: it is refused. */
static struct config *change(const struct config *config, uint64_t join, uint64_t leave,
                             int64_t shard, uint64_t to, bool ahead)
{
    char why[256];
    struct config *next = NULL;
    struct config *done = jobs_done(config);
    struct config_group group = test_group(join);
    group.level = CONFIG_GROUP_LEVEL_JOBS;
    enum config_job_why reason = join != 0    ? CONFIG_JOB_JOIN
                                 : leave != 0 ? CONFIG_JOB_LEAVE
                                              : CONFIG_JOB_MOVE;
    int error =
        join != 0 ? transition_join(done, &group, 1, &next, why, sizeof(why))
        : leave != 0
            ? transition_leave(done, &leave, 1, true, &next, why, sizeof(why))
            : transition_move(done, (uint32_t)shard, to, &next, why, sizeof(why));
    config_free(done);
    if (error != 0) {
        return NULL;
    }
    struct config *made = jobs_defer(config, next, reason, ahead && jobs_are_read_by_all(next));
    config_free(next);
    return made;
}

static struct config *act(const struct config *config, enum msg_job_action action, uint64_t job)
{
    char why[256] = "";
    struct config *next = NULL;
    struct msg_change_jobs_request request = {.action = action,
                                              .job_count = action != MSG_JOB_LIMIT && job != 0,
                                              .jobs = &job,
                                              .copy_bytes_per_s = job};
    assert_int_equal(jobs_change(config, &request, &next, why, sizeof(why)), 0);
    return next;
}

static struct config *take_back(const struct config *config, uint32_t shard, uint64_t group)
{
    char why[256] = "";
    struct config *next = NULL;
    struct msg_change_jobs_request request = {.action = MSG_JOB_TAKE_BACK,
                                              .shard = shard,
                                              .group = group,
                                              .newest_number = config->number};
    assert_int_equal(
        jobs_take_back(config, &request, CONFIG_JOB_LEAVE, true, &next, why, sizeof(why)), 0);
    return next;
}

static struct config *limit_group(const struct config *config, uint64_t from, uint64_t to,
                                  uint64_t bytes_per_s)
{
    char why[256] = "";
    struct config *next = NULL;
    struct msg_change_jobs_request request = {.action = MSG_JOB_LIMIT,
                                              .from_group = from,
                                              .to_group = to,
                                              .copy_bytes_per_s = bytes_per_s};
    int error = jobs_change(config, &request, &next, why, sizeof(why));
    assert_int_equal(error, member(config, from + to) != NULL ? 0 : ERR_GROUP_UNKNOWN);
    return next;
}

/* takes `next` */
static void take(struct config **config, struct config *next)
{
    assert_non_null(next);
    assert_int_equal(next->number, (*config)->number + 1);
    config_free(*config);
    *config = next;
}

/* Groups 1 and 2 with half of the shards each. */
static struct config *begin(void)
{
    struct config *config = config_create(0, SHARDS);
    take(&config, change(config, 1, 0, 0, 0, true)); /* nobody has them: they are given at once */
    assert_int_equal(config->job_count, 0);
    take(&config, change(config, 2, 0, 0, 0, true));
    assert_int_equal(config->job_count, SHARDS / 2);
    while (config->job_count > 0) {
        take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    }
    return config;
}

static uint32_t count_owned(const struct config *config, uint64_t id)
{
    uint32_t count = 0;
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        count += config->owners[shard] == id;
    }
    return count;
}

static void test_jobs_of_a_join_give_shards_one_by_one(void **state)
{
    (void)state;
    struct config *config = begin();
    take(&config, change(config, 3, 0, 0, 0, true));
    assert_int_equal(config->job_count, SHARDS / 3);
    assert_int_equal(count_owned(config, 3), 0);
    uint32_t shard = config->jobs[0].shard;
    uint64_t from = config->owners[shard];
    take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    assert_int_equal(config->owners[shard], 3);
    assert_int_equal(config->sources[shard], from);
    assert_int_equal(config->job_count, SHARDS / 3 - 1);
    while (config->job_count > 0) {
        take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    }
    assert_int_equal(count_owned(config, 3), SHARDS / 3);
    assert_null(act(config, MSG_JOB_HAND_OVER, 1)); /* over before: nothing changes */
    config_free(config);
}

static void test_jobs_of_a_leave_keep_the_group_until_the_last_shard(void **state)
{
    (void)state;
    struct config *config = begin();
    take(&config, change(config, 0, 1, 0, 0, true));
    while (config->job_count > 0) {
        assert_true(member(config, 1)->leaving);
        take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    }
    assert_null(member(config, 1));
    assert_int_equal(count_owned(config, 2), SHARDS);
    config_free(config);
}

static void test_jobs_cancelled_keep_a_leaving_group(void **state)
{
    (void)state;
    struct config *config = begin();
    take(&config, change(config, 0, 1, 0, 0, true));
    uint64_t first = config->jobs[0].number;
    take(&config, act(config, MSG_JOB_CANCEL, first));
    assert_false(member(config, 1)->leaving);
    assert_int_equal(config->job_count, SHARDS / 2 - 1);
    take(&config, act(config, MSG_JOB_CANCEL, 0));
    assert_int_equal(count_owned(config, 1), SHARDS / 2);
    config_free(config);
}

static void test_jobs_paused_are_not_handed_over(void **state)
{
    (void)state;
    struct config *config = begin();
    take(&config, change(config, 0, 0, 0, 2, true));
    if (config->job_count == 0) { /* it was there */
        take(&config, change(config, 0, 0, 0, 1, true));
    }
    take(&config, act(config, MSG_JOB_PAUSE, 0));
    assert_null(act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    assert_null(act(config, MSG_JOB_PAUSE, 0));
    take(&config, act(config, MSG_JOB_RESUME, 0));
    take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    assert_int_equal(config->job_count, 0);
    config_free(config);
}

static void test_jobs_that_never_were_are_named(void **state)
{
    (void)state;
    char why[256] = "";
    uint64_t job = 700;
    struct config *config = begin();
    struct config *next = NULL;
    struct msg_change_jobs_request request = {
        .action = MSG_JOB_CANCEL, .job_count = 1, .jobs = &job};
    assert_int_equal(jobs_change(config, &request, &next, why, sizeof(why)), ERR_NOT_FOUND);
    assert_non_null(strstr(why, "700"));
    request = (struct msg_change_jobs_request){.action = MSG_JOB_HAND_OVER}; /* of all? never */
    assert_int_equal(jobs_change(config, &request, &next, why, sizeof(why)), ERR_INVALID);
    config_free(config);
}

/* Who does not ask for jobs gets the config of ever; jobs that it has nothing to do with go on. */
static void test_jobs_stay_when_others_change_at_once(void **state)
{
    (void)state;
    struct config *config = begin();
    uint32_t here = config->owners[0] == 1 ? 1 : 2;
    take(&config, change(config, 0, 0, 0, 3 - here, true));
    assert_int_equal(config->job_count, 1);
    uint64_t there = config->owners[5] == 1 ? 2 : 1;
    take(&config, change(config, 0, 0, 5, there, false));
    assert_int_equal(config->owners[5], there);
    assert_int_equal(config->owners[0], here);
    assert_int_equal(config->job_count, 1);
    take(&config, change(config, 0, 0, 0, here, false)); /* back: what `move` to its owner means */
    assert_int_equal(config->job_count, 0);
    config_free(config);
}

static void test_jobs_need_groups_that_can_copy_ahead(void **state)
{
    (void)state;
    struct config *config = begin();
    config->groups[0].level = CONFIG_GROUP_LEVEL_JOBS - 1;
    take(&config, change(config, 3, 0, 0, 0, true));
    assert_int_equal(config->job_count, 0);
    assert_int_equal(count_owned(config, 3), SHARDS / 3);
    config_free(config);
}

/* The last shard of a group that leaves was given to one that did not take it: the group is there again, and leaves
 * once more when somebody has it. */
static void test_jobs_taken_back_begin_anew(void **state)
{
    (void)state;
    char why[256] = "";
    struct config *config = begin();
    take(&config, change(config, 0, 1, 0, 0, true));
    uint32_t shard = config->jobs[0].shard;
    uint64_t former = config->jobs[0].number;
    while (config->job_count > 0) {
        take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[config->job_count - 1].number));
    }
    assert_null(member(config, 1));
    take(&config, take_back(config, shard, 1));
    assert_true(member(config, 1)->leaving);
    assert_int_equal(config->owners[shard], 1);
    assert_int_equal(config->job_count, 1);
    assert_int_equal(config->jobs[0].to, 2);
    assert_int_equal(config->jobs[0].why, CONFIG_JOB_LEAVE);
    assert_true(config->jobs[0].number > former);
    assert_null(take_back(config, shard, 1)); /* it is back: nothing changes */
    struct config *next = NULL;
    struct msg_change_jobs_request late = {.action = MSG_JOB_TAKE_BACK,
                                           .shard = shard + 1,
                                           .group = 1,
                                           .newest_number = config->number - 1};
    assert_int_equal(jobs_take_back(config, &late, CONFIG_JOB_LEAVE, true, &next, why, sizeof(why)),
                     config->owners[shard + 1] == 1 ? 0 : ERR_EXISTS);
    assert_null(next);
    take(&config, act(config, MSG_JOB_HAND_OVER, config->jobs[0].number));
    assert_null(member(config, 1));
    config_free(config);
}

static void test_jobs_limits_of_a_group_stay_with_it(void **state)
{
    (void)state;
    struct config *config = begin();
    take(&config, limit_group(config, 1, 0, 1000));
    take(&config, limit_group(config, 0, 2, 2000));
    assert_null(limit_group(config, 0, 2, 2000));
    assert_null(limit_group(config, 7, 0, 5)); /* there is none */
    take(&config, change(config, 3, 0, 0, 0, true));
    assert_int_equal(member(config, 1)->copy_from_bytes_per_s, 1000);
    assert_int_equal(member(config, 1)->copy_to_bytes_per_s, 0);
    assert_int_equal(member(config, 2)->copy_to_bytes_per_s, 2000);
    assert_int_equal(config->copy_bytes_per_s, 0);
    struct config_group moved = *member(config, 1);
    char why[256] = "";
    struct config *next = NULL;
    moved.copy_from_bytes_per_s = 0; /* as groups tell of themselves */
    moved.members_index = 9;
    moved.replicas[0].id = 77;
    assert_int_equal(transition_update_members(config, &moved, 0, &next, why, sizeof(why)), 0);
    take(&config, next);
    assert_int_equal(member(config, 1)->replicas[0].id, 77);
    assert_int_equal(member(config, 1)->copy_from_bytes_per_s, 1000);
    take(&config, limit_group(config, 1, 0, 0));
    assert_int_equal(member(config, 1)->copy_from_bytes_per_s, 0);
    config_free(config);
}

/* ---- at random ---- */

static struct config *random_next(struct rng *rng, const struct config *config)
{
    uint64_t id = rng_between(rng, 1, GROUPS);
    uint32_t shard = (uint32_t)rng_below(rng, SHARDS);
    bool ahead = !rng_chance(rng, 1, 4);
    uint64_t job =
        config->job_count == 0 ? 0 : config->jobs[rng_below(rng, config->job_count)].number;
    switch (rng_below(rng, 9)) {
    case 0:
        return change(config, id, 0, 0, 0, ahead);
    case 1:
        return change(config, 0, id, 0, 0, ahead);
    case 2:
        return change(config, 0, 0, shard, id, ahead);
    case 3:
        return act(config, MSG_JOB_CANCEL, rng_chance(rng, 1, 3) ? 0 : job);
    case 4:
        return act(config, MSG_JOB_LIMIT, rng_below(rng, 3));
    case 5:
        return act(config, rng_chance(rng, 1, 2) ? MSG_JOB_PAUSE : MSG_JOB_RESUME, job);
    case 6:
        return limit_group(config, 0, id, rng_below(rng, 3));
    case 7:
        return config_find_group(config, config->sources[shard]) == NULL
                   ? NULL
                   : take_back(config, shard, config->sources[shard]);
    default:
        return job == 0 ? NULL : act(config, MSG_JOB_HAND_OVER, job);
    }
}

static void assert_is_read_back(const struct config *config)
{
    struct buf bytes = {0};
    struct buf again = {0};
    struct config *read = NULL;
    config_encode(config, &bytes);
    assert_int_equal(config_decode(buf_view(&bytes), &read), 0); /* it judges jobs, too */
    config_encode(read, &again);
    assert_true(bytes_equal(buf_view(&bytes), buf_view(&again)));
    config_free(read);
    buf_deinit(&bytes);
    buf_deinit(&again);
}

static void assert_groups_leave_with_their_last_shard(const struct config *config)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        const struct config_group *group = &config->groups[i];
        assert_true(!group->leaving || count_owned(config, group->id) > 0);
        for (uint32_t j = 0; group->leaving && j < config->job_count; j++) {
            assert_int_not_equal(config->jobs[j].to, group->id);
        }
    }
}

static void assert_same(const struct config *a, const struct config *b)
{
    struct buf x = {0};
    struct buf y = {0};
    config_encode(a, &x);
    config_encode(b, &y);
    assert_true(bytes_equal(buf_view(&x), buf_view(&y)));
    buf_deinit(&x);
    buf_deinit(&y);
}

static void test_jobs_at_random_keep_configs_right_and_in_the_history(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct rng rng;
        struct config *copies[CONFIGS];
        size_t count = 1;
        rng_init(&rng, seed);
        struct history *history = history_create(SHARDS);
        copies[0] = config_clone(history_latest(history));
        while (count < CONFIGS) {
            struct config *next = random_next(&rng, history_latest(history));
            if (next == NULL) {
                continue; /* refused, or there was nothing to change */
            }
            assert_is_read_back(next);
            assert_groups_leave_with_their_last_shard(next);
            copies[count++] = config_clone(next);
            assert_int_equal(history_append(history, next), 0);
        }
        struct buf bytes = {0};
        struct history *again = NULL;
        history_encode(history, &bytes);
        struct reader reader = reader_of(buf_view(&bytes));
        assert_int_equal(history_decode(&reader, &again), 0);
        for (size_t i = 0; i < count; i++) {
            struct config *config = NULL;
            assert_int_equal(history_get(i % 2 == 0 ? history : again, i, &config), 0);
            assert_same(config, copies[i]);
            config_free(config);
            config_free(copies[i]);
        }
        history_destroy(again);
        history_destroy(history);
        buf_deinit(&bytes);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_jobs_of_a_join_give_shards_one_by_one),
        cmocka_unit_test(test_jobs_of_a_leave_keep_the_group_until_the_last_shard),
        cmocka_unit_test(test_jobs_cancelled_keep_a_leaving_group),
        cmocka_unit_test(test_jobs_paused_are_not_handed_over),
        cmocka_unit_test(test_jobs_that_never_were_are_named),
        cmocka_unit_test(test_jobs_stay_when_others_change_at_once),
        cmocka_unit_test(test_jobs_taken_back_begin_anew),
        cmocka_unit_test(test_jobs_limits_of_a_group_stay_with_it),
        cmocka_unit_test(test_jobs_need_groups_that_can_copy_ahead),
        cmocka_unit_test(test_jobs_at_random_keep_configs_right_and_in_the_history),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
