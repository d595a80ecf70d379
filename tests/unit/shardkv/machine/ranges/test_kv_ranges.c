/* Range shards in the state machine. Each test also replays group A's log with random batches and
 * crashes, and must reach the same state. */
#include "support/kv_fixture.h"

#include "proto/ranges/map_change.h"
#include "proto/request/reservation.h"
#include "proto/transaction.h"
#include "raft/replica/session.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/kv_fence.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    A = 1,
    B = 2,
    HASHED = 0,
    LOW = 1,
    HIGH = 2,
    SHARDS_MAX = 4,
    FIRST_VERSION = 500,
    MANY = 1500
};

static struct world {
    struct kv_single a, b;
    const struct shard_map *map;
    uint64_t number;
    uint64_t owners[SHARDS_MAX], sources[SHARDS_MAX];
    bool skips;
} world;

static struct kv_single *const a = &world.a;
static struct kv_single *const b = &world.b;

/* ---- configs ---- */

static int apply_config(struct kv_single *group)
{
    struct config *config = test_config(world.number, 1, (uint64_t[]){A}, (uint64_t[]){B});
    config_set_map(config, world.map);
    for (uint32_t i = 0; i < config->shard_count; i++) {
        config->owners[i] = world.owners[i];
        config->sources[i] = world.sources[i];
    }
    struct buf bytes = {0};
    config_encode(config, &bytes);
    enum kv_command_kind kind = world.skips ? KV_COMMAND_CONFIG_SKIP : KV_COMMAND_CONFIG_ON;
    int answer =
        kv_single_run(group, &(struct kv_command){.kind = kind, .config = buf_view(&bytes)});
    buf_deinit(&bytes);
    config_free(config);
    return answer;
}

static void apply_both(void)
{
    assert_int_equal(apply_config(a), 0);
    assert_int_equal(apply_config(b), 0);
}

/* takes `map` */
static void next_config(const struct shard_map *map)
{
    shard_map_unref(world.map);
    world.map = map;
    world.number++;
    for (uint32_t i = 0; i < SHARDS_MAX; i++) {
        world.sources[i] = world.owners[i];
    }
}

static void fence(const char *prefix)
{
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_fence(world.map, KEY(prefix), &map), 0);
    next_config(map);
    apply_both();
}

static void add_prefix(void)
{
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_add_prefix(world.map, FIRST_VERSION, &map), 0);
    next_config(map);
    world.owners[map->shard_count - 1] = A;
    apply_both();
}

/* Of the keys from `start` on; NULL: all. */
static void list_transfer(uint32_t from, uint32_t to, const char *start)
{
    struct key_transfer transfer = {from, to, shard_map_keys(world.map, from)};
    transfer.keys.start = start != NULL ? KEY(start) : transfer.keys.start;
    const struct shard_map *map = NULL;
    assert_int_equal(shard_map_transfer(world.map, &transfer, &map), 0);
    next_config(map);
    world.owners[to] = world.owners[from];
}

static void transfer(uint32_t from, uint32_t to, const char *start)
{
    list_transfer(from, to, start);
    apply_both();
}

static void list_move(uint32_t shard, uint64_t group)
{
    next_config(shard_map_ref(world.map));
    world.owners[shard] = group;
}

/* ---- the mover's work ---- */

/* Its pointers must not be followed. */
static struct shard_record record_of(struct kv_single *group, uint32_t shard)
{
    struct kv_table *table = kv_machine_table(group->replica.machine);
    struct shard_record record = table->shards[shard];
    kv_table_unref(table);
    return record;
}

static void run(struct kv_single *group, enum kv_command_kind kind, uint32_t shard)
{
    const struct shard_record record = record_of(group, shard);
    const struct kv_command command = {
        .kind = kind, .shard = shard, .number = record.number, .group = record.peer_group};
    assert_int_equal(kv_single_run(group, &command), 0);
}

/* Returns the number of steps. */
static uint32_t inherit(struct kv_single *group, uint32_t shard)
{
    uint32_t steps = 0;
    for (; record_of(group, shard).inheritance.partner != 0; steps++) {
        assert_true(steps < 100);
        run(group, KV_COMMAND_INHERIT, shard);
    }
    return steps;
}

