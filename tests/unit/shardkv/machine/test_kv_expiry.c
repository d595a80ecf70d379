/* Keys that expire (kv_expiry.c): random operations against a model that knows one clock, replicas with other batches
 * and crashes against each other, and the single rules. */
#include "base/clock.h"
#include "support/kv_fixture.h"
#include "shardkv/machine/data_row.h"
#include "shardkv/machine/keys.h"
#include "shardkv/move/mover.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 2, KEYS = 10, GROUP = 7, OTHER = 8 };

static int take_config(struct kv_single *single, uint64_t number, uint64_t owner, uint64_t source)
{
    const uint64_t owners[SHARDS] = {owner, owner};
    const uint64_t sources[SHARDS] = {source, source};
    return kv_single_config(single, number, SHARDS, owners, sources);
}

static uint64_t now_ms(const struct kv_single *single)
{
    return single->log.time_ms;
}

static struct op_result write_key(struct kv_single *single, enum op_kind kind, const char *key,
                                  const char *value, uint64_t number)
{
    struct op op = {.kind = kind, .shard = 1, .key = KEY(key), .expected_version = number};
    op.value = op_is(kind, OP_TAKES_VALUE) ? KEY(value) : BYTES_EMPTY;
    return kv_single_op(single, 0, &op);
}

/* Lets log time pass, as a leader does. */
static void pass(struct kv_single *single, uint64_t ms)
{
    single->log.time_ms += ms;
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
}

static int remove_ended(struct kv_single *single)
{
    return kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_REMOVE_ENDED, .shard = 1});
}

/* Milliseconds left by the machine's answer; -1: it does not expire; -2: no key. */
static int64_t ttl_of(struct kv_single *single, const char *key)
{
    struct buf block = {0};
    struct buf answer = {0};
    struct reader reader;
    uint32_t count = 0;
    struct op_result result;
    block_put_header(&block, &(struct block_header){.count = 1});
    block_put_op(&block, &(struct op){.kind = OP_TTL, .shard = 1, .key = KEY(key)});
    assert_int_equal(kv_machine_read(single->replica.machine, buf_view(&block), &answer), 0);
    assert_int_equal(results_open(bytes_of(answer.data + 1, answer.size - 1), &reader, &count), 0);
    assert_int_equal(results_next(&reader, OP_TTL, &result), 0);
    char digits[32] = "";
    assert_true(result.value.size < sizeof(digits));
    if (result.value.size > 0) {
        memcpy(digits, result.value.data, result.value.size);
    }
    int64_t ttl_ms = result.error == ERR_NOT_FOUND ? -2 : digits[0] == '\0' ? -1 : atoll(digits);
    buf_deinit(&block);
    buf_deinit(&answer);
    return ttl_ms;
}

static bool is_there(struct kv_single *single, const char *key)
{
    struct op_result result = kv_single_get(single, 1, key, NULL);
    assert_true(result.error == 0 || result.error == ERR_NOT_FOUND);
    return result.error == 0;
}

/* Rows of one space that the store has, gone or not. */
static uint32_t rows_in(struct kv_single *single, enum key_space space)
{
    const struct store *store = &single->replica.store;
    struct store_key from;
    struct store_key to;
    uint32_t count = 0;
    key_range(space, 1, &from, &to);
    struct store_iterator *iterator =
        store->ops->iterator_create(store->store, NULL, store_key_view(&from), store_key_view(&to));
    for (; store->ops->iterator_valid(iterator); store->ops->iterator_next(iterator)) {
        count++;
    }
    store->ops->iterator_destroy(iterator);
    return count;
}

/* ---- against a model ---- */

struct model_row {
    bool there;
    uint64_t end_ms; /* 0: never */
    uint64_t version;
    char value[512];
};

static void model_expire(struct model_row *rows, uint64_t time_ms)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        if (rows[i].there && rows[i].end_ms != 0 && rows[i].end_ms <= time_ms) {
            rows[i] = (struct model_row){0};
        }
    }
}

