/* Large transactions in the state machine: chunks and leases. */
#include "support/kv_fixture.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "shardkv/machine/transaction/kv_renewals.h"
#include "shardkv/machine/transaction/txn_table.h"
#include "shardkv/machine/watch/change_log.h"

#include <stdio.h>
#include <stdlib.h>

enum { CLIENT = 7, LARGE = 1, OTHER = 2, LEASE_MS = 5000 };

/* The tag puts a key into shard 0 of two. */
#define K(name) "{d}" name
#define PUT(name, text)                                                                            \
    {                                                                                              \
        .kind = TXN_PUT, .key = KEY(K(name)), .value = KEY(text)                                   \
    }
#define STEP(step_kind, name, text)                                                                \
    {                                                                                              \
        .kind = (step_kind), .key = KEY(K(name)), .value = KEY(text)                               \
    }
#define STEPS(...)                                                                                 \
    (const struct txn_step[]){__VA_ARGS__},                                                        \
        sizeof((const struct txn_step[]){__VA_ARGS__}) / sizeof(struct txn_step)

static struct kv_single single;
static uint64_t sequence;
static uint64_t user; /* of the following operations, and: */
static bool yields;

static int set_up(void **state)
{
    (void)state;
    user = 0;
    yields = false;
    single = (struct kv_single){0};
    kv_single_open(&single, 1);
    assert_int_equal(shard_of_key(KEY(K("")), 2), 0);
    assert_int_equal(shard_of_key(KEY("{a}"), 2), 1);
    return kv_single_config(&single, 1, 2, (const uint64_t[]){1, 1}, (const uint64_t[]){0, 0});
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&single);
    return 0;
}

/* The operation points into `packed`. */
static struct op op_of(const struct txn_part *part, struct buf *packed)
{
    struct txn_part of_user = *part;
    of_user.user = user;
    of_user.yields = yields;
    txn_part_put(packed, &of_user);
    return (struct op){.kind = OP_TXN_PART,
                       .sequence = ++sequence,
                       .key = KEY(K("")),
                       .value = buf_view(packed),
                       .options = txn_op_options(OP_TXN_PART, buf_view(packed))};
}

static struct op_result run_part(const struct txn_part *part)
{
    struct buf packed = {0};
    const struct op op = op_of(part, &packed);
    struct op_result result = kv_single_op(&single, CLIENT, &op);
    buf_deinit(&packed);
    return result;
}

static struct op_result verb(enum txn_verb which, uint64_t id)
{
    struct buf keys = {0};
    txn_part_add_key(&keys, KEY(K("")));
    struct op_result result = run_part(
        &(struct txn_part){.verb = which,
                           .large = which == TXN_BEGIN || which == TXN_RENEW || which == TXN_DECIDE,
                           .id = {{id, id}},
                           .owner_ms = LEASE_MS,
                           .home = KEY(K("")),
                           .keys = buf_view(&keys),
                           .key_count = 1});
    buf_deinit(&keys);
    return result;
}

/* `index` UINT32_MAX: the PREPARE of a small transaction. The part points into `packed`. */
static struct txn_part prepare_of(uint64_t id, uint32_t index, const struct txn_step *steps,
                                  size_t count, struct buf *packed)
{
    txn_put(packed, steps, (uint32_t)count);
    return (struct txn_part){.verb = TXN_PREPARE,
                             .large = index != UINT32_MAX,
                             .id = {{id, id}},
                             .home = KEY("{a}"),
                             .chunk = index,
                             .reports_version = index == 1,
                             .steps = buf_view(packed)};
}

static struct op_result prepare(uint64_t id, uint32_t index, const struct txn_step *steps,
                                size_t count)
{
    struct buf packed = {0};
    const struct txn_part part = prepare_of(id, index, steps, count, &packed);
    struct op_result result = run_part(&part);
    buf_deinit(&packed);
    return result;
}

static void finish(uint64_t id, uint32_t chunk_count)
{
    for (uint32_t i = 1; i <= chunk_count; i++) {
        struct op_result result = verb(TXN_FINISH, id);
        assert_int_equal(result.error, 0);
        assert_int_equal((result.version & RESULT_MORE_CHUNKS) != 0, i < chunk_count);
    }
}

static uint64_t expect(const char *key, int error, const char *value)
{
    struct buf got = {0};
    struct op_result result = kv_single_get(&single, 0, key, &got);
    assert_int_equal(result.error, error);
    if (value != NULL) {
        assert_string_equal(got.data, value);
    }
    buf_deinit(&got);
    return result.version;
}

