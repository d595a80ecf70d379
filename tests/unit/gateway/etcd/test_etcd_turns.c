#include "support/base_test.h"

#include "gateway/etcd/log/turns.h"

enum { NOW_MS = 1000 };

static void test_only_repeated_losses_request_a_turn(void **state)
{
    (void)state;
    struct etcd_turns turns = {.id = 1};
    const struct etcd_head head = {0};
    for (int losses = 1; losses <= 3; losses++) {
        etcd_turns_note_commit(&turns, true, 1);
        struct etcd_turn_advice advice = etcd_turns_advise(&turns, &head, 0, NOW_MS);
        assert_false(advice.waits);
        assert_int_equal(advice.requests, losses == 2);
    }
}

static void test_turns_rotate_until_one_writer_is_left(void **state)
{
    (void)state;
    struct etcd_turns all[] = {{.id = 1}, {.id = 2}, {.id = 3}};
    struct etcd_head head = {0};
    etcd_turns_note_request(&all[0], 2, 0, NOW_MS);
    etcd_turns_note_request(&all[0], 3, 0, NOW_MS);
    for (size_t commit = 0; commit < 10; commit++) {
        for (size_t i = 0; i < 3 && commit > 0; i++) {
            etcd_turns_see(&all[i], &head);
            assert_int_equal(etcd_turns_advise(&all[i], &head, 0, NOW_MS).waits, i != commit % 3);
        }
        etcd_turns_pass(&all[commit % 3], &head, commit < 7 || commit == 9, NOW_MS);
    }
    assert_int_equal(head.turns[0], 0);
}

static void test_a_silent_gateway_is_skipped_even_after_a_slow_commit(void **state)
{
    (void)state;
    struct etcd_turns turns = {.id = 1};
    struct etcd_head head = {.turns = {2, 1}};
    etcd_turns_note_commit(&turns, false, 2);
    etcd_turns_note_commit(&turns, false, 900);
    assert_true(etcd_turns_advise(&turns, &head, 10, NOW_MS).waits);
    assert_false(etcd_turns_advise(&turns, &head, 30, NOW_MS).waits);
    etcd_turns_pass(&turns, &head, true, NOW_MS);
    assert_int_equal(head.turns[0], 0);
}

static void test_a_gateway_competes_if_its_requests_are_ignored(void **state)
{
    (void)state;
    struct etcd_turns turns = {.id = 1};
    const struct etcd_head head = {.turns = {2, 3}};
    assert_true(etcd_turns_advise(&turns, &head, 0, NOW_MS).waits);
    assert_false(etcd_turns_advise(&turns, &head, 0, NOW_MS + 100).waits);
}

static void test_a_slow_loser_gets_a_longer_turn(void **state)
{
    (void)state;
    struct etcd_turns slow = {.id = 1};
    struct etcd_turns fast = {.id = 2};
    struct etcd_head head = {0};
    etcd_turns_note_commit(&slow, true, 400);
    etcd_turns_note_request(&fast, slow.id, slow.hold_ms, NOW_MS);
    etcd_turns_pass(&fast, &head, true, NOW_MS);
    assert_true(etcd_turns_advise(&fast, &head, 800, NOW_MS + 800).waits);
    assert_false(etcd_turns_advise(&fast, &head, 2000, NOW_MS + 2000).waits);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_repeated_losses_request_a_turn),
        cmocka_unit_test(test_turns_rotate_until_one_writer_is_left),
        cmocka_unit_test(test_a_silent_gateway_is_skipped_even_after_a_slow_commit),
        cmocka_unit_test(test_a_gateway_competes_if_its_requests_are_ignored),
        cmocka_unit_test(test_a_slow_loser_gets_a_longer_turn),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