/* What the operation is to be answered with, and does. `made`: the version if it gives one. */
static int model_run(struct model_row *row, const struct op *op, const char *value,
                     uint64_t time_ms, uint64_t made)
{
    bool changes_end = op->kind == OP_TOUCH || op->kind == OP_PERSIST;
    if (op->kind == OP_DELETE) {
        *row = (struct model_row){0};
        return 0;
    }
    if (op->kind == OP_CAS && op->expected_version != row->version) {
        return ERR_VERSION_MISMATCH;
    }
    if (changes_end && !row->there) {
        return ERR_NOT_FOUND;
    }
    bool keeps_end = op->kind == OP_APPEND;
    bool gives_end = op->kind == OP_TOUCH || op->kind == OP_PUT_TTL;
    row->end_ms = gives_end ? time_ms + op->ttl_ms : keeps_end ? row->end_ms : 0;
    if (!changes_end && !keeps_end) {
        row->value[0] = '\0';
    }
    if (!changes_end) {
        assert_true(strlen(row->value) + strlen(value) < sizeof(row->value));
        strcat(row->value, value);
    }
    row->there = true;
    row->version = made;
    return 0;
}

static void check_rows(struct kv_single *single, const struct model_row *rows)
{
    struct buf value = {0};
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[16];
        snprintf(key, sizeof(key), "key%u", (unsigned)i);
        struct op_result result = kv_single_get(single, 1, key, &value);
        assert_int_equal(result.error, rows[i].there ? 0 : ERR_NOT_FOUND);
        assert_int_equal(result.version, rows[i].version);
        if (rows[i].there) {
            assert_string_equal((const char *)value.data, rows[i].value);
            int64_t left_ms = rows[i].end_ms == 0 ? -1 : (int64_t)(rows[i].end_ms - now_ms(single));
            assert_int_equal(ttl_of(single, key), left_ms);
        }
    }
    buf_deinit(&value);
}

static void random_step(struct kv_single *single, struct model_row *rows, struct rng *rng,
                        bool small)
{
    const enum op_kind kinds[] = {OP_PUT,     OP_PUT_TTL, OP_PUT_TTL, OP_TOUCH, OP_TOUCH,
                                  OP_PERSIST, OP_APPEND,  OP_CAS,     OP_DELETE};
    uint32_t at = (uint32_t)rng_below(rng, KEYS);
    char key[16];
    char value[16];
    snprintf(key, sizeof(key), "key%u", (unsigned)at);
    snprintf(value, sizeof(value), "<%u>", (unsigned)rng_below(rng, 1000));
    struct op op = {.kind = kinds[rng_below(rng, sizeof(kinds) / sizeof(kinds[0]))],
                    .shard = 1,
                    .key = KEY(key)};
    if (op_is(op.kind, OP_TAKES_VALUE)) {
        op.value = KEY(value);
    }
    if (op_is(op.kind, OP_TAKES_TTL)) {
        op.ttl_ms = rng_between(rng, 1, small ? 20 : 2000);
    }
    single->log.time_ms += rng_below(rng, small ? 3 : 100);
    uint64_t time_ms = now_ms(single) + 1; /* of the entry that the fixture makes */
    model_expire(rows, time_ms);
    if (op.kind == OP_APPEND && strlen(rows[at].value) > 400) {
        op.kind = OP_PUT;
    }
    if (op.kind == OP_CAS) {
        op.expected_version = rng_chance(rng, 2, 3) ? rows[at].version : 1;
    }
    struct op_result result = kv_single_op(single, 0, &op);
    uint64_t shown = rows[at].version;
    int error = model_run(&rows[at], &op, value, time_ms, result.version);
    assert_int_equal(result.error, error);
    if (op.kind == OP_CAS && error != 0) {
        assert_int_equal(result.version, shown);
    }
    if (rng_chance(rng, 1, 4)) {
        assert_int_equal(remove_ended(single), 0);
        model_expire(rows, now_ms(single));
    }
}

