/* Transactions, as the log has them applied: conditions and changes of keys of one shard. */
#include "support/kv_fixture.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdio.h>
#include <string.h>

/* One shard: every key is of it. */
static int set_up(void **state)
{
    static struct kv_single single;
    single = (struct kv_single){0};
    kv_single_open(&single, 1);
    assert_int_equal(kv_single_config(&single, 1, 1, (const uint64_t[]){1}, (const uint64_t[]){0}),
                     0);
    *state = &single;
    return 0;
}

static int tear_down(void **state)
{
    kv_single_close(*state);
    return 0;
}

static struct op_result run_as(struct kv_single *single, uint64_t client, uint64_t sequence,
                               const struct txn_step *steps, uint32_t count)
{
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    struct op_result result = kv_single_op(
        single, client,
        &(struct op){
            .kind = OP_TXN, .sequence = sequence, .key = steps[0].key, .value = buf_view(&packed)});
    buf_deinit(&packed);
    return result;
}

#define RUN(single, ...)                                                                           \
    run_as(single, 0, 0, (const struct txn_step[]){__VA_ARGS__},                                   \
           sizeof((const struct txn_step[]){__VA_ARGS__}) / sizeof(struct txn_step))
#define STEP(kind_, key_, ...)                                                                     \
    (struct txn_step)                                                                              \
    {                                                                                              \
        .kind = kind_, .key = KEY(key_), ##__VA_ARGS__                                             \
    }

static void expect(struct kv_single *single, const char *key, const char *value)
{
    struct buf got = {0};
    struct op_result result = kv_single_get(single, 0, key, &got);
    assert_int_equal(result.error, value == NULL ? ERR_NOT_FOUND : 0);
    if (value != NULL) {
        assert_string_equal(got.data, value);
    }
    buf_deinit(&got);
}

static void test_all_changes_are_made_or_none(void **state)
{
    struct kv_single *single = *state;
    uint64_t a = kv_single_put(single, 0, "a", "1").version;
    struct op_result result =
        RUN(single, STEP(TXN_IF_VERSION, "a", .version = a),
            STEP(TXN_IF_VERSION, "b", .version = 0), STEP(TXN_PUT, "a", .value = KEY("2")),
            STEP(TXN_PUT, "b", .value = KEY("3")), STEP(TXN_DELETE, "c"));
    assert_int_equal(result.error, 0);
    expect(single, "a", "2");
    expect(single, "b", "3");
    struct buf value = {0};
    assert_int_equal(kv_single_get(single, 0, "b", &value).version, result.version);
    buf_deinit(&value);
    result = RUN(single, STEP(TXN_PUT, "a", .value = KEY("no")), STEP(TXN_DELETE, "b"),
                 STEP(TXN_IF_VERSION, "a", .version = a));
    assert_int_equal(result.error, ERR_VERSION_MISMATCH);
    assert_int_equal(result.version, 2); /* the step that stood in the way */
    expect(single, "a", "2");
    expect(single, "b", "3");
}

/* Before the transaction, not amid it. */
static void test_conditions_see_the_rows_as_they_were(void **state)
{
    struct kv_single *single = *state;
    (void)kv_single_put(single, 0, "a", "old");
    assert_int_equal(RUN(single, STEP(TXN_DELETE, "a"), STEP(TXN_IF_PRESENT, "a"),
                         STEP(TXN_IF_VALUE, "a", .value = KEY("old")),
                         STEP(TXN_PUT, "a", .value = KEY("new")))
                         .error,
                     0);
    expect(single, "a", "new");
    assert_int_equal(RUN(single, STEP(TXN_IF_VALUE, "a", .value = KEY("old"))).error,
                     ERR_VERSION_MISMATCH);
    assert_int_equal(RUN(single, STEP(TXN_IF_PRESENT, "b")).error, ERR_VERSION_MISMATCH);
    assert_int_equal(RUN(single, STEP(TXN_IF_VALUE, "b", .value = BYTES_EMPTY)).error,
                     ERR_VERSION_MISMATCH); /* absent is not empty */
}

