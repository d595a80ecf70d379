/* Which probes a read may wait for, and what their ends mean. */
#include "base/bytes.h"
#include "raft/replica/confirm/confirm_board.h"
#include "support/base_test.h"

#include <stdlib.h>

static const struct confirm_peer PEER = {.epoch = 7, .machine = 1};

struct scene {
    struct confirm_board *board;
    struct confirm_probe probe;
    struct confirm_waiter waiters[2];
    uint64_t arrival; /* of a read before the probe */
    unsigned wake_count;
};

static void count_wake(void *context)
{
    ((struct scene *)context)->wake_count++;
}

static int set_up(void **state)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    scene->board = confirm_board_create(UINT64_MAX);
    for (size_t i = 0; i < 2; i++) {
        scene->waiters[i] = (struct confirm_waiter){.wake = count_wake, .context = scene};
    }
    scene->arrival = confirm_board_next_number(scene->board);
    scene->probe = (struct confirm_probe){.peer = PEER, .begun_ns = 5};
    confirm_board_begin(scene->board, &scene->probe);
    *state = scene;
    return 0;
}

static int tear_down(void **state)
{
    confirm_board_destroy(((struct scene *)*state)->board);
    free(*state);
    return 0;
}

static bool waits(struct scene *scene, size_t waiter, struct confirm_peer peer, uint64_t arrival)
{
    uint64_t begun_ns = 0;
    bool is_waiting =
        confirm_board_wait(scene->board, &scene->waiters[waiter], peer, arrival, &begun_ns);
    assert_int_equal(begun_ns, is_waiting ? scene->probe.begun_ns : 0);
    return is_waiting;
}

static void test_probe_with_the_same_epoch_confirms_those_that_still_wait(void **state)
{
    struct scene *scene = *state;
    assert_true(waits(scene, 0, PEER, scene->arrival));
    assert_true(waits(scene, 1, PEER, scene->arrival));
    confirm_board_leave(scene->board, &scene->waiters[0]);
    confirm_board_end(scene->board, &scene->probe, PEER.epoch);
    assert_int_equal(scene->waiters[0].state, CONFIRM_IDLE);
    assert_int_equal(scene->waiters[1].state, CONFIRM_CONFIRMED);
    assert_int_equal(scene->wake_count, 1);
    assert_false(waits(scene, 0, PEER, scene->arrival));
}

static void test_probe_with_a_new_epoch_confirms_nothing(void **state)
{
    struct scene *scene = *state;
    assert_true(waits(scene, 0, PEER, scene->arrival));
    confirm_board_end(scene->board, &scene->probe, PEER.epoch + 1);
    assert_int_equal(scene->waiters[0].state, CONFIRM_FAILED);
    assert_int_equal(scene->wake_count, 1);
}

static void test_probe_before_the_read_is_not_awaited(void **state)
{
    struct scene *scene = *state;
    assert_false(waits(scene, 0, PEER, confirm_board_next_number(scene->board)));
    confirm_board_end(scene->board, &scene->probe, 0);
}

static void test_probe_of_another_process_is_not_awaited(void **state)
{
    struct scene *scene = *state;
    assert_false(waits(scene, 0, (struct confirm_peer){8, PEER.machine}, scene->arrival));
    assert_false(waits(scene, 0, (struct confirm_peer){PEER.epoch, 2}, scene->arrival));
    confirm_board_end(scene->board, &scene->probe, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_probe_with_the_same_epoch_confirms_those_that_still_wait),
        TEST(test_probe_with_a_new_epoch_confirms_nothing),
        TEST(test_probe_before_the_read_is_not_awaited),
        TEST(test_probe_of_another_process_is_not_awaited),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