static void pass_time(uint64_t ms)
{
    single.log.time_ms += ms;
    assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
}

static void restart(void)
{
    assert_int_equal(single.replica.sm.ops->flush(single.replica.sm.sm), 0);
    kv_replica_crash(&single.replica, 0);
}

static void test_chunks_stay_locked_until_each_is_finished(void **state)
{
    (void)state;
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("c", "1"), PUT("a", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("e", "2"), STEP(TXN_IF_VERSION, "f", ""))).error,
                     0);
    restart();
    expect(K("a"), ERR_BUSY, NULL);
    expect(K("b"), ERR_NOT_FOUND, NULL);
    expect(K("f"), ERR_NOT_FOUND, NULL);
    assert_int_equal(kv_single_put(&single, 0, K("f"), "x").error, ERR_BUSY);
    assert_int_equal(kv_single_put(&single, 0, K("d"), "x").error, 0);
    assert_int_equal(verb(TXN_FINISH, LARGE).version, RESULT_MORE_CHUNKS);
    restart();
    expect(K("a"), 0, "1");
    expect(K("e"), ERR_BUSY, NULL);
    uint64_t version = verb(TXN_FINISH, LARGE).version;
    assert_int_equal(expect(K("e"), 0, "2"), version);
    assert_int_equal(verb(TXN_FINISH, LARGE).version, 0);
    restart();
    assert_false(kv_machine_has_prepared(single.replica.machine, 0));
}

static void test_cancel_drops_all_chunks_and_refuses_the_next(void **state)
{
    (void)state;
    const struct state_machine *sm = &single.replica.sm;
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("b", "1"))).error, 0);
    assert_true(sm->ops->promised_bytes(sm->sm) > 0);
    assert_int_equal(verb(TXN_CANCEL, LARGE).error, 0);
    assert_int_equal(sm->ops->promised_bytes(sm->sm), 0);
    assert_int_equal(prepare(LARGE, 2, STEPS(PUT("c", "1"))).error, ERR_NOT_FOUND);
    restart();
    assert_false(kv_machine_has_prepared(single.replica.machine, 0));
    expect(K("a"), ERR_NOT_FOUND, NULL);
}

static void test_chunks_out_of_order_are_invalid(void **state)
{
    (void)state;
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("m", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("n", "1"))).error, ERR_INVALID);
    assert_int_equal(prepare(LARGE, 2, STEPS(PUT("n", "1"))).error, ERR_INVALID);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("a", "1"))).error, ERR_INVALID);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("m", "1"), PUT("n", "1"))).error, ERR_INVALID);
    assert_int_equal(prepare(LARGE, UINT32_MAX, STEPS(PUT("n", "1"))).error, ERR_INVALID);
}

static void test_steps_on_one_key_build_on_each_other_across_chunks(void **state)
{
    (void)state;
    (void)kv_single_put(&single, 0, K("n"), "1");
    assert_int_equal(prepare(LARGE, 0, STEPS(STEP(TXN_APPEND, "n", "0"))).error, 0);
    restart();
    assert_int_equal(prepare(LARGE, 1, STEPS(STEP(TXN_INCR, "n", "5"))).error, 0);
    assert_int_equal(prepare(LARGE, 2, STEPS(STEP(TXN_IF_VALUE, "n", "1"))).error, 0);
    struct op_result failed = prepare(
        LARGE, 3, STEPS(STEP(TXN_INCR, "n", "1"), STEP(TXN_INCR, "n", "9223372036854775800")));
    assert_int_equal(failed.error, ERR_OVERFLOW);
    assert_int_equal(failed.version, 1);
    finish(LARGE, 3);
    expect(K("n"), 0, "15");
}

static void test_key_does_not_expire_between_its_chunks(void **state)
{
    (void)state;
    const struct op put = {
        .kind = OP_PUT_TTL, .key = KEY(K("t")), .value = KEY("a"), .ttl_ms = 100};
    assert_int_equal(kv_single_op(&single, 0, &put).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(STEP(TXN_APPEND, "t", "b"))).error, 0);
    pass_time(200);
    assert_int_equal(
        prepare(LARGE, 1, STEPS(STEP(TXN_APPEND, "t", "c"), STEP(TXN_IF_PRESENT, "t", ""))).error,
        0);
    finish(LARGE, 2);
    expect(K("t"), ERR_NOT_FOUND, NULL); /* not "c" without a TTL */
}

