/* Fails each read of the store once. The state machine must report the error, and never take it for
 * an absent row or for the end of a range. */
#include "support/kv_fixture.h"

#include "base/log.h"
#include "proto/request/request_id.h"
#include "proto/transaction.h"
#include "shardkv/machine/read/kv_group_scan.h"

enum { SHARDS = 2, CLIENT = 7, TTL_MS = 1000, HOUR_MS = 3600 * 1000 };

#define K(name) KEY("{d}" name) /* in shard 0 */

/* ---- the logs ---- */

static void write_op(struct kv_single *single, struct op op)
{
    static uint64_t sequence;
    op.sequence = ++sequence;
    assert_int_equal(kv_single_op(single, CLIENT, &op).error, 0);
}

static void run(struct kv_single *single, enum kv_command_kind kind)
{
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = kind}), 0);
}

static void write_txn(struct kv_single *single, enum op_kind kind, struct buf *packed)
{
    const struct request_tag tag =
        request_tag_of((struct request_id){{1, single->log.last_index}}, 0);
    write_op(single, (struct op){.kind = kind,
                                 .key = K("a"),
                                 .value = buf_view(packed),
                                 .options = txn_op_options(kind, buf_view(packed)),
                                 .request = tag.bytes});
    buf_deinit(packed);
}

static void write_part(struct kv_single *single, struct txn_part part)
{
    struct buf packed = {0};
    txn_part_put(&packed, &part);
    write_txn(single, OP_TXN_PART, &packed);
}

static void write_keys(struct kv_single *single)
{
    const struct op ops[] = {
        {.kind = OP_PUT, .key = K("a"), .value = KEY("1")},
        {.kind = OP_APPEND, .key = K("a"), .value = KEY("2")},
        {.kind = OP_INCR, .key = K("a"), .delta = 1},
        {.kind = OP_CAS, .key = K("b"), .value = KEY("b")},
        {.kind = OP_TOUCH, .key = K("b"), .ttl_ms = HOUR_MS},
        {.kind = OP_PERSIST, .key = K("b")},
        {.kind = OP_PUT_TTL, .key = K("c"), .ttl_ms = TTL_MS},
        {.kind = OP_PUT_TTL, .key = K("gone"), .ttl_ms = TTL_MS},
        {.kind = OP_DELETE, .key = K("b")},
    };
    for (size_t i = 0; i < sizeof(ops) / sizeof(ops[0]); i++) {
        write_op(single, ops[i]);
    }
}

static void write_transactions(struct kv_single *single)
{
    const struct txn_step steps[] = {
        {.kind = TXN_IF_PRESENT, .key = K("a")},
        {.kind = TXN_INCR, .key = K("a"), .value = KEY("1")},
        {.kind = TXN_APPEND, .key = K("b"), .value = KEY("b")},
        {.kind = TXN_PUT_KEEP_TTL, .key = K("c"), .value = KEY("c")},
        {.kind = TXN_PUT_TTL, .key = K("d"), .ttl_ms = TTL_MS},
        {.kind = TXN_DELETE, .key = K("e")},
    };
    struct buf packed = {0};
    txn_put(&packed, steps, sizeof(steps) / sizeof(steps[0]));
    for (uint64_t large = 0; large <= 1; large++) {
        const struct txn_id id = {{1, large}};
        write_part(single, (struct txn_part){.verb = TXN_PREPARE,
                                             .large = large,
                                             .id = id,
                                             .home = KEY("{a}"),
                                             .steps = buf_view(&packed)});
        write_part(single, (struct txn_part){.verb = TXN_FINISH, .id = id});
    }
    write_txn(single, OP_TXN, &packed);
}

static void configure(struct kv_single *single, uint64_t number, uint64_t owner, uint64_t source)
{
    assert_int_equal(kv_single_config(single, number, SHARDS, (const uint64_t[]){owner, 1},
                                      (const uint64_t[]){source, 0}),
                     0);
}

static void open_filled(struct kv_single *single)
{
    *single = (struct kv_single){0};
    kv_single_open(single, 1);
    configure(single, 1, 1, 0);
    run(single, KV_COMMAND_NUMBER_DELETES);
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    write_keys(single);
    write_transactions(single);
}

/* ---- loading and applying ---- */

static void restart(struct kv_replica *replica)
{
    kv_replica_crash(replica, fake_store_unflushed(replica->fake));
}

