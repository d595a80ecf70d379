/* The spans of a watch, and their tokens. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/crc32c.h"
#include "base/rng.h"
#include "client/watch/watch_internal.h"

#include <stdio.h>

enum { KEYS = 12, HASH_SHARDS = 2 };
static const struct router_identity CLUSTER = {.instance_id = 7};

static struct bytes key_at(uint64_t index)
{
    return index < KEYS ? bytes_of(&"abcdefghijkl"[index], 1) : BYTES_EMPTY;
}

static void test_spans_agree_with_a_position_for_each_key(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    struct watch_spans spans = {0};
    struct watch_span model[KEYS] = {0};
    for (int round = 0; round < 5000; round++) {
        uint64_t start = rng_below(&rng, KEYS);
        uint64_t end = start + 1 + rng_below(&rng, KEYS - start);
        struct watch_span span = {.keys = {key_at(start), key_at(end)},
                                  .after = rng_below(&rng, 4)};
        span.shard = rng_chance(&rng, 1, 4) ? SPAN_LOST : 1 + (uint32_t)rng_below(&rng, 2);
        watch_spans_set(&spans, span);
        uint64_t floor = rng_below(&rng, 3);
        uint64_t lowest = watch_spans_raise(&spans, 1, floor);
        uint64_t expected = UINT64_MAX;
        bool has_gap = false;
        for (uint64_t i = 0; i < KEYS; i++) {
            model[i] = start <= i && i < end ? span : model[i];
            if (model[i].shard == 1) {
                model[i].after = model[i].after > floor ? model[i].after : floor;
                expected = model[i].after < expected ? model[i].after : expected;
            }
            has_gap |= model[i].shard == SPAN_LOST;
            const struct watch_span *found = watch_spans_find(&spans, key_at(i));
            assert_int_equal(found != NULL ? found->shard : 0, model[i].shard);
            assert_int_equal(found != NULL ? found->after : 0, model[i].after);
        }
        assert_int_equal(lowest, expected);
        assert_int_equal(spans.gap_count > 0, has_gap);
    }
    watch_spans_clear(&spans);
}

static void make_token(uint32_t range_count, struct buf *token)
{
    struct skv_watch watch = {.what = WATCH_PREFIX, .hash_count = HASH_SHARDS};
    watch__add_hash_parts(&watch);
    for (uint32_t i = 0; i < range_count; i++) {
        char start[64];
        char end[64];
        (void)snprintf(start, sizeof(start), "a/long/ordered/prefix/%010u", i * 7919);
        (void)snprintf(end, sizeof(end), "a/long/ordered/prefix/%010u", (i + 1) * 7919);
        watch_spans_set(&watch.delivered,
                        (struct watch_span){.keys = {bytes_of_string(start), bytes_of_string(end)},
                                            .shard = HASH_SHARDS + i});
        watch__part_of(&watch, HASH_SHARDS + i)->given = (UINT64_C(1) << 51) + i;
    }
    watch__token_encode(&watch, CLUSTER, token);
    watch__free_parts(&watch);
}

static void test_token_of_the_most_ranges_is_small_and_resumes(void **state)
{
    (void)state;
    struct buf token = {0};
    struct buf again = {0};
    make_token(SHARD_COUNT_MAX - HASH_SHARDS, &token);
    assert_in_range(token.size, 1, 20 * SHARD_COUNT_MAX);
    struct skv_watch watch = {.what = WATCH_PREFIX, .hash_count = HASH_SHARDS};
    assert_int_equal(
        watch__token_decode(&watch, (struct router_identity){.instance_id = 8}, buf_view(&token)),
        ERR_WRONG_CLUSTER);
    assert_int_equal(watch__token_decode(&watch, CLUSTER, buf_view(&token)), 0);
    assert_int_equal(watch.parts.count, SHARD_COUNT_MAX);
    watch__token_encode(&watch, CLUSTER, &again);
    assert_true(bytes_equal(buf_view(&token), buf_view(&again)));
    watch__free_parts(&watch);
    buf_deinit(&again);
    buf_deinit(&token);
}

static void test_token_with_any_byte_changed_is_refused_or_well_formed(void **state)
{
    (void)state;
    enum { HEAD_BYTES = 5 };
    struct buf token = {0};
    make_token(3, &token);
    for (size_t i = 0; i < (token.size - HEAD_BYTES) * 256; i++) {
        uint8_t *rest = token.data + HEAD_BYTES;
        rest[i / 256]++;
        store_u32(token.data + 1, crc32c_extend(WATCH_PREFIX + 1, rest, token.size - HEAD_BYTES));
        struct skv_watch watch = {.what = WATCH_PREFIX, .hash_count = HASH_SHARDS};
        int error = watch__token_decode(&watch, CLUSTER, buf_view(&token));
        assert_true(error == 0 || i % 256 != 255);
        assert_int_equal(watch__hash_part_count(&watch), error == 0 ? HASH_SHARDS : 0);
        for (size_t at = 0; at < watch.received.list.count; at++) {
            assert_in_range(watch.received.list.items[at].shard, HASH_SHARDS, SPAN_LOST);
        }
        watch__free_parts(&watch);
    }
    buf_deinit(&token);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_spans_agree_with_a_position_for_each_key),
        cmocka_unit_test(test_token_of_the_most_ranges_is_small_and_resumes),
        cmocka_unit_test(test_token_with_any_byte_changed_is_refused_or_well_formed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
