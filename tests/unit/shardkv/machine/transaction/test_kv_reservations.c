/* Reservations in the state machine, and their spans. */
#include "support/kv_fixture.h"

#include "proto/shard_hash.h"
#include "shardkv/machine/transaction/kv_reservations.h"

#include <stdio.h>

enum { SHARDS = 2, CLIENT = 7, READER = 3 /* a user without write permission */ };

static struct kv_single single;
static struct block_header header;
static uint64_t sequence;
static uint64_t user;
static uint32_t shard; /* of the tag {t} */
static struct buf value;

static int set_up(void **state)
{
    (void)state;
    single = (struct kv_single){0};
    kv_single_open(&single, 1);
    single.log.is_v0_4 = true;
    single.log.time_ms += 10000;
    header = (struct block_header){.client_id = CLIENT, .count = 1};
    user = 0;
    shard = shard_of_key(KEY("{t}"), SHARDS);
    return kv_single_config(&single, 1, SHARDS, (const uint64_t[]){1, 1}, (const uint64_t[]){0, 0});
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&single);
    buf_deinit(&value);
    return 0;
}

static struct op op_of(enum op_kind kind, const char *key)
{
    return (struct op){.kind = kind,
                       .shard = shard,
                       .options = txn_op_options(kind, buf_view(&value)),
                       .sequence = ++sequence,
                       .key = KEY(key),
                       .value = buf_view(&value)};
}

static struct op_result run(struct op op)
{
    return kv_single_block(&single, &header, &op);
}

static struct op part_op(struct txn_part part)
{
    part.user = user;
    part.yields = user == READER;
    part.owner_ms = TXN_OWNER_MS;
    buf_clear(&value);
    txn_part_put(&value, &part);
    return op_of(OP_TXN_PART, "{t}");
}

static struct op reserve(uint64_t number, struct lock_span span, bool extends)
{
    struct buf spans = {0};
    span_put(&spans, &span);
    struct op op = part_op((struct txn_part){.verb = TXN_RESERVE,
                                             .id = {{number, 0}},
                                             .home = KEY("{t}"),
                                             .extends = extends,
                                             .spans = buf_view(&spans)});
    buf_deinit(&spans);
    return op;
}

static struct lock_span b_to_d(enum span_mode mode)
{
    return (struct lock_span){.mode = mode, .start = KEY("{t}b"), .end = KEY("{t}d")};
}

static struct op_result end(enum txn_verb verb, uint64_t number)
{
    return run(part_op((struct txn_part){.verb = verb, .id = {{number, 0}}}));
}

static int put(const char *key)
{
    return run(op_of(OP_PUT, key)).error;
}

/* Puts {t}c. A nonzero `id` only prepares it. */
static int commit(uint64_t reservation, uint64_t id)
{
    const struct txn_step steps[] = {
        {.kind = TXN_PUT, .key = KEY("{t}c")},
        {.kind = TXN_IF_RESERVED, .key = KEY("{t}c"), .version = reservation}};
    buf_clear(&value);
    txn_put(&value, steps, reservation != 0 ? 2 : 1);
    if (id == 0) {
        return run(op_of(OP_TXN, "{t}c")).error;
    }
    char home[] = "a";
    while (shard_of_key(KEY(home), SHARDS) == shard) {
        home[0]++;
    }
    struct blob *packed = blob_take_buf(&value);
    int error = run(part_op((struct txn_part){.verb = TXN_PREPARE,
                                              .id = {{id, 0}},
                                              .home = KEY(home),
                                              .steps = blob_view(packed)}))
                    .error;
    blob_unref(packed);
    return error;
}

static uint32_t due_count(uint64_t after_ms)
{
    struct kv_due_txns due = {0};
    (void)kv_machine_txns_due(single.replica.machine, single.log.time_ms + after_ms, &due);
    uint32_t count = due.count;
    kv_due_txns_clear(&due);
    return count;
}

