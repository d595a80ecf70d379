/* Transactions and snapshot barriers while the shard map changes. One group owns all shards. */
#include "support/kv_fixture.h"

#include "proto/messages/messages.h"
#include "proto/ranges/copy_repair.h"
#include "proto/ranges/snapshot_scope.h"
#include "shardkv/machine/read/kv_view.h"
#include "shardkv/machine/transaction/kv_reservations.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"

enum { HASHED = 0, LOWER = 1, UPPER = 2, CLIENT = 7, SNAPSHOT = 9 };

static struct kv_single single;
static const struct shard_map *map;
static uint64_t sequence;
static struct buf value; /* of the last operation that was built */

/* ---- maps ---- */

/* takes `next` */
static int apply_map(const struct shard_map *next)
{
    struct config *config =
        test_config(next->version, 1, (const uint64_t[]){1}, (const uint64_t[]){0});
    config_set_map(config, next);
    for (uint32_t shard = 0; shard < next->shard_count; shard++) {
        config->owners[shard] = 1;
        config->sources[shard] = map != NULL && shard < map->shard_count;
    }
    if (next->repairs.size > 0) {
        config->owners[LOWER] = config->sources[LOWER] = 0;
        config->sources[UPPER] = 1;
    }
    struct buf bytes = {0};
    config_encode(config, &bytes);
    int answer = kv_single_run(
        &single, &(struct kv_command){.kind = KV_COMMAND_CONFIG_ON, .config = buf_view(&bytes)});
    shard_map_unref(answer == 0 ? map : next);
    map = answer == 0 ? next : map;
    buf_deinit(&bytes);
    config_free(config);
    return answer;
}

static void fence(const char *prefix)
{
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_fence(map, KEY(prefix), &next), 0);
    assert_int_equal(apply_map(next), 0);
}

static void add_prefix(void)
{
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_add_prefix(map, 100, &next), 0);
    assert_int_equal(apply_map(next), 0);
}

static void restart(void)
{
    assert_int_equal(single.replica.sm.ops->flush(single.replica.sm.sm), 0);
    kv_replica_crash(&single.replica, 0);
}

static int transfer(uint32_t from, uint32_t to)
{
    const struct shard_map *next = NULL;
    assert_int_equal(
        shard_map_transfer(map, &(struct key_transfer){from, to, {KEY("o5"), KEY("p")}}, &next), 0);
    int answer = apply_map(next);
    for (int i = 0; i < 8 && answer == 0; i++) {
        (void)kv_single_run(
            &single,
            &(struct kv_command){.kind = KV_COMMAND_INHERIT, .shard = to, .number = map->version});
    }
    return answer;
}
#define SPLIT() transfer(LOWER, UPPER)
#define MERGE() transfer(UPPER, LOWER)

static int set_up(void **state)
{
    (void)state;
    kv_single_open(&single, 1);
    single.log.is_v0_4 = true;
    map = NULL;
    assert_int_equal(apply_map(shard_map_create(1)), 0);
    fence("o");
    add_prefix();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    kv_single_close(&single);
    single = (struct kv_single){0};
    shard_map_unref(map);
    buf_deinit(&value);
    return 0;
}

/* ---- commands ---- */

struct steps {
    struct txn_step items[3];
};
#define PUT(name)                                                                                  \
    {                                                                                              \
        .kind = TXN_PUT, .key = KEY(name), .value = KEY("new")                                     \
    }
#define RESERVED(name, number)                                                                     \
    {                                                                                              \
        .kind = TXN_IF_RESERVED, .key = KEY(name), .version = (number)                             \
    }
#define STEPS(...) ((struct steps){{__VA_ARGS__}})

static void put_steps(struct buf *out, struct steps steps)
{
    txn_put(out, steps.items, 1U + (steps.items[1].kind != 0) + (steps.items[2].kind != 0));
}

static struct op op_of(enum op_kind kind, struct bytes key)
{
    return (struct op){.kind = kind,
                       .shard = shard_map_find(map, key) == HASHED ? HASHED : OP_SHARD_ORDERED,
                       .sequence = ++sequence,
                       .key = key,
                       .value = buf_view(&value),
                       .options = txn_op_options(kind, buf_view(&value))};
}

static struct op_result run(struct op op)
{
    return kv_single_op(&single, CLIENT, &op);
}

