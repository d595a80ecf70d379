/* Copying a shard that its source serves (kv_live.c): group 1 gives shard 0 to group 2 under config 2. */
#include "support/kv_fixture.h"

#include "proto/config.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/shard_record.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEYS = 40, CLIENTS = 3 };

struct fixture {
    struct kv_single source;      /* group 1 */
    struct kv_single destination; /* group 2 */
    struct kv_replica other;      /* applies the source's log in batches of its own */
    struct rng rng;
    uint64_t sequences[CLIENTS];
    bool expires; /* keys do: half of them soon, the others not before it is all over */
    uint32_t next_key; /* of writers that add ascending keys; 0: they choose among KEYS */
};

enum { SOON_MS = 50, LATER_MS = 100 * 1000 };

static int config_to(struct kv_single *single, uint64_t number, uint64_t owner, uint64_t source)
{
    struct config *config = test_config(number, 1, &owner, &source);
    struct buf bytes = {0};
    config_encode(config, &bytes);
    int answer = kv_single_run(
        single, &(struct kv_command){.kind = KV_COMMAND_CONFIG_ON, .config = buf_view(&bytes)});
    buf_deinit(&bytes);
    config_free(config);
    return answer;
}

static int run(struct kv_single *single, enum kv_command_kind kind, uint64_t number)
{
    return kv_single_run(
        single, &(struct kv_command){.kind = kind, .number = number, .group = 2, .until = 4});
}

static void open_groups(struct fixture *fixture)
{
    kv_single_open(&fixture->source, 1);
    kv_single_open(&fixture->destination, 2);
    kv_replica_open(&fixture->other, 1);
    assert_int_equal(config_to(&fixture->source, 1, 1, 0), 0);
    assert_int_equal(config_to(&fixture->destination, 1, 1, 0), 0);
    assert_int_equal(run(&fixture->source, KV_COMMAND_NUMBER_DELETES, 0), 0);
}

static void close_groups(struct fixture *fixture)
{
    kv_single_close(&fixture->source);
    kv_single_close(&fixture->destination);
    kv_replica_close(&fixture->other);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    open_groups(fixture);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    close_groups(*state);
    test_free(*state);
    return 0;
}

static struct shard_record record_of(struct kv_single *single)
{
    struct kv_table *table = kv_machine_table(single->replica.machine);
    struct shard_record record = table->shards[0];
    record.last_row = NULL; /* the table's */
    kv_table_unref(table);
    return record;
}

static void leave(struct fixture *fixture)
{
    assert_int_equal(config_to(&fixture->source, 2, 2, 1), 0);
    assert_int_equal(config_to(&fixture->destination, 2, 2, 1), 0);
}

/* ---- writers ---- */

static void change_ends(struct fixture *fixture, const char *key)
{
    const enum op_kind kinds[] = {OP_PUT_TTL, OP_TOUCH, OP_PERSIST};
    struct op op = {.kind = kinds[rng_below(&fixture->rng, 3)], .key = KEY(key)};
    bool soon = rng_chance(&fixture->rng, 1, 2);
    if (op.kind != OP_PERSIST) {
        op.ttl_ms = soon ? rng_between(&fixture->rng, 1, SOON_MS) : LATER_MS;
    }
    if (op.kind == OP_PUT_TTL) {
        op.value = KEY("expires");
    }
    int error = kv_single_op(&fixture->source, 0, &op).error;
    assert_true(error == 0 || error == ERR_NOT_FOUND);
    if (rng_chance(&fixture->rng, 1, 4)) {
        assert_int_equal(run(&fixture->source, KV_COMMAND_REMOVE_ENDED, 0), 0);
    }
}

static void write_some(struct fixture *fixture, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        char value[64];
        uint32_t client = (uint32_t)rng_below(&fixture->rng, CLIENTS);
        snprintf(key, sizeof(key), "key%u",
                 fixture->next_key != 0 ? fixture->next_key++
                                        : (unsigned)rng_below(&fixture->rng, KEYS));
        snprintf(value, sizeof(value), "%0*u", (int)rng_between(&fixture->rng, 1, 60), i);
        const enum op_kind kinds[] = {OP_PUT, OP_PUT, OP_APPEND, OP_DELETE};
        struct op op = {.kind = kinds[rng_below(&fixture->rng, 4)],
                        .sequence = ++fixture->sequences[client],
                        .key = KEY(key)};
        op.value = op.kind == OP_DELETE ? BYTES_EMPTY : KEY(value);
        assert_int_equal(kv_single_op(&fixture->source, client + 1, &op).error, 0);
        if (fixture->expires && rng_chance(&fixture->rng, 2, 3)) {
            change_ends(fixture, key);
        }
    }
}

