/* When a replica compacts by itself, and the bounds on the extra work. */
#include "shardkv/service/space/reclaim_policy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define GB UINT64_C(1000000000)

/* The passes in one hour, if each takes a minute and changes nothing. */
static uint32_t count_passes(struct reclaim_state state, uint64_t garbage_gb, uint64_t free_gb)
{
    uint32_t count = 0;
    state.space = (struct store_space){.file_bytes = 100 * GB,
                                       .garbage_bytes = garbage_gb * GB,
                                       .free_bytes = free_gb * GB,
                                       .reserve_bytes = 2 * GB};
    for (uint32_t second = 0; second < 3600; second++) {
        state.rested_ms += 1000;
        if (reclaim_is_due(&state)) {
            count++;
            second += 60;
            state.rested_ms = 0;
            state.last_pass_ms = 60000;
        }
    }
    return count;
}

static void test_passes_follow_garbage_load_and_free_space(void **state)
{
    (void)state;
    const struct reclaim_state busy = {0};
    const struct reclaim_state quiet = {.is_quiet = true};
    const struct reclaim_state failing = {.failures = 100};
    assert_int_equal(count_passes(busy, 20, 50), 0);
    assert_in_range(count_passes(busy, 90, 50), 1, 6);
    assert_int_equal(count_passes(quiet, 5, 50), 0);
    assert_in_range(count_passes(quiet, 20, 50), 20, 30);
    assert_int_equal(count_passes(busy, 0, 1), 0);
    assert_in_range(count_passes(busy, 1, 1), 20, 30);
    assert_in_range(count_passes(failing, 1, 1), 1, 4);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_passes_follow_garbage_load_and_free_space),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