static void hand_over(struct kv_single *from, struct kv_single *to, uint32_t shard)
{
    run(from, KV_COMMAND_HAND_OVER_LARGE, shard);
    run(from, KV_COMMAND_RELEASE, shard);
    assert_int_equal(kv_copy_shard(from, to, shard, world.number, 4096), 0);
    run(from, KV_COMMAND_DROP, shard);
}

static void move(struct kv_single *from, struct kv_single *to, uint32_t shard)
{
    list_move(shard, to->replica.group_id);
    apply_both();
    hand_over(from, to, shard);
    run(from, KV_COMMAND_STEP, shard);
}

/* ---- clients ---- */

static struct op append_op(const char *key, uint64_t sequence)
{
    return (struct op){.kind = OP_APPEND,
                       .shard = OP_SHARD_ORDERED,
                       .sequence = sequence,
                       .key = KEY(key),
                       .value = KEY("x")};
}

static uint64_t append(uint64_t client_id, uint64_t sequence, const char *key)
{
    const struct op op = append_op(key, sequence);
    struct op_result result = kv_single_op(a, client_id, &op);
    assert_int_equal(result.error, 0);
    return result.version;
}

static uint64_t append_with_id(uint64_t id, const char *key)
{
    const struct request_tag tag = request_tag_of((struct request_id){{id, 1}}, 0);
    struct op op = append_op(key, 0);
    op.request = tag.bytes;
    struct op_result result = kv_single_op(a, 0, &op);
    assert_int_equal(result.error, 0);
    return result.version;
}

static void put_ttl(const char *key, uint64_t ttl_ms)
{
    const struct op op = {
        .kind = OP_PUT_TTL, .shard = OP_SHARD_ORDERED, .key = KEY(key), .ttl_ms = ttl_ms};
    assert_int_equal(kv_single_op(a, 0, &op).error, 0);
}

static int get(struct kv_single *group, const char *key)
{
    return kv_single_get(group, OP_SHARD_ORDERED, key, NULL).error;
}

static void pass_time(uint64_t ms)
{
    a->log.time_ms += ms;
    run(a, KV_COMMAND_TIME, HASHED);
}

/* Including the expired ones. */
static uint64_t stored_rows(struct kv_single *group, uint32_t shard)
{
    struct kv_shard_size size;
    assert_int_equal(kv_machine_shard_size(group->replica.machine, shard, UINT32_MAX, &size), 0);
    return size.keys;
}

static int set_up(void **state)
{
    (void)state;
    world = (struct world){.map = shard_map_create(1), .number = 1, .owners = {A}};
    kv_single_open(a, A);
    kv_single_open(b, B);
    b->log.time_ms = 777777;
    apply_both();
    run(a, KV_COMMAND_TIME, HASHED);
    run(b, KV_COMMAND_TIME, HASHED);
    run(a, KV_COMMAND_NUMBER_DELETES, HASHED);
    run(a, KV_COMMAND_SAMPLE_ENABLE, HASHED);
    fence("k");
    add_prefix();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    for (uint32_t round = 0; round < 4; round++) {
        struct kv_replica replica = {.buffer_bytes = round % 2 * 32768};
        kv_replica_open(&replica, A);
        kv_replica_apply(&replica, &a->log, a->log.last_index, NULL);
        assert_int_equal(kv_replica_hash(&replica), kv_replica_hash(&a->replica));
        kv_replica_crash(&replica, rng_below(&rng, fake_store_unflushed(replica.fake) + 1));
        kv_replica_apply_random(&replica, &a->log, &rng);
        assert_int_equal(kv_replica_hash(&replica), kv_replica_hash(&a->replica));
        kv_replica_close(&replica);
    }
    kv_single_close(a);
    kv_single_close(b);
    shard_map_unref(world.map);
    return 0;
}

/* ---- tests ---- */