static void load_with_faults(struct kv_replica *replica)
{
    const struct kv_machine_options options = {
        .group_id = replica->group_id, .store = &replica->tables, .vfs = vfs_system()};
    bool failed = true;
    for (uint32_t nth = 1; failed; nth++) {
        struct kv_machine *machine = NULL;
        char why[256] = "";
        (void)fake_store_fail_read(replica->fake, nth);
        int error = kv_machine_create(&options, &machine, why, sizeof(why));
        failed = !fake_store_fail_read(replica->fake, 0);
        assert_int_equal(error, failed ? ERR_IO : 0);
        assert_int_equal(why[0] != '\0', failed);
        kv_machine_destroy(machine);
    }
}

/* Restarts the replica after each error, as a server does. Returns the number of errors. */
static uint32_t apply_with_faults(struct kv_replica *replica, const struct log_command *logged,
                                  struct buf *result)
{
    for (uint32_t nth = 1;; nth++) {
        restart(replica);
        buf_clear(result);
        struct sm_command command = {.position = {logged->index, 1},
                                     .time_ms = logged->time_ms,
                                     .payload = blob_view(logged->payload),
                                     .result = result};
        const struct sm_batch batch = {.commands = &command, .count = 1, .last = command.position};
        (void)fake_store_fail_read(replica->fake, nth);
        int error = replica->sm.ops->apply(replica->sm.sm, &batch);
        error = error != 0 ? error : replica->sm.ops->flush(replica->sm.sm);
        bool failed = !fake_store_fail_read(replica->fake, 0);
        if (error != (failed ? ERR_IO : 0)) {
            fail_msg("entry %u, read %u: %s", (unsigned)logged->index, nth, err_name(error));
        }
        if (!failed) {
            return nth - 1;
        }
    }
}

static void replay_with_faults(const struct kv_single *source, uint64_t buffer_bytes)
{
    struct kv_replica healthy = {0};
    struct kv_replica faulty = {.buffer_bytes = buffer_bytes};
    struct buf expected = {0};
    struct buf result = {0};
    uint32_t errors = 0;
    kv_replica_open(&healthy, source->replica.group_id);
    kv_replica_open(&faulty, source->replica.group_id);
    for (size_t i = 0; i < source->log.count; i++) {
        buf_clear(&expected);
        kv_replica_apply(&healthy, &source->log, source->log.commands[i].index, &expected);
        errors += apply_with_faults(&faulty, &source->log.commands[i], &result);
        assert_true(bytes_equal(buf_view(&result), buf_view(&expected)));
        assert_int_equal(kv_replica_hash(&faulty), kv_replica_hash(&healthy));
    }
    assert_true(errors > 0);
    load_with_faults(&faulty);
    buf_deinit(&result);
    buf_deinit(&expected);
    kv_replica_close(&faulty);
    kv_replica_close(&healthy);
}

static void test_apply_after_a_failed_read_matches_a_healthy_replica(void **state)
{
    (void)state;
    struct kv_single source;
    open_filled(&source);
    run(&source, KV_COMMAND_PRUNE_ENDS);
    source.log.time_ms += HOUR_MS;
    run(&source, KV_COMMAND_REMOVE_ENDED);
    run(&source, KV_COMMAND_EXPIRE_REQUESTS);
    run(&source, KV_COMMAND_EXPIRE);
    replay_with_faults(&source, 0);
    replay_with_faults(&source, 1 << 20);
    kv_single_close(&source);
}

static void test_migration_after_a_failed_read_matches_a_healthy_replica(void **state)
{
    (void)state;
    struct kv_single source = {0};
    struct kv_single destination = {0};
    kv_single_open(&source, 1);
    kv_single_open(&destination, 2);
    configure(&source, 1, 1, 0);
    configure(&destination, 1, 1, 0);
    write_keys(&source);
    run(&destination, KV_COMMAND_TIME); /* from now on, it accepts rows with a TTL */
    configure(&source, 2, 2, 1);
    configure(&destination, 2, 2, 1);
    assert_int_equal(kv_copy_shard(&source, &destination, 0, 2, 64), 0);
    const struct kv_command drop = {.kind = KV_COMMAND_DROP, .number = 2, .group = 2};
    const struct kv_command step = {.kind = KV_COMMAND_STEP, .number = 2};
    assert_int_equal(kv_single_run(&source, &drop), 0);
    for (int i = 0; i < 10 && kv_single_state(&source, 0) != SHARD_ABSENT; i++) {
        assert_int_equal(kv_single_run(&source, &step), 0);
    }
    assert_int_equal(kv_single_state(&source, 0), SHARD_ABSENT);
    write_op(&destination, (struct op){.kind = OP_APPEND, .key = K("a"), .value = KEY("0")});
    replay_with_faults(&source, 0);
    replay_with_faults(&destination, 0);
    kv_single_close(&destination);
    kv_single_close(&source);
}

