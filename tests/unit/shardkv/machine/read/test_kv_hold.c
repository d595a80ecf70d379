/* Holds: whoever reads a shard at a moment gets exactly the rows of that moment, whatever happens meanwhile. */
#include "support/kv_fixture.h"

#include "proto/row_sum.h"

#include <stdio.h>
#include <string.h>

enum { GROUP = 1, OTHER = 2, SHARDS = 2, KEYS = 40, ROUNDS = 60 };

static void take_config(struct kv_single *single, uint64_t number, uint64_t owner_of_0)
{
    const uint64_t owners[SHARDS] = {owner_of_0, GROUP};
    const uint64_t sources[SHARDS] = {number == 1 ? 0 : GROUP, number == 1 ? 0 : GROUP};
    assert_int_equal(kv_single_config(single, number, SHARDS, owners, sources), 0);
}

/* The moment's name; 0: refused with *answer. */
static uint64_t hold(struct kv_single *single, uint32_t shard, int *answer)
{
    *answer = kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_HOLD, .shard = shard});
    return *answer == 0 ? single->log.last_index : 0;
}

/* ---- reading ---- */

struct reading {
    struct buf rows; /* all, in their order */
    struct buf last;
    struct kv_sums sums;
    uint32_t left; /* rows of this piece */
};

static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct reading *reading = context;
    if (reading->left == 0) {
        return false;
    }
    reading->left--;
    buf_printf(&reading->rows, "%.*s:%llu=%.*s ", (int)key.size, (const char *)key.data,
               (unsigned long long)version, (int)value.size, (const char *)value.data);
    buf_clear(&reading->last);
    buf_append_bytes(&reading->last, key);
    reading->sums.rows++;
    reading->sums.bytes += key.size + value.size;
    reading->sums.checksum += row_sum(key, version, value);
    reading->sums.checksum += end_ms != UINT64_MAX ? row_sum(key, end_ms, BYTES_EMPTY) : 0;
    return true;
}

/* One piece of `rows_max` rows; true: it was the last. */
static bool read_piece(struct kv_single *single, uint32_t shard, uint64_t moment, uint32_t rows_max,
                       struct reading *reading)
{
    bool end = false;
    uint64_t until_ms;
    reading->left = rows_max;
    const struct kv_range range = {.after_key = buf_view(&reading->last), .moment = moment};
    assert_int_equal(
        kv_machine_scan(single->replica.machine, shard, &range, take_row, reading, &end, &until_ms),
        0);
    return end;
}

static void reading_deinit(struct reading *reading)
{
    buf_deinit(&reading->rows);
    buf_deinit(&reading->last);
}

static struct kv_hold_sums count(struct kv_machine *machine, uint32_t shard, uint64_t moment,
                                 uint64_t slice)
{
    struct kv_hold_sums sums;
    int error;
    while ((error = kv_hold_sums(machine, shard, moment, &sums)) == ERR_BUSY) {
        assert_int_equal(kv_live_count(machine, shard, moment, slice), 0);
    }
    assert_int_equal(error, 0);
    return sums;
}

static int scan_error(struct kv_single *single, uint32_t shard, uint64_t moment)
{
    struct reading reading = {.left = 1};
    bool end;
    uint64_t until_ms;
    const struct kv_range range = {.moment = moment};
    int error = kv_machine_scan(single->replica.machine, shard, &range, take_row, &reading, &end,
                                &until_ms);
    reading_deinit(&reading);
    return error;
}

/* ---- tests ---- */

