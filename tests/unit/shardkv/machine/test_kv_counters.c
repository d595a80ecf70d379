/* Increments and TTL options, as operations and as transaction steps. */
#include "support/kv_fixture.h"

#include "proto/answered.h"
#include "proto/counter.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 2, CLIENT = 7, OLD_TTL_MS = 50000, NEW_TTL_MS = 9000 };
enum path { AS_OPERATION, AS_STEP, AS_PREPARED_STEP, PATH_COUNT };

static const uint64_t first_owners[SHARDS] = {1, 1};
static struct kv_single groups[2];
static struct kv_single *owner; /* of shard 0 */
static char keys[SHARDS][2];    /* one in each shard; the tests write keys[0] */
static uint64_t sequence;

static int set_up(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < 2; i++) {
        groups[i] = (struct kv_single){0};
        kv_single_open(&groups[i], i + 1);
        assert_int_equal(
            kv_single_config(&groups[i], 1, SHARDS, first_owners, (const uint64_t[]){0, 0}), 0);
    }
    for (const char *letter = "abcdefghijklmnop"; *letter != '\0'; letter++) {
        keys[shard_of_key(bytes_of(letter, 1), SHARDS)][0] = *letter;
    }
    owner = &groups[0];
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&groups[0]);
    kv_single_close(&groups[1]);
    return 0;
}