static void test_versions_rise_across_transfers(void **state)
{
    (void)state;
    uint64_t version = FIRST_VERSION;
    for (uint32_t i = 0; i < 4; i++) {
        uint64_t next = append(0, 0, "k7");
        assert_true(next > version);
        transfer(i % 2 == 0 ? LOW : HIGH, i % 2 == 0 ? HIGH : LOW, i % 2 == 0 ? "k5" : NULL);
        version = append(0, 0, "k7");
        assert_true(version > next);
        assert_int_equal(inherit(a, i % 2 == 0 ? HIGH : LOW), 1);
        assert_int_equal(stored_rows(a, LOW), i % 2);
        assert_int_equal(stored_rows(a, HIGH), 1 - i % 2);
    }
}

static size_t stored_bytes(struct kv_single *group)
{
    const struct store *store = &group->replica.store;
    struct store_iterator *rows =
        store->ops->iterator_create(store->store, NULL, BYTES_EMPTY, BYTES_EMPTY);
    size_t bytes = 0;
    for (; store->ops->iterator_valid(rows); store->ops->iterator_next(rows)) {
        bytes += store->ops->iterator_key(rows).size + store->ops->iterator_value(rows).size;
    }
    store->ops->iterator_destroy(rows);
    return bytes;
}

static void test_state_does_not_grow_with_configs(void **state)
{
    (void)state;
    size_t early_bytes = 0;
    (void)append(1, 1, "k7");
    (void)append_with_id(1, "k7");
    for (uint32_t i = 0; i < 50; i++) {
        transfer(LOW, HIGH, "k5");
        (void)inherit(a, HIGH);
        move(a, b, HIGH);
        run(b, KV_COMMAND_DROP_CONFIRMED, HIGH);
        move(b, a, HIGH);
        run(a, KV_COMMAND_DROP_CONFIRMED, HIGH);
        transfer(HIGH, LOW, NULL);
        (void)inherit(a, LOW);
        early_bytes = i == 1 ? stored_bytes(a) + stored_bytes(b) : early_bytes;
    }
    assert_in_range(stored_bytes(a) + stored_bytes(b), 1, early_bytes + 64); /* longer varints */
}

/* The machine accepts a skip to the next config, which may have a transfer. */
static void test_skip_transfers_keys_only_in_the_next_config(void **state)
{
    world.skips = true;
    test_versions_rise_across_transfers(state);
    world.number++;
    list_transfer(LOW, HIGH, "k5");
    assert_int_equal(apply_config(a), ERR_INVALID);
    assert_int_equal(apply_config(b), 0);
}

static void test_retries_execute_once_in_every_step(void **state)
{
    (void)state;
    enum { CLIENTS = 600 };
    uint64_t first = append(0, 0, "k7");
    for (uint64_t i = 1; i <= CLIENTS; i++) {
        (void)append(i, 1, "k7");
        (void)append_with_id(i, "k7");
    }
    transfer(LOW, HIGH, "k5");
    uint32_t steps = 0;
    for (bool is_done = false; !is_done; steps++) {
        is_done = record_of(a, HIGH).inheritance.partner == 0;
        for (uint64_t i = 1 + steps; i <= CLIENTS; i += is_done ? 1 : 50) {
            assert_int_equal(append(i, 1, "k7"), first + 2 * i - 1);
            assert_int_equal(append_with_id(i, "k7"), first + 2 * i);
        }
        run(a, KV_COMMAND_INHERIT, HIGH);
    }
    assert_true(steps > 4);

    uint64_t low = append(1, 2, "k1");
    uint64_t high = append(1, 3, "k7");
    transfer(HIGH, LOW, NULL);
    for (uint32_t i = 0; i < 2; i++) {
        assert_int_equal(append(1, 2, "k1"), low);
        assert_int_equal(append(1, 3, "k7"), high);
        (void)inherit(a, LOW);
    }
    assert_int_equal(record_of(a, LOW).session_count, CLIENTS);
    assert_int_equal(record_of(a, LOW).requests.last, CLIENTS); /* no copy was added again */
}

