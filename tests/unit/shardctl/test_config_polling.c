/* How long `config rebuild` polls the groups when a shard is lost. The linker replaces the cluster
 * (--wrap), and each poll takes one second of a fake clock. Of three shards, groups 1 and 2 serve
 * one each. */
#include "unit/shardctrler/config_test.h"

#include "shardctl/access/roles_lost.h"
#include "shardctl/config/config_groups.h"

#include <time.h>

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker's --wrap dictates these names */

enum { SHARD_COUNT = 3, GROUP_COUNT = 2, TIMEOUT_S = 5, NEVER_S = 1000 };

__typeof__(ctl_connect) __wrap_ctl_connect;
__typeof__(ctl_query) __wrap_ctl_query;
__typeof__(ctl_print_json) __wrap_ctl_print_json;
__typeof__(config_groups_ask) __wrap_config_groups_ask;
__typeof__(roles_lost_find) __wrap_roles_lost_find;
__typeof__(nanosleep) __wrap_nanosleep;

static struct scenario {
    uint64_t silent_from_s; /* group 2 does not answer from this time */
    uint64_t back_at_s;
    uint64_t now_s;
    json_int_t shards_missing; /* as printed */
} scenario;

static uint64_t fake_now_ns(void *context)
{
    (void)context;
    return scenario.now_s * NS_PER_S;
}

int __wrap_nanosleep(const struct timespec *duration, struct timespec *remaining)
{
    (void)duration;
    (void)remaining;
    return 0;
}

int __wrap_ctl_connect(struct ctl *ctl)
{
    (void)ctl;
    return CTL_DONE;
}

int __wrap_ctl_query(struct ctl *ctl, uint64_t number, struct config **out)
{
    (void)ctl;
    (void)number;
    *out = config_create(0, SHARD_COUNT);
    return CTL_DONE;
}

void __wrap_ctl_print_json(json_t *json)
{
    scenario.shards_missing = json_integer_value(json_object_get(json, "shards_missing"));
    json_decref(json);
}

int __wrap_roles_lost_find(struct ctl *ctl, const struct view *view, struct roles *out)
{
    (void)ctl;
    (void)view;
    (void)out;
    return CTL_DONE;
}

int __wrap_config_groups_ask(struct ctl *ctl, const char *addresses, const struct config *saved,
                             const struct config *present, struct config_groups *out)
{
    (void)ctl;
    (void)addresses;
    (void)saved;
    (void)present;
    static const struct msg_shard_status shards[GROUP_COUNT] = {
        {.shard = 0, .state = SHARD_SERVING, .config_number = 1},
        {.shard = 1, .state = SHARD_SERVING, .config_number = 1},
    };
    scenario.now_s++;
    assert_true(scenario.now_s < NEVER_S);
    bool silent = scenario.now_s >= scenario.silent_from_s && scenario.now_s < scenario.back_at_s;
    *out = (struct config_groups){.groups = mem_calloc(GROUP_COUNT, sizeof(*out->groups)),
                                  .group_count = silent ? 1 : GROUP_COUNT};
    for (size_t i = 0; i < out->group_count; i++) {
        out->groups[i] = (struct plan_group){.group = test_group(i + 1),
                                             .config_number = 1,
                                             .cluster_shards = SHARD_COUNT,
                                             .shard_count = 1,
                                             .shards = &shards[i]};
    }
    return CTL_DONE;
}

static void rebuild(uint64_t silent_from_s, uint64_t back_at_s)
{
    scenario = (struct scenario){.silent_from_s = silent_from_s, .back_at_s = back_at_s};
    const struct clock fake_clock = {.monotonic_ns = fake_now_ns};
    struct ctl ctl = {.clock = &fake_clock, .timeout_ns = TIMEOUT_S * NS_PER_S, .json = true};
    char *words[] = {(char[]){"config"}, (char[]){"rebuild"}, (char[]){"--dry-run"},
                     (char[]){"--from=127.0.0.1:1"}};
    assert_int_equal(ctl_config(&ctl, sizeof(words) / sizeof(words[0]), words), CTL_DONE);
}

static void test_a_lost_shard_is_reported_after_one_timeout(void **state)
{
    (void)state;
    rebuild(NEVER_S, NEVER_S);
    assert_int_equal(scenario.shards_missing, 1);
    assert_int_equal(scenario.now_s, TIMEOUT_S);
}

static void test_a_group_that_misses_the_last_poll_keeps_its_shard(void **state)
{
    (void)state;
    rebuild(TIMEOUT_S, TIMEOUT_S + 2);
    assert_int_equal(scenario.shards_missing, 1);
    assert_int_equal(scenario.now_s, TIMEOUT_S + 2);
}

static void test_a_group_that_stops_answering_gets_a_second_timeout(void **state)
{
    (void)state;
    rebuild(2, NEVER_S);
    assert_int_equal(scenario.shards_missing, 2);
    assert_int_equal(scenario.now_s, 2 * TIMEOUT_S);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_lost_shard_is_reported_after_one_timeout),
        cmocka_unit_test(test_a_group_that_misses_the_last_poll_keeps_its_shard),
        cmocka_unit_test(test_a_group_that_stops_answering_gets_a_second_timeout),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* NOLINTEND(bugprone-reserved-identifier) */