/* ---- the destination's part, as its driver does it ---- */

static void copy_keys(struct fixture *fixture, size_t bytes_max)
{
    struct kv_move_rows rows = {0};
    assert_int_equal(run(&fixture->source, KV_COMMAND_NOTE, 2), 0);
    assert_int_equal(run(&fixture->destination, KV_COMMAND_PULL_LIVE, 2), 0);
    while (!rows.end) {
        write_some(fixture, (uint32_t)rng_below(&fixture->rng, 4));
        struct kv_table *table = kv_machine_table(fixture->destination.replica.machine);
        struct bytes after = shard_record_last_row(&table->shards[0]);
        assert_int_equal(
            kv_live_read(fixture->source.replica.machine, 0, 2, 2, after, bytes_max, &rows), 0);
        assert_int_equal(kv_single_run(&fixture->destination,
                                       &(struct kv_command){.kind = KV_COMMAND_CHUNK,
                                                            .number = 2,
                                                            .after_row = after,
                                                            .last_row = buf_view(&rows.last_row),
                                                            .rows = buf_view(&rows.rows),
                                                            .end = rows.end}),
                         0);
        kv_table_unref(table);
    }
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
}

/* Whether the source has frozen, and this was all. */
static bool copy_changes(struct fixture *fixture, size_t bytes_max)
{
    struct kv_live_changes changes = {0};
    uint64_t noted_to = record_of(&fixture->destination).noted_to;
    assert_int_equal(
        kv_live_changes(fixture->source.replica.machine, 0, 2, 2, noted_to, bytes_max, &changes),
        0);
    const struct kv_command command = {.kind = KV_COMMAND_CHANGES,
                                       .number = 2,
                                       .noted_to = noted_to,
                                       .until = changes.to,
                                       .rows = buf_view(&changes.rows)};
    assert_int_equal(kv_single_run(&fixture->destination, &command), 0);
    if (changes.to != noted_to) {
        assert_int_equal(kv_single_run(&fixture->destination, &command), ERR_EXISTS); /* doubled */
    }
    bool ended = changes.end && changes.frozen;
    buf_deinit(&changes.rows);
    return ended;
}

static struct kv_sums totals(struct kv_single *single)
{
    struct kv_move_scan scan;
    kv_move_scan_init(&scan, 0, 2, 2);
    while (!scan.done) {
        assert_int_equal(kv_move_scan_step(single->replica.machine, &scan, 3), 0);
    }
    struct kv_sums sums = scan.sums;
    kv_move_scan_deinit(&scan);
    return sums;
}

/* What the source had is at the destination, version by version. */
static void check_equal(struct fixture *fixture, struct buf *before, const uint64_t *versions)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[16];
        struct buf value = {0};
        snprintf(key, sizeof(key), "key%u", (unsigned)i);
        struct op_result got = kv_single_get(&fixture->destination, 0, key, &value);
        assert_int_equal(got.error, versions[i] == 0 ? ERR_NOT_FOUND : 0);
        if (versions[i] != 0) {
            assert_int_equal(got.version, versions[i]);
            assert_string_equal(value.data, before[i].data);
        }
        buf_deinit(&value);
    }
}

/* Writers go on until the hand-over. The totals are known then without a look at the keys, and they are what
 * a count of all rows gives; the other replica's state is the same, however its batches were cut. */
