/* The key sample: it follows every write, and exposes rows that the store loses by itself. */
#include "support/kv_fixture.h"

#include "proto/fill_rows.h"
#include "shardkv/machine/checksum/kv_sample.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/overlay.h"
#include "shardkv/service/checksum/scrubber.h"

#include <stdio.h>

enum { GROUP = 1, OTHER = 2, KEYS = 12, KEY_BYTES = 16 };

struct fixture {
    struct kv_single single;    /* serves shard 0, the only one */
    char keys[KEYS][KEY_BYTES]; /* all sampled, in ascending order */
    struct rng rng;
};

static bool is_sampled(const char *key)
{
    return key_sample_includes(overlay_key_hash(0, KEY(key)));
}

static void run(struct kv_single *single, enum kv_command_kind kind)
{
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = kind}), 0);
}

static void configure(struct kv_single *single, uint64_t number, uint64_t owner, uint64_t source)
{
    assert_int_equal(kv_single_config(single, number, 1, &owner, &source), 0);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    for (unsigned number = 0, found = 0; found < KEYS; number++) {
        snprintf(fixture->keys[found], KEY_BYTES, "key%05u", number);
        found += is_sampled(fixture->keys[found]);
    }
    rng_init(&fixture->rng, 1);
    kv_single_open(&fixture->single, GROUP);
    configure(&fixture->single, 1, GROUP, 0);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->single);
    test_free(fixture);
    return 0;
}

static void put_all(struct fixture *fixture, const char *value)
{
    for (size_t i = 0; i < KEYS; i++) {
        assert_int_equal(kv_single_put(&fixture->single, 0, fixture->keys[i], value).error, 0);
    }
}

static void write_randomly(struct fixture *fixture, unsigned count)
{
    static const enum op_kind kinds[] = {OP_PUT,     OP_APPEND, OP_DELETE,
                                         OP_PUT_TTL, OP_TOUCH,  OP_PERSIST};
    struct rng *rng = &fixture->rng;
    for (unsigned i = 0; i < count; i++) {
        struct op op = {.kind = kinds[rng_below(rng, sizeof(kinds) / sizeof(kinds[0]))],
                        .key = KEY(fixture->keys[rng_below(rng, KEYS)])};
        op.key = rng_chance(rng, 1, 8) ? KEY("not sampled") : op.key;
        if (op.kind == OP_PUT || op.kind == OP_APPEND || op.kind == OP_PUT_TTL) {
            op.value = bytes_of("0123456789", (size_t)rng_below(rng, 11));
        }
        if (op.kind == OP_PUT_TTL || op.kind == OP_TOUCH) {
            op.ttl_ms = rng_between(rng, 1, 20);
        }
        int error = kv_single_op(&fixture->single, 0, &op).error;
        assert_true(error == 0 || error == ERR_NOT_FOUND);
        if (rng_chance(rng, 1, 10)) {
            run(&fixture->single, KV_COMMAND_REMOVE_ENDED);
        }
    }
}

