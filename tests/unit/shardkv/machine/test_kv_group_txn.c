/* Group transactions: one command that changes keys in several shards of a group. */
#include "support/kv_fixture.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "shardkv/machine/watch/change_log.h"

#include <stdio.h>
#include <stdlib.h>

/* The group serves all shards but FOREIGN. */
enum { SHARDS = 4, FOREIGN = 3, GROUP = 1, OTHER_GROUP = 2, CLIENT = 7 };

static struct kv_single single;
static char keys[SHARDS][8]; /* one in each shard */

static void run_command(struct kv_command command)
{
    assert_int_equal(kv_single_run(&single, &command), 0);
}

static int set_up(void **state)
{
    (void)state;
    for (uint32_t shard = 0, i = 0; shard < SHARDS; i++) {
        (void)snprintf(keys[shard], sizeof(keys[shard]), "k%u", i);
        shard += shard_of_key(KEY(keys[shard]), SHARDS) == shard;
    }
    const uint64_t owners[SHARDS] = {GROUP, GROUP, GROUP, OTHER_GROUP};
    const uint64_t sources[SHARDS] = {0};
    single = (struct kv_single){0};
    kv_single_open(&single, GROUP);
    assert_int_equal(kv_single_config(&single, 1, SHARDS, owners, sources), 0);
    run_command((struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES});
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&single);
    return 0;
}

static struct txn_step step(enum txn_step_kind kind, uint32_t shard, uint64_t number)
{
    return (struct txn_step){
        .kind = kind, .key = KEY(keys[shard]), .value = KEY("x"), .version = number};
}

static struct op_result run(uint64_t sequence, const struct txn_step *steps, uint32_t count)
{
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    const struct op op = {.kind = OP_TXN,
                          .options = OP_OPTION_GROUP_TXN,
                          .sequence = sequence,
                          .shard = shard_of_key(steps[0].key, SHARDS),
                          .key = steps[0].key,
                          .value = buf_view(&packed)};
    struct op_result result = kv_single_op(&single, CLIENT, &op);
    buf_deinit(&packed);
    return result;
}

static int append_to_first_and(uint32_t shard, uint64_t sequence)
{
    const struct txn_step steps[] = {step(TXN_APPEND, 0, 0), step(TXN_APPEND, shard, 0)};
    return run(sequence, steps, 2).error;
}

/* Returns the version. */
static uint64_t expect(uint32_t shard, const char *value)
{
    struct buf stored = {0};
    struct op_result result = kv_single_get(&single, shard, keys[shard], &stored);
    assert_int_equal(result.error, value == NULL ? ERR_NOT_FOUND : 0);
    if (value != NULL) {
        assert_string_equal(stored.data, value);
    }
    buf_deinit(&stored);
    return result.version;
}

static void test_all_shards_change_or_none(void **state)
{
    (void)state;
    uint64_t version = kv_single_put(&single, 1, keys[1], "old").version;
    const struct txn_step steps[] = {step(TXN_APPEND, 0, 0), step(TXN_IF_VERSION, 1, version),
                                     step(TXN_APPEND, 1, 0)};
    for (int retry = 0; retry < 2; retry++) {
        struct op_result result = run(1, steps, 3);
        assert_int_equal(result.error, 0);
        assert_int_equal(result.version, expect(1, "oldx"));
    }
    struct op_result result = run(2, steps, 3);
    assert_int_equal(result.error, ERR_VERSION_MISMATCH);
    assert_int_equal(result.version, 1);
    expect(0, "x");
}

static void test_ttl_is_set_and_kept_in_another_shard(void **state)
{
    (void)state;
    struct txn_step steps[] = {step(TXN_PUT, 0, 0), step(TXN_PUT_TTL, 1, 100)};
    assert_int_equal(run(1, steps, 2).error, 0);
    steps[1] = step(TXN_PUT_KEEP_TTL, 1, 0);
    assert_int_equal(run(2, steps, 2).error, 0);
    expect(1, "x");
    single.log.time_ms += 200;
    run_command((struct kv_command){.kind = KV_COMMAND_TIME});
    expect(0, "x");
    expect(1, NULL);
}

