/* Request IDs in the state machine (shardkv/machine/request/). */
#include "unit/shardkv/machine/kv_groups_fixture.h"

#include "proto/config.h"

enum { MANY = 5000 }; /* more than one expiry step removes */

static struct request_tag tag_of(uint32_t id)
{
    return request_tag_of(request_id_of(KEY("user"), KEY("id"), id), 0);
}

static struct op_result once(struct kv_single *single, uint32_t id, struct op op)
{
    const struct request_tag tag = tag_of(id);
    op.request = tag.bytes;
    return kv_single_op(single, 0, &op);
}

/* Returns the new value. */
static uint64_t increment(struct kv_single *single, uint32_t id)
{
    struct op_result result =
        once(single, id, (struct op){.kind = OP_INCR, .key = KEY("k"), .delta = 1});
    assert_int_equal(result.error, 0);
    return result.version;
}

/* One batch of increments with the IDs 0 to `id_count` - 1, repeated as needed. */
static void increment_many(struct kv_single *single, uint32_t count, uint32_t id_count)
{
    struct buf block = {0};
    block_put_header(&block, &(struct block_header){.count = count});
    for (uint32_t i = 0; i < count; i++) {
        const struct request_tag tag = tag_of(i % id_count);
        block_put_op(
            &block,
            &(struct op){.kind = OP_INCR, .key = KEY("k"), .delta = 1, .request = tag.bytes});
    }
    kv_log_entry(&single->log, 1);
    kv_log_add(&single->log, &block);
    kv_replica_apply(&single->replica, &single->log, single->log.last_index, NULL);
}

static void expire_after(struct kv_single *single, uint64_t ms)
{
    single->log.time_ms += ms;
    assert_int_equal(verb(single, KV_COMMAND_EXPIRE_REQUESTS, 0, 0, 0), 0);
}

static struct kv_single *serving(void **state)
{
    struct fixture *fixture = *state;
    all_to_a(fixture);
    return &fixture->a;
}

static void test_request_id_depends_on_user_text_and_position(void **state)
{
    (void)state;
    const struct request_id id = request_id_of(KEY("ab"), KEY("c"), 0);
    const struct request_id others[] = {
        request_id_of(KEY("a"), KEY("bc"), 0), request_id_of(BYTES_EMPTY, KEY("c"), 0),
        request_id_of(KEY("ab"), KEY("d"), 0), request_id_of(KEY("ab"), KEY("c"), 1)};
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++) {
        assert_memory_not_equal(&id, &others[i], sizeof(id));
    }
    assert_false(request_id_is_set(request_id_of(KEY("ab"), BYTES_EMPTY, 1)));
}

static void test_request_tag_needs_a_write_and_the_newest_level(void **state)
{
    (void)state;
    const struct request_tag tag = tag_of(1);
    struct op op = {.kind = OP_DELETE, .key = KEY("k"), .request = tag.bytes};
    struct block_header header = {.count = 1};
    struct buf block = {0};
    block_put_header(&block, &header);
    size_t header_bytes = block.size;
    block_put_op(&block, &op);
    assert_int_equal(block.size - header_bytes, block_op_bytes(&op));
    assert_int_equal(block_check(buf_view(&block), false, 1, &header), 0);
    assert_int_equal(header.level, NODE_LEVEL_V0_3);
    for (size_t size = 0; size < block.size; size++) {
        assert_int_equal(block_check(bytes_of(block.data, size), false, 1, &header), ERR_PROTOCOL);
    }
    block.size = header_bytes;
    op.kind = OP_GET;
    block_put_op(&block, &op);
    assert_int_equal(block_check(buf_view(&block), true, 1, &header), ERR_PROTOCOL);
    buf_deinit(&block);
}

static void test_request_repeats_its_result_in_a_batch_and_after_a_restart(void **state)
{
    struct kv_single *single = serving(state);
    increment_many(single, 900, 300);
    assert_value(single, 0, "300");
    assert_int_equal(single->replica.sm.ops->flush(single->replica.sm.sm), 0);
    kv_replica_crash(&single->replica, 0);
    assert_int_equal(increment(single, 6), 7);
    assert_value(single, 0, "300");
}

static void test_request_repeats_a_failed_condition_that_now_holds(void **state)
{
    struct kv_single *single = serving(state);
    const struct op cas = {.kind = OP_CAS, .key = KEY("k"), .expected_version = 2};
    assert_int_equal(kv_single_put(single, 0, "k", "a").version, 1);
    assert_int_equal(once(single, 1, cas).error, ERR_VERSION_MISMATCH);
    assert_int_equal(kv_single_put(single, 0, "k", "b").version, 2);
    struct op_result result = once(single, 1, cas);
    assert_int_equal(result.error, ERR_VERSION_MISMATCH);
    assert_int_equal(result.version, 1);
    assert_value(single, 0, "b");
}

static void test_request_with_a_reused_id_is_refused(void **state)
{
    struct kv_single *single = serving(state);
    const struct op cas = {.kind = OP_CAS, .key = KEY("k"), .value = KEY("a")};
    struct op others[] = {cas, cas, cas, cas, cas};
    others[0].kind = OP_PUT;
    others[1].key = KEY("l");
    others[2].value = KEY("b");
    others[3].expected_version = 1;
    others[4].options = op_ttl_options(1000, false);
    assert_int_equal(once(single, 1, cas).error, 0);
    for (size_t i = 0; i < sizeof(others) / sizeof(others[0]); i++) {
        struct op_result result = once(single, 1, others[i]);
        assert_int_equal(result.error, ERR_INVALID);
        assert_int_equal(result.version, RESULT_ID_REUSED);
    }
    assert_int_equal(once(single, 1, cas).error, 0);
    assert_value(single, 0, "a");
}