static void test_inherited_sessions_are_cached_only_when_used(void **state)
{
    (void)state;
    enum { CLIENTS = 600 };
    const struct session_cache *cache = &a->replica.machine->sessions;
    uint64_t first = append(0, 0, "k7");
    for (uint64_t i = 1; i <= CLIENTS; i++) {
        (void)append(i, 1, "k7");
    }
    assert_int_equal(cache->count, CLIENTS);
    transfer(LOW, HIGH, "k5");
    (void)inherit(a, HIGH);
    assert_int_equal(record_of(a, HIGH).session_count, CLIENTS);
    assert_int_equal(cache->count, CLIENTS);
    for (uint64_t i = 1; i <= CLIENTS; i++) {
        assert_int_equal(append(i, 1, "k7"), first + i);
        assert_int_equal(cache->count, CLIENTS + i);
    }
}

static void test_oversized_session_union_makes_the_oldest_stale(void **state)
{
    (void)state;
    struct session sessions[2] = {{.acked_below = 0}, {.acked_below = 1}};
    for (uint64_t i = 0; i < SESSION_OUTSTANDING_MAX + 10; i++) {
        session_record(&sessions[i % 2], &(struct session_result){.sequence = i});
    }
    session_merge(&sessions[0], &sessions[1]);
    assert_int_equal(sessions[0].count, SESSION_OUTSTANDING_MAX);
    assert_int_equal(sessions[0].acked_below, 10);
    session_deinit(&sessions[0]);
    session_deinit(&sessions[1]);
}

static void test_transferred_keys_expire_during_and_after_inheritance(void **state)
{
    (void)state;
    put_ttl("k9", 5000);
    put_ttl("k1", 90000);
    for (uint32_t i = 0; i < MANY; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "k7%u", i);
        put_ttl(key, 50000);
    }
    transfer(LOW, HIGH, "k5");
    pass_time(5000);
    uint64_t version = kv_machine_shard_version(a->replica.machine, LOW);
    run(a, KV_COMMAND_REMOVE_ENDED, HIGH);
    run(a, KV_COMMAND_REMOVE_ENDED, LOW);
    run(a, KV_COMMAND_REMOVE_ENDED, HIGH);
    assert_int_equal(stored_rows(a, HIGH), MANY);
    assert_true(inherit(a, HIGH) > 1);
    pass_time(50000);
    run(a, KV_COMMAND_REMOVE_ENDED, LOW);
    run(a, KV_COMMAND_REMOVE_ENDED, HIGH);
    run(a, KV_COMMAND_REMOVE_ENDED, HIGH);
    assert_int_equal(stored_rows(a, HIGH), 0);
    assert_int_equal(kv_machine_shard_version(a->replica.machine, LOW), version);
}

/* HIGH's clock falls behind while it is in group B, whose log time does not advance. */
static void split_clocks(uint64_t behind_ms)
{
    transfer(LOW, HIGH, "k5");
    (void)inherit(a, HIGH);
    move(a, b, HIGH);
    pass_time(behind_ms);
    move(b, a, HIGH);
}

static void test_merge_neither_revives_a_key_nor_expires_one_early(void **state)
{
    (void)state;
    split_clocks(900);
    for (uint32_t i = 0; i < MANY; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "k2%u", i);
        put_ttl(key, 1);
    }
    put_ttl("k1", 10);
    put_ttl("k3", 500);
    put_ttl("k7", 500);
    pass_time(20);
    assert_int_equal(get(a, "k1"), ERR_NOT_FOUND);
    list_transfer(HIGH, LOW, NULL);
    assert_int_equal(apply_config(a), ERR_BUSY); /* too many rows for one command */
    apply_both();
    assert_int_equal(get(a, "k1"), ERR_NOT_FOUND);
    pass_time(450);
    assert_int_equal(get(a, "k7"), 0);
    pass_time(50);
    assert_int_equal(get(a, "k7"), ERR_NOT_FOUND);
    pass_time(950);
    assert_int_equal(get(a, "k3"), ERR_NOT_FOUND);
}