/* Changes the store without the machine. NULL deletes the row. */
static void corrupt(struct kv_single *single, const char *key, const char *stored)
{
    const struct store *store = &single->replica.store;
    struct store_batch *batch = store->ops->batch_create(store->store);
    struct store_key store_key;
    key_of_data(0, KEY(key), &store_key);
    if (stored == NULL) {
        store->ops->batch_delete(batch, store_key_view(&store_key));
    } else {
        store->ops->batch_put(batch, store_key_view(&store_key), KEY(stored));
    }
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

static enum key_sample_state state_of(const struct kv_single *single)
{
    struct kv_table *table = kv_machine_table(single->replica.machine);
    enum key_sample_state state = table->shards[0].sample.state;
    kv_table_unref(table);
    return state;
}

static uint64_t mark(struct kv_single *single)
{
    run(single, KV_COMMAND_MARK);
    return single->log.last_index;
}

static struct key_sample check_at(struct kv_machine *machine, uint64_t index)
{
    uint64_t bytes = 0;
    assert_int_equal(kv_mark_count(machine, UINT64_MAX, &bytes), 0);
    return kv_sample_check(machine, 0, index);
}

static struct key_sample check(struct kv_single *single)
{
    return check_at(single->replica.machine, mark(single));
}

/* Does what the scrubber of a one-replica group does with a mark. */
static void judge(struct kv_single *single, uint64_t index)
{
    struct kv_machine *machine = single->replica.machine;
    struct group_sums group = {.count = 1, .voter_count = 1};
    group.replicas[0] = (struct replica_sums){
        .id = 1, .voter = true, .answered = true, .sample = check_at(machine, index)};
    struct kv_mark_sums own;
    assert_int_equal(kv_mark_sums(machine, index, &own), 0);
    group.replicas[0].sums = own.all;
    struct kv_table *table = kv_machine_table(machine);
    struct kv_judgement judgement;
    assert_int_equal(
        scrub_judge(&group, &table->scrub, &own, (struct scrub_patience){0}, &judgement),
        SCRUB_JUDGED);
    kv_table_unref(table);
    assert_int_equal(judgement.replica_id, 0);
    struct buf packed = {0};
    kv_judgement_encode(&judgement, &packed);
    const struct kv_command command = {.kind = KV_COMMAND_JUDGE, .rows = buf_view(&packed)};
    assert_int_equal(kv_single_run(single, &command), 0);
    buf_deinit(&packed);
}

static void scrub(struct kv_single *single)
{
    judge(single, mark(single));
}

/* ---- no false alarms ---- */

static void test_kv_sample_selects_the_same_keys_in_every_version(void **state)
{
    struct fixture *fixture = *state;
    assert_string_equal(fixture->keys[0], "key00119");
    assert_false(is_sampled("not sampled"));
}

/* The second replica applies random batches behind a write buffer, splits entries, and crashes. */
static void test_kv_sample_matches_after_writes_in_any_batches_and_crashes(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct kv_replica second = {.buffer_bytes = 600, .copied_bytes_max = 8};
    kv_replica_open(&second, GROUP);
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    for (unsigned round = 0; round < 100; round++) {
        write_randomly(fixture, 30);
        kv_replica_apply_random(&second, &single->log, &fixture->rng);
        kv_replica_crash(&second,
                         (size_t)rng_between(&fixture->rng, 0, fake_store_unflushed(second.fake)));
        assert_int_equal(check(single).state, KEY_SAMPLE_TRACKED);
        kv_replica_apply_random(&second, &single->log, &fixture->rng);
        assert_int_equal(check_at(second.machine, single->log.last_index).state,
                         KEY_SAMPLE_TRACKED);
    }
    assert_int_equal(kv_replica_hash(&second), kv_replica_hash(&single->replica));
    kv_replica_close(&second);
}

static struct kv_command make_fill(struct fixture *fixture, struct buf *payload)
{
    struct buf packed = {0};
    fill_rows_put(&packed, (struct fill_row){KEY("a"), KEY("not sampled")});
    for (size_t i = 0; i < KEYS; i++) {
        fill_rows_put(&packed, (struct fill_row){KEY(fixture->keys[i]), KEY("filled")});
    }
    struct fill_rows rows = {.packed = buf_view(&packed)};
    const char *why = NULL;
    uint64_t version = 0;
    struct kv_command command;
    const struct shard_map *map = shard_map_create(1);
    assert_int_equal(fill_rows_check(&rows, map, BYTES_EMPTY, &why), 0);
    shard_map_unref(map);
    assert_int_equal(kv_fill_make(fixture->single.replica.machine, &rows, payload, &version), 0);
    assert_int_equal(kv_command_decode(buf_view(payload), &command), 0);
    buf_deinit(&packed);
    return command;
}

static void test_kv_sample_includes_ingested_rows_once(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct buf payload = {0};
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    assert_int_equal(kv_single_put(single, 0, "not sampled", "v").error, 0);
    const struct kv_command fill = make_fill(fixture, &payload);
    assert_int_equal(single->replica.sm.ops->attached_bytes(buf_view(&payload)), fill.rows.size);
    assert_int_equal(kv_single_run(single, &fill), 0);
    kv_replica_crash(&single->replica, 0); /* the table is durable, the shard record is not */
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, NULL);
    struct key_sample sample = check(single);
    assert_int_equal(sample.state, KEY_SAMPLE_TRACKED);
    assert_int_equal(sample.sums.rows, KEYS);
    buf_deinit(&payload);
}

static void test_kv_sample_needs_a_baseline_after_a_fill_built_before_it_was_enabled(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct buf payload = {0};
    const struct kv_command fill = make_fill(fixture, &payload);
    assert_int_equal(fill.kind, KV_COMMAND_FILL);
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    assert_int_equal(kv_single_run(single, &fill), 0);
    assert_int_equal(state_of(single), KEY_SAMPLE_OFF);
    scrub(single);
    assert_int_equal(check(single).state, KEY_SAMPLE_TRACKED);
    buf_deinit(&payload);
}