static void test_lease_protects_a_transaction_until_it_expires(void **state)
{
    (void)state;
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    assert_int_equal(verb(TXN_BEGIN, OTHER).error, 0);
    for (int i = 0; i < 3; i++) {
        pass_time(LEASE_MS / 2);
        assert_int_equal(verb(TXN_RENEW, LARGE).error, 0);
    }
    restart();
    assert_int_equal(verb(TXN_ASK, LARGE).version, TXN_LEASED);
    assert_int_equal(verb(TXN_ASK, OTHER).version, TXN_ABORTED);
    assert_int_equal(verb(TXN_RENEW, OTHER).error, ERR_NOT_FOUND);
    assert_int_equal(verb(TXN_DECIDE, OTHER).error, ERR_NOT_FOUND);
    assert_int_equal(verb(TXN_ASK, OTHER).version, TXN_ABORTED); /* this begins another epoch */
    assert_int_equal(verb(TXN_DECIDE, LARGE).error, 0);
    assert_int_equal(verb(TXN_ASK, LARGE).version, TXN_LEASED);
    pass_time(LEASE_MS);
    assert_int_equal(verb(TXN_ASK, LARGE).version, TXN_COMMITTED);
}

static void test_lease_is_not_renewed_forever(void **state)
{
    (void)state;
    enum { STEP_MS = 60 * 1000, STEPS_MAX = TXN_LEASE_AGE_MS_MAX / STEP_MS };
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    pass_time(2ull * TXN_LEASE_AGE_MS_MAX); /* a jump of the clock */
    int renewals = 0;
    for (; renewals < 2 * STEPS_MAX && verb(TXN_RENEW, LARGE).error == 0; renewals++) {
        if (renewals == STEPS_MAX / 2) {
            restart();
        }
        pass_time(STEP_MS);
    }
    assert_in_range(renewals, STEPS_MAX - 1, STEPS_MAX + 1);
    assert_int_equal(verb(TXN_ASK, LARGE).version, TXN_ABORTED);
}

/* With the epoch 0, and one condition unless it is large. */
static int decide(uint64_t id, bool large, const char *key)
{
    struct buf keys = {0};
    struct buf steps = {0};
    txn_part_add_key(&keys, KEY(key));
    txn_put(&steps, STEPS(STEP(TXN_IF_VERSION, "a", "")));
    const struct txn_part part = {.verb = TXN_DECIDE,
                                  .large = large,
                                  .id = {{id, id}},
                                  .keys = buf_view(&keys),
                                  .key_count = 1,
                                  .steps = large ? BYTES_EMPTY : buf_view(&steps)};
    int error = run_part(&part).error;
    buf_deinit(&keys);
    buf_deinit(&steps);
    return error;
}

static void test_leases_have_a_limit_of_their_own(void **state)
{
    (void)state;
    uint64_t id = 0;
    while (id < TXN_DECIDED_MAX && verb(TXN_BEGIN, id).error == 0) {
        id++;
    }
    assert_int_equal(decide(TXN_DECIDED_MAX, false, K("")), 0);
    assert_int_equal(id, TXN_SHARD_LEASES_MAX);
    assert_int_equal(decide(0, true, K("ab")), ERR_INVALID);
    assert_int_equal(decide(0, true, K("a")), 0);
    restart();
    assert_int_equal(verb(TXN_BEGIN, id).error, ERR_BUSY);
    assert_int_equal(verb(TXN_FORGET, 0).error, 0);
    assert_int_equal(verb(TXN_BEGIN, id).error, 0);
}

/* Returns how many leases `who` gets in shard 0 before BUSY. */
static uint32_t begin_all_as(uint64_t who)
{
    uint32_t count = 0;
    int error = 0;
    user = who;
    for (; error == 0 && count <= TXN_SHARD_LEASES_MAX; count += error == 0) {
        error = verb(TXN_BEGIN, who * TXN_DECIDED_MAX + count).error;
    }
    assert_int_equal(error, ERR_BUSY);
    return count;
}

/* Adds leases of `who` to a table, spread over all its shards. Returns how many it admits. */
static uint32_t add_all_leases(struct txn_table *table, uint64_t who)
{
    enum { SHARDS = 16 };
    struct buf packed = {0};
    const struct txn_part part = {.verb = TXN_BEGIN, .large = true, .user = who, .home = KEY("k")};
    txn_part_put(&packed, &part);
    uint32_t count = 0;
    for (; count <= TXN_GROUP_LEASES_MAX; count++) {
        const struct txn_entry made = {
            .shard = count % SHARDS, .role = TXN_ROLE_OPEN, .id = {{who, count}}};
        if (txn_table_add(table, SHARDS, &made, buf_view(&packed)) == NULL) {
            break;
        }
    }
    buf_deinit(&packed);
    return count;
}

