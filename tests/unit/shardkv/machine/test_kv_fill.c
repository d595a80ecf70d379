/* Many rows at once: they are as if each had been put, or nothing has happened. */
#include "support/kv_fixture.h"

#include "proto/fill_rows.h"
#include "proto/ranges/map_change.h"
#include "proto/shard_hash.h"

#include <string.h>

enum { GROUP = 1, OTHER = 2, SHARDS = 2 };

struct fixture {
    struct kv_single single;
    struct buf packed;
    struct fill_rows rows; /* b, d and f, each its own value */
    struct buf command;
};

static void take_config(struct kv_single *single, uint64_t number, uint64_t owner)
{
    uint64_t source = number == 1 ? 0 : GROUP;
    struct config *config = test_config(number, SHARDS, (const uint64_t[]){owner, GROUP},
                                        (const uint64_t[]){source, source});
    struct buf bytes = {0};
    config_encode(config, &bytes);
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_CONFIG_ON,
                                                                .config = buf_view(&bytes)}),
                     0);
    buf_deinit(&bytes);
    config_free(config);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    const char *why;
    fixture->single.replica.buffer_bytes = 1 << 20;
    kv_single_open(&fixture->single, GROUP);
    take_config(&fixture->single, 1, GROUP);
    for (const char *key = "bdf"; *key != '\0'; key++) {
        fill_rows_put(&fixture->packed, (struct fill_row){bytes_of(key, 1), bytes_of(key, 1)});
    }
    fixture->rows.packed = buf_view(&fixture->packed);
    const struct shard_map *map = shard_map_create(1);
    assert_int_equal(fill_rows_check(&fixture->rows, map, BYTES_EMPTY, &why), 0);
    shard_map_unref(map);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->single);
    buf_deinit(&fixture->packed);
    buf_deinit(&fixture->command);
    test_free(fixture);
    return 0;
}

static int make(struct fixture *fixture)
{
    buf_clear(&fixture->command);
    return kv_fill_make(fixture->single.replica.machine, &fixture->rows, &fixture->command,
                        &(uint64_t){0});
}

static struct kv_command made(const struct fixture *fixture)
{
    struct kv_command command;
    assert_int_equal(kv_command_decode(buf_view(&fixture->command), &command), 0);
    return command;
}

static int apply(struct fixture *fixture)
{
    const struct kv_command command = made(fixture);
    return kv_single_run(&fixture->single, &command);
}

static bool is_same(struct fixture *fixture)
{
    bool same;
    assert_int_equal(kv_fill_compare(fixture->single.replica.machine, &fixture->rows, &same), 0);
    return same;
}

static void run_op(struct fixture *fixture, struct op op)
{
    assert_int_equal(kv_single_op(&fixture->single, 0, &op).error, 0);
}

static void put(struct fixture *fixture, const char *key, const char *value)
{
    assert_int_equal(kv_single_put(&fixture->single, 0, key, value).error, 0);
}

/* 0: absent */
static uint64_t version_of(struct fixture *fixture, const char *key)
{
    struct buf value = {0};
    uint64_t version = kv_single_get(&fixture->single, 0, key, &value).version;
    buf_deinit(&value);
    return version;
}

/* Neither a command that was made before nor a new one changes anything. */
static void assert_refused(struct fixture *fixture, int error)
{
    struct buf another = {0};
    assert_int_equal(apply(fixture), error);
    assert_int_equal(
        kv_fill_make(fixture->single.replica.machine, &fixture->rows, &another, &(uint64_t){0}),
        error);
    buf_deinit(&another);
    assert_false(is_same(fixture));
}

static void test_state_is_that_of_single_puts(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single other = {0};
    kv_single_open(&other, GROUP);
    take_config(&other, 1, GROUP);
    for (const char *key = "agbdfh"; *key != '\0'; key++) {
        const char text[] = {*key, '\0'};
        assert_int_equal(kv_single_put(&other, 0, text, text).error, 0);
    }
    put(fixture, "a", "a");
    put(fixture, "g", "g");
    assert_int_equal(make(fixture), 0);
    assert_int_equal(fixture->single.replica.sm.ops->attached_bytes(buf_view(&fixture->command)),
                     made(fixture).rows.size);
    assert_int_equal(apply(fixture), 0);
    assert_true(is_same(fixture));
    put(fixture, "h", "h");
    assert_int_equal(version_of(fixture, "f"), 5);
    assert_int_equal(kv_replica_hash(&fixture->single.replica), kv_replica_hash(&other.replica));
    assert_int_equal(apply(fixture), ERR_VERSION_MISMATCH); /* once */
    kv_single_close(&other);
}

