/* Small requests on large values (shardkv/machine/limits/apply_cost.h). */
#include "support/kv_fixture.h"

#include "proto/transaction.h"
#include "shardkv/machine/kv_machine_internal.h"

#include <stdlib.h>

enum { LARGE = APPLY_COST_BLOCK_MAX / 4 };

static int set_up(void **state)
{
    struct kv_single *single = mem_calloc(1, sizeof(*single));
    single->replica.buffer_bytes = LARGE;
    kv_single_open(single, 1);
    assert_int_equal(kv_single_config(single, 1, 1, (uint64_t[]){1}, (uint64_t[]){0}), 0);
    uint8_t *value = mem_calloc(1, LARGE);
    for (const char *key = "abcde"; *key != '\0'; key++) {
        const struct op op = {
            .kind = OP_PUT, .key = bytes_of(key, 1), .value = bytes_of(value, LARGE)};
        assert_int_equal(kv_single_op(single, 0, &op).error, 0);
    }
    free(value);
    single->log.is_v0_4 = true;
    kv_log_entry(&single->log, 1);
    *state = single;
    return 0;
}

static int tear_down(void **state)
{
    kv_single_close(*state);
    free(*state);
    return 0;
}

/* A block with one operation for each letter of `keys`. */
static void add_block(struct kv_single *single, enum op_kind kind, const char *keys,
                      struct bytes value)
{
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){.count = (uint32_t)KEY(keys).size});
    for (; *keys != '\0'; keys++) {
        block_put_op(&block, &(struct op){.kind = kind, .key = bytes_of(keys, 1), .value = value});
    }
    kv_log_add(&single->log, &block);
}

/* Returns the number of changes. */
static uint64_t apply(struct kv_single *single)
{
    uint64_t before = kv_machine_shard_version(single->replica.machine, 0);
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, NULL);
    return kv_machine_shard_version(single->replica.machine, 0) - before;
}

static void test_replay_cuts_at_the_same_operations(void **state)
{
    struct kv_single *single = *state;
    add_block(single, OP_APPEND, "ababacde", KEY("1")); /* all but the last */
    add_block(single, OP_PERSIST, "aaa", BYTES_EMPTY);
    add_block(single, OP_APPEND, "aea", KEY("1")); /* the second reaches the entry's limit */
    add_block(single, OP_APPEND, "z", KEY("1"));
    add_block(single, OP_PUT, "y", KEY("1"));
    assert_int_equal(apply(single), 7 + 2 + 1);
    uint64_t wanted = kv_replica_hash(&single->replica);
    for (size_t keep = 0, batches = 1; keep < batches; keep++) {
        struct kv_replica other = {.copied_bytes_max = LARGE * 3 / 2};
        kv_replica_open(&other, 1);
        kv_replica_apply(&other, &single->log, single->log.last_index, NULL);
        batches = fake_store_unflushed(other.fake);
        assert_true(batches > 3);
        kv_replica_crash(&other, keep);
        kv_replica_apply(&other, &single->log, single->log.last_index, NULL);
        assert_int_equal(kv_replica_hash(&other), wanted);
        kv_replica_close(&other);
    }
}

static void test_nothing_is_cut_before_the_upgrade(void **state)
{
    struct kv_single *single = *state;
    single->log.is_v0_4 = false;
    add_block(single, OP_APPEND, "abcde", KEY("1"));
    assert_int_equal(apply(single), 5);
}

/* A transaction that repeats `step`, and ends with `last`. Returns the number of changes. */
static uint64_t transact(struct kv_single *single, struct txn_step step, struct txn_step last)
{
    static struct txn_step steps[TXN_STEPS_MAX];
    for (uint32_t i = 0; i < TXN_STEPS_MAX; i++) {
        steps[i] = i + 1 < TXN_STEPS_MAX ? step : last;
    }
    struct buf packed = {0};
    txn_put(&packed, steps, TXN_STEPS_MAX);
    kv_log_entry(&single->log, 1);
    add_block(single, OP_TXN, "a", buf_view(&packed));
    buf_deinit(&packed);
    return apply(single);
}

static void test_conditions_on_one_key_read_it_once(void **state)
{
    struct kv_single *single = *state;
    assert_int_equal(transact(single, (struct txn_step){.kind = TXN_IF_PRESENT, .key = KEY("a")},
                              (struct txn_step){.kind = TXN_PUT, .key = KEY("z")}),
                     1);
    assert_in_range(single->replica.machine->cost.block_bytes, 1, LARGE);
}

static void test_appends_that_overflow_the_change_log_are_not_copied(void **state)
{
    struct kv_single *single = *state;
    struct change_log *log = kv_machine_changes(single->replica.machine);
    assert_int_equal(
        kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1}), 0);
    const struct txn_step append = {.kind = TXN_APPEND, .key = KEY("a"), .value = KEY("1")};
    assert_int_equal(transact(single, append, append), TXN_STEPS_MAX);
    uint64_t newest = kv_machine_shard_version(single->replica.machine, 0);
    assert_true(change_log_bytes(log) < 2 * change_log_capacity(log));
    assert_true(change_log_covers(log, 0, newest - (change_log_capacity(log) / LARGE - 1), newest));
    assert_false(change_log_covers(log, 0, newest - TXN_STEPS_MAX, newest));
}