static void test_changes_of_one_key_follow_each_other(void **state)
{
    struct kv_single *single = *state;
    (void)kv_single_put(single, 0, "a", "0");
    assert_int_equal(RUN(single, STEP(TXN_APPEND, "a", .value = KEY("1")),
                         STEP(TXN_APPEND, "a", .value = KEY("2")), STEP(TXN_DELETE, "b"),
                         STEP(TXN_APPEND, "b", .value = KEY("x")),
                         STEP(TXN_APPEND, "b", .value = KEY("y")))
                         .error,
                     0);
    expect(single, "a", "012");
    expect(single, "b", "xy");
    assert_int_equal(
        RUN(single, STEP(TXN_APPEND, "a", .value = KEY("3")), STEP(TXN_DELETE, "a")).error, 0);
    expect(single, "a", NULL);
}

/* The last append does not fit: nothing of the rest is done either. */
static void test_value_that_would_grow_too_large_stops_all(void **state)
{
    struct kv_single *single = *state;
    struct buf half = {0};
    memset(buf_reserve(&half, VALUE_BYTES_MAX / 2), 'h', VALUE_BYTES_MAX / 2);
    half.size = VALUE_BYTES_MAX / 2;
    assert_int_equal(RUN(single, STEP(TXN_PUT, "a", .value = buf_view(&half))).error, 0);
    struct op_result result = RUN(single, STEP(TXN_PUT, "b", .value = KEY("no")),
                                  STEP(TXN_APPEND, "a", .value = buf_view(&half)),
                                  STEP(TXN_APPEND, "a", .value = KEY("1")));
    assert_int_equal(result.error, ERR_TOO_LARGE);
    assert_int_equal(result.version, 2);
    expect(single, "b", NULL);
    buf_deinit(&half);
}

/* A few bytes for each of them would have every replica copy all of them, in one entry of the log. */
static void test_values_appended_to_are_bounded_together(void **state)
{
    struct kv_single *single = *state;
    struct buf large = {0};
    memset(buf_reserve(&large, VALUE_BYTES_MAX - 2), 'l', VALUE_BYTES_MAX - 2);
    large.size = VALUE_BYTES_MAX - 2;
    const char *keys[] = {"a", "b", "c"};
    for (uint32_t i = 0; i < 3; i++) {
        struct op put = {.kind = OP_PUT, .key = KEY(keys[i]), .value = buf_view(&large)};
        assert_int_equal(kv_single_op(single, 0, &put).error, 0);
    }
    struct op_result result = RUN(
        single, STEP(TXN_PUT, "d", .value = KEY("no")), STEP(TXN_APPEND, "a", .value = KEY("1")),
        STEP(TXN_APPEND, "b", .value = KEY("1")), STEP(TXN_APPEND, "c", .value = KEY("1")));
    assert_int_equal(result.error, ERR_TOO_LARGE);
    assert_int_equal(result.version, 3);
    expect(single, "d", NULL);
    assert_int_equal(
        RUN(single, STEP(TXN_PUT, "c", .value = KEY("0")), /* nothing of it is copied */
            STEP(TXN_APPEND, "a", .value = KEY("1")), STEP(TXN_APPEND, "b", .value = KEY("1")),
            STEP(TXN_APPEND, "a", .value = KEY("2")), STEP(TXN_APPEND, "c", .value = KEY("1")))
            .error,
        0);
    expect(single, "c", "01");
    buf_deinit(&large);
}

enum { MOVES = 7, LARGE = 100 };

