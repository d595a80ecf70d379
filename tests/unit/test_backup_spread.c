/* The shards of a restore: each once, and never two of one group at a time, while no group with shards left is idle. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "client/ctl/backup/spread.h"

enum { SHARDS = 100 };

static uint32_t groups_with_work(const uint64_t *owners, const bool *done)
{
    uint64_t groups = 0;
    for (uint32_t i = 0; i < SHARDS; i++) {
        groups |= done[i] ? 0 : 1ull << owners[i];
    }
    return (uint32_t)__builtin_popcountll(groups);
}

static void restore_into(uint64_t group_count, struct rng *rng)
{
    uint64_t owners[SHARDS];
    bool done[SHARDS] = {0};
    uint32_t open[SPREAD_MAX + 1];
    uint32_t count = 0;
    struct spread spread;
    for (uint32_t i = 0; i < SHARDS; i++) {
        owners[i] = 1 + rng_below(rng, group_count);
    }
    spread_init(&spread, owners, SHARDS);
    for (uint32_t round = 0; round < SHARDS; round++) {
        while (spread_take(&spread, &open[count])) {
            assert_false(done[open[count]]);
            for (uint32_t i = 0; i < count; i++) {
                assert_int_not_equal(owners[open[i]], owners[open[count]]);
            }
            assert_true(++count <= SPREAD_MAX);
        }
        uint32_t groups = groups_with_work(owners, done);
        assert_int_equal(count, groups < SPREAD_MAX ? groups : SPREAD_MAX);
        uint64_t at = rng_below(rng, count);
        spread_done(&spread, open[at]);
        done[open[at]] = true;
        open[at] = open[--count];
    }
    assert_false(spread_take(&spread, &open[0]));
    spread_deinit(&spread);
}

static void test_spread_gives_each_group_one_shard_at_a_time(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 19);
    for (uint64_t groups = 1; groups <= (uint64_t)2 * SPREAD_MAX; groups++) {
        restore_into(groups, &rng);
    }
}

static void test_spread_over_other_shards_goes_one_by_one(void **state)
{
    (void)state;
    struct spread spread;
    uint32_t shard = 0;
    spread_init(&spread, NULL, SHARDS);
    for (uint32_t i = 0; i < SHARDS; i++) {
        assert_true(spread_take(&spread, &shard));
        assert_int_equal(shard, i);
        assert_false(spread_take(&spread, &shard));
        spread_done(&spread, i);
    }
    assert_false(spread_take(&spread, &shard));
    spread_deinit(&spread);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_spread_gives_each_group_one_shard_at_a_time),
        cmocka_unit_test(test_spread_over_other_shards_goes_one_by_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