static void test_any_row_from_the_first_key_to_the_last_is_in_the_way(void **state)
{
    struct fixture *fixture = *state;
    for (const char *key = "bcf"; *key != '\0'; key++) {
        run_op(fixture, (struct op){.kind = OP_PUT, .key = bytes_of(key, 1)});
        assert_int_equal(make(fixture), ERR_EXISTS);
        run_op(fixture, (struct op){.kind = OP_DELETE, .key = bytes_of(key, 1)});
        assert_int_equal(make(fixture), 0);
    }
    run_op(fixture, (struct op){.kind = OP_PUT_TTL, .key = KEY("d"), .ttl_ms = 5});
    kv_log_entry(&fixture->single.log, 10);
    put(fixture, "z", "later");
    assert_int_equal(version_of(fixture, "d"), 0);
    assert_int_equal(make(fixture), ERR_EXISTS); /* it is not removed yet */
}

static void test_write_meanwhile_stays_and_the_table_does_not_come(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(make(fixture), 0);
    put(fixture, "d", "a program's");
    assert_int_equal(apply(fixture), ERR_VERSION_MISMATCH);
    assert_int_equal(version_of(fixture, "d"), 1);
    assert_int_equal(version_of(fixture, "b"), 0);
}

static void test_table_of_another_life_of_the_shard_is_refused(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(make(fixture), 0);
    struct kv_command command = made(fixture);
    command.number++;
    assert_int_equal(kv_single_run(&fixture->single, &command), ERR_VERSION_MISMATCH);
    command.shard = SHARDS;
    assert_int_equal(kv_single_run(&fixture->single, &command), ERR_WRONG_GROUP);
}

static void test_watchers_miss_no_change(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(make(fixture), 0);
    assert_int_equal(
        kv_single_run(&fixture->single, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1}),
        0);
    assert_refused(fixture, ERR_UNSUPPORTED);
}

static void test_copy_of_a_moving_shard_misses_no_change(void **state)
{
    struct fixture *fixture = *state;
    struct kv_command move = {.kind = KV_COMMAND_NOTE, .number = 2, .group = OTHER};
    assert_int_equal(
        kv_single_run(&fixture->single, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}),
        0);
    take_config(&fixture->single, 2, OTHER);
    assert_int_equal(make(fixture), 0);
    assert_int_equal(kv_single_run(&fixture->single, &move), 0);
    assert_refused(fixture, ERR_UNSUPPORTED);
    move.kind = KV_COMMAND_HAND_OVER;
    assert_int_equal(kv_single_run(&fixture->single, &move), 0);
    assert_refused(fixture, ERR_WRONG_GROUP);
}

static struct bytes letter_in(uint32_t shard)
{
    const char *key = "bcdefghijklm";
    while (shard_of_key(bytes_of(key, 1), SHARDS) != shard) {
        key++;
    }
    return bytes_of(key, 1);
}

static void test_key_that_a_transaction_has_found_absent_stays_so(void **state)
{
    struct fixture *fixture = *state;
    struct buf steps = {0};
    struct buf part = {0};
    assert_int_equal(make(fixture), 0);
    txn_put(&steps, &(struct txn_step){.kind = TXN_IF_VERSION, .key = letter_in(0)}, 1);
    txn_part_put(&part, &(struct txn_part){.verb = TXN_PREPARE,
                                           .id = {{1, 2}},
                                           .owner_ms = TXN_OWNER_MS,
                                           .home = letter_in(1),
                                           .steps = buf_view(&steps)});
    const struct op prepare = {
        .kind = OP_TXN_PART, .sequence = 1, .key = letter_in(0), .value = buf_view(&part)};
    assert_int_equal(kv_single_op(&fixture->single, 7, &prepare).error, 0);
    assert_refused(fixture, ERR_UNSUPPORTED);
    buf_deinit(&steps);
    buf_deinit(&part);
}

static void test_only_the_very_rows_are_the_same(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "b", "b");
    put(fixture, "d", "d");
    assert_false(is_same(fixture));
    put(fixture, "f", "other");
    assert_false(is_same(fixture));
    run_op(fixture,
           (struct op){.kind = OP_PUT_TTL, .key = KEY("f"), .value = KEY("f"), .ttl_ms = 1000});
    assert_false(is_same(fixture));
    put(fixture, "f", "f");
    assert_true(is_same(fixture));
    put(fixture, "e", "f");
    assert_false(is_same(fixture));
}

