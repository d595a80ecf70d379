/* The shards of a restore: each once, and never too many of one group at a time, while no group with shards left is idle;
 * and which of them are read together. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "backup/restore/spread.h"
#include "proto/fill_rows.h"

enum { SHARDS = 100 };

#define MUCH (1ull << 40)

static struct spread_plan plan_of(uint32_t backup_shards, uint32_t cluster_shards, uint64_t bytes)
{
    return spread_plan(
        &(struct spread_task){backup_shards, cluster_shards, .chain = 1, .bytes = bytes});
}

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
    const struct spread_plan plan = plan_of(SHARDS, SHARDS, 0);
    spread_init(&spread, &plan, owners);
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
    const struct spread_plan plan = plan_of(SHARDS, 2 * SHARDS, 0);
    spread_init(&spread, &plan, NULL);
    for (uint32_t i = 0; i < SHARDS; i++) {
        assert_true(spread_take(&spread, &shard));
        assert_int_equal(shard, i);
        assert_false(spread_take(&spread, &shard));
        spread_done(&spread, i);
    }
    assert_false(spread_take(&spread, &shard));
    spread_deinit(&spread);
}

static void test_tables_keep_a_group_busy_with_several_shards(void **state)
{
    (void)state;
    const uint64_t owners[] = {1, 1, 1, 1, 1, 2};
    const struct spread_plan plan = plan_of(12, 6, MUCH);
    struct spread spread;
    uint32_t class;
    assert_int_equal(plan.piece_bytes, FILL_BYTES_MAX);
    spread_init(&spread, &plan, owners);
    for (const char *wanted = "01235"; *wanted != '\0'; wanted++) {
        assert_true(spread_take(&spread, &class));
        assert_int_equal(class, *wanted - '0');
    }
    assert_false(spread_take(&spread, &class));
    spread_done(&spread, 1);
    assert_true(spread_take(&spread, &class));
    assert_int_equal(class, 4);
    spread_deinit(&spread);
}

static void check_plan(const struct spread_task *task, uint32_t *with_tables)
{
    const struct spread_plan plan = spread_plan(task);
    assert_in_range(plan.at_once, 1, SPREAD_MAX);
    assert_int_equal(task->backup_shards % plan.classes, 0);
    uint64_t open = (uint64_t)plan.at_once * (task->backup_shards / plan.classes);
    assert_true(open <= SPREAD_SHARDS_OPEN_MAX && open * task->chain <= SPREAD_FILES_OPEN_MAX);
    assert_true(!plan.by_owner || plan.classes == task->cluster_shards);
    if (plan.piece_bytes > 0) {
        assert_int_equal(task->cluster_shards % plan.classes, 0);
        assert_in_range(plan.piece_bytes, SPREAD_PIECE_BYTES_MIN, FILL_BYTES_MAX);
        assert_true(plan.piece_bytes * plan.at_once * (task->cluster_shards / plan.classes) <=
                    SPREAD_GATHERED_BYTES_MAX);
        (*with_tables)++;
    }
}

static void test_any_plan_keeps_within_memory_and_open_files(void **state)
{
    (void)state;
    const uint32_t counts[] = {1, 2, 7, 10, 64, 100, 127, 256, 1000, 1024, 16384};
    const size_t count = sizeof(counts) / sizeof(counts[0]);
    uint32_t with_tables = 0;
    for (size_t i = 0; i < count * count; i++) {
        check_plan(&(struct spread_task){counts[i / count], counts[i % count], 1, MUCH, 0},
                   &with_tables);
        check_plan(&(struct spread_task){counts[i / count], counts[i % count], 60, MUCH, 0},
                   &with_tables);
    }
    assert_true(with_tables > count * count);
}

static void test_few_rows_or_a_low_rate_need_no_tables(void **state)
{
    (void)state;
    assert_int_equal(plan_of(64, 64, 63 << 20).piece_bytes, 0);
    assert_int_equal(spread_plan(&(struct spread_task){64, 64, 1, MUCH, 15 << 20}).piece_bytes, 0);
    assert_int_equal(spread_plan(&(struct spread_task){64, 64, 1, MUCH, 20 << 20}).piece_bytes,
                     5 << 20);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_spread_gives_each_group_one_shard_at_a_time),
        cmocka_unit_test(test_spread_over_other_shards_goes_one_by_one),
        cmocka_unit_test(test_tables_keep_a_group_busy_with_several_shards),
        cmocka_unit_test(test_any_plan_keeps_within_memory_and_open_files),
        cmocka_unit_test(test_few_rows_or_a_low_rate_need_no_tables),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
