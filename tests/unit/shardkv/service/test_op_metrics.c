/* Operations that are counted: alone, in blocks, refused, and what is no block. */
#include "support/base_test.h"

#include "shardkv/service/metrics/op_metrics.h"

#include <stdio.h>

static void put_op(struct buf *block, enum op_kind kind, uint32_t shard)
{
    const struct op op = {.kind = kind, .shard = shard, .key = bytes_of("k", 1)};
    block_put_op(block, &op);
}

static void assert_told(const struct op_metrics *metrics, const char *line)
{
    struct buf text = {0};
    op_metrics_text(metrics, &text);
    buf_append(&text, "", 1);
    if (strstr((const char *)text.data, line) == NULL) {
        fail_msg("%s is not in %s", line, (const char *)text.data);
    }
    buf_deinit(&text);
}

#define TOTAL "shardkv_operations_total{operation="

static void test_op_metrics_block_counts_each_operation(void **state)
{
    (void)state;
    const struct {
        enum op_kind kind;
        uint32_t shard;
        int error;
    } rows[] = {
        {OP_PUT, 3, 0},
        {OP_PUT, 3, 0},
        {OP_PUT, 4, ERR_SHARD_MOVING},
        {OP_DELETE, 3, 0},
        {OP_CAS, 5, ERR_VERSION_MISMATCH},
        {OP_PUT, 5, 0},
    };
    enum { ROWS = sizeof(rows) / sizeof(rows[0]) };
    struct op_metrics *metrics = op_metrics_create();
    struct buf block = {0};
    struct buf results = {0};
    block_put_header(&block, &(struct block_header){.count = ROWS});
    results_put_count(&results, ROWS);
    for (size_t i = 0; i < ROWS; i++) {
        put_op(&block, rows[i].kind, rows[i].shard);
        results_put(&results, rows[i].kind, &(struct op_result){.error = rows[i].error});
    }
    op_metrics_add_block(metrics, NULL, buf_view(&block), 0, buf_view(&results), 1000);
    assert_told(metrics, TOTAL "\"put\",outcome=\"OK\"} 3\n");
    assert_told(metrics, TOTAL "\"put\",outcome=\"SHARD_MOVING\"} 1\n");
    assert_told(metrics, TOTAL "\"delete\",outcome=\"OK\"} 1\n");
    assert_told(metrics, TOTAL "\"cas\",outcome=\"VERSION_MISMATCH\"} 1\n");
    assert_told(metrics, "shardkv_operation_seconds_count{operation=\"put\"} 4\n");
    assert_int_equal(op_metrics_of_shard(metrics, 3), 3);
    assert_int_equal(op_metrics_of_shard(metrics, 4), 0); /* refused: not from its rows */
    assert_int_equal(op_metrics_of_shard(metrics, 5), 2);

    /* All of it ended well. */
    op_metrics_add_block(metrics, NULL, buf_view(&block), 0, BYTES_EMPTY, 1000);
    assert_told(metrics, TOTAL "\"put\",outcome=\"OK\"} 7\n");
    assert_told(metrics, TOTAL "\"cas\",outcome=\"OK\"} 1\n");
    assert_int_equal(op_metrics_of_shard(metrics, 4), 1);

    /* The whole block was refused. */
    op_metrics_add_block(metrics, NULL, buf_view(&block), ERR_NOT_LEADER, BYTES_EMPTY, 1000);
    assert_told(metrics, TOTAL "\"put\",outcome=\"NOT_LEADER\"} 4\n");
    assert_int_equal(op_metrics_of_shard(metrics, 3), 6);

    op_metrics_add_block(metrics, NULL, buf_view(&block), ERR_SHARD_RANGE, BYTES_EMPTY, 1000);
    assert_told(metrics, "shardkv_operations_failed_total 0\n");
    op_metrics_add_block(metrics, NULL, buf_view(&block), ERR_BUSY, BYTES_EMPTY, 1000);
    assert_told(metrics, "shardkv_operations_failed_total 6\n");

    /* What is no block, or has fewer results, is counted as far as it goes. */
    op_metrics_add_block(metrics, NULL, bytes_of("\xff\xff", 2), ERR_PROTOCOL, BYTES_EMPTY, 1000);
    op_metrics_add_block(metrics, NULL, buf_view(&block), 0, bytes_of("\xff", 1), 1000);
    assert_told(metrics, TOTAL "\"put\",outcome=\"OK\"} 7\n");
    buf_deinit(&results);
    buf_deinit(&block);
    op_metrics_destroy(metrics);
}