static void test_range_blocks_only_writes_within_it(void **state)
{
    (void)state;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_SCAN), false)).error, 0);
    assert_int_equal(put("{t}a"), 0);
    assert_int_equal(put("{t}b"), ERR_BUSY);
    assert_int_equal(put("{t}czz"), ERR_BUSY);
    assert_int_equal(put("{t}d"), 0);
    assert_int_equal(commit(0, 0), ERR_BUSY);
    assert_int_equal(commit(0, 9), ERR_BUSY);
    assert_int_equal(kv_single_get(&single, shard, "{t}c", &value).error, ERR_NOT_FOUND);
    assert_int_equal(end(TXN_CANCEL, 1).version, 1);
    assert_int_equal(end(TXN_CANCEL, 1).version, 0);
    assert_int_equal(put("{t}b"), 0);
}

static void test_only_equal_shared_modes_overlap(void **state)
{
    (void)state;
    for (enum span_mode held = SPAN_READ; held <= SPAN_EXCLUSIVE; held++) {
        assert_int_equal(run(reserve(1, b_to_d(held), held != SPAN_READ)).error, 0);
        for (enum span_mode wanted = SPAN_READ; wanted <= SPAN_EXCLUSIVE; wanted++) {
            assert_int_equal(run(reserve(2, span_of_key(KEY("{t}c"), wanted), false)).error,
                             held == wanted && held != SPAN_EXCLUSIVE ? 0 : ERR_BUSY);
            assert_int_equal(end(TXN_CANCEL, 2).error, 0);
        }
    }
}

static void test_prepared_write_delays_a_reservation(void **state)
{
    (void)state;
    assert_int_equal(commit(0, 9), 0);
    assert_int_equal(run(reserve(1, b_to_d(SPAN_SCAN), false)).error, ERR_BUSY);
}

static void test_commit_uses_its_reservation_once(void **state)
{
    (void)state;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_EXCLUSIVE), false)).error, 0);
    assert_int_equal(commit(2, 0), ERR_VERSION_MISMATCH);
    assert_int_equal(commit(1, 0), 0);
    assert_int_equal(commit(1, 0), ERR_VERSION_MISMATCH);
    assert_int_equal(run(reserve(1, b_to_d(SPAN_EXCLUSIVE), true)).error, ERR_NOT_FOUND);
    assert_int_equal(put("{t}b"), 0);
}

static void test_prepared_commit_keeps_its_reservation_after_a_restart(void **state)
{
    (void)state;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_EXCLUSIVE), false)).error, 0);
    assert_int_equal(due_count(TXN_OWNER_MS - 1), 0);
    assert_int_equal(due_count(TXN_OWNER_MS), 1);
    assert_int_equal(commit(1, 9), 0);
    kv_replica_crash(&single.replica, fake_store_unflushed(single.replica.fake));
    assert_int_equal(end(TXN_CANCEL, 1).error, 0);
    assert_int_equal(due_count(TXN_OWNER_MS), 1); /* only the commit */
    assert_int_equal(put("{t}b"), ERR_BUSY);
    assert_int_equal(end(TXN_FINISH, 9).error, 0);
    assert_int_equal(put("{t}b"), 0);
}

static void test_canceled_reservation_cannot_be_pinned_again(void **state)
{
    (void)state;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_EXCLUSIVE), false)).error, 0);
    assert_int_equal(commit(1, 1), 0);
    assert_int_equal(due_count(TXN_OWNER_MS), 2);
    assert_int_equal(end(TXN_CANCEL, 1).error, 0);
    assert_int_equal(commit(1, 9), ERR_VERSION_MISMATCH);
    assert_int_equal(run(reserve(1, b_to_d(SPAN_EXCLUSIVE), true)).error, ERR_NOT_FOUND);
    assert_int_equal(due_count(TXN_OWNER_MS), 1);
}

static void test_reservation_belongs_to_its_user(void **state)
{
    (void)state;
    user = 1;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_SCAN), false)).error, 0);
    user = 2;
    assert_int_equal(end(TXN_CANCEL, 1).error, ERR_DENIED);
    assert_int_equal(run(reserve(1, b_to_d(SPAN_READ), true)).error, ERR_DENIED);
}

static void test_older_cluster_version_rejects_them_like_an_older_replica(void **state)
{
    (void)state;
    single.log.is_v0_4 = false;
    struct op op = reserve(1, b_to_d(SPAN_SCAN), false);
    op.options = 0;
    assert_int_equal(run(op).error, ERR_INVALID);
    assert_int_equal(commit(1, 0), ERR_INVALID);
}

