#include "cluster/policy/balance_plan.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/rng.h"
#include <string.h>

enum { SHARDS = 12 };

static uint64_t bytes_of_group(const struct balance_shard *shards, size_t group)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < SHARDS; i++) {
        bytes += shards[i].group == group ? shards[i].bytes : 0;
    }
    return bytes;
}

static void test_balance_spreads_bytes_where_numbers_are_even(void **state)
{
    (void)state;
    struct balance_shard shards[SHARDS];
    struct balance_move moves[SHARDS];
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i] = (struct balance_shard){.group = i % 2, .bytes = i % 2 == 0 ? 100 : 10};
    }
    size_t count = balance_plan(shards, SHARDS, 2, moves);
    assert_in_range(count, 2, 4);
    assert_in_range(bytes_of_group(shards, 0), 300, 360);
    assert_in_range(bytes_of_group(shards, 1), 300, 360);
}

static void test_balance_spreads_operations_too(void **state)
{
    (void)state;
    struct balance_shard shards[SHARDS];
    struct balance_move moves[SHARDS];
    for (uint32_t i = 0; i < SHARDS;
         i++) { /* the same bytes everywhere; group 0 is asked for all */
        shards[i] = (struct balance_shard){
            .group = i % 2, .bytes = 100, .per_second = i % 2 == 0 ? 1000 : 0};
    }
    size_t count = balance_plan(shards, SHARDS, 2, moves);
    double asked = 0;
    assert_true(count > 0);
    for (uint32_t i = 0; i < SHARDS; i++) {
        asked += shards[i].group == 0 ? shards[i].per_second : 0;
    }
    assert_true(asked < 6000);
}

static void test_balance_leaves_what_is_even(void **state)
{
    (void)state;
    struct balance_shard shards[SHARDS];
    struct balance_move moves[SHARDS];
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i] = (struct balance_shard){.group = i % 3, .bytes = 1000 + i % 2, .per_second = 5};
    }
    assert_int_equal(balance_plan(shards, SHARDS, 3, moves), 0);
    memset(shards, 0, sizeof(shards)); /* nothing is stored: by numbers, all to one of two */
    assert_int_equal(balance_plan(shards, SHARDS, 2, moves), SHARDS / 2);
}

static void test_balance_names_a_shard_that_is_hot_by_itself(void **state)
{
    (void)state;
    struct balance_shard shards[SHARDS] = {{0}};
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i] = (struct balance_shard){.group = i % 2, .bytes = 100, .per_second = 10};
    }
    assert_int_equal(balance_hot(shards, SHARDS, 2), UINT32_MAX);
    shards[7].per_second = 1000;
    assert_int_equal(balance_hot(shards, SHARDS, 2), 7);
    assert_int_equal(balance_hot(shards, SHARDS, 1), UINT32_MAX); /* there is nobody else */
}

/* Never a shard that stays, none twice, and never a heavier heaviest group than before. */
static void test_balance_at_random_makes_nothing_worse(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    for (uint32_t round = 0; round < 2000; round++) {
        struct balance_shard shards[SHARDS];
        struct balance_shard before[SHARDS];
        struct balance_move moves[SHARDS];
        bool moved[SHARDS] = {false};
        size_t groups = rng_between(&rng, 1, 5);
        for (uint32_t i = 0; i < SHARDS; i++) {
            shards[i] = (struct balance_shard){.group = rng_below(&rng, groups),
                                               .bytes = rng_below(&rng, 1000),
                                               .stays = rng_chance(&rng, 1, 6)};
        }
        memcpy(before, shards, sizeof(before));
        size_t count = balance_plan(shards, SHARDS, groups, moves);
        for (size_t i = 0; i < count; i++) {
            assert_false(before[moves[i].shard].stays);
            assert_false(moved[moves[i].shard]);
            assert_int_equal(before[moves[i].shard].group, moves[i].from);
            assert_int_equal(shards[moves[i].shard].group, moves[i].to);
            moved[moves[i].shard] = true;
        }
        uint64_t most_before = 0;
        uint64_t most = 0;
        for (size_t i = 0; i < groups; i++) {
            uint64_t had = bytes_of_group(before, i);
            uint64_t has = bytes_of_group(shards, i);
            most_before = had > most_before ? had : most_before;
            most = has > most ? has : most;
        }
        assert_true(most <= most_before);
    }
}

enum { MANY = 64, ROUNDS_MAX = 100 };