static void random_op(struct kv_single *single, struct rng *rng)
{
    char key[16];
    char value[64];
    snprintf(key, sizeof(key), "k%02u", (unsigned)rng_below(rng, KEYS));
    snprintf(value, sizeof(value), "%llu", (unsigned long long)rng_next(rng));
    struct op op = {.kind = rng_chance(rng, 1, 3) ? OP_DELETE : OP_PUT,
                    .sequence = single->log.last_index + 1,
                    .shard = (uint32_t)rng_below(rng, SHARDS),
                    .key = bytes_of_string(key)};
    if (op.kind == OP_PUT && rng_chance(rng, 1, 3)) {
        op.kind = OP_PUT_TTL;
        op.ttl_ms = 1000 * 1000 + rng_below(rng, 1000); /* ms: not within this test */
    }
    op.value = op.kind != OP_DELETE ? bytes_of_string(value) : BYTES_EMPTY;
    (void)kv_single_op(single, 1, &op);
}

/* Read in pieces between which others write; and counted by a replica that applies the same log in other batches,
 * behind a write buffer and through crashes. */
static void test_kv_hold_is_one_moment_on_every_replica(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 9);
    struct kv_single first = {0};
    struct kv_replica second = {.buffer_bytes = 600};
    kv_single_open(&first, GROUP);
    kv_replica_open(&second, GROUP);
    take_config(&first, 1, GROUP);
    uint32_t compared = 0;
    for (uint32_t round = 0; round < ROUNDS; round++) {
        struct reading now = {0};
        struct reading held = {0};
        int answer;
        uint32_t shard = round % SHARDS;
        for (uint64_t i = rng_below(&rng, 30); i > 0; i--) {
            random_op(&first, &rng);
        }
        assert_true(read_piece(&first, shard, 0, UINT32_MAX, &now));
        uint64_t moment = hold(&first, shard, &answer);
        assert_int_equal(answer, 0);
        kv_hold_keep(first.replica.machine, moment);
        bool end = false;
        while (!end) {
            random_op(&first, &rng);
            end = read_piece(&first, shard, moment, 1 + (uint32_t)rng_below(&rng, 9), &held);
            int error =
                kv_live_count(first.replica.machine, shard, moment, 1 + rng_below(&rng, 2000));
            assert_true(error == 0 || error == ERR_NOT_FOUND); /* and does not end it */
        }
        assert_int_equal(now.rows.size, held.rows.size);
        assert_memory_equal(now.rows.data != NULL ? now.rows.data : (const uint8_t *)"",
                            held.rows.data != NULL ? held.rows.data : (const uint8_t *)"",
                            now.rows.size);
        struct kv_hold_sums ours =
            count(first.replica.machine, shard, moment, 1 + rng_below(&rng, 999));
        assert_memory_equal(&ours.keys, &held.sums, sizeof(held.sums));
        kv_replica_apply_random(&second, &first.log, &rng);
        if (rng_chance(&rng, 1, 3)) {
            kv_replica_crash(&second, rng_below(&rng, fake_store_unflushed(second.fake) + 1));
            kv_replica_apply_random(&second, &first.log, &rng);
        }
        struct kv_hold_sums theirs;
        if (kv_hold_sums(second.machine, shard, moment, &theirs) != ERR_NOT_FOUND) {
            theirs = count(second.machine, shard, moment, 1 + rng_below(&rng, 999));
            assert_memory_equal(&ours, &theirs, sizeof(ours));
            compared++;
        }
        kv_hold_release(first.replica.machine, shard, moment);
        assert_int_equal(scan_error(&first, shard, moment), ERR_NOT_FOUND);
        reading_deinit(&now);
        reading_deinit(&held);
    }
    assert_int_equal(kv_replica_hash(&first.replica), kv_replica_hash(&second));
    assert_in_range(compared, ROUNDS / 2, ROUNDS);
    kv_replica_close(&second);
    kv_single_close(&first);
}

