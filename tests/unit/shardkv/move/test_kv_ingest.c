/* A CHUNK_SST must leave the same state as the CHUNK that it was made from. */
#include "support/kv_fixture.h"

#include "shardkv/machine/data_row.h"
#include "shardkv/machine/migration/kv_ingest.h"
#include "shardkv/machine/migration/move_rows.h"
#include "shardkv/move/mover_internal.h"

struct fixture {
    struct kv_single by_rows;
    struct kv_single by_file;
    struct buf rows;
    struct buf encoded;
    struct kv_command chunk;
    struct kv_command sst;
};

static void run_on_both(struct fixture *fixture, enum kv_command_kind kind, uint64_t generation)
{
    const struct kv_command command = {.kind = kind, .number = 1, .generation = generation};
    assert_int_equal(kv_single_run(&fixture->by_rows, &command), 0);
    assert_int_equal(kv_single_run(&fixture->by_file, &command), 0);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    const uint64_t owner = 2;
    const uint64_t source = 1;
    kv_single_open(&fixture->by_rows, owner);
    kv_single_open(&fixture->by_file, owner);
    assert_int_equal(kv_single_config(&fixture->by_rows, 1, 1, &owner, &source), 0);
    assert_int_equal(kv_single_config(&fixture->by_file, 1, 1, &owner, &source), 0);
    run_on_both(fixture, KV_COMMAND_TIME, 0);
    run_on_both(fixture, KV_COMMAND_PULL_LIVE, 0);
    fixture->chunk = (struct kv_command){.kind = KV_COMMAND_CHUNK, .number = 1};
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->by_rows);
    kv_single_close(&fixture->by_file);
    buf_deinit(&fixture->rows);
    buf_deinit(&fixture->encoded);
    test_free(fixture);
    return 0;
}

static void add_row(struct buf *rows, const char *key, uint64_t end_ms)
{
    struct buf value = {0};
    data_row_encode((struct data_row){.version = 7, .end_ms = end_ms, .value = KEY(key)}, &value);
    move_row_put(rows, KEY(key), buf_view(&value));
    buf_deinit(&value);
}

/* Both forms of a chunk of two rows. The second row has a TTL. */
static int make(struct fixture *fixture, const char *after, const char *first, const char *second)
{
    buf_clear(&fixture->rows);
    buf_clear(&fixture->encoded);
    add_row(&fixture->rows, first, 0);
    add_row(&fixture->rows, second, 5000);
    fixture->chunk.after_row = KEY(after);
    fixture->chunk.last_row = KEY(second);
    fixture->chunk.rows = buf_view(&fixture->rows);
    int error =
        kv_ingest_make(fixture->by_file.replica.machine, &fixture->chunk, &fixture->encoded);
    return error != 0 ? error : kv_command_decode(buf_view(&fixture->encoded), &fixture->sst);
}

static void apply(struct fixture *fixture, int answer)
{
    assert_int_equal(kv_single_run(&fixture->by_rows, &fixture->chunk), answer);
    assert_int_equal(kv_single_run(&fixture->by_file, &fixture->sst), answer);
    assert_int_equal(kv_replica_hash(&fixture->by_file.replica),
                     kv_replica_hash(&fixture->by_rows.replica));
}

static bool is_intact(struct fixture *fixture)
{
    bool intact = false;
    assert_int_equal(kv_ingest_verify(fixture->by_file.replica.machine, &fixture->sst, &intact), 0);
    return intact;
}

static void test_chunk_in_or_out_of_order_acts_like_its_rows(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(make(fixture, "db", "dc", "dd"), 0);
    apply(fixture, ERR_EXISTS);
    assert_int_equal(make(fixture, "", "da", "db"), 0);
    apply(fixture, 0);
    apply(fixture, ERR_EXISTS);
    fixture->chunk.end = true;
    assert_int_equal(make(fixture, "db", "dc", "dd"), 0);
    apply(fixture, 0);
    assert_true(is_intact(fixture));
}

static void test_chunk_with_invalid_rows_is_not_converted(void **state)
{
    assert_int_equal(make(*state, "", "db", "da"), ERR_PROTOCOL);
    assert_int_equal(make(*state, "da", "da", "db"), ERR_PROTOCOL);
    assert_int_equal(make(*state, "", "da", "s12345678"), ERR_PROTOCOL);
}

static void test_wrong_file_fails_verification_until_the_copy_restarts(void **state)
{
    struct fixture *fixture = *state;
    fake_store_spoil_tables(fixture->by_file.replica.fake);
    assert_int_equal(make(fixture, "", "da", "db"), 0);
    assert_int_equal(kv_single_run(&fixture->by_file, &fixture->sst), 0);
    assert_false(is_intact(fixture));
    run_on_both(fixture, KV_COMMAND_PULL_ANEW, 0);
    assert_true(is_intact(fixture));
}

/* The first attempt's deletes must not be applied, or replayed, over the second attempt's file. */
static void test_crash_after_ingestion_replays_to_the_same_state(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(make(fixture, "", "da", "db"), 0);
    apply(fixture, 0);
    run_on_both(fixture, KV_COMMAND_PULL_ANEW, 0);
    run_on_both(fixture, KV_COMMAND_STEP, 0);
    run_on_both(fixture, KV_COMMAND_PULL_LIVE, 1);
    apply(fixture, ERR_EXISTS);
    fixture->chunk.generation = 1;
    assert_int_equal(make(fixture, "", "da", "dc"), 0);
    apply(fixture, 0);
    const struct kv_log *log = &fixture->by_file.log;
    struct kv_replica follower = {.buffer_bytes = 1 << 20};
    kv_replica_open(&follower, 2);
    for (uint32_t round = 0; round < 3; round++) {
        kv_replica_apply(&follower, log, log->last_index, NULL);
        kv_replica_crash(&follower, 0);
    }
    kv_replica_apply(&follower, log, log->last_index, NULL);
    assert_int_equal(kv_replica_hash(&follower), kv_replica_hash(&fixture->by_rows.replica));
    kv_replica_close(&follower);
}

/* 0: the mover requests no large chunk. */
static uint32_t chunk_bytes(const struct mover *mover)
{
    struct mover_action call = {.verb = MOVER_READ_LIVE};
    mover__size_chunk(mover, &(struct task){.source = 1}, &call);
    return call.bytes_max;
}

static void test_mover_ingests_only_with_disk_space(void **state)
{
    (void)state;
    struct config *config = mem_calloc(1, sizeof(*config));
    config->copy_bytes_per_s = CONFIG_COPY_FULL_SPEED;
    struct kv_table table = {.config = config_share_create(config)};
    struct mover mover = {.options = mover_options_default(2, 1), .table = &table};
    mover_set_ingest_bytes_max(&mover, UINT64_MAX);
    assert_int_equal(chunk_bytes(&mover), MOVE_SST_CHUNK_BYTES);
    mover_set_ingest_bytes_max(&mover, MOVE_SST_CHUNK_BYTES / 2);
    assert_int_equal(chunk_bytes(&mover), MOVE_SST_CHUNK_BYTES / 2);
    mover_set_ingest_bytes_max(&mover, MOVE_CHUNK_BYTES);
    assert_int_equal(chunk_bytes(&mover), 0);
    config_share_unref(table.config);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_chunk_in_or_out_of_order_acts_like_its_rows),
        TEST(test_chunk_with_invalid_rows_is_not_converted),
        TEST(test_wrong_file_fails_verification_until_the_copy_restarts),
        TEST(test_crash_after_ingestion_replays_to_the_same_state),
        cmocka_unit_test(test_mover_ingests_only_with_disk_space),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