static void test_leases_of_one_user_do_not_fill_the_group(void **state)
{
    (void)state;
    struct txn_table table = {0};
    assert_int_equal(add_all_leases(&table, 1), TXN_GROUP_LEASES_MAX);
    assert_int_equal(add_all_leases(&table, 2), TXN_GROUP_LEASES_MAX);
    assert_int_equal(add_all_leases(&table, 3), 0);
    txn_table_deinit(&table);
}

static void test_retry_as_another_user_is_not_executed_again(void **state)
{
    (void)state;
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    sequence--;
    user = 1;
    yields = true;
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    sequence--;
    assert_int_equal(verb(TXN_BEGIN, OTHER).error, ERR_SEQUENCE_REUSED);
}

static bool is_due_despite_a_lease(uint64_t id)
{
    struct kv_due_txns due = {0};
    bool found = false;
    assert_true(kv_machine_txns_due(single.replica.machine, single.log.time_ms, &due));
    for (uint32_t i = 0; i < due.count; i++) {
        found = found || (due.txns[i].id.part[0] == id && due.txns[i].ends_lease);
    }
    kv_due_txns_clear(&due);
    return found;
}

static void test_read_lock_without_write_permission_yields_to_a_writer(void **state)
{
    (void)state;
    enum { SMALL = 3 };
    assert_int_equal(prepare(SMALL, UINT32_MAX, STEPS(STEP(TXN_IF_VERSION, "s", ""))).error, 0);
    assert_int_equal(prepare(OTHER, 0, STEPS(STEP(TXN_IF_VERSION, "c", ""))).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"))).error, 0);
    yields = true;
    assert_int_equal(prepare(LARGE, 1, STEPS(STEP(TXN_IF_VERSION, "c", ""))).error, 0);
    restart();
    assert_int_equal(kv_single_put(&single, 0, K("a"), "2").error, ERR_BUSY);
    pass_time(TXN_YIELD_MS);
    assert_true(is_due_despite_a_lease(SMALL));
    assert_int_equal(kv_single_put(&single, 0, K("c"), "2").error, ERR_BUSY);
    pass_time(TXN_YIELD_MS - 100);
    assert_false(is_due_despite_a_lease(LARGE));
    assert_int_equal(prepare(LARGE, 2, STEPS(PUT("d", "1"))).error, 0);
    assert_int_equal(kv_single_put(&single, 0, K("c"), "2").error, ERR_BUSY);
    pass_time(100);
    assert_true(is_due_despite_a_lease(LARGE));
    assert_false(is_due_despite_a_lease(OTHER));
}

static void test_large_ask_ends_a_lease_but_not_a_decision(void **state)
{
    (void)state;
    struct txn_part ask = {.verb = TXN_ASK, .large = true, .id = {{OTHER, OTHER}}};
    assert_int_equal(verb(TXN_BEGIN, OTHER).error, 0);
    assert_int_equal(run_part(&ask).version, TXN_ABORTED);
    assert_int_equal(verb(TXN_DECIDE, OTHER).error, ERR_NOT_FOUND);
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    assert_int_equal(verb(TXN_DECIDE, LARGE).error, 0);
    ask.id = (struct txn_id){{LARGE, LARGE}};
    assert_int_equal(run_part(&ask).version, TXN_COMMITTED);
}

static uint64_t prepared_bytes(const char *prefix)
{
    return kv_machine_prepared_bytes(single.replica.machine, 0, KEY(prefix));
}

static void test_prepared_bytes_are_the_unfinished_writes_under_a_prefix(void **state)
{
    (void)state;
    assert_int_equal(
        prepare(LARGE, 0, STEPS(PUT("b1", "12345"), PUT("a", "1"), STEP(TXN_APPEND, "a", "2")))
            .error,
        0);
    assert_int_equal(prepare(LARGE, 1,
                             STEPS(PUT("b2", "1"), STEP(TXN_DELETE, "b3", ""),
                                   STEP(TXN_IF_VERSION, "b4", ""), PUT("c", "123")))
                         .error,
                     0);
    restart();
    assert_int_equal(prepared_bytes(K("a")), 10);
    assert_int_equal(prepared_bytes(K("b")), 16);
    assert_int_equal(prepared_bytes(K("d")), 0);
    assert_int_equal(prepared_bytes(""), 33);
    assert_int_equal(verb(TXN_FINISH, LARGE).error, 0);
    assert_int_equal(prepared_bytes(""), 13);
    assert_int_equal(verb(TXN_CANCEL, LARGE).error, 0);
    assert_int_equal(prepared_bytes(""), 0);
}

static void test_large_part_without_its_option_is_invalid(void **state)
{
    (void)state;
    struct buf packed = {0};
    struct op op =
        op_of(&(struct txn_part){.verb = TXN_BEGIN, .large = true, .home = KEY(K(""))}, &packed);
    assert_int_equal(op_level_with(op.kind, op.options), NODE_LEVEL_V0_4);
    op.options = OP_OPTION_V0_3_STEPS;
    assert_int_equal(kv_single_op(&single, CLIENT, &op).error, ERR_INVALID);
    buf_deinit(&packed);
}

static void test_changes_share_an_id_and_know_when_they_were_locked(void **state)
{
    (void)state;
    const struct kv_command keep = {.kind = KV_COMMAND_KEEP, .number = 1};
    assert_int_equal(kv_single_run(&single, &keep), 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"))).error, 0);
    pass_time(3000);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("b", "1"))).error, 0);
    pass_time(500);
    assert_int_equal(prepare(LARGE, 2, STEPS(PUT("b", "2"))).error, 0);
    pass_time(500);
    finish(LARGE, 3);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    assert_true(
        change_log_read_shard(kv_machine_changes(single.replica.machine), 0, 0, UINT64_MAX, piece));
    assert_int_equal(piece->count, 3);
    assert_true(piece->changes[0].txn > CHANGE_TXN_NONE);
    assert_int_equal(piece->changes[0].txn, piece->changes[1].txn);
    assert_in_range(piece->changes[0].locked_ms, 4000, 4010);
    assert_in_range(piece->changes[1].locked_ms, 1000, 1010);
    assert_in_range(piece->changes[2].locked_ms, 1000, 1010);
    change_piece_release(piece);
    free(piece);
}