/* A disk that a reader has gone through need not be read again to be counted, whatever pieces he reads twice. */
static void test_kv_hold_read_to_its_end_is_counted(void **state)
{
    (void)state;
    struct kv_single single = {0};
    struct reading reading = {0};
    struct kv_hold_sums sums;
    int answer;
    kv_single_open(&single, GROUP);
    take_config(&single, 1, GROUP);
    (void)kv_single_put(&single, 0, "a", "1");
    (void)kv_single_put(&single, 0, "b", "2");
    (void)kv_single_put(&single, 0, "c", "3");
    uint64_t moment = hold(&single, 0, &answer);
    struct kv_machine *machine = single.replica.machine;
    assert_false(read_piece(&single, 0, moment, 2, &reading));
    reading_deinit(&reading);
    reading = (struct reading){0};
    assert_false(read_piece(&single, 0, moment, 1, &reading)); /* from the beginning again */
    assert_int_equal(kv_hold_sums(machine, 0, moment, &sums), ERR_BUSY);
    assert_true(read_piece(&single, 0, moment, 2, &reading));
    assert_int_equal(kv_hold_sums(machine, 0, moment, &sums), 0);
    assert_memory_equal(&sums.keys, &reading.sums, sizeof(reading.sums));
    reading_deinit(&reading);
    reading = (struct reading){0};
    assert_true(read_piece(&single, 0, moment, 9, &reading)); /* and stays there for him */
    assert_int_equal(reading.sums.rows, 3);
    reading_deinit(&reading);
    /* A piece from the middle on is no count. */
    moment = hold(&single, 0, &answer);
    buf_append(&reading.last, "a", 1);
    assert_true(read_piece(&single, 0, moment, 9, &reading));
    assert_int_equal(kv_hold_sums(machine, 0, moment, &sums), ERR_BUSY);
    assert_int_equal(count(machine, 0, moment, 1).keys.rows, 3);
    reading_deinit(&reading);
    kv_single_close(&single);
}

/* The group served the shard at that moment: that it has given it away since changes nothing. */
static void test_kv_hold_outlives_the_shard(void **state)
{
    (void)state;
    struct kv_single single = {0};
    struct reading reading = {0};
    int answer;
    kv_single_open(&single, GROUP);
    assert_int_equal(hold(&single, 0, &answer), 0);
    assert_int_equal(answer, ERR_CONFIG_BEHIND);
    take_config(&single, 1, GROUP);
    (void)kv_single_put(&single, 0, "a", "1");
    (void)kv_single_put(&single, 0, "b", "2");
    uint64_t moment = hold(&single, 0, &answer);
    assert_int_equal(answer, 0);
    assert_int_equal(hold(&single, SHARDS, &answer), 0);
    assert_int_equal(answer, ERR_SHARD_RANGE);
    assert_false(read_piece(&single, 0, moment, 1, &reading));
    take_config(&single, 2, OTHER);
    assert_int_equal(
        kv_single_run(
            &single,
            &(struct kv_command){.kind = KV_COMMAND_DROP, .shard = 0, .number = 2, .group = OTHER}),
        0);
    for (int i = 0; i < 3; i++) {
        (void)kv_single_run(&single,
                            &(struct kv_command){.kind = KV_COMMAND_STEP, .shard = 0, .number = 2});
    }
    assert_int_equal(kv_single_state(&single, 0), SHARD_ABSENT);
    assert_int_equal(hold(&single, 0, &answer), 0);
    assert_int_equal(answer, ERR_WRONG_GROUP);
    assert_true(read_piece(&single, 0, moment, 9, &reading));
    buf_append(&reading.rows, "", 1);
    assert_string_equal((const char *)reading.rows.data, "a:1=1 b:2=2 ");
    assert_int_equal(count(single.replica.machine, 0, moment, 10).keys.rows, 2);
    reading_deinit(&reading);
    kv_single_close(&single);
}

