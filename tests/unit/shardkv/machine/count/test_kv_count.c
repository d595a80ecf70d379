/* The index that counts Redis keys agrees with the rows, and stays within its limits. */
#include "unit/shardkv/machine/kv_groups_fixture.h"

#include "base/codec.h"
#include "proto/messages/messages.h"
#include "proto/redis/head_row.h"
#include "shardkv/machine/count/key_index.h"
#include "shardkv/machine/count/kv_count.h"

#include <stdio.h>

enum { KEYS = 9000, TIGHT_BYTES = 32768, NOW_MS = 500 };

struct asker {
    struct kv_single *group;
    struct kv_count_options options;
    bool refreshes;
    bool has_counted; /* shard 0, in the last response */
};

static struct asker asker_of(struct kv_single *group)
{
    return (struct asker){.group = group,
                          .options = {.counting = redis_key_convention.counting,
                                      .query = {.prefix = KEY("r:"), .unix_ms = NOW_MS},
                                      .shards = KEY("\1"),
                                      .readable = 3,
                                      .account = 1,
                                      .index_bytes_max = SIZE_MAX}};
}

static struct kv_count_progress run_steps(struct asker *asker, size_t steps_max)
{
    struct kv_count *count = kv_count_create(asker->group->replica.machine, &asker->options);
    struct kv_count_progress response = {.is_building = true};
    for (size_t i = 0; i < steps_max && response.is_building; i++) {
        assert_int_equal(kv_count_step(count, &response), 0);
    }
    asker->has_counted = msg_scan_has_shard(response.shards, 0);
    for (bool is_done = !asker->refreshes; !is_done;) {
        assert_int_equal(kv_count_refresh(count, &is_done), 0);
    }
    kv_count_destroy(count);
    return response;
}

static struct key_counts ask(struct asker *asker)
{
    const struct kv_count_progress response = run_steps(asker, 100);
    assert_false(response.is_building);
    return response.counts;
}

/* A deadline of 0 deletes the key. */
static void write_key(struct kv_single *group, size_t number, uint64_t deadline_ms)
{
    char key[32];
    uint8_t value[9] = {deadline_ms == KEY_NO_DEADLINE ? 1 : 1 | REDIS_TAG_EXPIRES};
    (void)snprintf(key, sizeof(key), "r:0:%zu", number);
    store_u64(value + 1, deadline_ms);
    const struct op op = {.kind = deadline_ms != 0 ? OP_PUT : OP_DELETE,
                          .key = KEY(key),
                          .value = bytes_of(value, deadline_ms != 0 ? sizeof(value) : 0)};
    assert_int_equal(kv_single_op(group, 0, &op).error, 0);
}

static void assert_counts(struct asker *asker, const uint64_t *deadlines, uint64_t now_ms)
{
    struct key_count expected = {0};
    for (size_t i = 0; i < KEYS; i++) {
        expected.keys += deadlines[i] > now_ms;
        if (deadlines[i] > now_ms && deadlines[i] != KEY_NO_DEADLINE) {
            expected.expiring++;
            expected.ttl_sum_ms += (double)(deadlines[i] - now_ms);
        }
    }
    asker->options.query.unix_ms = now_ms;
    const struct key_count count = ask(asker).databases[0];
    assert_false(count.is_approximate);
    assert_int_equal(count.keys, expected.keys);
    assert_int_equal(count.expiring, expected.expiring);
    assert_int_equal((uint64_t)count.ttl_sum_ms, (uint64_t)expected.ttl_sum_ms);
}

static void follow_writes(void **state, size_t index_bytes_max)
{
    static uint64_t deadlines[KEYS];
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    asker.options.index_bytes_max = index_bytes_max;
    struct rng rng;
    rng_init(&rng, 1);
    all_to_a(*state);
    for (size_t i = 0; i < KEYS; i++) {
        write_key(asker.group, i, deadlines[i] = KEY_NO_DEADLINE);
    }
    for (size_t round = 0; round < 40; round++) {
        bool is_building = run_steps(&asker, 2).is_building;
        assert_true(is_building || round > 3);
        for (size_t i = 0; i < 800; i++) {
            size_t number = rng_below(&rng, KEYS);
            deadlines[number] = rng_below(&rng, 20) <= round ? 0 : 1 + rng_below(&rng, 1000);
            write_key(asker.group, number, deadlines[number]);
        }
        if (!is_building) {
            assert_counts(&asker, deadlines, rng_below(&rng, 1000));
            assert_counts(&asker, deadlines, rng_below(&rng, 20));
        }
    }
    assert_false(run_steps(&asker, 1).is_building);
}