static void test_op_metrics_lone_operations_count_the_same(void **state)
{
    (void)state;
    struct op_metrics *metrics = op_metrics_create();
    op_metrics_add(metrics, OP_GET, 7, 0, 1000);
    op_metrics_add(metrics, OP_GET, 7, ERR_NOT_FOUND, 1000);
    op_metrics_add(metrics, OP_GET, UINT32_MAX, ERR_WRONG_GROUP, 1000);
    op_metrics_add(metrics, OP_GET, UINT32_MAX, 0, 1000); /* of no shard that there can be */
    assert_told(metrics, TOTAL "\"get\",outcome=\"OK\"} 2\n");
    assert_told(metrics, TOTAL "\"get\",outcome=\"NOT_FOUND\"} 1\n");
    assert_told(metrics, TOTAL "\"append\",outcome=\"OK\"} 0\n");
    assert_int_equal(op_metrics_of_shard(metrics, 7), 2);
    op_metrics_destroy(metrics);
}

static uint64_t clock_at(void *context)
{
    return *(uint64_t *)context;
}

/* Who does not ask any more costs nothing, not even a look at the clock. */
static void test_op_metrics_count_while_they_are_wanted(void **state)
{
    (void)state;
    uint64_t now_ns = 5;
    const struct clock clock = {.monotonic_ns = clock_at, .context = &now_ns};
    struct op_metrics *metrics = op_metrics_create();
    assert_int_equal(op_metrics_begin(metrics, &clock), 0);
    op_metrics_want(metrics, 100);
    op_metrics_want(metrics, 50); /* somebody else, who will be gone earlier */
    now_ns = 99;
    assert_int_equal(op_metrics_begin(metrics, &clock), 99);
    now_ns = 101;
    assert_int_equal(op_metrics_begin(metrics, &clock), 0);
    now_ns = 60;
    assert_int_equal(op_metrics_begin(metrics, &clock), 0);
    op_metrics_want(metrics, UINT64_MAX);
    op_metrics_want(metrics, 70);
    now_ns = 1000;
    assert_int_equal(op_metrics_begin(metrics, &clock), 1000);
    op_metrics_destroy(metrics);
}

static void test_op_metrics_sum_tells_reads_from_writes(void **state)
{
    (void)state;
    struct op_metrics *metrics = op_metrics_create();
    struct msg_operation_counts counts = {.clock_ns = 7};
    op_metrics_add(metrics, OP_GET, 1, 0, 40 * NS_PER_US);
    op_metrics_add(metrics, OP_GET, 1, ERR_NOT_FOUND, 60 * NS_PER_US);
    op_metrics_add(metrics, OP_PUT, 1, 0, 20 * NS_PER_S);
    op_metrics_add(metrics, OP_DELETE, 1, ERR_SHARD_MOVING, 60 * NS_PER_US);
    op_metrics_add(metrics, OP_PUT, 1, ERR_NOT_LEADER, 60 * NS_PER_US);
    op_metrics_add(metrics, OP_PUT, 1, ERR_BUSY, 60 * NS_PER_US);
    op_metrics_add(metrics, OP_PUT, 1, ERR_NO_SPACE, 60 * NS_PER_US); /* the only failure */
    op_metrics_sum(metrics, &counts);
    assert_int_equal(counts.clock_ns, 7);
    assert_int_equal(counts.reads.counts[0], 1);
    assert_int_equal(counts.reads.counts[1], 1);
    assert_int_equal(counts.reads.total_ns, 100 * NS_PER_US);
    assert_int_equal(counts.writes.counts[1], 0);
    assert_int_equal(counts.writes.counts[OPERATION_TIMES_COUNT - 1], 1);
    assert_int_equal(counts.failed, 1);
    op_metrics_destroy(metrics);
}