static void random_run(uint64_t seed)
{
    struct rng rng;
    rng_init(&rng, seed);
    struct model_row *rows = test_calloc(KEYS, sizeof(*rows));
    struct kv_single first = {0};
    struct kv_replica second = {.buffer_bytes = seed % 2 == 0 ? 0 : rng_between(&rng, 1, 20000)};
    kv_single_open(&first, GROUP);
    kv_replica_open(&second, GROUP);
    assert_int_equal(take_config(&first, 1, GROUP, 0), 0);
    for (uint32_t step = 0; step < 300; step++) {
        random_step(&first, rows, &rng, seed % 3 == 0);
        check_rows(&first, rows);
        if (rng_chance(&rng, 1, 8)) {
            kv_replica_apply_random(&second, &first.log, &rng);
        }
        if (rng_chance(&rng, 1, 20)) {
            kv_replica_crash(&second, rng_below(&rng, fake_store_unflushed(second.fake) + 1));
        }
    }
    kv_replica_apply_random(&second, &first.log, &rng);
    assert_int_equal(kv_replica_hash(&second), kv_replica_hash(&first.replica));
    /* In the end no end is filed that is over, and none without a row of its own but those of puts. */
    pass(&first, 10000);
    assert_int_equal(remove_ended(&first), 0);
    assert_int_equal(rows_in(&first, KEY_SPACE_END), 0);
    model_expire(rows, now_ms(&first));
    check_rows(&first, rows);
    uint32_t there = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        there += rows[i].there ? 1 : 0;
    }
    assert_int_equal(rows_in(&first, KEY_SPACE_DATA), there);
    kv_replica_close(&second);
    kv_single_close(&first);
    test_free(rows);
}

static void test_kv_expiry_random_operations_agree_with_model(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 30; seed++) {
        random_run(seed);
    }
}

/* ---- single rules ---- */

struct fixture {
    struct kv_single single;
    struct kv_single other; /* a group whose log time is another */
};

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    kv_single_open(&fixture->single, GROUP);
    kv_single_open(&fixture->other, OTHER);
    fixture->other.log.time_ms = 5000000;
    assert_int_equal(take_config(&fixture->single, 1, GROUP, 0), 0);
    assert_int_equal(take_config(&fixture->other, 1, GROUP, 0), 0);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->single);
    kv_single_close(&fixture->other);
    test_free(fixture);
    return 0;
}

static void test_kv_row_without_end_has_the_bytes_it_always_had(void **state)
{
    (void)state;
    struct buf stored = {0};
    struct data_row row;
    data_row_encode((struct data_row){.version = 300, .value = KEY("v")}, &stored);
    assert_int_equal(stored.size, 3);
    assert_memory_equal(stored.data, "\xac\x02v", 3);
    buf_clear(&stored);
    data_row_encode((struct data_row){.version = 300, .end_ms = 5, .value = KEY("v")}, &stored);
    assert_int_equal(stored.data[0], 0);
    assert_int_equal(data_row_decode(buf_view(&stored), &row), 0);
    assert_int_equal(row.version, 300);
    assert_int_equal(row.end_ms, 5);
    assert_int_equal(row.value.size, 1);
    assert_int_equal(data_row_decode(bytes_of("\0\1\0v", 4), &row), ERR_CORRUPT); /* no end */
    assert_int_equal(data_row_decode(bytes_of("\0\0\1v", 4), &row), ERR_CORRUPT); /* no version */
    buf_deinit(&stored);
}

/* Not a moment earlier or later than the log says, whatever was removed. */
static void test_kv_key_is_gone_when_log_time_reaches_its_end(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 100).error, 0);
    pass(single, 98); /* and one of the entry's own */
    assert_true(is_there(single, "k"));
    assert_int_equal(ttl_of(single, "k"), 1);
    pass(single, 0);
    assert_false(is_there(single, "k"));
    assert_int_equal(ttl_of(single, "k"), -2);
    assert_int_equal(write_key(single, OP_CAS, "k", "new", 0).error, 0); /* as for any absent key */
    assert_int_equal(ttl_of(single, "k"), -1);
}