static void test_counts_follow_writes_during_and_after_the_build(void **state)
{
    follow_writes(state, SIZE_MAX);
}

static void test_counts_stay_exact_when_the_hashes_do_not_fit(void **state)
{
    follow_writes(state, 2 * TIGHT_BYTES);
}

static void test_a_page_gets_the_writes_in_its_range_once(void **state)
{
    struct kv_single *group = &((struct fixture *)*state)->a;
    all_to_a(*state);
    write_key(group, 1, 7);
    write_key(group, 2, 7);
    const struct overlay_row rows[] = {{.key = KEY("r:0:1"), .deleted = true},
                                       {.key = KEY("r:0:2"), .value = KEY("\1")},
                                       {.key = KEY("r:0:3"), .value = KEY("\1")}};
    for (int is_compact = 0; is_compact < 2; is_compact++) {
        struct key_index index = {.bytes_max = SIZE_MAX};
        struct indexed_prefix *prefix = key_index_use(&index, redis_key_convention.counting,
                                                      KEY("r:"), (struct key_index_user){0});
        struct indexed_shard *shard = key_index_shard(&index, prefix->databases, 0);
        shard->next = is_compact ? key_tally_compact(0) : shard->next;
        struct key_index_page pages[2];
        for (size_t i = 0; i < 2; i++) {
            pages[i] = (struct key_index_page){.build_step = shard->build_step};
            key_index_open_page(&index, &pages[i]);
            ARRAY_PUSH(&pages[i].keys, (struct key_slot){key_index_hash(&index, rows[0].key), 7});
            ARRAY_PUSH(&pages[i].keys, (struct key_slot){key_index_hash(&index, rows[1].key), 7});
            buf_append_bytes(&pages[i].cursor, rows[2].key);
        }
        for (size_t i = 0; i < 3; i++) {
            assert_int_equal(
                key_index_write(&index, &group->replica.store, rows[i].shard, &rows[i]), 0);
        }
        for (size_t i = 0; i < 2; i++) {
            key_index_close_page(&index, &pages[i]);
            assert_int_equal(shard->next.keys.totals.count, 1);
            assert_int_equal(shard->next.keys.totals.expiring_count, 0);
        }
        key_index_clear(&index);
        assert_int_equal(index.bytes, 0);
    }
}

/* The key needs a tag of shard 0. */
static void run_part(struct kv_single *group, enum txn_verb verb, const char *key)
{
    struct buf steps = {0};
    struct buf value = {0};
    txn_put(&steps, &(struct txn_step){.kind = TXN_PUT, .key = KEY(key), .value = KEY("\1")}, 1);
    txn_part_put(&value,
                 &(struct txn_part){.verb = verb,
                                    .id = {{1, strlen(key)}},
                                    .owner_ms = TXN_OWNER_MS,
                                    .home = KEY("home"),
                                    .steps = verb == TXN_PREPARE ? buf_view(&steps) : BYTES_EMPTY});
    const struct op op = {.kind = OP_TXN_PART,
                          .sequence = group->log.last_index,
                          .key = KEY(key),
                          .value = buf_view(&value)};
    group->log.time_ms++;
    assert_int_equal(kv_single_op(group, 1, &op).error, 0);
    buf_deinit(&value);
    buf_deinit(&steps);
}

static void test_a_count_waits_only_for_earlier_transactions_on_its_keys(void **state)
{
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    all_to_a(*state);
    run_part(asker.group, TXN_PREPARE, "r:2:{1}unrelated");
    run_part(asker.group, TXN_PREPARE, "r:0:{1}earlier");
    asker.options.started_ms = run_steps(&asker, 100).started_ms;
    assert_false(asker.has_counted);
    run_part(asker.group, TXN_PREPARE, "r:0:{1}later");
    run_part(asker.group, TXN_FINISH, "r:0:{1}earlier");
    assert_int_equal(ask(&asker).databases[0].keys, 1);
    assert_true(asker.has_counted);
}