static bool count_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                      uint64_t end_ms)
{
    (void)key;
    (void)version;
    (void)value;
    (void)end_ms;
    ++*(int *)context;
    return true;
}

/* The number of rows, or the error. */
static int scan(struct kv_range range)
{
    int count = 0;
    bool end = false;
    uint64_t until_ms = 0;
    int error =
        kv_machine_scan(single.replica.machine, 0, &range, count_row, &count, &end, &until_ms);
    return error != 0 ? error : count;
}

static void test_scan_stops_before_the_nearest_lock(void **state)
{
    (void)state;
    const char *keys[] = {K("a"), K("b"), K("d"), K("f")};
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        (void)kv_single_put(&single, 0, keys[i], "old");
    }
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("c", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("e", "1"))).error, 0);
    assert_int_equal(scan((struct kv_range){0}), 2);
    assert_int_equal(scan((struct kv_range){.ignores_locks = true}), 4);
    assert_int_equal(scan((struct kv_range){.backward = true}), 1);
    assert_int_equal(scan((struct kv_range){.after_key = KEY(K("b"))}), ERR_BUSY);
    assert_int_equal(scan((struct kv_range){.after_key = KEY(K("c"))}), 1);
    assert_int_equal(scan((struct kv_range){.after_key = KEY(K("e"))}), 1);
}

/* The number of prepared transactions that a key snapshot finds, times 10, plus the decided ones. */
static uint32_t observe(const char *key)
{
    struct msg_snapshot_request request = {.id = 1};
    struct msg_snapshot_response response = {0};
    uint32_t shard = 0;
    msg_numbers_add(&request.shards, 0);
    msg_numbers_add(&request.coordinators, 0);
    msg_views_add(&request.keys, KEY(key));
    struct kv_machine *machine = single.replica.machine;
    const struct kv_barrier_call call = {.now_ms = single.log.time_ms};
    assert_int_equal(kv_barrier_raise(machine, &request, call, &shard), 0);
    assert_int_equal(kv_barrier_observe(machine, 1, single.log.last_index, &response), 0);
    kv_barrier_remove(machine, 1);
    uint32_t seen = response.prepared.count / SNAPSHOT_PREPARED_WIDTH * 10 +
                    response.decided.count / SNAPSHOT_DECIDED_WIDTH;
    msg_snapshot_request_deinit(&request);
    msg_snapshot_response_deinit(&response);
    return seen;
}

static void test_snapshot_sees_the_unfinished_chunks_and_the_decision(void **state)
{
    (void)state;
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("c", "1"))).error, 0);
    assert_int_equal(observe(K("a")), 10);
    assert_int_equal(observe(K("b")), 0);
    assert_int_equal(verb(TXN_DECIDE, LARGE).error, 0);
    assert_int_equal(verb(TXN_FINISH, LARGE).error, 0);
    assert_int_equal(observe(K("a")), 1);
    assert_int_equal(observe(K("c")), 11);
}