static void copy_under_load(struct fixture *fixture, uint64_t seed)
{
    struct buf values[KEYS] = {0};
    uint64_t versions[KEYS];
    rng_init(&fixture->rng, seed);
    size_t bytes_max = rng_between(&fixture->rng, 1, 400);
    write_some(fixture, (uint32_t)rng_below(&fixture->rng, 100));
    leave(fixture);
    copy_keys(fixture, bytes_max);
    for (uint32_t i = 0; i < 5; i++) {
        write_some(fixture, (uint32_t)rng_below(&fixture->rng, 30));
        (void)copy_changes(fixture, bytes_max);
        if (rng_chance(&fixture->rng, 1, 4)) { /* too few replicas had the mark */
            assert_int_equal(run(&fixture->source, KV_COMMAND_NOTE, 2), 0);
        }
    }
    uint64_t mark = record_of(&fixture->source).noted_from;
    while (kv_live_count(fixture->source.replica.machine, 0, mark, 100) == 0) {
    }
    write_some(fixture, (uint32_t)rng_below(&fixture->rng, 30));
    if (fixture->expires) { /* what is there now is there for longer than the rest takes */
        fixture->source.log.time_ms += SOON_MS;
        assert_int_equal(run(&fixture->source, KV_COMMAND_TIME, 0), 0);
    }
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[16];
        snprintf(key, sizeof(key), "key%u", (unsigned)i);
        versions[i] = kv_single_get(&fixture->source, 0, key, &values[i]).version;
    }
    assert_int_equal(run(&fixture->source,
                         fixture->expires ? KV_COMMAND_HAND_OVER_ENDS : KV_COMMAND_HAND_OVER, 2),
                     0);
    struct kv_sums known = totals(&fixture->source);
    kv_replica_apply_random(&fixture->other, &fixture->source.log, &fixture->rng);
    assert_int_equal(kv_replica_hash(&fixture->other), kv_replica_hash(&fixture->source.replica));
    assert_int_equal(fixture->source.replica.sm.ops->flush(fixture->source.replica.sm.sm), 0);
    kv_replica_crash(&fixture->source.replica, 0); /* it has no mark any more */
    struct kv_sums counted = totals(&fixture->source);
    assert_int_equal(known.rows, counted.rows);
    assert_int_equal(known.bytes, counted.bytes);
    assert_int_equal(known.checksum, counted.checksum);
    while (!copy_changes(fixture, bytes_max)) {
    }
    assert_int_equal(kv_copy_shard(&fixture->source, &fixture->destination, 0, 2, bytes_max), 0);
    assert_int_equal(kv_single_state(&fixture->destination, 0), SHARD_SERVING);
    check_equal(fixture, values, versions);
    for (uint32_t i = 0; i < KEYS; i++) {
        buf_deinit(&values[i]);
    }
}

static void test_shard_copied_while_it_is_written_arrives_whole(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 100; seed++) {
        struct fixture fixture = {0};
        open_groups(&fixture);
        fixture.expires = seed % 2 == 0;
        if (fixture.expires) {
            fixture.destination.log.time_ms = 1000 * 1000; /* its time is another */
            assert_int_equal(run(&fixture.destination, KV_COMMAND_TIME, 0), 0);
        }
        copy_under_load(&fixture, seed);
        close_groups(&fixture);
    }
}

static void test_leaving_shard_is_served_until_it_is_handed_over(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    leave(fixture);
    assert_int_equal(kv_single_put(source, 0, "key", "value").error, 0);
    assert_int_equal(kv_single_put(&fixture->destination, 0, "key", "no").error, ERR_SHARD_MOVING);
    assert_int_equal(config_to(source, 3, 2, 2), ERR_BUSY); /* not before this one is done */
    assert_int_equal(kv_move_check(source->replica.machine, 0, 2, 2), ERR_CONFIG_BEHIND);
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, 1), ERR_NOT_FOUND); /* of another config */
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, 2), 0);
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, 2), 0);
    assert_int_equal(kv_single_put(source, 0, "key", "no").error, ERR_WRONG_GROUP);
    assert_int_equal(kv_copy_shard(source, &fixture->destination, 0, 2, 100), 0);
    assert_int_equal(kv_single_put(&fixture->destination, 0, "key", "new").error, 0);
}

/* Its destination is dead, and config 4 gives it back. Nobody waits for a moment, and what was noted goes. */
static void test_leaving_shard_that_is_given_back_never_stops(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    leave(fixture);
    assert_int_equal(run(source, KV_COMMAND_NOTE, 2), 0);
    assert_int_equal(kv_single_put(source, 0, "key", "1").error, 0);
    assert_int_equal(run(source, KV_COMMAND_TAKE_BACK, 2), 0);
    assert_int_equal(kv_single_put(source, 0, "key", "2").error, 0);
    assert_int_equal(kv_live_check(source->replica.machine, 0, 2, 2), ERR_NOT_FOUND);
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, 2), ERR_NOT_FOUND);
    assert_int_equal(config_to(source, 3, 2, 2), 0); /* says nothing new */
    assert_int_equal(kv_single_put(source, 0, "key", "3").error, 0);
    assert_int_equal(config_to(source, 4, 1, 2), 0);
    assert_int_equal(kv_single_put(source, 0, "key", "4").error, 0);
    assert_true(record_of(source).clearing);
    assert_int_equal(run(source, KV_COMMAND_STEP, 4), 0);
    assert_false(record_of(source).clearing);
    assert_int_equal(config_to(source, 5, 2, 1), 0); /* and leaves as ever */
    assert_int_equal(run(source, KV_COMMAND_NOTE, 5), 0);
    struct kv_live_changes changes = {0};
    assert_int_equal(kv_live_changes(source->replica.machine, 0, 5, 2, 0, 100, &changes), 0);
    assert_int_equal(changes.rows.size, 0); /* nothing of the first time */
    assert_true(changes.end);
    buf_deinit(&changes.rows);
}

