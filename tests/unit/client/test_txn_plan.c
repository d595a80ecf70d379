/* How a large transaction is divided into chunks. */
#include "client/transaction/txn_plan.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "proto/limits.h"
#include "proto/shard_hash.h"

#include <stdio.h>
#include <stdlib.h>

enum { STEPS = 20000, KEYS = 5000, KEY_BYTES = 8 };

/* Checks what a server requires of a shard's chunks, and that a key's writes keep their order. */
static void check_shard(const struct txn_plan *plan, const struct txn_plan_shard *shard, bool *seen)
{
    struct bytes last = BYTES_EMPTY;
    uint32_t last_write = 0; /* on `last` */
    for (uint32_t c = shard->first_chunk; c < shard->first_chunk + shard->chunk_count; c++) {
        const struct txn_plan_chunk *chunk = &plan->chunks.items[c];
        assert_in_range(chunk->count, 1, TXN_STEPS_MAX);
        assert_true(chunk->count == 1 || chunk->bytes <= TXN_PLAN_CHUNK_BYTES);
        struct bytes greatest = last;
        uint32_t continued = 0;
        for (uint32_t i = chunk->first; i < chunk->first + chunk->count; i++) {
            const struct txn_step *step = &plan->steps[plan->order[i]];
            assert_false(seen[plan->order[i]]);
            seen[plan->order[i]] = true;
            assert_true(i == chunk->first || plan->order[i - 1] < plan->order[i]);
            assert_int_equal(shard_of_key(step->key, plan->map->hash_count), shard->shard);
            assert_true(bytes_compare(step->key, last) >= 0);
            continued += bytes_equal(step->key, last);
            if (bytes_compare(step->key, greatest) > 0) {
                greatest = step->key;
                last_write = 0;
            }
            if (bytes_equal(step->key, greatest) && txn_step_writes(step)) {
                assert_true(plan->order[i] >= last_write);
                last_write = plan->order[i];
            }
        }
        assert_true(continued == 0 || continued == chunk->count);
        last = greatest;
    }
}

static void test_plan_has_each_step_once_in_lock_order(void **state)
{
    (void)state;
    static char keys[KEYS][KEY_BYTES];
    static uint8_t value[2 * TXN_PLAN_CHUNK_BYTES];
    static struct txn_step steps[STEPS];
    const uint32_t shard_counts[] = {1, 7, SHARD_COUNT_MAX};
    for (size_t round = 0; round < sizeof(shard_counts) / sizeof(shard_counts[0]); round++) {
        struct rng rng;
        rng_init(&rng, round);
        for (uint32_t i = 0; i < STEPS; i++) {
            unsigned key = (unsigned)rng_below(&rng, rng_chance(&rng, 1, 4) ? 2 : KEYS);
            (void)snprintf(keys[key], KEY_BYTES, "%u", key);
            size_t size = rng_below(&rng, rng_chance(&rng, 1, 200) ? sizeof(value) : 20);
            steps[i] = (struct txn_step){.kind = rng_chance(&rng, 1, 3) ? TXN_IF_VALUE : TXN_PUT,
                                         .key = bytes_of_string(keys[key]),
                                         .value = bytes_of(value, size)};
        }
        steps[STEPS - 2].kind = TXN_PUT;
        steps[STEPS - 1].kind = TXN_DELETE;
        struct txn_plan plan;
        bool *seen = mem_calloc(STEPS, sizeof(*seen));
        const struct shard_map *map = shard_map_create(shard_counts[round]);
        txn_plan_init(&plan, steps, STEPS, map);
        for (size_t i = 0; i < plan.shards.count; i++) {
            assert_true(i == 0 || plan.shards.items[i].shard < plan.shards.items[i - 1].shard);
            check_shard(&plan, &plan.shards.items[i], seen);
        }
        for (uint32_t i = 0; i < STEPS; i++) {
            assert_true(seen[i]);
        }
        assert_ptr_equal(plan.last_write, &steps[STEPS - 2]);

        struct buf packed = {0};
        struct bytes key;
        assert_int_equal(
            txn_plan_put_shard_keys(&plan, plan.shards.items[plan.shards.count - 1].key, &packed),
            plan.shards.count + 1);
        struct bytes rest = buf_view(&packed);
        for (size_t i = 0; txn_part_key(&rest, &key); i++) {
            assert_int_equal(shard_of_key(key, map->hash_count),
                             plan.shards.items[i == 0 ? plan.shards.count - 1 : i - 1].shard);
        }
        buf_deinit(&packed);
        txn_plan_deinit(&plan);
        shard_map_unref(map);
        free(seen);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_plan_has_each_step_once_in_lock_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