/* Each of the two clocks is kept, and each range is the receiver. */
static void test_merges_after_outages_change_no_ttl(void **state)
{
    (void)state;
    enum { OUTAGE_MS = 3600 * 1000 };
    for (uint32_t round = 0; round < 4; round++) {
        split_clocks(OUTAGE_MS);
        for (uint32_t i = 0; i < 300; i++) {
            char key[16];
            (void)snprintf(key, sizeof(key), "k%u%u", round % 2 == 0 ? 2 : 6, i);
            put_ttl(key, 500);
        }
        put_ttl("k1", 10);
        put_ttl("k9", 10);
        put_ttl("k3", 500);
        put_ttl("k7", 500);
        put_ttl("k8", 100);
        uint64_t version = kv_single_get(a, OP_SHARD_ORDERED, "k7", NULL).version;
        assert_int_equal(kv_single_put(a, OP_SHARD_ORDERED, "k8", "stale entry").error, 0);
        pass_time(20);
        uint32_t to = round < 3 ? LOW : HIGH;
        transfer(LOW + HIGH - to, to, NULL);
        assert_int_equal(get(a, "k1"), ERR_NOT_FOUND);
        assert_int_equal(get(a, "k9"), ERR_NOT_FOUND);
        (void)inherit(a, to);
        pass_time(450);
        assert_int_equal(get(a, "k3"), 0);
        assert_int_equal(kv_single_get(a, OP_SHARD_ORDERED, "k7", NULL).version, version);
        pass_time(50);
        assert_int_equal(get(a, "k3"), ERR_NOT_FOUND);
        assert_int_equal(get(a, "k7"), ERR_NOT_FOUND);
        run(a, KV_COMMAND_REMOVE_ENDED, to);
        assert_int_equal(stored_rows(a, to), 1);
    }
}

static void test_merge_ignores_the_clock_of_a_range_without_ttls(void **state)
{
    (void)state;
    split_clocks(100000);
    put_ttl("k1", 500);
    transfer(LOW, HIGH, NULL);
    pass_time(450);
    assert_int_equal(get(a, "k1"), 0);
    pass_time(50);
    assert_int_equal(get(a, "k1"), ERR_NOT_FOUND);
}

static void test_configs_wait_for_inheritance_and_for_old_copies(void **state)
{
    (void)state;
    (void)append(0, 0, "k1");
    (void)append(0, 0, "k5");
    (void)append(0, 0, "k9");
    transfer(LOW, HIGH, "k5");
    list_move(HIGH, B);
    assert_int_equal(apply_config(a), ERR_BUSY);
    (void)inherit(a, HIGH);
    apply_both();
    hand_over(a, b, HIGH);
    transfer(HIGH, HIGH + 1, "k8");
    (void)inherit(b, HIGH + 1);
    list_move(HIGH + 1, A);
    assert_int_equal(apply_config(a), ERR_BUSY); /* it still stores k9 as a row of HIGH */
    run(a, KV_COMMAND_STEP, HIGH);
    apply_both();
    hand_over(b, a, HIGH + 1);
    run(b, KV_COMMAND_STEP, HIGH + 1);
    assert_int_equal(get(a, "k1"), 0);
    assert_int_equal(get(a, "k5"), ERR_WRONG_GROUP);
    assert_int_equal(get(b, "k5"), 0);
    assert_int_equal(get(a, "k9"), 0);
}

static void test_frozen_range_is_served_as_soon_as_it_is_taken_back(void **state)
{
    (void)state;
    list_move(LOW, B);
    apply_both();
    run(a, KV_COMMAND_HAND_OVER_LARGE, LOW);
    assert_int_equal(get(a, "k1"), ERR_WRONG_GROUP);
    const struct kv_command back = {.kind = KV_COMMAND_TAKE_BACK,
                                    .shard = LOW,
                                    .number = world.number,
                                    .until = world.number + 2};
    assert_int_equal(kv_single_run(a, &back), 0);
    assert_int_equal(kv_move_check(a->replica.machine, LOW, world.number, B), ERR_NOT_FOUND);
    for (uint32_t i = 0; i < 2; i++) {
        (void)append(0, 0, "k1");
        list_move(LOW, i == 0 ? B : A);
        assert_int_equal(apply_config(a), 0);
        const struct shard_record record = record_of(a, LOW);
        assert_int_equal(shard_record_is_transferable(&record), i == 1);
    }
}