static struct op txn(struct steps steps)
{
    buf_clear(&value);
    put_steps(&value, steps);
    return op_of(OP_TXN, steps.items[0].key);
}

static struct op part_op(struct bytes key, struct txn_part part)
{
    buf_clear(&value);
    txn_part_put(&value, &part);
    return op_of(OP_TXN_PART, key);
}

static struct op with_steps(struct txn_part part, struct steps steps)
{
    struct buf packed = {0};
    struct buf keys = {0};
    put_steps(&packed, steps);
    txn_part_add_key(&keys, steps.items[0].key);
    part.steps = buf_view(&packed);
    part.keys = buf_view(&keys);
    part.key_count = 1;
    struct op op = part_op(steps.items[0].key, part);
    buf_deinit(&packed);
    buf_deinit(&keys);
    return op;
}

static struct op prepare(uint64_t id, struct steps steps)
{
    return with_steps((struct txn_part){.verb = TXN_PREPARE, .id = {{id}}, .home = KEY("o9")},
                      steps);
}

static struct op decide(uint64_t id, const char *key, uint64_t epoch)
{
    return with_steps((struct txn_part){.verb = TXN_DECIDE, .id = {{id}}, .epoch = epoch},
                      STEPS(PUT(key)));
}

static struct op_result verb(enum txn_verb which, uint64_t id, const char *key)
{
    return run(part_op(KEY(key), (struct txn_part){.verb = which, .id = {{id}}}));
}

static int reserve(uint64_t number, const char *start, const char *end)
{
    struct buf spans = {0};
    span_put(&spans, &(struct lock_span){.mode = SPAN_SCAN, .start = KEY(start), .end = KEY(end)});
    const struct txn_part part = {
        .verb = TXN_RESERVE, .id = {{number}}, .home = KEY(start), .spans = buf_view(&spans)};
    int error = run(part_op(KEY(start), part)).error;
    buf_deinit(&spans);
    return error;
}

#define EXPECT(op, wanted) assert_int_equal(run(op).error, wanted)

static bool is_paused(struct op op)
{
    return kv_txns_would_block_transfer(single.replica.machine, &op, single.log.time_ms);
}

/* ---- transfers ---- */

static void test_locks_and_decisions_follow_their_keys(void **state)
{
    (void)state;
    EXPECT(prepare(1, STEPS(PUT("o6"), PUT("o7"))), 0);
    EXPECT(prepare(2, STEPS(PUT("o1"))), 0);
    EXPECT(decide(1, "o9", TXN_RANGE_EPOCH), 0);
    for (int round = 0; round < 3; round++) {
        assert_int_equal(round == 1 ? MERGE() : SPLIT(), 0);
        restart();
        EXPECT(txn(STEPS(PUT("o7"))), ERR_BUSY);
        EXPECT(txn(STEPS(PUT("o1"))), ERR_BUSY);
        assert_int_equal(verb(TXN_ASK, 1, "o9").version, TXN_COMMITTED);
    }
    assert_int_not_equal(verb(TXN_FINISH, 1, "o6").version, 0);
    assert_int_equal(MERGE(), 0);
    restart();
    EXPECT(txn(STEPS(PUT("o7"))), 0);
}

static void test_split_waits_for_a_part_on_both_sides_and_admits_no_other(void **state)
{
    (void)state;
    EXPECT(prepare(1, STEPS(PUT("o1"), PUT("o7"))), 0);
    assert_false(is_paused(prepare(2, STEPS(PUT("o2"), PUT("o8")))));
    assert_int_equal(SPLIT(), ERR_BUSY);
    assert_true(is_paused(prepare(2, STEPS(PUT("o2"), PUT("o8")))));
    assert_false(is_paused(prepare(2, STEPS(PUT("o6"), PUT("o8")))));
    assert_false(is_paused(decide(1, "o9", 0)));
    assert_int_equal(verb(TXN_FINISH, 1, "o1").error, 0);
    assert_int_equal(SPLIT(), 0);
    EXPECT(txn(STEPS(PUT("o2"), PUT("o8"))), 0);

    const struct op stale = prepare(2, STEPS(PUT("o2"), PUT("o8")));
    EXPECT(stale, ERR_SHARD_RANGE);
    assert_int_equal(MERGE(), 0);
    EXPECT(stale, ERR_SHARD_RANGE); /* a delayed copy */
}