static void test_only_the_serving_group_counts_a_shard(void **state)
{
    struct fixture *fixture = *state;
    struct asker source = asker_of(&fixture->a);
    struct asker destination = asker_of(&fixture->b);
    all_to_a(fixture);
    write_key(source.group, 1, KEY_NO_DEADLINE);
    assert_int_equal(ask(&source).databases[0].keys, 1);
    shard_0_to_b(fixture);
    assert_int_equal(ask(&source).databases[0].keys + ask(&destination).databases[0].keys, 0);
    assert_false(source.has_counted || destination.has_counted);
    assert_int_equal(kv_copy_shard(&fixture->a, &fixture->b, 0, 2, 1000), 0);
    assert_int_equal(ask(&destination).databases[0].keys, 1);
}

static void test_counts_do_not_wait_when_the_deadlines_do_not_fit(void **state)
{
    enum { SPAN_MS = 100 * KEYS };
    static uint64_t deadlines[KEYS];
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    asker.options.index_bytes_max = TIGHT_BYTES;
    struct rng rng;
    rng_init(&rng, 1);
    all_to_a(*state);
    (void)ask(&asker);
    for (size_t i = 0; i < KEYS; i++) {
        write_key(asker.group, i,
                  deadlines[i] = i % 3 == 0 ? SPAN_MS / 4 : 1 + rng_below(&rng, SPAN_MS));
    }
    for (uint64_t now_ms = 0; now_ms < SPAN_MS / 2; now_ms += SPAN_MS / 200) {
        asker.options.query.unix_ms = asker.options.unix_ms = now_ms;
        asker.refreshes = !asker.refreshes;
        assert_false(run_steps(&asker, 1).is_building);
        for (size_t i = 0; i < 20; i++) {
            size_t number = rng_below(&rng, KEYS);
            write_key(asker.group, number, deadlines[number] = rng_below(&rng, SPAN_MS));
        }
        assert_counts(&asker, deadlines, now_ms);
    }
    asker.options.query.unix_ms = INT64_MAX; /* a wrong clock affects only its own count */
    assert_int_equal(ask(&asker).known, 2);
    assert_counts(&asker, deadlines, SPAN_MS / 2);
    assert_counts(&asker, deadlines, asker.options.unix_ms = SPAN_MS - 1000); /* both clocks jump */
    assert_counts(&asker, deadlines, asker.options.unix_ms = 1000);
}

static void test_a_compact_tally_subtracts_expired_rows_and_excluded_keys(void **state)
{
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    asker.options.index_bytes_max = TIGHT_BYTES;
    all_to_a(*state);
    const struct op op = {.kind = OP_PUT_TTL, .key = KEY("r:0:x"), .value = KEY("\1"), .ttl_ms = 1};
    assert_int_equal(kv_single_op(asker.group, 0, &op).error, 0);
    asker.group->log.time_ms += 10;
    for (size_t i = 0; i < KEYS; i++) {
        write_key(asker.group, i, i > 0 ? KEY_NO_DEADLINE : NOW_MS);
    }
    (void)ask(&asker);
    assert_int_equal(verb(asker.group, KV_COMMAND_REMOVE_ENDED, 0, 0, 0), 0);
    assert_int_equal(ask(&asker).databases[0].keys, KEYS - 1);
    write_key(asker.group, 1, 0);
    (void)kv_single_put(asker.group, 0, "r:0:{1}a", "\1");
    asker.options.query.excluded = KEY("\10r:0:{1}a\10r:0:{1}b");
    assert_int_equal(ask(&asker).databases[0].keys, KEYS - 2);
}

