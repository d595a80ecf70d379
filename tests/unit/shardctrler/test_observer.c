/* The index that a replica must have applied to count as caught up. */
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_goal_stays_one_poll_behind_the_leader),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