static void test_two_parts_of_one_transaction_never_share_a_shard(void **state)
{
    (void)state;
    EXPECT(prepare(1, STEPS(PUT("o1"))), 0);
    EXPECT(prepare(1, STEPS(PUT("o7"))), ERR_SHARD_RANGE);
    assert_int_equal(SPLIT(), 0);
    EXPECT(prepare(1, STEPS(PUT("o7"))), 0);
    assert_int_equal(MERGE(), ERR_BUSY);
    assert_int_equal(verb(TXN_FINISH, 1, "o1").error, 0);
    assert_int_equal(MERGE(), 0);
    assert_int_not_equal(verb(TXN_FINISH, 1, "o7").version, 0);
}

static struct op with_request(struct op op)
{
    static const uint8_t tag[sizeof(struct request_tag)] = {1};
    op.request = tag;
    op.options |= OP_OPTION_REQUEST;
    return op;
}

/* Returns the version of the part with the last write, which has the request's tag. */
static uint64_t finish_first_part_and_merge(void)
{
    assert_int_equal(SPLIT(), 0);
    EXPECT(with_request(prepare(1, STEPS(PUT("o1")))), 0);
    EXPECT(prepare(1, STEPS(PUT("o7"))), 0);
    single.log.is_v0_5 = true;
    uint64_t version = verb(TXN_FINISH, 1, "o1").version;
    assert_int_not_equal(version, 0);
    assert_int_equal(MERGE(), 0);
    return version;
}

static uint64_t recorded_version(void)
{
    struct op op = with_request(part_op(KEY("o1"), (struct txn_part){.verb = TXN_RESOLVE}));
    uint8_t tag[sizeof(struct request_tag)] = {1};
    store_u64(tag + REQUEST_ID_BYTES, REQUEST_VERSION_FINGERPRINT);
    op.request = tag;
    struct op_result result = run(op);
    assert_int_equal(result.error, 0);
    return result.version;
}

static void test_repeated_finish_does_not_get_the_version_of_a_merged_part(void **state)
{
    (void)state;
    single.log.is_v0_5 = true;
    uint64_t version = finish_first_part_and_merge();
    assert_int_equal(verb(TXN_FINISH, 1, "o1").version, 0);
    assert_int_equal(recorded_version(), version);
    EXPECT(txn(STEPS({.kind = TXN_IF_PRESENT, .key = KEY("o7")})), 0);
}

static void test_merged_part_does_not_replace_the_recorded_version(void **state)
{
    (void)state;
    single.log.is_v0_5 = true;
    uint64_t version = finish_first_part_and_merge();
    assert_true(verb(TXN_FINISH, 1, "o7").version > version);
    assert_int_equal(recorded_version(), version);
}

static void test_part_that_was_prepared_before_the_upgrade_records_its_version(void **state)
{
    (void)state;
    uint64_t version = finish_first_part_and_merge();
    assert_int_equal(recorded_version(), version);
}

static void test_large_transaction_delays_a_split_for_a_limited_time(void **state)
{
    (void)state;
    const struct txn_part chunk = {
        .verb = TXN_PREPARE, .large = true, .id = {{1}}, .home = KEY("h")};
    EXPECT(with_steps(chunk, STEPS(PUT("o1"))), 0);
    EXPECT(with_steps(chunk, STEPS(PUT("o7"))), ERR_SHARD_RANGE);
    assert_int_equal(SPLIT(), ERR_BUSY);
    static struct kv_due_txns due;
    for (uint64_t ms = 0; ms <= TXN_YIELD_MS; ms += TXN_YIELD_MS) {
        assert_true(kv_machine_txns_due(single.replica.machine, single.log.time_ms + ms, &due));
        assert_int_equal(due.txns[0].ends_lease, ms > 0);
        kv_due_txns_clear(&due);
    }
}

/* The client planned two shards, and has lost its lease without knowing it. */
static void test_chunk_that_follows_one_of_a_merged_shard_is_planned_again(void **state)
{
    (void)state;
    struct txn_part chunk = {.verb = TXN_PREPARE, .large = true, .id = {{1}}, .home = KEY("o1")};
    assert_int_equal(SPLIT(), 0);
    EXPECT(with_steps(chunk, STEPS(PUT("o1"))), 0);
    assert_int_equal(MERGE(), 0);
    assert_int_equal(verb(TXN_CANCEL, 1, "o1").error, 0);
    EXPECT(with_steps(chunk, STEPS(PUT("o7"))), 0);
    chunk.chunk = 1;
    EXPECT(with_steps(chunk, STEPS(PUT("o2"))), ERR_SHARD_RANGE);
}