/* A block of transactions that each append to both accounts, and count themselves. */
static void add_block(struct kv_log *log)
{
    static const char line[LARGE] = "";
    struct buf payload = {0};
    block_put_header(&payload, &(struct block_header){.count = MOVES});
    for (uint32_t i = 0; i < MOVES; i++) {
        const struct txn_step steps[] = {
            STEP(TXN_APPEND, "a", .value = bytes_of(line, sizeof(line))),
            STEP(TXN_APPEND, "count", .value = KEY("1")), STEP(TXN_DELETE, "passing"),
            STEP(TXN_APPEND, "b", .value = bytes_of(line, sizeof(line)))};
        struct buf packed = {0};
        txn_put(&packed, steps, 4);
        block_put_op(&payload,
                     &(struct op){.kind = OP_TXN, .key = KEY("a"), .value = buf_view(&packed)});
        buf_deinit(&packed);
    }
    kv_log_entry(log, 1);
    kv_log_add(log, &payload);
}

/* Much is copied, so the block is written in parts: between its transactions, not within one. Whatever part of them
 * a crash leaves, each is whole, and none is done twice. */
static void test_crash_amid_a_block_leaves_whole_transactions(void **state)
{
    struct kv_single *single = *state;
    uint64_t start = single->log.last_index;
    add_block(&single->log);
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, NULL);
    expect(single, "count", "1111111");
    uint64_t wanted = kv_replica_hash(&single->replica);
    size_t batches = SIZE_MAX;
    for (size_t keep = 0; keep <= batches; keep++) {
        struct kv_single other = {.replica.copied_bytes_max = LARGE + LARGE / 2};
        struct buf values[3] = {0};
        kv_replica_open(&other.replica, 1);
        kv_replica_apply(&other.replica, &single->log, start, NULL);
        kv_replica_apply(&other.replica, &single->log, single->log.last_index, NULL);
        batches = fake_store_unflushed(other.replica.fake);
        assert_true(batches > MOVES);
        kv_replica_crash(&other.replica, keep);
        (void)kv_single_get(&other, 0, "a", &values[0]);
        (void)kv_single_get(&other, 0, "b", &values[1]);
        (void)kv_single_get(&other, 0, "count", &values[2]);
        assert_int_equal(values[0].size, values[1].size);
        assert_int_equal(values[0].size / LARGE,
                         values[2].size == 0 ? 0 : strlen((const char *)values[2].data));
        kv_replica_apply(&other.replica, &single->log, single->log.last_index, NULL);
        assert_int_equal(kv_replica_hash(&other.replica), wanted);
        kv_replica_close(&other.replica);
        for (uint32_t i = 0; i < 3; i++) {
            buf_deinit(&values[i]);
        }
        buf_deinit(&other.result);
    }
}

static void test_transaction_that_comes_twice_is_done_once(void **state)
{
    struct kv_single *single = *state;
    const struct txn_step steps[] = {STEP(TXN_APPEND, "a", .value = KEY("1")),
                                     STEP(TXN_APPEND, "b", .value = KEY("2"))};
    struct op_result first = run_as(single, 7, 1, steps, 2);
    struct op_result second = run_as(single, 7, 1, steps, 2);
    assert_int_equal(first.error, 0);
    assert_int_equal(second.error, 0);
    assert_int_equal(second.version, first.version);
    expect(single, "a", "1");
    expect(single, "b", "2");
}

static void test_bytes_that_are_no_transaction_change_nothing(void **state)
{
    struct kv_single *single = *state;
    struct buf packed = {0};
    txn_put(&packed, &STEP(TXN_PUT, "a", .value = KEY("value")), 1);
    for (size_t size = 0; size < packed.size; size++) {
        struct op op = {.kind = OP_TXN, .key = KEY("a"), .value = bytes_of(packed.data, size)};
        assert_int_equal(kv_single_op(single, 0, &op).error, ERR_INVALID);
    }
    packed.data[1] = 99; /* a step of another time */
    struct op op = {.kind = OP_TXN, .key = KEY("a"), .value = buf_view(&packed)};
    assert_int_equal(kv_single_op(single, 0, &op).error, ERR_INVALID);
    buf_deinit(&packed);
    expect(single, "a", NULL);
}