static uint32_t look(struct op_metrics *metrics, uint64_t now_ns, struct msg_hot_key *out)
{
    return hot_keys_look(op_metrics_hot_keys(metrics), now_ns, out);
}

/* Blocks of 100 operations, of which every fourth is on one key, every tenth on another; the others have a key each. */
static void ask(struct op_metrics *metrics, uint32_t blocks)
{
    static uint32_t number;
    for (uint32_t b = 0; b < blocks; b++) {
        struct buf block = {0};
        struct buf results = {0};
        block_put_header(&block, &(struct block_header){.count = 100});
        results_put_count(&results, 100);
        for (uint32_t i = 0; i < 100; i++) {
            char key[32];
            (void)snprintf(key, sizeof(key), "key%u", number++);
            uint32_t draw = number * 2654435761u >> 8;
            const char *hot = draw % 100 < 25 ? "hot" : draw % 100 < 35 ? "warm" : key;
            block_put_op(&block, &(struct op){.kind = OP_GET, .key = bytes_of_string(hot)});
            results_put(&results, OP_GET, &(struct op_result){0});
        }
        op_metrics_add_block(metrics, NULL, buf_view(&block), 0, buf_view(&results), 1000);
        buf_deinit(&results);
        buf_deinit(&block);
    }
}

static void test_op_metrics_hot_keys_stand_out_of_a_sample(void **state)
{
    (void)state;
    struct msg_hot_key hot[HOT_KEYS_MAX];
    struct op_metrics *metrics = op_metrics_create();
    uint64_t now_ns = 100 * NS_PER_S;
    assert_int_equal(look(metrics, now_ns, hot), 0);
    for (int second = 0; second < 3; second++) { /* the first learns how many come */
        ask(metrics, 2000);
        now_ns += NS_PER_S;
        (void)look(metrics, now_ns, hot);
    }
    assert_int_equal(look(metrics, now_ns, hot), 2); /* the others are chance */
    assert_true(bytes_equal(bytes_of(hot[0].key, hot[0].key_size), bytes_of_string("hot")));
    assert_in_range(hot[0].per_mille, 200, 300);
    assert_true(bytes_equal(bytes_of(hot[1].key, hot[1].key_size), bytes_of_string("warm")));
    assert_in_range(hot[1].per_mille, 60, 140);
    assert_int_equal(look(metrics, now_ns + 60 * NS_PER_S, hot), 0); /* long ago */
    op_metrics_destroy(metrics);
}

/* A few a second are all looked at. */
static void test_op_metrics_hot_keys_of_few_operations(void **state)
{
    (void)state;
    struct msg_hot_key hot[HOT_KEYS_MAX];
    struct op_metrics *metrics = op_metrics_create();
    static const uint8_t long_key[HOT_KEY_BYTES_MAX + 1];
    (void)look(metrics, NS_PER_S, hot);
    for (int i = 0; i < 10; i++) {
        op_metrics_see_key(metrics, bytes_of_string("a"));
        op_metrics_see_key(metrics, bytes_of(long_key, sizeof(long_key)));
    }
    assert_int_equal(look(metrics, NS_PER_S + 1, hot), 1);
    assert_int_equal(hot[0].per_mille, 500);
    op_metrics_destroy(metrics);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_op_metrics_hot_keys_stand_out_of_a_sample),
        cmocka_unit_test(test_op_metrics_hot_keys_of_few_operations),
        cmocka_unit_test(test_op_metrics_block_counts_each_operation),
        cmocka_unit_test(test_op_metrics_lone_operations_count_the_same),
        cmocka_unit_test(test_op_metrics_count_while_they_are_wanted),
        cmocka_unit_test(test_op_metrics_sum_tells_reads_from_writes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