/* A rebuilt config takes the number LOWER from the group, and gives its keys to UPPER. */
static int renumber(void)
{
    struct kv_table *table = kv_machine_table(single.replica.machine);
    struct buf repairs = {0};
    copy_repair_encode(&(struct copy_repair){1, table->shards[LOWER].number, LOWER, UPPER, 0},
                       &repairs);
    kv_table_unref(table);
    struct shard_map draft = *map;
    draft.version++;
    const struct shard_range ranges[] = {
        {.keys = KEY_INTERVAL_NONE, .version = draft.version},
        {.keys = shard_map_keys(map, LOWER), .version = draft.version}};
    draft.shard_count = UPPER + 1;
    draft.ranges = ranges;
    draft.repairs = buf_view(&repairs);
    const struct shard_map *next = NULL;
    assert_int_equal(shard_map_build(&draft, &next), 0);
    buf_deinit(&repairs);
    return apply_map(next);
}

static void block_a_repair(void)
{
    const struct txn_part chunk = {
        .verb = TXN_PREPARE, .large = true, .id = {{1}}, .home = KEY("h")};
    EXPECT(with_steps(chunk, STEPS(PUT("o1"))), 0);
    assert_int_equal(renumber(), ERR_BUSY);
    restart();
    assert_int_equal(renumber(), ERR_BUSY);
}

static void test_repair_of_a_served_copy_waits_for_a_large_transaction(void **state)
{
    (void)state;
    block_a_repair();
    const struct txn_part finish = {.verb = TXN_FINISH, .large = true, .id = {{1}}};
    EXPECT(part_op(KEY("o1"), finish), 0);
    assert_int_equal(renumber(), 0);
    EXPECT(txn(STEPS({.kind = TXN_IF_PRESENT, .key = KEY("o1")})), 0);
}

static void test_repair_does_not_wait_for_a_lost_coordinator(void **state)
{
    (void)state;
    block_a_repair();
    single.log.time_ms += UINT64_C(3) * TXN_LEASE_MS_MAX;
    assert_int_equal(renumber(), 0);
    static struct kv_due_txns due;
    assert_true(kv_machine_txns_due(single.replica.machine, single.log.time_ms, &due));
    assert_int_equal(due.txns[0].shard, UPPER);
    kv_due_txns_clear(&due);
    assert_int_equal(verb(TXN_CANCEL, 1, "o1").error, 0); /* the coordinator has restarted empty */
    restart();
    EXPECT(txn(STEPS({.kind = TXN_IF_PRESENT, .key = KEY("o1")})), ERR_VERSION_MISMATCH);
    assert_int_equal(kv_machine_promised_bytes(single.replica.machine), 0);
}

static void test_repair_keeps_a_large_transaction_whose_coordinator_is_slow(void **state)
{
    (void)state;
    block_a_repair();
    struct txn_part chunk = {
        .verb = TXN_PREPARE, .large = true, .id = {{1}}, .home = KEY("h"), .chunk = 1};
    EXPECT(with_steps(chunk, STEPS(PUT("o2"))), 0);
    single.log.time_ms += UINT64_C(3) * TXN_LEASE_MS_MAX;
    assert_int_equal(renumber(), 0);
    EXPECT(txn(STEPS(PUT("o1"))), ERR_BUSY);
    chunk.chunk++;
    EXPECT(with_steps(chunk, STEPS(PUT("o3"))), 0);
    const struct txn_part finish = {.verb = TXN_FINISH, .large = true, .id = {{1}}};
    const char *const keys[] = {"o1", "o2", "o3"};
    for (size_t i = 0; i < 3; i++) {
        EXPECT(part_op(KEY("o1"), finish), 0);
        restart();
        EXPECT(txn(STEPS({.kind = TXN_IF_PRESENT, .key = KEY(keys[i])})), 0);
    }
}

