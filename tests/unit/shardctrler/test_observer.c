/* When the observer counts a replica as caught up, and how often it asks for sizes. */
#include "support/base_test.h"

#include "base/clock.h"
#include "shardctrler/placement/observer_internal.h"

static void test_goal_stays_one_poll_behind_the_leader(void **state)
{
    (void)state;
    struct msg_status_response status = {.role = "leader", .replica_id = 1, .term = 1};
    struct watched_group group = {0};
    ARRAY_PUSH(&group.replicas, (struct watched_replica){.id = 1, .poll.status = &status});
    for (uint64_t second = 10; second < 20; second++) {
        status.commit = second / 2; /* polls are two seconds apart */
        group.replicas.items[0].poll.status_ns = status.commit * 2 * NS_PER_S;
        observer__choose_leader(&group, second * NS_PER_S);
        assert_int_equal(group.goal_index, second < 12 ? status.commit : status.commit - 1);
    }
    ARRAY_DEINIT(&group.replicas);
}

static uint64_t seconds_between_sizes(size_t group_count, uint64_t applied)
{
    const struct observer observer = {.groups.count = group_count + 1}; /* with the controllers */
    const struct watched_group group = {.id = 1, .sizes_index = 7};
    struct msg_status_response status = {.applied = applied};
    const struct watched_replica leader = {.poll.status = &status};
    uint64_t seconds = 0;
    while (seconds < 1000 &&
           !observer__needs_sizes(&observer, &group, &leader, seconds * NS_PER_S)) {
        seconds++;
    }
    return seconds;
}

static void test_sizes_are_refreshed_less_often_with_many_groups(void **state)
{
    (void)state;
    assert_int_equal(seconds_between_sizes(1, 8), 5);
    assert_int_equal(seconds_between_sizes(3, 8), 5);
    assert_int_equal(seconds_between_sizes(12, 8), 20);
    assert_int_equal(seconds_between_sizes(300, 8), 30);
    assert_int_equal(seconds_between_sizes(3, 7), 60);
    assert_int_equal(seconds_between_sizes(300, 7), 60);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_goal_stays_one_poll_behind_the_leader),
        cmocka_unit_test(test_sizes_are_refreshed_less_often_with_many_groups),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