/* What a restart or a snapshot brings back is judged by the time that it had. */
static void test_kv_gone_key_stays_gone_after_a_restart(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 50).error, 0);
    pass(single, 60);
    assert_false(is_there(single, "k"));
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), 1); /* nobody has removed it */
    assert_int_equal(single->replica.sm.ops->flush(single->replica.sm.sm), 0);
    kv_replica_crash(&single->replica, 0);
    assert_false(is_there(single, "k"));
}

static void test_kv_read_says_until_when_it_holds(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    struct kv_machine *machine = single->replica.machine;
    assert_int_equal(write_key(single, OP_PUT, "stays", "v", 0).error, 0);
    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 500).error, 0);
    uint64_t end_ms = now_ms(single) + 500;
    assert_true(is_there(single, "stays"));
    assert_true(kv_machine_read_until(machine) == UINT64_MAX);
    assert_true(is_there(single, "k"));
    assert_int_equal(kv_machine_read_until(machine), end_ms);
    assert_true(ttl_of(single, "k") == 500);
    assert_true(kv_machine_read_until(machine) < now_ms(single) + 100); /* it soon says too much */
}

struct seen {
    uint32_t count;
};

static bool count_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                      uint64_t end_ms)
{
    (void)end_ms;
    (void)key;
    (void)version;
    (void)value;
    ((struct seen *)context)->count++;
    return true;
}

static void test_kv_scan_leaves_out_what_has_ended(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    struct seen seen = {0};
    bool end = false;
    uint64_t until_ms = 0;
    assert_int_equal(write_key(single, OP_PUT, "a", "v", 0).error, 0);
    assert_int_equal(write_key(single, OP_PUT_TTL, "b", "v", 50).error, 0);
    assert_int_equal(write_key(single, OP_PUT_TTL, "c", "v", 500).error, 0);
    uint64_t end_ms = now_ms(single) + 500;
    pass(single, 60);
    assert_int_equal(kv_machine_scan(single->replica.machine, 1, &(struct kv_range){0}, count_row,
                                     &seen, &end, &until_ms),
                     0);
    assert_true(end);
    assert_int_equal(seen.count, 2);
    assert_int_equal(until_ms, end_ms);
}

/* However many end at once, one command removes so many, and the record says that there is more. */
static void test_kv_removal_is_bounded_and_goes_on(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    enum { COUNT = KV_ENDED_ROWS_MAX * 2 + 100 };
    for (uint32_t i = 0; i < COUNT; i++) {
        char key[16];
        snprintf(key, sizeof(key), "key%u", (unsigned)i);
        assert_int_equal(write_key(single, OP_PUT_TTL, key, "v", COUNT * 2 - i).error, 0);
    }
    assert_int_equal(remove_ended(single), 0);
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), COUNT); /* none too early */
    pass(single, COUNT * 2);
    for (uint32_t left = COUNT; left > 0;) {
        struct kv_table *table = kv_machine_table(single->replica.machine);
        assert_true(shard_record_has_ended_rows(&table->shards[1], now_ms(single)));
        kv_table_unref(table);
        assert_int_equal(remove_ended(single), 0);
        left -= left < KV_ENDED_ROWS_MAX ? left : KV_ENDED_ROWS_MAX;
        assert_int_equal(rows_in(single, KEY_SPACE_DATA), left);
        assert_int_equal(rows_in(single, KEY_SPACE_END), left);
    }
    struct kv_table *table = kv_machine_table(single->replica.machine);
    assert_false(shard_record_has_ended_rows(&table->shards[1], UINT64_MAX / 2));
    kv_table_unref(table);
}