static void test_a_database_is_dropped_if_no_histogram_fits(void **state)
{
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    all_to_a(*state);
    asker.options.index_bytes_max = 2048;
    (void)kv_single_put(asker.group, 0, "r:1:small", "\1");
    assert_int_equal(ask(&asker).known, 3);
    for (size_t i = 0; i < 1000; i++) {
        write_key(asker.group, i, NOW_MS + 1);
    }
    asker.options.index_bytes_max = SIZE_MAX;
    assert_int_equal(ask(&asker).known, 2);
    assert_int_equal(ask(&asker).databases[1].keys, 1);
    asker.options.query.positions_only = true;
    assert_int_equal(ask(&asker).known, 3);
    asker.options.query.positions_only = false;
    asker.options.log_time_ms = asker.group->log.time_ms + KEY_INDEX_RETRY_MS;
    assert_int_equal(ask(&asker).databases[0].keys, 1000);
}

static void test_an_account_gets_few_prefixes_until_they_are_unused(void **state)
{
    struct asker asker = asker_of(&((struct fixture *)*state)->a);
    all_to_a(*state);
    uint8_t prefix = 0;
    asker.options.query.prefix = bytes_of(&prefix, 1);
    while (prefix++ <= KEY_INDEX_ACCOUNT_PREFIXES_MAX) {
        assert_int_equal(ask(&asker).known != 0, prefix <= KEY_INDEX_ACCOUNT_PREFIXES_MAX);
    }
    struct asker other = asker_of(asker.group);
    other.options.account = 2;
    assert_int_equal(ask(&other).known, 3);
    asker.options.log_time_ms = asker.group->log.time_ms + KEY_INDEX_UNUSED_MS + 1;
    assert_int_equal(ask(&asker).known, 3);
}

/* Another layout: a head's key is the prefix, a database from 'a' on, and one byte. Its value is the
 * deadline in one byte. */
static void append_letter(struct buf *prefix, uint32_t db)
{
    put_u8(prefix, (uint8_t)('a' + db));
}

static bool database_of_letter(struct bytes after_prefix, uint32_t *db)
{
    *db = after_prefix.data[0] - (uint32_t)'a';
    return after_prefix.size == 2 && *db < KEY_DATABASES;
}

static void skip_nothing(struct buf *)
{
}

static uint64_t deadline_in_byte(struct bytes head)
{
    return head.size > 0 ? head.data[0] : KEY_ABSENT;
}

static void test_each_convention_counts_its_own_heads_under_one_prefix(void **state)
{
    static const struct key_counting letters = {append_letter, database_of_letter, skip_nothing,
                                                deadline_in_byte, 1};
    struct asker redis = asker_of(&((struct fixture *)*state)->a);
    struct asker other = redis;
    other.options.counting = &letters;
    other.options.query.unix_ms = 5;
    all_to_a(*state);
    write_key(redis.group, 1, KEY_NO_DEADLINE);
    (void)kv_single_put(other.group, 0, "r:b1", "\7");
    (void)kv_single_put(other.group, 0, "r:b1 auxiliary", "\7");
    (void)kv_single_put(other.group, 0, "r:b2", "");
    assert_int_equal(ask(&redis).databases[1].keys, 0);
    assert_int_equal(ask(&other).databases[1].keys, 1);
    (void)kv_single_put(other.group, 0, "r:b2", "\10");
    (void)kv_single_put(other.group, 0, "r:b3", "\4");
    const struct key_counts counts = ask(&other);
    assert_int_equal(counts.databases[0].keys, 0);
    assert_int_equal(counts.databases[1].keys, 2);
    assert_int_equal((uint64_t)counts.databases[1].ttl_sum_ms, 2 + 3);
    assert_int_equal(ask(&redis).databases[0].keys, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SCENARIO(test_counts_follow_writes_during_and_after_the_build),
        SCENARIO(test_counts_stay_exact_when_the_hashes_do_not_fit),
        SCENARIO(test_a_page_gets_the_writes_in_its_range_once),
        SCENARIO(test_a_count_waits_only_for_earlier_transactions_on_its_keys),
        SCENARIO(test_only_the_serving_group_counts_a_shard),
        SCENARIO(test_counts_do_not_wait_when_the_deadlines_do_not_fit),
        SCENARIO(test_a_compact_tally_subtracts_expired_rows_and_excluded_keys),
        SCENARIO(test_a_database_is_dropped_if_no_histogram_fits),
        SCENARIO(test_an_account_gets_few_prefixes_until_they_are_unused),
        SCENARIO(test_each_convention_counts_its_own_heads_under_one_prefix),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