static void test_keys_of_other_shards_are_refused(void **state)
{
    (void)state;
    enum { SHARDS = 64 };
    struct kv_single single = {0};
    uint64_t owners[SHARDS];
    uint64_t sources[SHARDS] = {0};
    for (uint32_t i = 0; i < SHARDS; i++) {
        owners[i] = 1;
    }
    kv_single_open(&single, 1);
    assert_int_equal(kv_single_config(&single, 1, SHARDS, owners, sources), 0);
    struct buf packed = {0};
    const struct txn_step steps[] = {STEP(TXN_PUT, "{x}1", .value = KEY("1")),
                                     STEP(TXN_PUT, "{y}1", .value = KEY("1"))};
    txn_put(&packed, steps, 2);
    struct op op = {.kind = OP_TXN,
                    .shard = shard_of_key(KEY("{x}1"), SHARDS),
                    .key = KEY("{x}1"),
                    .value = buf_view(&packed)};
    assert_int_not_equal(op.shard, shard_of_key(KEY("{y}1"), SHARDS));
    assert_int_equal(kv_single_op(&single, 0, &op).error, ERR_INVALID);
    struct buf value = {0};
    assert_int_equal(kv_single_get(&single, op.shard, "{x}1", &value).error, ERR_NOT_FOUND);
    buf_deinit(&value);
    buf_deinit(&packed);
    kv_single_close(&single);
}

#define TXN_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

/* What a lock or a session is taken with: whoever comes second finds it, until its time is over. */
static void test_txn_puts_a_key_that_expires(void **state)
{
    struct kv_single *single = *state;
    const struct txn_step take[] = {
        STEP(TXN_IF_VERSION, "lock"),
        STEP(TXN_PUT_TTL, "lock", .value = KEY("me"), .ttl_ms = 1000),
        STEP(TXN_PUT, "log", .value = KEY("taken")),
    };
    assert_int_equal(run_as(single, 0, 0, take, 3).error, 0);
    assert_int_equal(run_as(single, 0, 0, take, 3).error, ERR_VERSION_MISMATCH);
    expect(single, "lock", "me");
    single->log.time_ms += 1000;
    assert_int_equal(run_as(single, 0, 0, take, 3).error, 0);
    single->log.time_ms += 500;
    assert_int_equal(RUN(single, STEP(TXN_IF_PRESENT, "lock"),
                         STEP(TXN_PUT_TTL, "lock", .value = KEY("still me"), .ttl_ms = 1000))
                         .error,
                     0);
    single->log.time_ms += 900; /* the first end is over, and not the second */
    struct kv_command remove = {.kind = KV_COMMAND_REMOVE_ENDED, .shard = 0};
    assert_int_equal(kv_single_run(single, &remove), 0);
    expect(single, "lock", "still me");
    single->log.time_ms += 200;
    assert_int_equal(kv_single_run(single, &remove), 0);
    expect(single, "lock", NULL);
    expect(single, "log", "taken");
    struct kv_table *table = kv_machine_table(single->replica.machine);
    assert_int_equal(table->shards[0].first_end_ms, 0); /* nothing is left of either */
    kv_table_unref(table);
    for (uint32_t i = 0; i < 2; i++) { /* no time at all, and more than there is */
        assert_int_equal(
            RUN(single, STEP(TXN_PUT_TTL, "lock", .ttl_ms = i * (TTL_MS_MAX + 1))).error,
            ERR_INVALID);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TXN_TEST(test_all_changes_are_made_or_none),
        TXN_TEST(test_conditions_see_the_rows_as_they_were),
        TXN_TEST(test_changes_of_one_key_follow_each_other),
        TXN_TEST(test_value_that_would_grow_too_large_stops_all),
        TXN_TEST(test_values_appended_to_are_bounded_together),
        TXN_TEST(test_crash_amid_a_block_leaves_whole_transactions),
        TXN_TEST(test_transaction_that_comes_twice_is_done_once),
        TXN_TEST(test_bytes_that_are_no_transaction_change_nothing),
        TXN_TEST(test_txn_puts_a_key_that_expires),
        cmocka_unit_test(test_keys_of_other_shards_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