static void test_foreign_or_migrating_shard_declines_it(void **state)
{
    (void)state;
    assert_int_equal(append_to_first_and(FOREIGN, 1), ERR_INVALID);
    const uint64_t owners[SHARDS] = {GROUP, OTHER_GROUP, GROUP, OTHER_GROUP};
    const uint64_t sources[SHARDS] = {GROUP, GROUP, GROUP, OTHER_GROUP};
    struct buf encoded = {0};
    struct config *config = test_config(2, SHARDS, owners, sources);
    config_encode(config, &encoded);
    config_free(config);
    run_command((struct kv_command){.kind = KV_COMMAND_CONFIG_ON, .config = buf_view(&encoded)});
    buf_deinit(&encoded);
    run_command((struct kv_command){
        .kind = KV_COMMAND_NOTE, .shard = 1, .number = 2, .group = OTHER_GROUP});
    assert_int_equal(append_to_first_and(1, 2), ERR_INVALID);
    expect(0, NULL);
    expect(1, NULL); /* it is still served */
    assert_int_equal(append_to_first_and(2, 3), 0);
}

static void run_part_in_shard_1(enum txn_verb verb, uint64_t sequence)
{
    struct buf steps = {0};
    struct buf packed = {0};
    if (verb == TXN_PREPARE) {
        txn_put(&steps, (const struct txn_step[]){step(TXN_PUT, 1, 0)}, 1);
    }
    txn_part_put(&packed, &(struct txn_part){.verb = verb,
                                             .id = {{1, 2}},
                                             .owner_ms = TXN_OWNER_MS,
                                             .home = KEY(keys[FOREIGN]),
                                             .steps = buf_view(&steps)});
    const struct op op = {.kind = OP_TXN_PART,
                          .sequence = sequence,
                          .shard = 1,
                          .key = KEY(keys[1]),
                          .value = buf_view(&packed)};
    assert_int_equal(kv_single_op(&single, CLIENT + 1, &op).error, 0);
    buf_deinit(&steps);
    buf_deinit(&packed);
}

/* The client falls back to two-phase commit, so a delayed copy would apply the writes twice. */
static void test_locked_key_declines_it_and_its_copies(void **state)
{
    (void)state;
    run_part_in_shard_1(TXN_PREPARE, 1);
    assert_int_equal(append_to_first_and(1, 1), ERR_INVALID);
    run_part_in_shard_1(TXN_CANCEL, 2);
    assert_int_equal(append_to_first_and(1, 1), ERR_INVALID);
    expect(0, NULL);
    assert_int_equal(append_to_first_and(1, 2), 0);
}

static uint64_t txn_of_newest_change(uint32_t shard)
{
    struct change_log *log = kv_machine_changes(single.replica.machine);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    uint64_t after = change_log_newest(log, shard) - 1;
    assert_true(change_log_read_shard(log, shard, after, UINT64_MAX, piece));
    uint64_t txn = piece->changes[0].txn;
    change_piece_release(piece);
    free(piece);
    return txn;
}

/* Point-in-time recovery relies on the IDs. The first key's shard does not change here. */
static void test_changes_share_a_unique_id(void **state)
{
    (void)state;
    run_command((struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1});
    const struct txn_step steps[] = {step(TXN_IF_VERSION, 0, 0), step(TXN_DELETE, 1, 0),
                                     step(TXN_PUT, 2, 0)};
    uint64_t previous = CHANGE_TXN_NONE;
    for (uint64_t sequence = 1; sequence <= 2; sequence++) {
        assert_int_equal(run(sequence, steps, 3).error, 0);
        assert_int_not_equal(txn_of_newest_change(1), previous);
        previous = txn_of_newest_change(1);
        assert_int_equal(txn_of_newest_change(2), previous);
    }
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_all_shards_change_or_none),
        TEST(test_ttl_is_set_and_kept_in_another_shard),
        TEST(test_foreign_or_migrating_shard_declines_it),
        TEST(test_locked_key_declines_it_and_its_copies),
        TEST(test_changes_share_a_unique_id),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
