/* See txn_plan.h. */
#include "client/transaction/txn_plan.h"

#include "base/assert.h"
#include "client/transaction/txn_keys.h"
#include "proto/shard_hash.h"

#include <stdlib.h>

enum { STEP_HEADER_BYTES_MAX = 20 };

struct placed_step {
    const struct txn_step *step;
    uint32_t rank;
};

static size_t step_bytes(const struct txn_step *step)
{
    return STEP_HEADER_BYTES_MAX + step->key.size + step->value.size;
}

static int compare_placed(const void *a, const void *b)
{
    const struct placed_step *left = a;
    const struct placed_step *right = b;
    if (left->rank != right->rank) {
        return left->rank > right->rank ? -1 : 1;
    }
    int order = bytes_compare(left->step->key, right->step->key);
    if (order == 0) {
        order = (right->step->kind == TXN_IF_RESERVED) - (left->step->kind == TXN_IF_RESERVED);
    }
    if (order == 0) {
        order = (int)txn_step_writes(right->step) - (int)txn_step_writes(left->step);
    }
    if (order == 0 && left->step != right->step) {
        order = left->step < right->step ? -1 : 1;
    }
    return order;
}

static int compare_indexes(const void *a, const void *b)
{
    uint32_t left = *(const uint32_t *)a;
    uint32_t right = *(const uint32_t *)b;
    return left < right ? -1 : left > right;
}

static bool fit_together(struct txn_plan_chunk chunk, struct txn_plan_chunk more)
{
    return chunk.count + more.count <= TXN_STEPS_MAX &&
           chunk.bytes + more.bytes <= TXN_PLAN_CHUNK_BYTES;
}

/* Adds consecutive steps to the last shard: to its last chunk if they may join it and fit. */
static void add_steps(struct txn_plan *plan, struct txn_plan_chunk steps, bool may_join)
{
    struct txn_plan_chunk *last = may_join ? &plan->chunks.items[plan->chunks.count - 1] : NULL;
    if (last != NULL && fit_together(*last, steps)) {
        last->count += steps.count;
        last->bytes += steps.bytes;
    } else {
        ARRAY_PUSH(&plan->chunks, steps);
        plan->shards.items[plan->shards.count - 1].chunk_count++;
    }
}

static void cut(struct txn_plan *plan, const struct placed_step *sorted, uint32_t count)
{
    bool may_join = false;
    for (uint32_t at = 0; at < count;) {
        struct bytes key = sorted[at].step->key;
        if (at == 0 || sorted[at].rank != sorted[at - 1].rank) {
            ARRAY_PUSH(&plan->shards, (struct txn_plan_shard){
                                          .shard = txn_shard_of_rank(plan->map, sorted[at].rank),
                                          .first_chunk = (uint32_t)plan->chunks.count,
                                          .key = key});
            may_join = false;
        }
        struct txn_plan_chunk of_key = {.first = at};
        for (; at < count && bytes_equal(sorted[at].step->key, key); at++) {
            of_key.count++;
            of_key.bytes += step_bytes(sorted[at].step);
        }
        bool fits = fit_together(of_key, (struct txn_plan_chunk){0});
        if (fits) {
            add_steps(plan, of_key, may_join);
        }
        for (uint32_t i = of_key.first; i < at && !fits; i++) {
            add_steps(plan, (struct txn_plan_chunk){i, 1, step_bytes(sorted[i].step)},
                      i > of_key.first);
        }
        may_join = fits;
    }
}

void txn_plan_init(struct txn_plan *plan, const struct txn_step *steps, uint32_t count,
                   const struct shard_map *map)
{
    ASSERT_CMP(count, >, 0);
    *plan = (struct txn_plan){.steps = steps,
                              .map = map,
                              .order = mem_calloc(count, sizeof(*plan->order)),
                              .last_write_chunk = UINT32_MAX};
    struct placed_step *sorted = mem_calloc(count, sizeof(*sorted));
    for (uint32_t i = 0; i < count; i++) {
        sorted[i] = (struct placed_step){&steps[i], txn_rank(map, steps[i].key)};
        if (txn_step_writes(&steps[i]) && steps[i].kind != TXN_DELETE) {
            plan->last_write = &steps[i];
        }
    }
    qsort(sorted, count, sizeof(*sorted), compare_placed);
    cut(plan, sorted, count);
    for (uint32_t c = 0; c < plan->chunks.count; c++) {
        const struct txn_plan_chunk *chunk = &plan->chunks.items[c];
        for (uint32_t i = chunk->first; i < chunk->first + chunk->count; i++) {
            plan->order[i] = (uint32_t)(sorted[i].step - steps);
            if (sorted[i].step == plan->last_write) {
                plan->last_write_chunk = c;
            }
        }
        qsort(plan->order + chunk->first, chunk->count, sizeof(*plan->order), compare_indexes);
    }
    free(sorted);
}

void txn_plan_deinit(struct txn_plan *plan)
{
    free(plan->order);
    ARRAY_DEINIT(&plan->chunks);
    ARRAY_DEINIT(&plan->shards);
}

void txn_plan_put_steps(const struct txn_plan *plan, uint32_t chunk, struct buf *out)
{
    const struct txn_plan_chunk *range = &plan->chunks.items[chunk];
    struct txn_step *steps = mem_calloc(range->count, sizeof(*steps));
    for (uint32_t i = 0; i < range->count; i++) {
        steps[i] = plan->steps[plan->order[range->first + i]];
    }
    txn_put(out, steps, range->count);
    free(steps);
}

static struct bytes address_key(uint32_t number, uint8_t key[ADDRESS_KEY_BYTES])
{
    store_u32_be(key, number);
    key[0] = ADDRESS_KEY_FIRST_BYTE;
    return bytes_of(key, ADDRESS_KEY_BYTES);
}

uint32_t txn_plan_put_shard_keys(const struct txn_plan *plan, struct bytes home, struct buf *out)
{
    uint32_t count = (uint32_t)plan->shards.count;
    uint32_t hash_count = plan->map->hash_count;
    uint32_t *numbers = mem_calloc(hash_count, sizeof(*numbers)); /* 0: none found yet */
    uint32_t number = 0;
    uint8_t address[ADDRESS_KEY_BYTES];
    for (uint32_t i = 0; i <= count; i++) {
        struct bytes key = i == 0 ? home : plan->shards.items[i - 1].key;
        uint32_t shard = shard_map_find(plan->map, key);
        while (shard < hash_count && numbers[shard] == 0) {
            number++;
            numbers[shard_of_key(address_key(number, address), hash_count)] = number;
        }
        txn_part_add_key(out, shard < hash_count ? address_key(numbers[shard], address) : key);
    }
    free(numbers);
    return count + 1;
}