/* Rows of the shard's changes that lie in the source's store. */
static uint32_t count_notes(struct kv_single *source)
{
    const struct store *store = &source->replica.store;
    struct store_key from;
    struct store_key to;
    uint32_t count = 0;
    key_range(KEY_SPACE_CHANGE, 0, &from, &to);
    struct store_iterator *iterator =
        store->ops->iterator_create(store->store, NULL, store_key_view(&from), store_key_view(&to));
    for (; store->ops->iterator_valid(iterator); store->ops->iterator_next(iterator)) {
        count++;
    }
    store->ops->iterator_destroy(iterator);
    return count;
}

/* Given to group 2 under `number`, frozen, and given back two configs later. */
static void freeze_and_give_back(struct kv_single *source, uint64_t number)
{
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, number), 0);
    assert_int_equal(kv_single_run(source, &(struct kv_command){.kind = KV_COMMAND_TAKE_BACK,
                                                                .number = number,
                                                                .until = number + 2}),
                     0);
    assert_int_equal(config_to(source, number + 1, 2, 2), 0);
    assert_int_equal(config_to(source, number + 2, 1, 2), 0);
    assert_int_equal(kv_single_state(source, 0), SHARD_SERVING);
}

static void step_until_clear(struct kv_single *source, uint64_t number)
{
    for (uint32_t i = 0; i < 3 && record_of(source).clearing; i++) {
        assert_int_equal(run(source, KV_COMMAND_STEP, number), 0);
    }
    assert_false(record_of(source).clearing);
}

/* It led until a moment ago and may not know that it does not any more. What was written between its last entry and
 * Note is neither in its rows nor in any note: a copy with them does not add up, and begins anew when all wait. */
static void test_replica_that_has_not_heard_of_the_notes_gives_no_rows(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    struct kv_move_rows rows = {0};
    leave(fixture);
    kv_replica_apply(&fixture->other, &source->log, source->log.last_index, NULL);
    assert_int_equal(kv_single_put(source, 0, "key", "value").error, 0);
    assert_int_equal(run(source, KV_COMMAND_NOTE, 2), 0);
    assert_int_equal(kv_live_read(fixture->other.machine, 0, 2, 2, BYTES_EMPTY, 100, &rows),
                     ERR_INVALID);
    kv_replica_apply(&fixture->other, &source->log, source->log.last_index, NULL);
    assert_int_equal(kv_live_read(fixture->other.machine, 0, 2, 2, BYTES_EMPTY, 100, &rows), 0);
    assert_true(rows.rows.size > 0);
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
}

/* The destination may be away for days. */
static void test_row_that_is_written_again_and_again_is_noted_once(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    leave(fixture);
    assert_int_equal(kv_single_put(source, 0, "key", "0").error, 0);
    assert_int_equal(run(source, KV_COMMAND_NOTE, 2), 0);
    for (uint32_t i = 0; i < 20; i++) {
        struct op op = {.kind = OP_APPEND, .key = KEY("key"), .value = KEY("1")};
        assert_int_equal(kv_single_put(source, 0, "key", "0").error, 0);
        assert_int_equal(kv_single_op(source, 0, &op).error, 0);
        assert_int_equal(count_notes(source), 1);
    }
}

static bool forget(struct kv_single *source)
{
    struct kv_forgettable found = kv_live_forgettable(source->replica.machine, true);
    const struct kv_command command = {.kind = KV_COMMAND_FORGET,
                                       .number = found.number,
                                       .group = found.group,
                                       .until = found.until};
    assert_true(found.until == 0 || kv_single_run(source, &command) == 0);
    return found.until != 0;
}