static void test_requests_expire_after_the_window_and_leave_no_rows(void **state)
{
    struct kv_single *single = serving(state);
    assert_int_equal(kv_single_put(single, 0, "k", "0").error, 0);
    size_t rows = fake_store_rows(single->replica.fake);
    increment_many(single, MANY, MANY);
    expire_after(single, REQUEST_WINDOW_MS - 100);
    assert_int_equal(increment(single, 0), 1);
    expire_after(single, 100);
    expire_after(single, 0);
    assert_int_equal(fake_store_rows(single->replica.fake), rows);
    assert_int_equal(increment(single, 0), MANY + 1);

    struct kv_replica other = {0}; /* applies everything as one batch */
    kv_replica_open(&other, GROUP_A);
    kv_replica_apply(&other, &single->log, single->log.last_index, NULL);
    assert_int_equal(kv_replica_hash(&other), kv_replica_hash(&single->replica));
    kv_replica_close(&other);
}

static void test_requests_migrate_with_their_remaining_time(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = serving(state);
    size_t rows = fake_store_rows(source->replica.fake);
    increment_many(source, MANY, MANY);
    source->log.time_ms += REQUEST_WINDOW_MS / 2;
    fixture->b.log.time_ms += 10 * REQUEST_WINDOW_MS;
    shard_0_to_b(fixture);
    assert_int_equal(kv_copy_shard(source, &fixture->b, 0, 2, 20000), 0);
    expire_after(&fixture->b, REQUEST_WINDOW_MS / 2 - 1000);
    increment_many(&fixture->b, MANY, MANY);
    assert_int_equal(increment(&fixture->b, 0), 1);
    expire_after(&fixture->b, 1000);
    assert_int_equal(increment(&fixture->b, 0), MANY + 1);

    assert_int_equal(verb(source, KV_COMMAND_DROP, 0, 2, GROUP_B), 0);
    for (int i = 0; i < 100 && kv_single_state(source, 0) != SHARD_ABSENT; i++) {
        assert_int_equal(verb(source, KV_COMMAND_STEP, 0, 2, 0), 0);
    }
    assert_int_equal(fake_store_rows(source->replica.fake), rows - 1); /* the shard record */
}

/* Config 2 gives shard 0 to group B, and group A serves it until the handover. */
static void begin_live_migration(struct fixture *fixture)
{
    struct config *config = test_config(2, SHARDS, (const uint64_t[]){2, 1, 1, 1, 1},
                                        (const uint64_t[]){1, 1, 1, 1, 1});
    struct buf bytes = {0};
    config_encode(config, &bytes);
    const struct kv_command command = {.kind = KV_COMMAND_CONFIG_ON, .config = buf_view(&bytes)};
    assert_int_equal(kv_single_run(&fixture->a, &command), 0);
    assert_int_equal(kv_single_run(&fixture->b, &command), 0);
    buf_deinit(&bytes);
    config_free(config);
}

static void test_requests_are_not_handed_to_an_older_group(void **state)
{
    struct kv_single *source = serving(state);
    begin_live_migration(*state);
    assert_int_equal(increment(source, 0), 1);
    assert_true(kv_live_state(source->replica.machine, 0, 2, GROUP_B).requests);
    assert_int_equal(verb(source, KV_COMMAND_HAND_OVER_PARTS, 0, 2, GROUP_B), ERR_BUSY);
    assert_int_equal(verb(source, KV_COMMAND_HAND_OVER_REQUESTS, 0, 2, GROUP_B), 0);
}

static void test_request_used_again_during_a_copy_outlives_its_first_record(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *source = serving(state);
    const struct op touch = {.kind = OP_TOUCH, .key = KEY("k"), .ttl_ms = 1000};
    assert_int_equal(once(source, 1, touch).error, ERR_NOT_FOUND);
    begin_live_migration(fixture);
    expire_after(source, REQUEST_WINDOW_MS - 100);
    struct kv_move_rows rows = {0};
    assert_int_equal(
        kv_live_read(source->replica.machine, 0, 2, GROUP_B, shard_record_keys_end(), 1000, &rows),
        0);
    const struct kv_command chunk = {.kind = KV_COMMAND_CHUNK,
                                     .number = 2,
                                     .last_row = buf_view(&rows.last_row),
                                     .rows = buf_view(&rows.rows)};
    assert_int_equal(kv_single_run(&fixture->b, &chunk), 0);
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
    expire_after(source, 100);
    assert_int_equal(once(source, 1, touch).error, ERR_NOT_FOUND);
    assert_int_equal(verb(source, KV_COMMAND_HAND_OVER_REQUESTS, 0, 2, GROUP_B), 0);
    assert_int_equal(kv_copy_shard(source, &fixture->b, 0, 2, 1000), 0);
    expire_after(&fixture->b, 1000);
    assert_int_equal(kv_single_put(&fixture->b, 0, "k", "a").error, 0);
    assert_int_equal(once(&fixture->b, 1, touch).error, ERR_NOT_FOUND);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SCENARIO(test_request_id_depends_on_user_text_and_position),
        SCENARIO(test_request_tag_needs_a_write_and_the_newest_level),
        SCENARIO(test_request_repeats_its_result_in_a_batch_and_after_a_restart),
        SCENARIO(test_request_repeats_a_failed_condition_that_now_holds),
        SCENARIO(test_request_with_a_reused_id_is_refused),
        SCENARIO(test_requests_expire_after_the_window_and_leave_no_rows),
        SCENARIO(test_requests_migrate_with_their_remaining_time),
        SCENARIO(test_requests_are_not_handed_to_an_older_group),
        SCENARIO(test_request_used_again_during_a_copy_outlives_its_first_record),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