static void test_abort_is_final_with_any_epoch_that_was_known_before(void **state)
{
    (void)state;
    uint64_t known[8] = {0, 1, TXN_RANGE_EPOCH};
    assert_int_equal(SPLIT(), 0);
    for (size_t count = 3; count < 8; count++) {
        assert_int_equal(verb(TXN_ASK, 99, "o1").version, TXN_ABORTED);
        known[count] = verb(TXN_FORGET, 99, "o1").version;
        assert_int_equal(verb(TXN_ASK, 1, "o9").version, TXN_ABORTED);
        for (int round = 0; round < 3; round++) {
            assert_int_equal(round == 0 ? 0 : round == 1 ? MERGE() : SPLIT(), 0);
            restart();
            for (size_t i = 0; i <= count; i++) {
                EXPECT(decide(1, "o9", known[i]), ERR_NOT_FOUND);
            }
        }
    }
    EXPECT(decide(2, "o9", verb(TXN_FORGET, 99, "o9").version), 0);
}

static void test_reservation_protects_all_its_keys_or_ends(void **state)
{
    (void)state;
    assert_int_equal(reserve(11, "o3", "o6"), 0);
    assert_int_equal(reserve(12, "o7", "o8"), 0);
    EXPECT(prepare(1, STEPS(RESERVED("o3", 11))), 0);
    assert_int_equal(SPLIT(), ERR_BUSY);
    assert_int_equal(verb(TXN_CANCEL, 1, "o3").error, 0);
    assert_int_equal(SPLIT(), 0);
    EXPECT(txn(STEPS(RESERVED("o3", 11))), ERR_VERSION_MISMATCH);
    EXPECT(txn(STEPS(PUT("o77"))), ERR_BUSY);
    assert_int_equal(reserve(13, "o3", "o6"), ERR_SHARD_RANGE);
    assert_int_equal(reserve(13, "o3", "o5"), 0);
    assert_int_equal(MERGE(), 0);
    EXPECT(prepare(2, STEPS(RESERVED("o3", 13), RESERVED("o7", 12))), ERR_VERSION_MISMATCH);
    EXPECT(txn(STEPS(PUT("o77"), RESERVED("o7", 12))), 0);
}

/* ---- a new prefix ---- */

static void test_every_step_respects_the_fence_and_the_prefix(void **state)
{
    (void)state;
    EXPECT(prepare(1, STEPS(PUT("n1"))), 0);
    EXPECT(prepare(2, STEPS(PUT("h1"))), 0);
    fence("n");
    EXPECT(txn(STEPS(PUT("h"), PUT("n2"))), ERR_BUSY);
    EXPECT(prepare(3, STEPS(PUT("h"), PUT("n2"))), ERR_BUSY);
    assert_int_equal(reserve(11, "i", "z"), ERR_BUSY);
    assert_int_equal(verb(TXN_FINISH, 2, "n2").error, ERR_BUSY); /* meant for the new range */
    assert_true(kv_txns_use_keys(single.replica.machine, HASHED, map->fence));
    assert_int_equal(verb(TXN_CANCEL, 1, "n1").error, 0);
    assert_false(kv_txns_use_keys(single.replica.machine, HASHED, map->fence));
    add_prefix();
    struct op op = txn(STEPS(PUT("h"), PUT("n2")));
    EXPECT(op, ERR_UNSUPPORTED);
    assert_int_equal(run(op).version, RESULT_ORDERED_STEP);
    op.sequence = ++sequence;
    op.options = OP_OPTION_GROUP_TXN;
    EXPECT(op, ERR_UNSUPPORTED);
    EXPECT(decide(4, "n2", 0), ERR_NOT_FOUND); /* the hash shard may have aborted it */
}

/* ---- snapshots ---- */

static struct msg_snapshot_request request_for(uint64_t *shard)
{
    struct msg_snapshot_request request = {
        .header.map_version = map->version, .id = SNAPSHOT, .shards = {shard, 1}};
    request.ranges_checksum = snapshot_ranges_checksum(map, &request);
    return request;
}

/* Returns an error, or the number of decisions. */
static int observe(struct msg_snapshot_request *request)
{
    struct kv_machine *machine = single.replica.machine;
    struct msg_snapshot_response response = {0};
    int error = kv_barrier_raise(
        machine, request, (struct kv_barrier_call){.now_ms = single.log.time_ms}, &(uint32_t){0});
    error = error != 0 ? error : kv_barrier_observe(machine, SNAPSHOT, 1, &response);
    request->observation = response.observation;
    int count = (int)response.decided.count / SNAPSHOT_DECIDED_WIDTH;
    msg_snapshot_response_deinit(&response);
    return error != 0 ? error : count;
}

