/* Two leaders in one process, each with its own followers. These answer in the order of their IDs. */
#include "raft/runtime/standby_board.h"
#include "unit/raft/core/raft_pump.h"

static void with_standbys(struct raft_core_options *options)
{
    options->heartbeat_ticks = 5;
    options->standby_bytes_max = 8000;
}

static uint64_t lag_of(const struct pump *pump, uint64_t id)
{
    return pump_status(pump, 1).last.index - pump_status(pump, id).last.index;
}

static struct pump *create_with_third_as_standby(void)
{
    struct pump *pump = pump_create(3, with_standbys);
    pump_elect(pump, 1);
    for (int i = 0; i < 15 && lag_of(pump, 3) == 0; i++) {
        pump_tick_all(pump, 1);
        pump_commit(pump, 1, "a");
        pump_commit(pump, 1, "a");
    }
    assert_int_not_equal(lag_of(pump, 3), 0);
    return pump;
}

/* The first group's standby is on the machine c. Returns the standby of the second. */
static uint64_t standby_after_exchange(const struct raft_membership *members)
{
    const struct raft_membership first_members = {
        .count = 3, .members = {{.address = "a:1"}, {.address = "b:1"}, {.address = "c:1"}}};
    struct pump *first = create_with_third_as_standby();
    struct pump *second = create_with_third_as_standby();
    struct standby_reader readers[2] = {};
    standby_board_exchange(&readers[1], second->nodes[1].core, members);
    standby_board_exchange(&readers[0], first->nodes[1].core, &first_members);
    standby_board_exchange(&readers[1], second->nodes[1].core, members);
    pump_commit(second, 1, "a");
    assert_true((lag_of(second, 2) == 0) != (lag_of(second, 3) == 0));
    uint64_t standby = lag_of(second, 2) > 0 ? 2 : 3;
    pump_destroy(first);
    pump_destroy(second);
    return standby;
}

static void test_group_on_the_same_machines_adopts_the_last_choice(void **state)
{
    (void)state;
    const struct raft_membership members = {
        .count = 3, .members = {{.address = "a:2"}, {.address = "c:2"}, {.address = "b:2"}}};
    assert_int_equal(standby_after_exchange(&members), 2);
}

static void test_group_on_other_machines_keeps_its_choice(void **state)
{
    (void)state;
    const struct raft_membership members = {
        .count = 3, .members = {{.address = "a:2"}, {.address = "c:2"}, {.address = "d:2"}}};
    assert_int_equal(standby_after_exchange(&members), 3);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_group_on_the_same_machines_adopts_the_last_choice),
        cmocka_unit_test(test_group_on_other_machines_keeps_its_choice),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