/* The table is durable, the shard's record is not. Were the delete before it applied again, a row would be lost. */
static void test_crash_right_behind_the_table_changes_nothing(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct kv_replica follower = {.buffer_bytes = 1 << 20};
    put(fixture, "d", "old");
    run_op(fixture, (struct op){.kind = OP_DELETE, .key = KEY("d")});
    assert_int_equal(make(fixture), 0);
    assert_int_equal(apply(fixture), 0);
    put(fixture, "b", "newer");
    kv_replica_open(&follower, GROUP);
    for (uint32_t round = 0; round < 3; round++) {
        kv_replica_apply(&follower, &single->log, single->log.last_index, NULL);
        kv_replica_crash(&follower, 0);
    }
    kv_replica_apply(&follower, &single->log, single->log.last_index, NULL);
    assert_int_equal(kv_replica_hash(&follower), kv_replica_hash(&single->replica));
    kv_replica_close(&follower);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

static void take_map(struct fixture *fixture, const struct shard_map *map)
{
    const uint64_t owners[] = {GROUP, GROUP};
    struct config *config = test_config(map->version, SHARDS, owners, owners);
    struct buf bytes = {0};
    config_set_map(config, map);
    for (uint32_t i = SHARDS; i < map->shard_count; i++) {
        config->owners[i] = GROUP;
        config->sources[i] = i + 1 < map->shard_count ? GROUP : 0;
    }
    config_encode(config, &bytes);
    assert_int_equal(
        kv_single_run(&fixture->single, &(struct kv_command){.kind = KV_COMMAND_CONFIG_ON,
                                                             .config = buf_view(&bytes)}),
        0);
    buf_deinit(&bytes);
    config_free(config);
}

static void test_delayed_fill_passes_no_fence_prefix_or_split(void **state)
{
    struct fixture *fixture = *state;
    const char *why;
    const struct shard_map *maps[4] = {shard_map_create(SHARDS)};
    const struct key_transfer split = {
        SHARDS, SHARDS + 1, {bytes_of_string("dm"), bytes_of_string("e")}};
    assert_int_equal(shard_map_fence(maps[0], bytes_of_string("d"), &maps[1]), 0);
    assert_int_equal(shard_map_add_prefix(maps[1], 0, &maps[2]), 0);
    assert_int_equal(shard_map_transfer(maps[2], &split, &maps[3]), 0);
    assert_int_equal(make(fixture), 0);
    take_map(fixture, maps[1]);
    assert_refused(fixture, ERR_SHARD_RANGE);
    take_map(fixture, maps[2]);
    assert_int_equal(apply(fixture), ERR_VERSION_MISMATCH);
    assert_int_equal(make(fixture), ERR_SHARD_RANGE);

    buf_clear(&fixture->packed);
    fill_rows_put(&fixture->packed, (struct fill_row){bytes_of_string("dz"), BYTES_EMPTY});
    fixture->rows = (struct fill_rows){.packed = buf_view(&fixture->packed), .shard = SHARDS};
    assert_int_equal(fill_rows_check(&fixture->rows, maps[2], BYTES_EMPTY, &why), 0);
    assert_int_equal(make(fixture), 0);
    take_map(fixture, maps[3]);
    assert_int_equal(apply(fixture), ERR_VERSION_MISMATCH);
    assert_int_equal(make(fixture), ERR_SHARD_RANGE);
    assert_false(is_same(fixture));
    assert_int_equal(fill_rows_check(&fixture->rows, maps[3], BYTES_EMPTY, &why), ERR_SHARD_RANGE);

    fixture->rows.shard = SHARDS + 1;
    assert_int_equal(fill_rows_check(&fixture->rows, maps[3], BYTES_EMPTY, &why), 0);
    assert_int_equal(make(fixture), 0);
    assert_int_equal(apply(fixture), 0);
    assert_true(is_same(fixture));
    for (size_t i = 0; i < 4; i++) {
        shard_map_unref(maps[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_delayed_fill_passes_no_fence_prefix_or_split, set_up,
                                        tear_down),
        TEST(test_state_is_that_of_single_puts),
        TEST(test_any_row_from_the_first_key_to_the_last_is_in_the_way),
        TEST(test_write_meanwhile_stays_and_the_table_does_not_come),
        TEST(test_table_of_another_life_of_the_shard_is_refused),
        TEST(test_watchers_miss_no_change),
        TEST(test_copy_of_a_moving_shard_misses_no_change),
        TEST(test_key_that_a_transaction_has_found_absent_stays_so),
        TEST(test_only_the_very_rows_are_the_same),
        TEST(test_crash_right_behind_the_table_changes_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