static void write_and_delete(struct kv_single *source, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        char key[16];
        snprintf(key, sizeof(key), "item%u", (unsigned)i);
        struct op op = {.kind = OP_DELETE, .key = KEY(key)};
        assert_int_equal(kv_single_put(source, 0, key, "item").error, 0);
        assert_int_equal(kv_single_op(source, 0, &op).error, 0);
    }
}

/* A queue leaves a note of each item. What the destination has goes at once, and the rest when it is away for long:
 * then its copy is worth nothing, and it is told so before anybody waits for it. */
static void test_notes_are_given_up_when_a_copy_stands_still(void **state)
{
    enum { NOTED_MAX = 100, ITEMS = 400 };
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    struct kv_single *destination = &fixture->destination;
    struct kv_live_changes changes = {0};
    close_groups(fixture);
    memset(fixture, 0, sizeof(*fixture));
    source->replica.noted_changes_max = NOTED_MAX;
    open_groups(fixture);
    leave(fixture);
    copy_keys(fixture, 400);
    write_and_delete(source, ITEMS);
    assert_false(forget(source)); /* it was heard a moment ago, and has none of them */
    assert_true(count_notes(source) >= ITEMS);
    (void)copy_changes(fixture, 1 << 20);
    (void)copy_changes(fixture, 1 << 20);
    while (forget(source)) {
    }
    assert_true(count_notes(source) <= 2); /* and goes on from where it is */
    write_and_delete(source, ITEMS);
    source->log.time_ms += 2000;
    assert_int_equal(run(source, KV_COMMAND_TIME, 0), 0);
    while (forget(source)) {
    }
    assert_true(count_notes(source) <= NOTED_MAX);
    uint64_t noted_to = record_of(destination).noted_to;
    assert_int_equal(kv_live_changes(source->replica.machine, 0, 2, 2, noted_to, 1000, &changes),
                     ERR_SEQUENCE_STALE);
    assert_int_equal(run(destination, KV_COMMAND_PULL_ANEW, 2), 0);
    while (record_of(destination).clearing) {
        assert_int_equal(run(destination, KV_COMMAND_STEP, 2), 0);
    }
    struct kv_live_state live = kv_live_state(source->replica.machine, 0, 2, 2);
    const struct kv_command behind = {.kind = KV_COMMAND_PULL_BEHIND,
                                      .number = 2,
                                      .generation = record_of(destination).generation,
                                      .until = live.given_up_to};
    assert_int_equal(kv_single_run(destination, &behind), 0);
    noted_to = record_of(destination).noted_to;
    assert_int_equal(kv_live_changes(source->replica.machine, 0, 2, 2, noted_to, 1000, &changes),
                     0);
    buf_deinit(&changes.rows);
    kv_replica_apply(&fixture->other, &source->log, source->log.last_index, NULL);
    assert_int_equal(kv_replica_hash(&fixture->other), kv_replica_hash(&source->replica));
}

/* What a copy left behind that nobody wants any more: views hold the disk's space, notes take it. */
static void test_shard_given_back_after_it_froze_keeps_nothing_of_the_copy(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    struct kv_sums sums;
    leave(fixture);
    assert_int_equal(run(source, KV_COMMAND_NOTE, 2), 0);
    uint64_t mark = record_of(source).noted_from;
    assert_int_equal(kv_single_put(source, 0, "key", "1").error, 0);
    assert_int_equal(kv_live_sums(source->replica.machine, 0, mark, &sums), ERR_BUSY);
    freeze_and_give_back(source, 2);
    assert_int_equal(kv_live_sums(source->replica.machine, 0, mark, &sums), ERR_NOT_FOUND);
    assert_int_equal(count_notes(source), 1);
    /* It leaves again before they are deleted. */
    assert_int_equal(config_to(source, 5, 2, 1), 0);
    freeze_and_give_back(source, 5);
    step_until_clear(source, 7);
    assert_int_equal(count_notes(source), 0);
}

/* Its clients would be served by nobody until the destination can read it. */
static void test_shard_with_keys_that_expire_is_kept_from_who_cannot_read_them(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = &fixture->source;
    const struct op op = {.kind = OP_PUT_TTL, .key = KEY("k"), .value = KEY("v"), .ttl_ms = 1000};
    leave(fixture);
    assert_int_equal(run(source, KV_COMMAND_NOTE, 2), 0);
    assert_int_equal(kv_single_op(source, 0, &op).error, 0);
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER, 2), ERR_BUSY);
    assert_int_equal(kv_single_state(source, 0), SHARD_SERVING);
    assert_int_equal(run(source, KV_COMMAND_HAND_OVER_ENDS, 2), 0);
    assert_int_equal(kv_single_state(source, 0), SHARD_FROZEN);
}

