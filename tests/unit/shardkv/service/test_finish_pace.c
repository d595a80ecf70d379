/* The pace of large commits while a group keeps changes. */
#include "shardkv/service/finish_pace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "proto/transaction.h"

static bool pauses(const struct finish_pace *pace, struct txn_part part, uint64_t now_ms,
                   uint64_t age_ms)
{
    struct buf value = {0};
    txn_part_put(&value, &part);
    const struct op op = {.kind = OP_TXN_PART,
                          .value = buf_view(&value),
                          .options = txn_op_options(OP_TXN_PART, buf_view(&value))};
    bool paused = finish_pace_pauses(pace, &op, now_ms, age_ms);
    buf_deinit(&value);
    return paused;
}

static void test_finish_keeps_its_rate_while_changes_are_kept(void **state)
{
    (void)state;
    const struct txn_part finish = {.verb = TXN_FINISH, .large = true};
    const uint64_t history = 64000000;
    struct finish_pace pace = {0};
    assert_false(finish_pace_update(&pace, (struct finish_progress){history, 0, 1000, false}));
    assert_false(
        finish_pace_update(&pace, (struct finish_progress){history * 9 / 8, history, 1000, false}));
    assert_false(pauses(&pace, finish, 1000, 0));

    assert_true(
        finish_pace_update(&pace, (struct finish_progress){history * 3 / 2, history, 1000, false}));
    assert_true(pauses(&pace, finish, 1999 - FINISH_PACE_BURST_MS, 0));
    assert_false(pauses(&pace, finish, 2000 - FINISH_PACE_BURST_MS, 0));
    assert_false(pauses(&pace, finish, 1000, FINISH_PACE_WAIT_MS_MAX + 1));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_FINISH}, 1000, 0));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_RENEW, .large = true}, 1000, 0));

    assert_true(
        finish_pace_update(&pace, (struct finish_progress){history * 100, history, 3000, false}));
    assert_false(pauses(&pace, finish, 3000 + FINISH_PACE_WAIT_MS_MAX, 0));
}

static void test_finish_of_any_age_waits_for_a_journal(void **state)
{
    (void)state;
    const struct txn_part finish = {.verb = TXN_FINISH, .large = true};
    struct finish_pace pace = {0};
    struct finish_progress progress = {.history_bytes = 64000000, .journal_lags = true};
    assert_true(finish_pace_update(&pace, progress));
    assert_true(pauses(&pace, finish, 0, FINISH_PACE_WAIT_MS_MAX + 1));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_FINISH}, 0, 0));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_RENEW, .large = true}, 0, 0));
    progress.journal_lags = false;
    assert_false(finish_pace_update(&pace, progress));
    assert_false(pauses(&pace, finish, 0, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_finish_keeps_its_rate_while_changes_are_kept),
        cmocka_unit_test(test_finish_of_any_age_waits_for_a_journal),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