/* Prepares 1,024 conditions on keys of `key_size` bytes. */
static struct op_result prepare_full_chunk(uint64_t id, uint32_t index, size_t key_size)
{
    char *keys = mem_calloc(TXN_STEPS_MAX, key_size);
    struct txn_step *steps = mem_calloc(TXN_STEPS_MAX, sizeof(*steps));
    for (uint32_t i = 0; i < TXN_STEPS_MAX; i++) {
        (void)snprintf(keys + i * key_size, key_size, K("%u/%03u/%04u"), (unsigned)id, index, i);
        steps[i] = (struct txn_step){.kind = TXN_IF_VERSION,
                                     .key = bytes_of(keys + i * key_size, key_size)};
    }
    struct op_result result = prepare(id, index, steps, TXN_STEPS_MAX);
    free(steps);
    free(keys);
    return result;
}

static void test_lock_memory_limits_neither_small_transactions_nor_another_user(void **state)
{
    (void)state;
    enum { CHUNKS = 33 }; /* of 4 MiB */
    assert_int_equal(prepare_full_chunk(OTHER, 0, 32).error, 0);
    for (uint32_t i = 0; i < CHUNKS; i++) {
        user = i; /* the first chunk decides whose they are, also after it is gone */
        assert_int_equal(prepare_full_chunk(LARGE, i, KEY_BYTES_MAX).error, 0);
    }
    assert_int_equal(verb(TXN_FINISH, LARGE).error, 0);
    restart();
    user = 1;
    assert_int_equal(prepare_full_chunk(4, 0, 32).error, 0);
    user = 0;
    struct op_result refused = prepare_full_chunk(OTHER, 1, 32);
    assert_int_equal(refused.error, ERR_NOT_FOUND);
    assert_int_equal(refused.version, RESULT_NO_LOCK_MEMORY);
    assert_int_equal(prepare(3, UINT32_MAX, STEPS(PUT("small", "1"))).error, 0);
    assert_int_equal(verb(TXN_CANCEL, LARGE).error, 0);
    assert_int_equal(prepare_full_chunk(OTHER, 1, 32).error, 0);
}

static bool prepare_is_paused(uint32_t index, uint64_t age_ms, const struct txn_step *steps,
                              size_t count)
{
    struct buf packed_steps = {0};
    struct buf packed = {0};
    const struct txn_part part = prepare_of(3, index, steps, count, &packed_steps);
    const struct op op = op_of(&part, &packed);
    bool paused = kv_renewals_pause(single.replica.machine, &op,
                                    (struct kv_write_time){single.log.time_ms, age_ms});
    buf_deinit(&packed);
    buf_deinit(&packed_steps);
    return paused;
}

static bool small_prepare_is_paused(const struct txn_step *steps, size_t count)
{
    return prepare_is_paused(UINT32_MAX, 0, steps, count);
}

static void test_waiting_writer_pauses_the_read_locks_that_yield(void **state)
{
    (void)state;
    const struct txn_step read = STEP(TXN_IF_VERSION, "c", "");
    yields = true;
    assert_int_equal(prepare(LARGE, 0, &read, 1).error, 0);
    assert_false(prepare_is_paused(0, 0, &read, 1));
    assert_int_equal(prepare(OTHER, UINT32_MAX, STEPS(PUT("c", "1"))).error, ERR_BUSY);
    assert_true(prepare_is_paused(0, LEASE_MS, &read, 1));
    assert_false(prepare_is_paused(0, 0, STEPS(PUT("c", "1"), STEP(TXN_IF_VERSION, "d", ""))));
    yields = false;
    assert_false(prepare_is_paused(0, 0, &read, 1));
    yields = true;
    pass_time(1000);
    assert_false(prepare_is_paused(0, 0, &read, 1));
}

static void test_waiting_writer_is_noted_behind_a_small_read_lock(void **state)
{
    (void)state;
    const struct txn_step read = STEP(TXN_IF_VERSION, "c", "");
    user = 1;
    yields = true;
    assert_int_equal(prepare(LARGE, UINT32_MAX, &read, 1).error, 0);
    restart();
    assert_false(small_prepare_is_paused(&read, 1));
    assert_int_equal(prepare(OTHER, UINT32_MAX, STEPS(PUT("c", "1"))).error, ERR_BUSY);
    assert_true(small_prepare_is_paused(&read, 1));
}