/* Together with others it would be more than one entry may have, each time it is asked for. */
static void test_largest_value_travels_alone(void **state)
{
    struct fixture *fixture = *state;
    struct buf large = {0};
    memset(buf_reserve(&large, VALUE_BYTES_MAX), 'l', VALUE_BYTES_MAX);
    large.size = VALUE_BYTES_MAX;
    leave(fixture);
    copy_keys(fixture, MOVE_CHUNK_BYTES);
    const size_t sizes[] = {MOVE_CHUNK_BYTES - 100, VALUE_BYTES_MAX, 1};
    for (uint32_t i = 0; i < 3; i++) {
        char key[] = {'k', (char)('0' + i), '\0'};
        struct op put = {.kind = OP_PUT, .key = KEY(key), .value = bytes_of(large.data, sizes[i])};
        assert_int_equal(kv_single_op(&fixture->source, 0, &put).error, 0);
    }
    assert_int_equal(run(&fixture->source, KV_COMMAND_HAND_OVER, 2), 0);
    for (uint32_t calls = 1; !copy_changes(fixture, MOVE_CHUNK_BYTES); calls++) {
        assert_true(calls < 5);
    }
    assert_int_equal(kv_copy_shard(&fixture->source, &fixture->destination, 0, 2, MOVE_CHUNK_BYTES),
                     0);
    assert_int_equal(kv_single_state(&fixture->destination, 0), SHARD_SERVING);
    buf_deinit(&large);
}

/* Otherwise the first pass never ends if clients add ascending keys faster than they are copied. */
static void test_first_pass_of_a_large_shard_leaves_later_keys_to_the_changes(void **state)
{
    enum { LARGE_KEYS = 34 }; /* need two views */
    struct fixture *fixture = *state;
    void *value = test_calloc(1, VALUE_BYTES_MAX);
    for (uint32_t i = 0; i < LARGE_KEYS; i++) {
        char key[] = {'a', (char)('0' + i), '\0'}; /* before the keys of write_some */
        struct op put = {.kind = OP_PUT, .key = KEY(key), .value = bytes_of(value, VALUE_BYTES_MAX)};
        assert_int_equal(kv_single_op(&fixture->source, 0, &put).error, 0);
    }
    test_free(value);
    rng_init(&fixture->rng, 1);
    fixture->next_key = 1000;
    leave(fixture);
    copy_keys(fixture, 1);
    /* Up to three writes precede the first read. */
    assert_in_range(record_of(&fixture->destination).rows, LARGE_KEYS, LARGE_KEYS + 3);
    assert_int_equal(run(&fixture->source, KV_COMMAND_HAND_OVER, 2), 0);
    assert_true(copy_changes(fixture, MOVE_CHUNK_BYTES));
    assert_in_range(record_of(&fixture->destination).rows, LARGE_KEYS + 10, 4 * LARGE_KEYS);
    assert_int_equal(kv_copy_shard(&fixture->source, &fixture->destination, 0, 2, MOVE_CHUNK_BYTES),
                     0);
    assert_int_equal(kv_single_state(&fixture->destination, 0), SHARD_SERVING);
}

#define LIVE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_shard_copied_while_it_is_written_arrives_whole),
        LIVE_TEST(test_leaving_shard_is_served_until_it_is_handed_over),
        LIVE_TEST(test_notes_are_given_up_when_a_copy_stands_still),
        LIVE_TEST(test_row_that_is_written_again_and_again_is_noted_once),
        LIVE_TEST(test_replica_that_has_not_heard_of_the_notes_gives_no_rows),
        LIVE_TEST(test_largest_value_travels_alone),
        LIVE_TEST(test_first_pass_of_a_large_shard_leaves_later_keys_to_the_changes),
        LIVE_TEST(test_shard_with_keys_that_expire_is_kept_from_who_cannot_read_them),
        LIVE_TEST(test_leaving_shard_that_is_given_back_never_stops),
        LIVE_TEST(test_shard_given_back_after_it_froze_keeps_nothing_of_the_copy),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