static void test_suspect_copy_stays_suspect_in_both_parts(void **state)
{
    (void)state;
    run(a, KV_COMMAND_RECOVERY_BEGIN, HASHED);
    transfer(LOW, HIGH, "k5");
    assert_int_equal(get(a, "k1"), ERR_SHARD_MOVING);
    assert_int_equal(get(a, "k7"), ERR_SHARD_MOVING);
}

/* A recovered group replays a migration whose source no longer has the shard. */
static void test_lost_keys_are_never_served_as_absent(void **state)
{
    (void)state;
    transfer(LOW, HIGH, "k5");
    (void)inherit(a, HIGH);
    move(a, b, HIGH);
    list_move(HIGH, A);
    assert_int_equal(apply_config(a), 0);
    run(a, KV_COMMAND_GIVE_UP, HIGH);
    run(a, KV_COMMAND_STEP, HIGH);
    list_transfer(HIGH, HIGH + 1, "k8");
    assert_int_equal(apply_config(a), 0);
    assert_int_equal(get(a, "k9"), ERR_SHARD_MOVING);
    list_transfer(HIGH, LOW, NULL);
    assert_int_equal(apply_config(a), 0);
    assert_int_equal(get(a, "k6"), ERR_SHARD_MOVING);
}

static uint32_t fence_state(struct kv_single *group, uint64_t config_number)
{
    struct msg_shard_status status = {.shard = HASHED};
    kv_fence_report(group->replica.machine, config_number, &status);
    return status.fence;
}

static void test_hash_shard_delays_and_then_refuses_a_prefix(void **state)
{
    (void)state;
    struct op old = {.kind = OP_PUT_TTL, .sequence = 1, .key = KEY("n1"), .ttl_ms = 100};
    struct op new = {.kind = OP_PUT, .sequence = 2, .key = KEY("n1")};
    assert_int_equal(kv_single_op(a, 1, &old).error, 0);
    fence("n");
    assert_int_equal(kv_single_op(a, 1, &new).error, ERR_BUSY);
    assert_int_equal(kv_single_get(a, HASHED, "n1", NULL).error, ERR_BUSY);
    assert_int_equal(kv_single_put(a, HASHED, "o", "").error, 0);
    assert_int_equal(fence_state(a, world.number), MSG_FENCE_HAS_KEYS);
    pass_time(100);
    assert_int_equal(fence_state(a, world.number), MSG_FENCE_UNKNOWN);
    run(a, KV_COMMAND_REMOVE_ENDED, HASHED);
    assert_int_equal(fence_state(a, world.number), MSG_FENCE_CLEAR);
    assert_int_equal(fence_state(a, world.number - 1), MSG_FENCE_UNKNOWN);
    assert_int_equal(fence_state(b, world.number), MSG_FENCE_UNKNOWN);
    add_prefix();
    assert_int_equal(kv_single_op(a, 1, &old).error, 0);
    struct op_result refusal = kv_single_op(a, 1, &new);
    assert_int_equal(refusal.error, ERR_UNSUPPORTED);
    assert_int_equal(refusal.version, RESULT_ORDERED_KEY);
    assert_int_equal(kv_single_get(a, HASHED, "n1", NULL).error, ERR_UNSUPPORTED);
}

/* ---- range deletion ---- */

static struct op_result send_span(struct txn_part part, const char *start, const char *end)
{
    struct buf span = {0};
    struct buf value = {0};
    span_put(&span,
             &(struct lock_span){.mode = SPAN_EXCLUSIVE, .start = KEY(start), .end = KEY(end)});
    part.spans = buf_view(&span);
    txn_part_put(&value, &part);
    const struct op op = {.kind = OP_TXN_PART,
                          .shard = OP_SHARD_ORDERED,
                          .sequence = 1,
                          .key = KEY(start),
                          .value = buf_view(&value),
                          .options = txn_op_options(OP_TXN_PART, buf_view(&value))};
    struct op_result result = kv_single_op(a, a->log.last_index, &op);
    buf_deinit(&value);
    buf_deinit(&span);
    return result;
}

static uint64_t intend(const char *start, const char *end)
{
    struct op_result result = send_span((struct txn_part){.verb = TXN_DELETE_RANGE}, start, end);
    assert_int_equal(result.error, 0);
    return result.version;
}