static void test_kv_sample_baseline_includes_writes_made_while_it_is_counted(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    put_all(fixture, "old");
    scrub(single);
    assert_int_equal(state_of(single), KEY_SAMPLE_OFF); /* an older version must read the record */
    uint64_t early = mark(single);
    write_randomly(fixture, 20);
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    judge(single, early);
    assert_int_equal(state_of(single), KEY_SAMPLE_OFF);
    (void)mark(single); /* its leader fails */
    write_randomly(fixture, 20);
    uint64_t index = mark(single);
    write_randomly(fixture, 20);
    judge(single, index);
    assert_int_equal(state_of(single), KEY_SAMPLE_TRACKED);
    assert_int_equal(check(single).state, KEY_SAMPLE_TRACKED);
}

static void test_kv_sample_is_not_checked_while_its_shard_is_deleted(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    put_all(fixture, "v");
    configure(single, 2, OTHER, GROUP);
    const struct kv_command drop = {.kind = KV_COMMAND_DROP, .number = 2, .group = OTHER};
    assert_int_equal(kv_single_run(single, &drop), 0);
    corrupt(single, fixture->keys[0], NULL); /* as the first step of the deletion would */
    assert_int_equal(check(single).state, KEY_SAMPLE_OFF);
}

static void test_kv_sample_of_a_shard_from_an_older_group_needs_a_baseline(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single destination = {0};
    kv_single_open(&destination, OTHER);
    run(&destination, KV_COMMAND_SAMPLE_ENABLE);
    configure(&destination, 1, GROUP, 0);
    put_all(fixture, "v");
    configure(&fixture->single, 2, OTHER, GROUP);
    configure(&destination, 2, OTHER, GROUP);
    assert_int_equal(kv_copy_shard(&fixture->single, &destination, 0, 2, 100), 0);
    assert_int_equal(state_of(&destination), KEY_SAMPLE_OFF);
    scrub(&destination);
    struct key_sample sample = check(&destination);
    assert_int_equal(sample.state, KEY_SAMPLE_TRACKED);
    assert_int_equal(sample.sums.rows, KEYS);
    kv_single_close(&destination);
}

static void test_kv_sample_tracks_a_shard_that_starts_empty_at_a_version_floor(void **state)
{
    (void)state;
    struct kv_single single = {0};
    kv_single_open(&single, OTHER);
    run(&single, KV_COMMAND_SAMPLE_ENABLE);
    configure(&single, 1, GROUP, 0);
    struct config *config = test_config(2, 1, (const uint64_t[]){OTHER}, (const uint64_t[]){0});
    struct buf bytes = {0};
    config_encode(config, &bytes);
    const struct kv_command command = {
        .kind = KV_COMMAND_CONFIG, .clock_us = 1800000000000000, .config = buf_view(&bytes)};
    assert_int_equal(kv_single_run(&single, &command), 0);
    assert_true(kv_machine_shard_version(single.replica.machine, 0) > 0);
    assert_int_equal(state_of(&single), KEY_SAMPLE_TRACKED);
    buf_deinit(&bytes);
    config_free(config);
    kv_single_close(&single);
}

/* ---- losses ---- */

static void test_kv_sample_mismatch_survives_writes_and_restarts_until_it_is_reset(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    put_all(fixture, "v");
    corrupt(single, fixture->keys[3], NULL);
    put_all(fixture, "again");
    write_randomly(fixture, 200);
    scrub(single);
    assert_int_equal(state_of(single), KEY_SAMPLE_MISMATCH);
    kv_replica_crash(&single->replica, fake_store_unflushed(single->replica.fake));
    assert_int_equal(state_of(single), KEY_SAMPLE_MISMATCH);
    run(single, KV_COMMAND_SAMPLE_RESET);
    scrub(single);
    assert_int_equal(state_of(single), KEY_SAMPLE_TRACKED);
    assert_int_equal(check(single).state, KEY_SAMPLE_TRACKED);
}

static void test_kv_sample_of_a_hold_exposes_an_altered_row(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct kv_machine *machine = single->replica.machine;
    run(single, KV_COMMAND_SAMPLE_ENABLE);
    uint64_t holds[2];
    for (size_t i = 0; i < 2; i++) {
        put_all(fixture, "v");
        if (i == 1) {
            corrupt(single, fixture->keys[0], "\x01stale");
        }
        run(single, KV_COMMAND_HOLD);
        holds[i] = single->log.last_index;
    }
    assert_int_equal(kv_sample_check(machine, 0, holds[1]).state, KEY_SAMPLE_OFF); /* not counted */
    assert_int_equal(kv_live_count(machine, 0, holds[0], UINT64_MAX), 0);
    assert_int_equal(kv_live_count(machine, 0, holds[1], UINT64_MAX), 0);
    assert_int_equal(kv_sample_check(machine, 0, holds[0]).state, KEY_SAMPLE_TRACKED);
    assert_int_equal(kv_sample_check(machine, 0, holds[1]).state, KEY_SAMPLE_MISMATCH);
}

