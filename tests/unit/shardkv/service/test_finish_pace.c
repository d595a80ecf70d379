/* The pace of large commits while a watcher lags. */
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

static void test_finish_waits_in_proportion_while_a_watcher_lags(void **state)
{
    (void)state;
    const struct txn_part finish = {.verb = TXN_FINISH, .large = true};
    const uint64_t bytes = (uint64_t)100 * FINISH_PACE_BYTES_PER_MS;
    struct finish_pace pace = {0};
    assert_false(finish_pace_update(&pace, bytes, false, 1000));
    assert_false(pauses(&pace, finish, 1000, 0));

    assert_true(finish_pace_update(&pace, 2 * bytes, true, 1000));
    assert_true(pauses(&pace, finish, 1099, 0));
    assert_false(pauses(&pace, finish, 1100, 0));
    assert_false(pauses(&pace, finish, 1000, FINISH_PACE_WAIT_MS_MAX + 1));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_FINISH}, 1000, 0));
    assert_false(pauses(&pace, (struct txn_part){.verb = TXN_RENEW, .large = true}, 1000, 0));

    assert_true(finish_pace_update(&pace, 1000 * bytes, true, 2000));
    assert_false(pauses(&pace, finish, 2000 + FINISH_PACE_WAIT_MS_MAX, 0));
    assert_false(finish_pace_update(&pace, 1000 * bytes, false, 2000));
    assert_false(pauses(&pace, finish, 2000, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_finish_waits_in_proportion_while_a_watcher_lags),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