/* ---- reading ---- */

static bool keep_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    (void)version;
    (void)end_ms;
    buf_append_bytes(context, key);
    buf_append_bytes(context, value);
    return true;
}

static int read_key(struct kv_replica *replica, struct buf *out)
{
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){.count = 1});
    block_put_op(&block, &(struct op){.kind = OP_GET, .key = K("a")});
    int error = kv_machine_read(replica->machine, buf_view(&block), out);
    buf_deinit(&block);
    return error;
}

static int scan_shard(struct kv_replica *replica, struct buf *out)
{
    bool end = false;
    uint64_t until_ms = 0;
    return kv_machine_scan(replica->machine, 0, &(struct kv_range){0}, keep_row, out, &end,
                           &until_ms);
}

static int scan_group(struct kv_replica *replica, struct buf *out)
{
    const struct msg_scan_request request = {
        .shards = bytes_of("\x03", 1), .rows_max = 100, .bytes_max = 10000};
    struct kv_scan_hints *hints = kv_scan_hints_create();
    struct kv_group_scan *scan = kv_group_scan_create(replica->machine, hints, &request);
    assert_true(kv_group_scan_step(scan));
    struct kv_group_page page;
    int error = kv_group_scan_finish(scan, keep_row, out, &page);
    kv_group_scan_destroy(scan);
    kv_scan_hints_destroy(hints);
    return error;
}

static int hash_state(struct kv_replica *replica, struct buf *out)
{
    uint64_t hash = 0;
    struct raft_position position;
    int error = replica->sm.ops->hash(replica->sm.sm, &hash, &position);
    put_u64(out, hash);
    return error;
}

static int read_frozen(struct kv_replica *replica, struct buf *out)
{
    struct kv_move_rows rows = {0};
    int error = kv_move_read(replica->machine, 0, 2, 2, BYTES_EMPTY, 10000, &rows);
    buf_append_bytes(out, buf_view(&rows.rows));
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
    return error;
}

static int count_frozen(struct kv_replica *replica, struct buf *out)
{
    struct kv_move_scan scan;
    kv_move_scan_init(&scan, 0, 2, 2);
    int error = kv_move_scan_step(replica->machine, &scan, 1000);
    put_u64(out, scan.sums.checksum);
    kv_move_scan_deinit(&scan);
    return error;
}

/* The machine keeps running, so a failed read must not leave a wrong cache entry either. */
static void read_with_faults(struct kv_replica *replica,
                             int (*read)(struct kv_replica *replica, struct buf *out))
{
    struct buf expected = {0};
    struct buf got = {0};
    assert_int_equal(read(replica, &expected), 0);
    assert_true(expected.size > 0);
    bool failed = true;
    for (uint32_t nth = 1; failed; nth++) {
        restart(replica);
        (void)fake_store_fail_read(replica->fake, nth);
        int error = read(replica, &got);
        failed = !fake_store_fail_read(replica->fake, 0);
        assert_true(failed || nth > 1);
        assert_int_equal(error, failed ? ERR_IO : 0);
        buf_clear(&got);
        assert_int_equal(read(replica, &got), 0);
        assert_true(bytes_equal(buf_view(&got), buf_view(&expected)));
    }
    buf_deinit(&got);
    buf_deinit(&expected);
}

static void test_read_that_fails_returns_the_error_and_no_partial_result(void **state)
{
    (void)state;
    struct kv_single single;
    open_filled(&single);
    assert_int_equal(kv_single_put(&single, 1, "{a}", "other shard").error, 0);
    assert_int_equal(single.replica.sm.ops->flush(single.replica.sm.sm), 0);
    read_with_faults(&single.replica, read_key);
    read_with_faults(&single.replica, scan_shard);
    read_with_faults(&single.replica, scan_group);
    read_with_faults(&single.replica, hash_state);
    configure(&single, 2, 2, 1);
    assert_int_equal(single.replica.sm.ops->flush(single.replica.sm.sm), 0);
    read_with_faults(&single.replica, read_frozen);
    read_with_faults(&single.replica, count_frozen);
    kv_single_close(&single);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_apply_after_a_failed_read_matches_a_healthy_replica),
        cmocka_unit_test(test_migration_after_a_failed_read_matches_a_healthy_replica),
        cmocka_unit_test(test_read_that_fails_returns_the_error_and_no_partial_result),
    };
    log_set_level((enum log_level)(LOG_ERROR + 1));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