static double weight_of(const struct balance_shard *shard, double bytes, double per_second)
{
    return (double)shard->bytes / bytes + shard->per_second / per_second;
}

/* However loads lie, there is an end: the same loads again and again come to no more moves. By then no group has much
 * more than its fair share, but for one that has a shard too heavy for any; and that one never moved. */
static void test_balance_kept_comes_to_rest(void **state)
{
    (void)state;
    const struct balance_least least = {0};
    struct rng rng;
    rng_init(&rng, 7);
    for (uint32_t round = 0; round < 1000; round++) {
        struct balance_shard shards[MANY];
        struct balance_move moves[MANY];
        size_t groups = rng_between(&rng, 2, 6);
        double bytes = 0;
        double per_second = 0;
        uint32_t hot = rng_chance(&rng, 1, 3) ? (uint32_t)rng_below(&rng, MANY) : MANY;
        for (uint32_t i = 0; i < MANY; i++) {
            shards[i] =
                (struct balance_shard){.group = rng_below(&rng, rng_between(&rng, 1, groups)),
                                       .bytes = 1 + rng_below(&rng, 1000),
                                       .per_second = 1 + (double)rng_below(&rng, 1000)};
            shards[i].per_second = i == hot ? 1e6 : shards[i].per_second;
            bytes += (double)shards[i].bytes;
            per_second += shards[i].per_second;
        }
        size_t begun = hot < MANY ? shards[hot].group : groups;
        uint32_t plans = 0;
        while (balance_keep(shards, MANY, groups, &least, moves) > 0) {
            assert_true(++plans < ROUNDS_MAX);
        }
        assert_int_equal(balance_keep(shards, MANY, groups, &least, moves), 0);
        for (size_t group = 0; group < groups; group++) {
            double load = 0;
            for (uint32_t i = 0; i < MANY; i++) {
                load += shards[i].group == group ? weight_of(&shards[i], bytes, per_second) : 0;
            }
            bool has_hot = hot < MANY && shards[hot].group == group;
            assert_true(has_hot || load <= 1.2 * 2 / (double)groups + 1e-9);
        }
        assert_true(hot == MANY || shards[hot].group == begun);
    }
}

/* What changes by less than the band moves nothing, in whatever order it comes and goes. */
static void test_balance_kept_does_not_swing(void **state)
{
    (void)state;
    const struct balance_least least = {0};
    struct balance_shard shards[MANY];
    struct balance_move moves[MANY];
    struct rng rng;
    rng_init(&rng, 9);
    for (uint32_t i = 0; i < MANY; i++) {
        shards[i] = (struct balance_shard){.group = 0, .bytes = 1000, .per_second = 100};
    }
    assert_int_equal(balance_keep(shards, MANY, 4, &least, moves) > 0, 1);
    for (uint32_t round = 0; round < 1000; round++) {
        for (uint32_t i = 0; i < MANY; i++) {
            shards[i].per_second = 100 + (double)rng_below(&rng, 25);
        }
        assert_int_equal(balance_keep(shards, MANY, 4, &least, moves), 0);
    }
}

static void test_balance_kept_takes_little_for_nothing(void **state)
{
    (void)state;
    const struct balance_least least = {.bytes = 10000, .per_second = 100};
    struct balance_shard shards[SHARDS] = {{0}};
    struct balance_move moves[SHARDS];
    assert_int_equal(balance_keep(shards, SHARDS, 3, &least, moves), 0);
    for (uint32_t i = 0; i < SHARDS; i++) {
        shards[i] = (struct balance_shard){.bytes = 10, .per_second = 1};
    }
    assert_int_equal(balance_keep(shards, SHARDS, 3, &least, moves), 0);
    shards[0].bytes = 10000;
    shards[1].bytes = 10000;
    assert_int_equal(balance_keep(shards, SHARDS, 3, &least, moves), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_balance_spreads_bytes_where_numbers_are_even),
        cmocka_unit_test(test_balance_spreads_operations_too),
        cmocka_unit_test(test_balance_leaves_what_is_even),
        cmocka_unit_test(test_balance_names_a_shard_that_is_hot_by_itself),
        cmocka_unit_test(test_balance_at_random_makes_nothing_worse),
        cmocka_unit_test(test_balance_kept_comes_to_rest),
        cmocka_unit_test(test_balance_kept_does_not_swing),
        cmocka_unit_test(test_balance_kept_takes_little_for_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