/* A reader that died must not keep old rows on the disk for ever; one that lives loses nothing. */
static void test_kv_hold_ends_when_nobody_uses_it(void **state)
{
    (void)state;
    struct kv_single single = {0};
    int answer;
    kv_single_open(&single, GROUP);
    take_config(&single, 1, GROUP);
    (void)kv_single_put(&single, 1, "a", "1");
    uint64_t used = hold(&single, 1, &answer);
    uint64_t unused = hold(&single, 1, &answer);
    for (int i = 0; i < 3; i++) {
        assert_int_equal(scan_error(&single, 1, used), 0);
        single.log.time_ms += KV_HOLD_UNUSED_MS / 2;
        (void)kv_single_put(&single, 1, "a", "2");
    }
    assert_int_equal(scan_error(&single, 1, used), 0);
    assert_int_equal(scan_error(&single, 1, unused), ERR_NOT_FOUND);
    /* One is used again and again, while others come that are as many as there may be. */
    for (int i = 0; i < 2 * KV_HOLDS_MAX; i++) {
        unused = hold(&single, 1, &answer);
        assert_int_equal(answer, 0);
        single.log.time_ms += 10;
        (void)kv_single_put(&single, 1, "a", "3");
        assert_int_equal(scan_error(&single, 1, used), 0);
        assert_int_equal(scan_error(&single, 1, unused), 0);
    }
    assert_int_equal(scan_error(&single, 1, unused - 2 * KV_HOLDS_MAX), ERR_NOT_FOUND);
    kv_single_close(&single);
}

static void test_kv_hold_is_not_forgotten_where_it_is_read(void **state)
{
    (void)state;
    struct kv_single single = {0};
    struct reading reading = {0};
    kv_single_open(&single, GROUP);
    take_config(&single, 1, GROUP);
    (void)kv_single_put(&single, 1, "b", "2");
    assert_int_equal(
        kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_HOLD, .number = SHARDS}), 0);
    uint64_t moment = single.log.last_index;
    assert_true(read_piece(&single, 1, moment, 9, &reading));
    kv_hold_forget(single.replica.machine, 0, moment);
    kv_hold_forget(single.replica.machine, 1, moment);
    assert_int_equal(scan_error(&single, 0, moment), ERR_NOT_FOUND);
    assert_int_equal(scan_error(&single, 1, moment), 0);
    reading_deinit(&reading);
    kv_single_close(&single);
}

/* They have one view, which is there until the last of them is done with. */
static void test_kv_hold_of_several_shards_is_one_moment(void **state)
{
    (void)state;
    struct kv_single single = {0};
    struct reading reading = {0};
    kv_single_open(&single, GROUP);
    take_config(&single, 1, GROUP);
    (void)kv_single_put(&single, 0, "a", "1");
    (void)kv_single_put(&single, 1, "b", "2");
    assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_HOLD,
                                                                 .shard = 0,
                                                                 .number = SHARDS + 5}),
                     0);
    uint64_t moment = single.log.last_index;
    (void)kv_single_put(&single, 0, "a", "3");
    (void)kv_single_put(&single, 1, "b", "4");
    assert_int_equal(count(single.replica.machine, 0, moment, 100).keys.rows, 1);
    assert_int_equal(scan_error(&single, 0, moment), ERR_NOT_FOUND); /* nobody kept it */
    assert_true(read_piece(&single, 1, moment, 9, &reading));
    kv_hold_release(single.replica.machine, 0, moment);
    assert_int_equal(count(single.replica.machine, 1, moment, 100).keys.rows, 1);
    buf_clear(&reading.last);
    assert_true(read_piece(&single, 1, moment, 9, &reading));
    buf_append(&reading.rows, "", 1);
    assert_string_equal((const char *)reading.rows.data, "b:1=2 b:1=2 ");
    kv_hold_release(single.replica.machine, 1, moment);
    assert_int_equal(scan_error(&single, 1, moment), ERR_NOT_FOUND);
    reading_deinit(&reading);
    kv_single_close(&single);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_hold_is_one_moment_on_every_replica),
        cmocka_unit_test(test_kv_hold_read_to_its_end_is_counted),
        cmocka_unit_test(test_kv_hold_outlives_the_shard),
        cmocka_unit_test(test_kv_hold_is_not_forgotten_where_it_is_read),
        cmocka_unit_test(test_kv_hold_of_several_shards_is_one_moment),
        cmocka_unit_test(test_kv_hold_ends_when_nobody_uses_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