/* ---- what three replicas conclude ---- */

struct answer {
    uint64_t rows;
    enum key_sample_state state;
    uint64_t sample_rows;
};
#define INTACT       ((struct answer){100, KEY_SAMPLE_TRACKED, 5})
#define LOST(rows)   ((struct answer){rows, KEY_SAMPLE_MISMATCH, 5})
#define WRONG_SAMPLE ((struct answer){100, KEY_SAMPLE_MISMATCH, 6})

static struct group_sums group_of(struct answer own, struct answer second, struct answer third)
{
    const struct answer answers[] = {own, second, third};
    struct group_sums group = {.count = 3, .voter_count = 3};
    for (uint32_t i = 0; i < 3; i++) {
        group.replicas[i] = (struct replica_sums){
            .id = i + 1,
            .voter = true,
            .answered = true,
            .sums.rows = answers[i].rows,
            .sample = {.state = answers[i].state, .sums.rows = answers[i].sample_rows}};
    }
    return group;
}

static void expect_verdicts(struct group_sums group, enum key_sample_state state, uint64_t stopped)
{
    const struct scrub_state scrub = {.mark_index = 1, .samples_enabled = true};
    const struct kv_mark_sums own = {.all = group.replicas[0].sums};
    struct kv_judgement judgement;
    assert_int_equal(scrub_judge(&group, &scrub, &own, (struct scrub_patience){0}, &judgement),
                     SCRUB_JUDGED);
    assert_int_equal(judgement.sample.state, state);
    assert_int_equal(judgement.replica_id, stopped);
    assert_int_equal(group_sums_judge(&group) == SUMS_REFUTED, stopped == 1);
    assert_int_equal(group_sums_sample_mismatch(&group), state == KEY_SAMPLE_MISMATCH);
}

static void test_kv_sample_mismatch_of_a_majority_stops_no_replica(void **state)
{
    (void)state;
    expect_verdicts(group_of(LOST(90), LOST(90), LOST(90)), KEY_SAMPLE_MISMATCH, 0);
    expect_verdicts(group_of(LOST(70), LOST(80), LOST(90)), KEY_SAMPLE_MISMATCH, 0);
    expect_verdicts(group_of(INTACT, LOST(90), LOST(90)), KEY_SAMPLE_MISMATCH, 0);
    expect_verdicts(group_of(LOST(90), LOST(90), INTACT), KEY_SAMPLE_MISMATCH, 0);
}

static void test_kv_sample_mismatch_of_one_replica_is_no_loss(void **state)
{
    (void)state;
    expect_verdicts(group_of(LOST(90), INTACT, INTACT), KEY_SAMPLE_TRACKED, 1);
    expect_verdicts(group_of(INTACT, LOST(90), INTACT), KEY_SAMPLE_TRACKED, 2);
    /* The leader has overwritten the row that it had lost. */
    struct group_sums group = group_of(WRONG_SAMPLE, INTACT, INTACT);
    struct key_sample sample;
    assert_false(group_sums_sample_mismatch(&group));
    assert_true(group_sums_agreed_sample(&group, &sample));
    assert_int_equal(sample.sums.rows, INTACT.sample_rows);
    group.replicas[2].answered = false;
    assert_false(group_sums_agreed_sample(&group, &sample));
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_kv_sample_selects_the_same_keys_in_every_version),
        TEST(test_kv_sample_matches_after_writes_in_any_batches_and_crashes),
        TEST(test_kv_sample_includes_ingested_rows_once),
        TEST(test_kv_sample_needs_a_baseline_after_a_fill_built_before_it_was_enabled),
        TEST(test_kv_sample_baseline_includes_writes_made_while_it_is_counted),
        TEST(test_kv_sample_is_not_checked_while_its_shard_is_deleted),
        TEST(test_kv_sample_of_a_shard_from_an_older_group_needs_a_baseline),
        cmocka_unit_test(test_kv_sample_tracks_a_shard_that_starts_empty_at_a_version_floor),
        TEST(test_kv_sample_mismatch_survives_writes_and_restarts_until_it_is_reset),
        TEST(test_kv_sample_of_a_hold_exposes_an_altered_row),
        cmocka_unit_test(test_kv_sample_mismatch_of_a_majority_stops_no_replica),
        cmocka_unit_test(test_kv_sample_mismatch_of_one_replica_is_no_loss),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