static bool is_paused(struct op op, uint64_t after_ms, uint64_t age_ms)
{
    return kv_waiters_pause(
        single.replica.machine, &op,
        (struct kv_write_time){.now_ms = single.log.time_ms + after_ms, .age_ms = age_ms});
}

static void test_old_writer_pauses_younger_reservations(void **state)
{
    (void)state;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_SCAN), false)).error, 0);
    assert_int_equal(put("{t}c"), ERR_BUSY);
    assert_false(is_paused(reserve(2, b_to_d(SPAN_SCAN), false), 1, 0));
    header.age_ms = 200;
    assert_int_equal(put("{t}c"), ERR_BUSY);
    assert_true(is_paused(reserve(2, b_to_d(SPAN_SCAN), false), 1, 0));
    assert_false(is_paused(reserve(2, b_to_d(SPAN_SCAN), false), 1, 300));
    assert_false(is_paused(reserve(2, b_to_d(SPAN_SCAN), false), 1000, 0));
    assert_false(is_paused(reserve(1, b_to_d(SPAN_SCAN), true), 1, 0));
    assert_false(is_paused(reserve(2, span_of_key(KEY("{t}b"), SPAN_READ), false), 1, 0));
}

static void test_reader_cannot_overtake_a_writer(void **state)
{
    (void)state;
    user = READER;
    assert_int_equal(run(reserve(1, b_to_d(SPAN_SCAN), false)).error, 0);
    header.age_ms = 200;
    assert_int_equal(put("{t}c"), ERR_BUSY);
    assert_true(is_paused(reserve(2, b_to_d(SPAN_SCAN), true), 1, 5000));
    assert_true(is_paused(reserve(1, b_to_d(SPAN_SCAN), false), 1, 5000));
    assert_false(is_paused(reserve(1, b_to_d(SPAN_SCAN), true), 1, 0));
}

static void test_coarse_spans_cover_all_keys_and_keep_prefixes_apart(void **state)
{
    (void)state;
    enum { COUNT = 1000 };
    static char keys[COUNT][16];
    static struct lock_span spans[COUNT + 2];
    for (int i = 0; i < COUNT; i++) {
        (void)snprintf(keys[i], sizeof(keys[i]), "%c/%d", i % 2 == 0 ? 'a' : 'c', i * 7919 % 10007);
        spans[i] = span_of_key(KEY(keys[i]), i % 100 == 0 ? SPAN_EXCLUSIVE : SPAN_READ);
    }
    size_t count = COUNT;
    spans[count++] = span_of_key(KEY("settings/a/1"), SPAN_READ);
    spans[count++] = span_of_key(KEY("settings/c/1"), SPAN_READ);
    while (count > RESERVATION_SPANS_MAX) {
        count = spans_coarsen(spans, count);
    }
    for (int i = 0; i < COUNT; i++) {
        bool is_covered = false;
        for (size_t k = 0; k < count; k++) {
            is_covered |= span_contains(&spans[k], KEY(keys[i])) &&
                          (i % 100 != 0 || spans[k].mode == SPAN_EXCLUSIVE);
            assert_false(span_contains(&spans[k], KEY("b/")));
            assert_false(span_contains(&spans[k], KEY("settings/b/")));
        }
        assert_true(is_covered);
    }
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_range_blocks_only_writes_within_it),
        TEST(test_only_equal_shared_modes_overlap),
        TEST(test_prepared_write_delays_a_reservation),
        TEST(test_commit_uses_its_reservation_once),
        TEST(test_prepared_commit_keeps_its_reservation_after_a_restart),
        TEST(test_reservation_belongs_to_its_user),
        TEST(test_older_cluster_version_rejects_them_like_an_older_replica),
        TEST(test_old_writer_pauses_younger_reservations),
        TEST(test_reader_cannot_overtake_a_writer),
        TEST(test_canceled_reservation_cannot_be_pinned_again),
        TEST(test_coarse_spans_cover_all_keys_and_keep_prefixes_apart),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