static int delete_range(const char *start, const char *end, uint64_t token)
{
    return send_span((struct txn_part){.verb = TXN_DELETE_RANGE, .epoch = token}, start, end).error;
}

static void test_tombstone_hides_older_rows_across_transfers(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < MANY; i++) {
        char key[16];
        (void)snprintf(key, sizeof(key), "k%04u", i);
        put_ttl(key, 100000);
    }
    assert_int_equal(delete_range("k0001", "k1499", intend("k0001", "k1499")), 0);
    assert_int_equal(stored_rows(a, LOW), MANY);
    append(0, 0, "k1400");
    for (uint32_t i = 0; i < 5; i++) {
        assert_int_equal(get(a, "k0000"), 0);
        assert_int_equal(get(a, "k0001"), ERR_NOT_FOUND);
        assert_int_equal(get(a, "k1400"), 0);
        assert_int_equal(get(a, "k1498"), ERR_NOT_FOUND);
        assert_int_equal(get(a, "k1499"), 0);
        if (i < 2) {
            transfer(i == 0 ? LOW : HIGH, i == 0 ? HIGH : LOW, i == 0 ? "k1200" : NULL);
            inherit(a, i == 0 ? HIGH : LOW);
        } else {
            run(a, KV_COMMAND_SWEEP, LOW);
        }
    }
    assert_null(record_of(a, LOW).tombstones);
    assert_int_equal(stored_rows(a, LOW), 3);
    pass_time(100000);
    assert_int_equal(get(a, "k1400"), 0); /* it has not kept the hidden row's TTL */
}

static void test_late_deletion_spares_newer_values(void **state)
{
    (void)state;
    uint64_t canceled = intend("k1", "k5");
    append(0, 0, "k1");
    uint64_t token = intend("k1", "k5");
    uint64_t rival = intend("k4", "k5");
    append(0, 0, "k5");
    assert_int_equal(delete_range("k1", "k5", canceled), ERR_VERSION_MISMATCH);
    assert_int_equal(delete_range("k1", "k6", token), ERR_VERSION_MISMATCH);
    assert_int_equal(delete_range("k1", "k5", token), 0);
    assert_int_equal(delete_range("k1", "k5", token), ERR_VERSION_MISMATCH);
    assert_int_equal(delete_range("k4", "k5", rival), ERR_VERSION_MISMATCH);
    token = intend("k1", "k9");
    transfer(LOW, HIGH, "k5");
    assert_int_equal(delete_range("k1", "k9", token), ERR_SHARD_RANGE);
    append(0, 0, "k7");
    inherit(a, HIGH);
    transfer(HIGH, LOW, NULL);
    assert_int_equal(delete_range("k1", "k9", token), ERR_VERSION_MISMATCH);
}

static void test_deletion_declines_locked_keys(void **state)
{
    (void)state;
    struct txn_part part = {.verb = TXN_RESERVE, .id = {{1}}, .home = KEY("k2")};
    assert_int_equal(send_span(part, "k2", "k3").error, 0);
    struct buf steps = {0};
    txn_put(&steps, &(struct txn_step){.kind = TXN_APPEND, .key = KEY("k5")}, 1);
    part = (struct txn_part){
        .verb = TXN_PREPARE, .id = {{2}}, .home = KEY("a"), .steps = buf_view(&steps)};
    assert_int_equal(send_span(part, "k5", "k6").error, 0);
    buf_deinit(&steps);
    assert_int_equal(delete_range("k1", "k4", intend("k1", "k4")), ERR_VERSION_MISMATCH);
    assert_int_equal(delete_range("k4", "k6", intend("k4", "k6")), ERR_VERSION_MISMATCH);
    assert_int_equal(delete_range("k3", "k5", intend("k3", "k5")), 0);
}

