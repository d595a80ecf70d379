/* Compares a partition with a model, under random writes, reads and changes of its limit. */
#include "unit/base/vfs_test.h"

#include "base/rng.h"
#include "shardkv/store/memory/row_partition.h"

#include <string.h>

enum { KEYS = 4000, VALUE_BYTES_MAX = 3000, BYTES_MAX = 400 * 1024, STEPS = 20000 };

struct model_row {
    size_t size;
    uint8_t fill;
    bool exists;
};

static struct bytes value_of(const struct model_row *row)
{
    static uint8_t value[VALUE_BYTES_MAX];
    memset(value, row->fill, row->size);
    return bytes_of(value, row->size);
}

static bool check_row(struct row_partition *part, uint64_t number, const struct model_row *row)
{
    struct bytes value;
    bool found =
        row_partition_get(part, row_partition_hash(bytes_of(&number, sizeof(number))), &value);
    assert_true(!found || (row->exists && bytes_equal(value, value_of(row))));
    return found;
}

static void run_step(struct row_partition *part, struct model_row *rows, struct rng *rng,
                     size_t value_bytes_max)
{
    uint64_t number = rng_below(rng, KEYS);
    struct hashed_key key = row_partition_hash(bytes_of(&number, sizeof(number)));
    struct model_row *row = &rows[number];
    if (rng_chance(rng, 1, 400)) {
        row_partition_set_limit(part, rng_below(rng, BYTES_MAX) >> rng_below(rng, 4));
    } else if (rng_chance(rng, 1, 8)) {
        row->exists = false;
        row_partition_delete(part, key);
    } else if (rng_chance(rng, 2, 3)) {
        *row =
            (struct model_row){rng_below(rng, value_bytes_max), (uint8_t)rng_below(rng, 256), true};
        enum row_outcome outcome = row_partition_put(
            part, key, value_of(row), rng_chance(rng, 1, 2) ? ROW_MAY_EVICT : ROW_IF_SPACE);
        if (rng_chance(rng, 1, 4)) {
            assert_int_equal(check_row(part, number, row),
                             outcome == ROW_ADDED || outcome == ROW_REPLACED);
        }
    } else {
        (void)check_row(part, number, row);
    }
}

static void test_row_partition_under_changing_limits_matches_the_model(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 24; seed++) {
        struct model_row *rows = mem_calloc(KEYS, sizeof(rows[0]));
        struct row_partition part;
        struct rng rng;
        rng_init(&rng, seed);
        row_partition_init(&part, BYTES_MAX);
        for (uint64_t i = 0; i < STEPS; i++) {
            run_step(&part, rows, &rng, VALUE_BYTES_MAX >> (seed + i / 5000) % 4 * 3);
            assert_in_range(row_partition_bytes(&part), part.live_bytes, part.limit_bytes);
        }
        size_t found = 0;
        for (uint64_t i = 0; i < KEYS; i++) {
            found += check_row(&part, i, &rows[i]);
        }
        assert_int_equal(found, part.row_count);
        row_partition_deinit(&part);
        free(rows);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_row_partition_under_changing_limits_matches_the_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