/* A transaction with one step for each letter of `keys`. */
static struct op_result transact_on(struct kv_single *single, enum txn_step_kind kind,
                                    const char *keys)
{
    static struct txn_step steps[TXN_STEPS_MAX];
    uint32_t count = 0;
    for (; keys[count] != '\0'; count++) {
        steps[count] = (struct txn_step){.kind = kind, .key = bytes_of(keys + count, 1)};
    }
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    const struct op op = {.kind = OP_TXN,
                          .key = steps[0].key,
                          .value = buf_view(&packed),
                          .options = txn_op_options(OP_TXN, buf_view(&packed))};
    struct op_result result = kv_single_op(single, 0, &op);
    buf_deinit(&packed);
    return result;
}

static void flush(struct kv_replica *replica)
{
    assert_int_equal(kv_machine_settle(replica->machine), 0);
    assert_int_equal(replica->store.ops->flush(replica->store.store), 0);
}

static void test_steps_that_need_no_value_read_none(void **state)
{
    struct kv_single *single = *state;
    const struct op expiring = {.kind = OP_PUT_TTL, .key = KEY("z"), .ttl_ms = TTL_MS_MAX};
    assert_int_equal(kv_single_op(single, 0, &expiring).error, 0); /* deletes now look for a TTL */
    flush(&single->replica);
    (void)fake_store_fail_read(single->replica.fake, 1);
    assert_int_equal(transact_on(single, TXN_IF_PRESENT, "abcde").error, 0);
    assert_int_equal(transact_on(single, TXN_IF_VERSION, "a").error, ERR_VERSION_MISMATCH);
    assert_int_equal(transact_on(single, TXN_DELETE, "ab").error, 0);
    assert_int_equal(transact_on(single, TXN_PUT_KEEP_TTL, "cd").error, 0);
    assert_true(fake_store_fail_read(single->replica.fake, 0));
    flush(&single->replica);
    assert_int_equal(transact_on(single, TXN_IF_VERSION, "ab").error, 0);
    assert_int_equal(transact_on(single, TXN_IF_PRESENT, "cd").error, 0);
    assert_int_equal(single->replica.machine->cost.block_bytes, 0);
    /* An omitted value is not an empty one. */
    assert_int_equal(transact(single, (struct txn_step){.kind = TXN_IF_PRESENT, .key = KEY("e")},
                              (struct txn_step){.kind = TXN_IF_VALUE, .key = KEY("e")}),
                     0);
    assert_true(single->replica.machine->cost.block_bytes > LARGE);
    assert_int_equal(transact_on(single, TXN_IF_VALUE, "e").error, ERR_VERSION_MISMATCH);
}

static void test_cost_is_the_same_with_a_cold_cache(void **state)
{
    struct kv_single *single = *state;
    flush(&single->replica);
    kv_replica_crash(&single->replica, 0);
    assert_int_equal(transact_on(single, TXN_IF_PRESENT, "abcde").error, 0);
    uint64_t cold_bytes = single->replica.machine->cost.block_bytes;
    (void)fake_store_fail_read(single->replica.fake, 1);
    assert_int_equal(transact_on(single, TXN_IF_PRESENT, "abcde").error, 0);
    assert_true(fake_store_fail_read(single->replica.fake, 0));
    assert_int_equal(single->replica.machine->cost.block_bytes, cold_bytes);
}

static void test_appends_to_too_many_cached_rows_are_refused(void **state)
{
    struct kv_single *single = *state;
    uint8_t *value = mem_calloc(1, VALUE_BYTES_MAX);
    const struct op put = {
        .kind = OP_PUT, .key = KEY("f"), .value = bytes_of(value, VALUE_BYTES_MAX)};
    assert_int_equal(kv_single_op(single, 0, &put).error, 0);
    free(value);
    flush(&single->replica);
    assert_int_equal(transact_on(single, TXN_APPEND, "abcdef").error, ERR_TOO_LARGE);
    assert_int_equal(transact_on(single, TXN_APPEND, "abcdf").error, 0);
}

static bool count_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                      uint64_t end_ms)
{
    (void)key;
    (void)version;
    (void)value;
    (void)end_ms;
    ++*(uint32_t *)context;
    return true;
}

static void test_page_of_keys_ends_after_large_values(void **state)
{
    struct kv_single *single = *state;
    uint32_t count = 0;
    bool end = false;
    uint64_t until_ms = 0;
    assert_int_equal(kv_machine_scan(single->replica.machine, 0,
                                     &(struct kv_range){.rows = SCAN_ROWS_MAX}, count_row, &count,
                                     &end, &until_ms),
                     0);
    assert_int_equal(count, VALUE_BYTES_MAX / LARGE);
    assert_false(end);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_replay_cuts_at_the_same_operations),
        TEST(test_nothing_is_cut_before_the_upgrade),
        TEST(test_conditions_on_one_key_read_it_once),
        TEST(test_appends_that_overflow_the_change_log_are_not_copied),
        TEST(test_steps_that_need_no_value_read_none),
        TEST(test_cost_is_the_same_with_a_cold_cache),
        TEST(test_appends_to_too_many_cached_rows_are_refused),
        TEST(test_page_of_keys_ends_after_large_values),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