static bool is_valid(const struct msg_snapshot_request *request)
{
    struct msg_snapshot_response response = {0};
    assert_int_equal(kv_barrier_validate(single.replica.machine, request, &response, &value), 0);
    bool valid = !response.conflict;
    msg_snapshot_response_deinit(&response);
    return valid;
}

static void test_barrier_needs_the_same_keys_throughout(void **state)
{
    (void)state;
    struct msg_snapshot_request request = request_for(&(uint64_t){LOWER});
    assert_int_equal(observe(&request), 0);
    assert_int_equal(SPLIT(), 0);
    assert_false(is_valid(&request));
    assert_int_equal(observe(&request), ERR_SHARD_RANGE);

    request = request_for(&(uint64_t){HASHED});
    assert_int_equal(observe(&request), 0);
    assert_int_equal(MERGE(), 0);
    assert_true(is_valid(&request));
    assert_int_equal(observe(&request), 0);
    fence("n");
    assert_false(is_valid(&request));
    assert_int_equal(observe(&request), ERR_BUSY);
    add_prefix();
    assert_int_equal(observe(&request), ERR_SHARD_RANGE);
    request.header.map_version = 0;
    assert_int_equal(observe(&request), ERR_UNSUPPORTED);
}

static void test_snapshot_waits_for_a_coordinator_that_its_client_cannot_find(void **state)
{
    (void)state;
    struct msg_snapshot_request request = request_for(&(uint64_t){HASHED});
    request.prefix = KEY("h");
    EXPECT(prepare(1, STEPS(PUT("h1"))), 0);
    assert_int_equal(observe(&request), 0);
    assert_int_equal(SPLIT(), 0);
    assert_int_equal(observe(&request), 1);
    request.header.map_version = 0;
    assert_int_equal(observe(&request), 1);
}

static void test_view_keeps_its_map(void **state)
{
    (void)state;
    uint64_t version = run(txn(STEPS(PUT("o7")))).version;
    assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_PIN,
                                                                 .shard = LOWER,
                                                                 .generation = SNAPSHOT}),
                     0);
    struct bytes key = KEY("o7");
    const struct msg_snapshot_request request = {.header.map_version = map->version,
                                                 .moment = single.log.last_index,
                                                 .keys = {&key, 1},
                                                 .known_versions = {&(uint64_t){0}, 1}};
    assert_int_equal(SPLIT(), 0);
    EXPECT(txn(STEPS(PUT("o7"))), 0);
    struct msg_snapshot_response response = {0};
    assert_int_equal(kv_view_read(single.replica.machine, &request, &response, &value), 0);
    assert_int_equal(response.versions.items[0], version);
    msg_snapshot_response_deinit(&response);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_locks_and_decisions_follow_their_keys),
        TEST(test_split_waits_for_a_part_on_both_sides_and_admits_no_other),
        TEST(test_two_parts_of_one_transaction_never_share_a_shard),
        TEST(test_repeated_finish_does_not_get_the_version_of_a_merged_part),
        TEST(test_merged_part_does_not_replace_the_recorded_version),
        TEST(test_part_that_was_prepared_before_the_upgrade_records_its_version),
        TEST(test_large_transaction_delays_a_split_for_a_limited_time),
        TEST(test_chunk_that_follows_one_of_a_merged_shard_is_planned_again),
        TEST(test_repair_of_a_served_copy_waits_for_a_large_transaction),
        TEST(test_repair_does_not_wait_for_a_lost_coordinator),
        TEST(test_repair_keeps_a_large_transaction_whose_coordinator_is_slow),
        TEST(test_abort_is_final_with_any_epoch_that_was_known_before),
        TEST(test_reservation_protects_all_its_keys_or_ends),
        TEST(test_every_step_respects_the_fence_and_the_prefix),
        TEST(test_barrier_needs_the_same_keys_throughout),
        TEST(test_snapshot_waits_for_a_coordinator_that_its_client_cannot_find),
        TEST(test_view_keeps_its_map),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