/* The end of a row that was put anew is still filed, and must not take the new one with it. */
static void test_kv_put_over_expiring_key_stays(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 50).error, 0);
    assert_int_equal(write_key(single, OP_PUT, "k", "for good", 0).error, 0);
    assert_int_equal(ttl_of(single, "k"), -1);
    pass(single, 100);
    assert_int_equal(remove_ended(single), 0);
    assert_true(is_there(single, "k"));
    assert_int_equal(rows_in(single, KEY_SPACE_END), 0);
}

/* A retry that comes when the key is gone is the first one's answer, and does not bring it back. */
static void test_kv_put_with_ttl_runs_once(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    const struct op op = {.kind = OP_PUT_TTL,
                          .sequence = 1,
                          .shard = 1,
                          .key = KEY("k"),
                          .value = KEY("v"),
                          .ttl_ms = 50};
    uint64_t version = kv_single_op(single, 5, &op).version;
    pass(single, 100);
    struct op_result again = kv_single_op(single, 5, &op);
    assert_int_equal(again.error, 0);
    assert_int_equal(again.version, version);
    assert_false(is_there(single, "k"));
}

/* ---- a shard that moves ---- */

static void move_shard(struct fixture *fixture)
{
    assert_int_equal(take_config(&fixture->single, 2, OTHER, GROUP), 0);
    assert_int_equal(take_config(&fixture->other, 2, OTHER, GROUP), 0);
}

static void test_kv_move_takes_the_shards_time_along(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(write_key(&fixture->single, OP_PUT_TTL, "gone", "v", 50).error, 0);
    assert_int_equal(write_key(&fixture->single, OP_PUT_TTL, "k", "v", 1000).error, 0);
    pass(&fixture->single, 99);
    pass(&fixture->other, 1);
    move_shard(fixture);
    int64_t left_ms = 1000 - 100 - 1; /* when it froze */
    assert_int_equal(kv_copy_shard(&fixture->single, &fixture->other, 1, 2, 10), 0);
    struct kv_single *single = &fixture->other;
    assert_false(is_there(single, "gone"));
    assert_true(is_there(single, "k"));
    assert_int_equal(ttl_of(single, "k"),
                     left_ms - 1); /* after Install, an entry behind the last rows */
    assert_int_equal(remove_ended(single), 0);
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), 1);
    pass(single, 2000);
    assert_false(is_there(single, "k"));
    assert_int_equal(remove_ended(single), 0);
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), 0);
    assert_int_equal(rows_in(single, KEY_SPACE_END), 0);
}

/* Replicas of an earlier version take such rows for nothing, and apply the same log. */
static void test_kv_rows_with_an_end_are_refused_before_the_log_allows_them(void **state)
{
    struct fixture *fixture = *state;
    struct kv_move_rows rows = {0};
    assert_int_equal(write_key(&fixture->single, OP_PUT_TTL, "k", "v", 1000).error, 0);
    move_shard(fixture);
    assert_int_equal(
        kv_move_read(fixture->single.replica.machine, 1, 2, OTHER, BYTES_EMPTY, 1, &rows), 0);
    assert_false(rows.end); /* the key alone */
    const struct kv_command chunk = {.kind = KV_COMMAND_CHUNK,
                                     .shard = 1,
                                     .number = 2,
                                     .last_row = buf_view(&rows.last_row),
                                     .rows = buf_view(&rows.rows),
                                     .end = rows.end};
    assert_int_equal(kv_single_run(&fixture->other, &chunk), ERR_PROTOCOL);
    pass(&fixture->other, 1);
    assert_int_equal(kv_single_run(&fixture->other, &chunk), 0);
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
}

static void test_kv_dropped_shard_leaves_no_ends(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 1000).error, 0);
    pass(&fixture->other, 1);
    move_shard(fixture);
    assert_int_equal(kv_copy_shard(single, &fixture->other, 1, 2, 1000), 0);
    const struct kv_command drop = {
        .kind = KV_COMMAND_DROP, .shard = 1, .number = 2, .group = OTHER};
    const struct kv_command step = {.kind = KV_COMMAND_STEP, .shard = 1, .number = 2};
    assert_int_equal(kv_single_run(single, &drop), 0);
    assert_int_equal(kv_single_run(single, &step), 0);
    assert_int_equal(kv_single_state(single, 1), SHARD_ABSENT);
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), 0);
    assert_int_equal(rows_in(single, KEY_SPACE_END), 0);
}