static void test_reader_that_keeps_delaying_writers_is_paused(void **state)
{
    (void)state;
    const struct txn_step unrelated = STEP(TXN_IF_VERSION, "d", "");
    user = 1;
    yields = true;
    for (uint64_t id = 1; id <= 2; id++) {
        assert_false(prepare_is_paused(0, 0, &unrelated, 1));
        assert_int_equal(prepare(id, 0, STEPS(STEP(TXN_IF_VERSION, "c", ""))).error, 0);
        assert_int_equal(kv_single_put(&single, 0, K("c"), "2").error, ERR_BUSY);
        pass_time(TXN_YIELD_MS);
        assert_int_equal(kv_single_put(&single, 0, K("c"), "2").error, ERR_BUSY);
        assert_int_equal(verb(TXN_CANCEL, id).error, 0);
    }
    pass_time(3ull * TXN_YIELD_MS);
    assert_true(small_prepare_is_paused(&unrelated, 1));
    user = 1 + KV_RENEWAL_SLOTS;
    assert_false(small_prepare_is_paused(&unrelated, 1));
    user = 1;
    pass_time(TXN_YIELD_MS);
    assert_false(small_prepare_is_paused(&unrelated, 1));
}

static void test_small_locks_of_one_user_do_not_fill_the_shard(void **state)
{
    (void)state;
    const struct txn_step read = STEP(TXN_IF_VERSION, "c", "");
    static struct txn_step reads[TXN_STEPS_MAX];
    for (size_t i = 0; i < TXN_STEPS_MAX; i++) {
        reads[i] = read;
    }
    uint64_t id = 1;
    user = 1;
    for (; id <= TXN_LOCKED_STEPS_MAX / TXN_STEPS_MAX; id++) {
        assert_int_equal(prepare(id, UINT32_MAX, reads, TXN_STEPS_MAX).error, 0);
    }
    assert_int_equal(prepare(id, UINT32_MAX, reads, 1).error, ERR_BUSY);
    user = 2;
    assert_int_equal(prepare(id, UINT32_MAX, reads, 1).error, 0);
}

static void test_refused_chunk_pauses_the_small_transactions_in_its_way(void **state)
{
    (void)state;
    const struct txn_step chunk[] = {PUT("a", "1"), PUT("b", "1"), STEP(TXN_IF_VERSION, "c", "")};
    assert_int_equal(prepare(OTHER, UINT32_MAX, STEPS(PUT("a", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 0, chunk, 3).error, ERR_BUSY);
    assert_true(small_prepare_is_paused(STEPS(STEP(TXN_IF_VERSION, "b", ""))));
    assert_true(small_prepare_is_paused(STEPS(PUT("c", "1"))));
    assert_false(small_prepare_is_paused(STEPS(STEP(TXN_IF_VERSION, "c", ""), PUT("d", "1"))));
    assert_int_equal(verb(TXN_CANCEL, OTHER).error, 0);
    assert_int_equal(prepare(LARGE, 0, chunk, 3).error, 0);
    assert_false(small_prepare_is_paused(STEPS(PUT("b", "1"))));
}

/* In one batch, FINISH reads a row that the store does not have yet. */
static void test_replicas_agree_however_they_batch(void **state)
{
    (void)state;
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "canceled"))).error, 0);
    assert_int_equal(verb(TXN_CANCEL, LARGE).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"), STEP(TXN_INCR, "b", "2"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(STEP(TXN_INCR, "b", "3"))).error, 0);
    finish(LARGE, 2);
    for (uint64_t seed = 0; seed < 20; seed++) {
        struct kv_replica replica = {.copied_bytes_max = seed % 2 * 100};
        struct rng rng;
        rng_init(&rng, seed);
        kv_replica_open(&replica, 1);
        if (seed == 0) {
            kv_replica_apply(&replica, &single.log, single.log.last_index, NULL);
        } else {
            kv_replica_apply_random(&replica, &single.log, &rng);
        }
        assert_int_equal(kv_replica_hash(&replica), kv_replica_hash(&single.replica));
        kv_replica_close(&replica);
    }
}

static int take_config_on(struct kv_single *group, const struct config *config)
{
    struct buf bytes = {0};
    config_encode(config, &bytes);
    int error = kv_single_run(
        group, &(struct kv_command){.kind = KV_COMMAND_CONFIG_ON, .config = buf_view(&bytes)});
    buf_deinit(&bytes);
    return error;
}