static void test_migration_waits_for_the_sweep(void **state)
{
    (void)state;
    append(0, 0, "k1");
    assert_int_equal(delete_range("k1", "k2", intend("k1", "k2")), 0);
    uint64_t token = intend("k3", "k4");
    list_move(LOW, B);
    apply_both();
    assert_int_equal(delete_range("k3", "k4", token), ERR_VERSION_MISMATCH);
    assert_int_equal(kv_live_check(a->replica.machine, LOW, world.number, B), ERR_BUSY);
    run(a, KV_COMMAND_SWEEP, LOW);
    hand_over(a, b, LOW);
    assert_int_equal(get(b, "k1"), ERR_NOT_FOUND);
}

static void test_recovered_source_sweeps_a_released_copy(void **state)
{
    (void)state;
    append(0, 0, "k1");
    append(0, 0, "k2");
    assert_int_equal(delete_range("k1", "k2", intend("k1", "k2")), 0);
    list_move(LOW, B);
    apply_both();
    run(a, KV_COMMAND_RECOVERY_BEGIN, HASHED);
    run(a, KV_COMMAND_SWEEP, LOW);
    assert_non_null(record_of(a, LOW).tombstones);
    const struct kv_verdict release = {
        .kind = KV_VERDICT_RELEASE, .shard = LOW, .number = world.number, .peer_group = B};
    struct buf verdicts = {0};
    kv_verdict_encode(&release, &verdicts);
    const struct kv_command command = {
        .kind = KV_COMMAND_RECOVERY_VERDICTS, .number = world.number, .rows = buf_view(&verdicts)};
    assert_int_equal(kv_single_run(a, &command), 0);
    buf_deinit(&verdicts);
    run(a, KV_COMMAND_SWEEP, LOW);
    hand_over(a, b, LOW);
    assert_int_equal(get(b, "k1"), ERR_NOT_FOUND);
    assert_int_equal(get(b, "k2"), 0);
}

static void test_merge_that_converts_ttls_revives_no_hidden_row(void **state)
{
    (void)state;
    enum { OUTAGE_MS = 3600 * 1000 };
    split_clocks(OUTAGE_MS);
    put_ttl("k3", 500);
    put_ttl("k7", 500);
    put_ttl("k8", 500);
    assert_int_equal(delete_range("k7", "k8", intend("k7", "k8")), 0);
    transfer(HIGH, LOW, NULL);
    assert_int_equal(get(a, "k7"), ERR_NOT_FOUND);
    run(a, KV_COMMAND_SWEEP, LOW);
    assert_null(record_of(a, LOW).tombstones);
    assert_int_equal(get(a, "k7"), ERR_NOT_FOUND);
    assert_int_equal(get(a, "k8"), 0);
}

#define RANGE_TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        RANGE_TEST(test_versions_rise_across_transfers),
        RANGE_TEST(test_state_does_not_grow_with_configs),
        RANGE_TEST(test_skip_transfers_keys_only_in_the_next_config),
        RANGE_TEST(test_retries_execute_once_in_every_step),
        RANGE_TEST(test_inherited_sessions_are_cached_only_when_used),
        RANGE_TEST(test_oversized_session_union_makes_the_oldest_stale),
        RANGE_TEST(test_transferred_keys_expire_during_and_after_inheritance),
        RANGE_TEST(test_merge_neither_revives_a_key_nor_expires_one_early),
        RANGE_TEST(test_merges_after_outages_change_no_ttl),
        RANGE_TEST(test_merge_ignores_the_clock_of_a_range_without_ttls),
        RANGE_TEST(test_configs_wait_for_inheritance_and_for_old_copies),
        RANGE_TEST(test_frozen_range_is_served_as_soon_as_it_is_taken_back),
        RANGE_TEST(test_suspect_copy_stays_suspect_in_both_parts),
        RANGE_TEST(test_lost_keys_are_never_served_as_absent),
        RANGE_TEST(test_hash_shard_delays_and_then_refuses_a_prefix),
        RANGE_TEST(test_tombstone_hides_older_rows_across_transfers),
        RANGE_TEST(test_late_deletion_spares_newer_values),
        RANGE_TEST(test_deletion_declines_locked_keys),
        RANGE_TEST(test_migration_waits_for_the_sweep),
        RANGE_TEST(test_recovered_source_sweeps_a_released_copy),
        RANGE_TEST(test_merge_that_converts_ttls_revives_no_hidden_row),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