/* ---- the driver ---- */

/* What it wants the log to take now. False: nothing. */
static bool proposes(struct mover *mover, struct kv_single *single, uint64_t now_ns,
                     struct kv_command *command, uint64_t *id)
{
    struct mover_action action;
    bool found = false;
    struct kv_table *table = kv_machine_table(single->replica.machine);
    mover_set_table(mover, table);
    kv_table_unref(table);
    mover_set_log_time(mover, now_ns / NS_PER_MS, now_ns);
    mover_tick(mover, now_ns);
    while (mover_next(mover, &action)) {
        if (action.kind == MOVER_PROPOSE) {
            assert_false(found);
            assert_int_equal(kv_command_decode(buf_view(&action.payload), command), 0);
            *id = action.id;
            found = true;
        }
        mover_action_deinit(&action);
    }
    return found;
}

/* Log time and the driver's clock are the same here. */
static void test_kv_driver_removes_keys_when_their_time_is_over(void **state)
{
    struct kv_single *single = &((struct fixture *)*state)->single;
    struct mover_options options = mover_options_default(GROUP, 7);
    struct mover *mover = mover_create(&options);
    struct kv_command command;
    uint64_t id = 0;
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}),
                     0);
    mover_set_leader(mover, true);
    mover_set_group(mover, 0xf1, NODE_LEVEL_NEWEST);
    assert_true(proposes(mover, single, now_ms(single) * NS_PER_MS, &command, &id));
    assert_int_equal(command.kind, KV_COMMAND_TIME);
    assert_int_equal(kv_single_run(single, &command), 0);
    mover_proposed(mover, id, 0, 0, now_ms(single) * NS_PER_MS);

    assert_int_equal(write_key(single, OP_PUT_TTL, "k", "v", 500).error, 0);
    uint64_t end_ms = now_ms(single) + 500;
    assert_false(proposes(mover, single, now_ms(single) * NS_PER_MS, &command, &id));
    assert_true(mover_wake_ns(mover) <= end_ms * NS_PER_MS);
    assert_false(proposes(mover, single, (end_ms - 1) * NS_PER_MS, &command, &id));
    assert_true(proposes(mover, single, end_ms * NS_PER_MS, &command, &id));
    assert_int_equal(command.kind, KV_COMMAND_REMOVE_ENDED);
    assert_int_equal(command.shard, 1);
    single->log.time_ms = end_ms;
    assert_int_equal(kv_single_run(single, &command), 0);
    mover_proposed(mover, id, 0, 0, end_ms * NS_PER_MS);
    assert_int_equal(rows_in(single, KEY_SPACE_DATA), 0);
    assert_false(proposes(mover, single, end_ms * NS_PER_MS, &command, &id));
    mover_destroy(mover);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_expiry_random_operations_agree_with_model),
        cmocka_unit_test(test_kv_row_without_end_has_the_bytes_it_always_had),
        TEST(test_kv_key_is_gone_when_log_time_reaches_its_end),
        TEST(test_kv_gone_key_stays_gone_after_a_restart),
        TEST(test_kv_read_says_until_when_it_holds),
        TEST(test_kv_scan_leaves_out_what_has_ended),
        TEST(test_kv_removal_is_bounded_and_goes_on),
        TEST(test_kv_put_over_expiring_key_stays),
        TEST(test_kv_put_with_ttl_runs_once),
        TEST(test_kv_move_takes_the_shards_time_along),
        TEST(test_kv_rows_with_an_end_are_refused_before_the_log_allows_them),
        TEST(test_kv_dropped_shard_leaves_no_ends),
        TEST(test_kv_driver_removes_keys_when_their_time_is_over),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