/* Moves shard 0, which has a large transaction, to a new group. That becomes `single`, and restarts. */
static void migrate(void)
{
    struct kv_single to = {0};
    kv_single_open(&to, 2);
    assert_int_equal(
        kv_single_config(&to, 1, 2, (const uint64_t[]){1, 1}, (const uint64_t[]){0, 0}), 0);
    struct config *config = test_config(2, 2, (const uint64_t[]){2, 1}, (const uint64_t[]){1, 1});
    assert_int_equal(take_config_on(&single, config), 0);
    assert_int_equal(take_config_on(&to, config), 0);
    config_free(config);
    assert_true(kv_live_state(single.replica.machine, 0, 2, 2).large_txns);
    struct kv_command hand_over = {.kind = KV_COMMAND_HAND_OVER_REQUESTS, .number = 2, .group = 2};
    assert_int_equal(kv_single_run(&single, &hand_over), ERR_BUSY);
    hand_over.kind = KV_COMMAND_HAND_OVER_LARGE;
    assert_int_equal(kv_single_run(&single, &hand_over), 0);
    assert_int_equal(kv_copy_shard_with_clock(&single, &to, 0, 2, 64), 0);
    kv_single_close(&single);
    single = to;
    restart();
}

static void test_leases_of_one_user_do_not_fill_a_shard_that_migrates(void **state)
{
    (void)state;
    assert_int_equal(begin_all_as(1), TXN_SHARD_LEASES_MAX);
    assert_int_equal(decide(TXN_DECIDED_MAX, true, K("a")), 0);
    migrate();
    assert_int_equal(verb(TXN_BEGIN, LARGE).error, ERR_BUSY);
    assert_int_equal(begin_all_as(2), TXN_SHARD_LEASES_MAX);
    assert_int_equal(begin_all_as(3), 0);
}

static void test_half_finished_transaction_migrates_only_to_a_new_group(void **state)
{
    (void)state;
    assert_int_equal(verb(TXN_BEGIN, OTHER).error, 0);
    assert_int_equal(prepare(OTHER, 0, STEPS(STEP(TXN_INCR, "n", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 0, STEPS(PUT("a", "1"))).error, 0);
    assert_int_equal(prepare(LARGE, 1, STEPS(PUT("b", "2"))).error, 0);
    assert_int_equal(verb(TXN_FINISH, LARGE).error, 0);
    migrate();

    expect(K("a"), 0, "1");
    expect(K("b"), ERR_BUSY, NULL);
    finish(LARGE, 1);
    expect(K("b"), 0, "2");
    assert_int_equal(prepare(OTHER, 1, STEPS(STEP(TXN_INCR, "n", "1"))).error, 0);
    assert_int_equal(verb(TXN_DECIDE, OTHER).error, 0);
    finish(OTHER, 2);
    expect(K("n"), 0, "2");
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_chunks_stay_locked_until_each_is_finished),
        TEST(test_cancel_drops_all_chunks_and_refuses_the_next),
        TEST(test_chunks_out_of_order_are_invalid),
        TEST(test_steps_on_one_key_build_on_each_other_across_chunks),
        TEST(test_key_does_not_expire_between_its_chunks),
        TEST(test_lease_protects_a_transaction_until_it_expires),
        TEST(test_lease_is_not_renewed_forever),
        TEST(test_leases_have_a_limit_of_their_own),
        TEST(test_leases_of_one_user_do_not_fill_the_group),
        TEST(test_leases_of_one_user_do_not_fill_a_shard_that_migrates),
        TEST(test_read_lock_without_write_permission_yields_to_a_writer),
        TEST(test_large_ask_ends_a_lease_but_not_a_decision),
        TEST(test_waiting_writer_pauses_the_read_locks_that_yield),
        TEST(test_waiting_writer_is_noted_behind_a_small_read_lock),
        TEST(test_reader_that_keeps_delaying_writers_is_paused),
        TEST(test_small_locks_of_one_user_do_not_fill_the_shard),
        TEST(test_retry_as_another_user_is_not_executed_again),
        TEST(test_prepared_bytes_are_the_unfinished_writes_under_a_prefix),
        TEST(test_large_part_without_its_option_is_invalid),
        TEST(test_changes_share_an_id_and_know_when_they_were_locked),
        TEST(test_scan_stops_before_the_nearest_lock),
        TEST(test_snapshot_sees_the_unfinished_chunks_and_the_decision),
        TEST(test_lock_memory_limits_neither_small_transactions_nor_another_user),
        TEST(test_refused_chunk_pauses_the_small_transactions_in_its_way),
        TEST(test_replicas_agree_however_they_batch),
        TEST(test_half_finished_transaction_migrates_only_to_a_new_group),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