static void migrate(void)
{
    for (uint32_t i = 0; i < 2; i++) {
        assert_int_equal(
            kv_single_config(&groups[i], 2, SHARDS, (const uint64_t[]){2, 1}, first_owners), 0);
    }
    /* This lets the destination accept rows with a TTL. */
    assert_int_equal(kv_single_run(&groups[1], &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
    assert_int_equal(kv_copy_shard(&groups[0], &groups[1], 0, 2, 64), 0);
    owner = &groups[1];
}

static struct op_result run(struct op op)
{
    op.key = KEY(keys[0]);
    op.sequence = op.sequence != 0 ? op.sequence : ++sequence;
    return kv_single_op(owner, CLIENT, &op);
}

/* A NULL value deletes the key. Returns its version. */
static uint64_t store(const char *value, uint64_t ttl_ms)
{
    struct op op = {.kind = OP_DELETE};
    if (value != NULL) {
        op = (struct op){
            .kind = ttl_ms != 0 ? OP_PUT_TTL : OP_PUT, .ttl_ms = ttl_ms, .value = KEY(value)};
    }
    struct op_result result = run(op);
    assert_int_equal(result.error, 0);
    return result.version;
}

/* Checks the value, and returns the expiry time in the owner's log time; 0: none. */
static uint64_t check_stored(const char *value)
{
    struct buf block = {0};
    struct buf answer = {0};
    struct reader reader;
    struct op_result result;
    uint32_t count = 0;
    block_put_header(&block, &(struct block_header){.count = 1});
    block_put_op(
        &block, &(struct op){.kind = OP_GET, .key = KEY(keys[0]), .options = OP_OPTION_RETURN_TTL});
    assert_int_equal(kv_machine_read(owner->replica.machine, buf_view(&block), &answer), 0);
    assert_int_equal(results_open(bytes_of(answer.data + 1, answer.size - 1), &reader, &count), 0);
    assert_int_equal(results_next(&reader, OP_GET, &result), 0);
    assert_int_equal(result.error, value != NULL ? 0 : ERR_NOT_FOUND);
    uint64_t ttl_ms = 0;
    if (value != NULL) {
        reader = reader_of(result.value);
        assert_true(bytes_equal(get_bytes(&reader, strlen(value)), KEY(value)));
        ttl_ms = get_u64(&reader);
        assert_true(reader_done(&reader));
    }
    buf_deinit(&block);
    buf_deinit(&answer);
    return ttl_ms != 0 ? owner->log.time_ms + ttl_ms : 0;
}

static struct txn_step step_of(enum txn_step_kind kind, const char *value, uint64_t ttl_ms)
{
    return (struct txn_step){
        .kind = kind, .key = KEY(keys[0]), .value = KEY(value), .ttl_ms = ttl_ms};
}

/* OP_TXN_PART prepares the steps, or finishes if there are none. */
static struct op_result send_steps(enum op_kind kind, const struct txn_step *steps, uint32_t count)
{
    struct buf packed = {0};
    if (kind == OP_TXN_PART) {
        txn_part_put(&packed, &(struct txn_part){.verb = count > 0 ? TXN_PREPARE : TXN_FINISH,
                                                 .home = KEY(keys[1])});
    }
    if (count > 0) {
        txn_put(&packed, steps, count);
    }
    struct op_result result = run((struct op){.kind = kind,
                                              .value = buf_view(&packed),
                                              .options = txn_op_options(kind, buf_view(&packed))});
    buf_deinit(&packed);
    return result;
}

static struct op_result run_steps(enum path path, const struct txn_step *steps, uint32_t count)
{
    struct op_result result = send_steps(path == AS_STEP ? OP_TXN : OP_TXN_PART, steps, count);
    if (path == AS_STEP || result.error != 0) {
        return result;
    }
    owner->log.time_ms += 100;
    return send_steps(OP_TXN_PART, NULL, 0);
}

static int increment(enum path path, int64_t delta, uint64_t ttl_ms, bool keep)
{
    if (path == AS_OPERATION) {
        return run((struct op){
                       .kind = OP_INCR, .delta = delta, .options = op_ttl_options(ttl_ms, keep)})
            .error;
    }
    char text[COUNTER_BYTES_MAX + 1];
    (void)snprintf(text, sizeof(text), "%" PRId64, delta);
    const struct txn_step step = step_of(keep ? TXN_INCR_KEEP_TTL : TXN_INCR, text, ttl_ms);
    return run_steps(path, &step, 1).error;
}

static void test_increment_covers_the_range_and_refuses_overflow(void **state)
{
    (void)state;
    for (enum path path = AS_OPERATION; path < PATH_COUNT; path++) {
        store(NULL, 0);
        assert_int_equal(increment(path, INT64_MIN, 0, false), 0);
        assert_int_equal(increment(path, -1, NEW_TTL_MS, false), ERR_OVERFLOW);
        assert_int_equal(check_stored("-9223372036854775808"), 0);
        assert_int_equal(increment(path, INT64_MAX, 0, false), 0);
        check_stored("-1");
        assert_int_equal(increment(path, 1, 0, false), 0);
        check_stored("0");
        assert_int_equal(increment(path, INT64_MAX, 0, false), 0);
        assert_int_equal(increment(path, 1, 0, false), ERR_OVERFLOW);
        check_stored("9223372036854775807");
    }
}

static void test_increment_of_other_values_changes_nothing(void **state)
{
    (void)state;
    const char *values[] = {"",
                            "-",
                            "-0",
                            "01",
                            "+1",
                            " 1",
                            "1\n",
                            "1.0",
                            "1e3",
                            "9223372036854775808",
                            "-9223372036854775809",
                            "111111111111111111111111"};
    for (enum path path = AS_OPERATION; path < PATH_COUNT; path++) {
        for (size_t i = 0; i < sizeof(values) / sizeof(values[0]); i++) {
            store(values[i], 0);
            assert_int_equal(increment(path, 1, NEW_TTL_MS, false), ERR_NOT_INTEGER);
            assert_int_equal(check_stored(values[i]), 0);
        }
    }
}

static void check_ttl_options(enum path path, enum op_kind kind, bool had_ttl, uint64_t ttl_ms,
                              bool keep)
{
    uint64_t version = store("1", had_ttl ? OLD_TTL_MS : 0);
    uint64_t end_ms = check_stored("1");
    if (kind == OP_INCR) {
        assert_int_equal(increment(path, 1, ttl_ms, keep), 0);
        keep = keep || ttl_ms == 0;
    } else if (path == AS_OPERATION) {
        const struct op op = {.kind = kind,
                              .expected_version = version,
                              .value = KEY("2"),
                              .options = op_ttl_options(ttl_ms, keep)};
        assert_int_equal(run(op).error, 0);
    } else {
        const struct txn_step step = step_of(TXN_PUT_KEEP_TTL, "2", ttl_ms);
        assert_int_equal(run_steps(path, &step, 1).error, 0);
    }
    if (!keep || !had_ttl) {
        end_ms = ttl_ms != 0 ? owner->log.time_ms + ttl_ms : 0;
    }
    assert_int_equal(check_stored("2"), end_ms);
}

static void test_ttl_options_keep_set_or_remove_the_ttl(void **state)
{
    (void)state;
    for (unsigned bits = 0; bits < 8; bits++) {
        bool had_ttl = (bits & 1) != 0;
        bool keep = (bits & 2) != 0;
        uint64_t ttl_ms = (bits & 4) != 0 ? NEW_TTL_MS : 0;
        check_ttl_options(AS_OPERATION, OP_CAS, had_ttl, ttl_ms, keep);
        for (enum path path = AS_OPERATION; path < PATH_COUNT; path++) {
            check_ttl_options(path, OP_INCR, had_ttl, ttl_ms, keep);
            check_ttl_options(path, OP_PUT, had_ttl, ttl_ms, keep || path != AS_OPERATION);
        }
    }
}

static void test_expired_counter_starts_a_new_window(void **state)
{
    (void)state;
    const struct kv_command sweep = {.kind = KV_COMMAND_REMOVE_ENDED};
    for (enum path path = AS_OPERATION; path < PATH_COUNT; path++) {
        store("41", OLD_TTL_MS);
        owner->log.time_ms += OLD_TTL_MS;
        assert_int_equal(increment(path, 1, NEW_TTL_MS, true), 0);
        uint64_t end_ms = owner->log.time_ms + NEW_TTL_MS;
        assert_int_equal(kv_single_run(owner, &sweep), 0);
        assert_int_equal(check_stored("1"), end_ms);
    }
}

static void test_steps_see_earlier_writes_and_fail_together(void **state)
{
    (void)state;
    const struct txn_step steps[] = {step_of(TXN_INCR, "1", 0),  step_of(TXN_APPEND, "0", 0),
                                     step_of(TXN_INCR, "5", 0),  step_of(TXN_DELETE, "", 0),
                                     step_of(TXN_INCR, "-3", 0), step_of(TXN_PUT_KEEP_TTL, "x", 0),
                                     step_of(TXN_INCR, "1", 0)};
    for (enum path path = AS_STEP; path < PATH_COUNT; path++) {
        store("1", OLD_TTL_MS);
        uint64_t end_ms = check_stored("1");
        struct op_result refused = run_steps(path, steps, 7);
        assert_int_equal(refused.error, ERR_NOT_INTEGER);
        assert_int_equal(refused.version, 6);
        assert_int_equal(run_steps(path, steps, 3).error, 0);
        assert_int_equal(check_stored("25"), end_ms);
        assert_int_equal(run_steps(path, steps, 5).error, 0);
        assert_int_equal(check_stored("-3"), 0);
    }
}

static void test_retry_after_restart_and_migration_gets_the_first_value(void **state)
{
    (void)state;
    const struct op first = {.kind = OP_INCR, .delta = -5, .sequence = ++sequence};
    assert_int_equal((int64_t)run(first).version, -5);
    assert_int_equal(increment(AS_OPERATION, 100, 0, false), 0);
    kv_replica_crash(&owner->replica, 0);
    kv_replica_apply(&owner->replica, &owner->log, owner->log.last_index, NULL);
    assert_int_equal((int64_t)run(first).version, -5);
    migrate();
    assert_int_equal((int64_t)run(first).version, -5);
    check_stored("95");
}

static void test_prepared_increment_expires_with_its_key(void **state)
{
    (void)state;
    const struct txn_step step = step_of(TXN_INCR_KEEP_TTL, "1", NEW_TTL_MS);
    store("1", OLD_TTL_MS);
    assert_int_equal(send_steps(OP_TXN_PART, &step, 1).error, 0);
    assert_int_equal(increment(AS_OPERATION, 1, 0, false), ERR_BUSY);
    owner->log.time_ms += OLD_TTL_MS;
    assert_int_equal(send_steps(OP_TXN_PART, NULL, 0).error, 0);
    check_stored(NULL);
}

static void test_prepared_increment_migrates_as_a_step_of_version_0_2(void **state)
{
    (void)state;
    const struct txn_step step = step_of(TXN_INCR, "1", 0);
    store("1", OLD_TTL_MS);
    assert_int_equal(send_steps(OP_TXN_PART, &step, 1).error, 0);
    migrate();

    struct buf expected = {0};
    struct kv_move_rows sent = {0};
    const struct txn_step downgraded = step_of(TXN_PUT_TTL, "2", OLD_TTL_MS - 1);
    txn_put(&expected, &downgraded, 1);
    assert_int_equal(kv_move_read(groups[0].replica.machine, 0, 2, 2, BYTES_EMPTY, 4096, &sent), 0);
    assert_non_null(memmem(sent.rows.data, sent.rows.size, expected.data, expected.size));
    buf_deinit(&expected);
    buf_deinit(&sent.rows);
    buf_deinit(&sent.last_row);

    assert_int_equal(send_steps(OP_TXN_PART, NULL, 0).error, 0);
    assert_int_equal(check_stored("2"), owner->log.time_ms + OLD_TTL_MS - 1);
}

/* A leader of version 0.2 would log this operation, and its replicas would reject it. */
static void test_new_step_without_its_option_is_invalid(void **state)
{
    (void)state;
    struct buf packed = {0};
    const struct txn_step step = step_of(TXN_INCR, "1", 0);
    txn_put(&packed, &step, 1);
    assert_int_equal(run((struct op){.kind = OP_TXN, .value = buf_view(&packed)}).error,
                     ERR_INVALID);
    check_stored(NULL);
    buf_deinit(&packed);
}

static void test_options_are_checked_and_need_the_upgrade(void **state)
{
    (void)state;
    const struct {
        enum op_kind kind;
        int error;
        uint64_t options;
    } cases[] = {{OP_INCR, 0, 0},
                 {OP_GET, 0, OP_OPTION_RETURN_TTL},
                 {OP_TXN, 0, OP_OPTION_V0_3_STEPS},
                 {OP_CAS, 0, op_ttl_options(TTL_MS_MAX, true)},
                 {OP_CAS, ERR_PROTOCOL, op_ttl_options(TTL_MS_MAX + 1, false)},
                 {OP_PUT, ERR_PROTOCOL, OP_OPTION_RETURN_TTL},
                 {OP_DELETE, ERR_PROTOCOL, OP_OPTION_KEEP_TTL}};
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        const struct op op = {.kind = cases[i].kind, .key = KEY("k"), .options = cases[i].options};
        struct block_header header = {.count = 1};
        struct buf block = {0};
        block_put_header(&block, &header);
        size_t header_bytes = block.size;
        block_put_op(&block, &op);
        assert_int_equal(block.size - header_bytes, block_op_bytes(&op));
        assert_int_equal(block_check(buf_view(&block), op_reads(op.kind), 1, &header),
                         cases[i].error);
        if (cases[i].error == 0) {
            assert_int_equal(header.level, NODE_LEVEL_V0_3);
            struct reader reader =
                reader_of(bytes_of(block.data + header_bytes, block_op_bytes(&op)));
            struct answered_op counted = {0};
            assert_true(answered_next(&reader, NULL, &counted) && reader_done(&reader));
            assert_int_equal(counted.kind, op.kind);
            assert_int_equal(
                block_check(bytes_of(block.data, block.size - 1), op_reads(op.kind), 1, &header),
                ERR_PROTOCOL);
        }
        buf_deinit(&block);
    }
}

static void test_largest_value_is_read_with_its_ttl(void **state)
{
    (void)state;
    char *value = mem_calloc(VALUE_BYTES_MAX + 1, 1);
    memset(value, 'x', VALUE_BYTES_MAX);
    store(value, OLD_TTL_MS);
    assert_int_equal(check_stored(value), owner->log.time_ms + OLD_TTL_MS);
    free(value);
}

static void test_replicas_agree_however_they_batch(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    for (uint32_t i = 0; i < 500; i++) {
        enum path path = (enum path)rng_between(&rng, 0, PATH_COUNT - 1);
        assert_int_equal(increment(path, i, 150 * rng_between(&rng, 0, 2), i % 4 != 0), 0);
    }
    struct kv_replica follower = {0};
    kv_replica_open(&follower, 1);
    kv_replica_apply_random(&follower, &owner->log, &rng);
    assert_int_equal(kv_replica_hash(&follower), kv_replica_hash(&owner->replica));
    kv_replica_close(&follower);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_increment_covers_the_range_and_refuses_overflow),
        TEST(test_increment_of_other_values_changes_nothing),
        TEST(test_ttl_options_keep_set_or_remove_the_ttl),
        TEST(test_expired_counter_starts_a_new_window),
        TEST(test_steps_see_earlier_writes_and_fail_together),
        TEST(test_retry_after_restart_and_migration_gets_the_first_value),
        TEST(test_prepared_increment_expires_with_its_key),
        TEST(test_prepared_increment_migrates_as_a_step_of_version_0_2),
        TEST(test_new_step_without_its_option_is_invalid),
        TEST(test_options_are_checked_and_need_the_upgrade),
        TEST(test_largest_value_is_read_with_its_ttl),
        TEST(test_replicas_agree_however_they_batch),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
