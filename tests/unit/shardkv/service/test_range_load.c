/* The load sampler and its evaluation, on a fake clock. */
#include "shardkv/service/ranges/range_load.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/rng.h"
#include "proto/command.h"

#include <stdio.h>

static uint64_t now_ns;
static struct rng rng;
static struct load_sampler *sampler;
static struct load_samples samples;
static struct buf storage;

static uint64_t read_clock(void *context)
{
    (void)context;
    return now_ns;
}

static struct range_stats evaluate(void)
{
    struct range_stats stats = {0};
    load_samples_free(samples);
    samples = load_sampler_copy(sampler);
    range_load_evaluate(samples, &storage, &stats);
    return stats;
}

static int set_up(void **state)
{
    (void)state;
    static const struct clock clock = {.monotonic_ns = read_clock};
    rng_init(&rng, 1);
    sampler = load_sampler_create(&clock);
    return (int)evaluate().load;
}

static int tear_down(void **state)
{
    (void)state;
    load_samples_free(samples);
    load_sampler_destroy(sampler);
    buf_deinit(&storage);
    return 0;
}

struct writer {
    uint32_t batch; /* it sends 100 batches per second */
    int first, step;
    uint64_t spread; /* the number of random keys around its position */
};

/* Writes for 14 seconds. */
static struct range_stats run(struct writer writer)
{
    struct buf block = {0};
    for (uint32_t i = 0; i < 1400; i++, now_ns += 10 * NS_PER_MS) {
        buf_clear(&block);
        block_put_header(&block, &(struct block_header){.client_id = 1, .count = writer.batch});
        for (uint32_t k = 0; k < writer.batch; k++, writer.first += writer.step) {
            char key[32];
            snprintf(key, sizeof(key), "k%06d/private",
                     writer.first + (int)rng_below(&rng, writer.spread));
            block_put_op(
                &block,
                &(struct op){.kind = OP_PUT, .sequence = k + 1, .key = bytes_of_string(key)});
        }
        load_sampler_add_block(sampler, buf_view(&block), BYTES_EMPTY);
        if (i % 200 == 0) {
            (void)evaluate();
        }
    }
    buf_deinit(&block);
    return evaluate();
}

static void assert_between(struct bytes key, const char *low, const char *high)
{
    if (bytes_compare(key, bytes_of_string(low)) < 0 ||
        bytes_compare(key, bytes_of_string(high)) > 0 || key.size > 5) {
        fail_msg("the key is '%.*s'", (int)key.size, (const char *)key.data);
    }
}

static void test_rate_and_median_follow_the_load(void **state)
{
    (void)state;
    const uint32_t batches[] = {1, 300, 2, 20};
    for (size_t i = 0; i < 4; i++) {
        struct range_stats stats = run((struct writer){batches[i], 0, 0, 600000});
        assert_in_range(stats.load, 90 * batches[i], 110 * batches[i]);
        assert_int_equal(stats.sequential_load, 0);
        assert_between(stats.split_keys[SPLIT_BY_LOAD], "k3", "k3");
    }
    now_ns += LOAD_WINDOW_S * NS_PER_S;
    assert_int_equal(evaluate().load, 0);
}

static void test_single_key_has_no_split_key(void **state)
{
    (void)state;
    struct range_stats stats = run((struct writer){10, 5, 0, 1});
    assert_int_equal(stats.order, WRITES_UNORDERED);
    assert_int_equal(stats.split_keys[SPLIT_BY_LOAD].size, 0);
}

static void test_key_ahead_is_near_despite_a_carry(void **state)
{
    (void)state;
    struct range_stats stats = run((struct writer){10, 88000, 1, 100});
    assert_int_equal(stats.order, WRITES_ASCENDING);
    assert_int_equal(stats.sequential_load, stats.load);
    assert_between(stats.split_keys[SPLIT_AHEAD], "k105", "k107");
    stats = run((struct writer){10, 112000, -1, 100});
    assert_int_equal(stats.order, WRITES_DESCENDING);
    assert_between(stats.split_keys[SPLIT_AHEAD], "k093", "k095");
}

/* A writer of 10,000 keys per second has been seen for half a second only. */
static void test_key_ahead_is_seconds_away_in_every_notation(void **state)
{
    (void)state;
    for (uint32_t round = 0; round < 600; round++) {
        uint32_t start = round < 3 ? 997000 : (uint32_t)rng_below(&rng, 9000000);
        struct load_sample items[107];
        for (uint32_t i = 0; i < 107; i++) {
            uint32_t number = start + (i < 100 ? i * 50 : 5000 + (i - 100) * 10000);
            char key[24] = {'t',         '7', '/', 0, (char)(number >> 16), (char)(number >> 8),
                            (char)number};
            if (round % 3 == 0) {
                snprintf(key, sizeof(key), "t7/%04u.%04u", number / 10000, number % 10000);
            } else if (round % 3 == 1) {
                snprintf(key, sizeof(key), "t7/%08x", number);
            }
            items[i] = (struct load_sample){.key = blob_copy(bytes_of(key, 12)),
                                            .at_ns = 5 * NS_PER_MS * i,
                                            .number = i,
                                            .is_write = true};
        }
        struct range_stats stats = {0};
        range_load_evaluate((struct load_samples){items, 100}, &storage, &stats);
        assert_true(bytes_compare(stats.split_keys[SPLIT_AHEAD], blob_view(items[102].key)) > 0);
        assert_true(bytes_compare(stats.split_keys[SPLIT_AHEAD], blob_view(items[106].key)) < 0);
        for (uint32_t i = 0; i < 107; i++) {
            blob_unref(items[i].key);
        }
    }
}

static void test_scans_count_and_keep_a_redis_key_together(void **state)
{
    (void)state;
    now_ns += LOAD_WINDOW_S * NS_PER_S;
    for (uint32_t i = 0; i < 1000; i++, now_ns += 10 * NS_PER_MS) {
        char page[] = "list\0\1p000000000000000000000000";
        page[20] = (char)('0' + rng_below(&rng, 10));
        load_sampler_add_scan(sampler, bytes_of(page, sizeof(page) - 1), 50);
    }
    struct range_stats stats = evaluate();
    assert_in_range(stats.load, 540, 660);
    assert_int_equal(stats.split_keys[SPLIT_BY_LOAD].size, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rate_and_median_follow_the_load),
        cmocka_unit_test(test_single_key_has_no_split_key),
        cmocka_unit_test(test_key_ahead_is_near_despite_a_carry),
        cmocka_unit_test(test_key_ahead_is_seconds_away_in_every_notation),
        cmocka_unit_test(test_scans_count_and_keep_a_redis_key_together),
    };
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
