/* What the state machine keeps for those who watch: every change of a row, in the order of its shard's numbers, on all
 * replicas; and nothing while nobody watches. */
#include "support/kv_fixture.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "shardkv/machine/watch/change_log.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { GROUP = 1, SHARDS = 2 };

static void open_group(struct kv_single *single)
{
    const uint64_t owners[SHARDS] = {GROUP, GROUP};
    const uint64_t sources[SHARDS] = {0};
    kv_single_open(single, GROUP);
    assert_int_equal(kv_single_config(single, 1, SHARDS, owners, sources), 0);
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}),
                     0);
}

static void keep(struct kv_single *single, bool keeps)
{
    const struct kv_command command = {.kind = KV_COMMAND_KEEP, .number = keeps};
    assert_int_equal(kv_single_run(single, &command), 0);
}

/* All that the machine has kept of the shard, as "put k=v 3, delete k 4, ". */
static const char *kept(struct kv_machine *machine, uint32_t shard)
{
    static char text[1000];
    static const char *const words[] = {"", "put", "delete", "expired"};
    struct change_log *log = kv_machine_changes(machine);
    size_t size = 0;
    text[0] = '\0';
    uint64_t newest = change_log_newest(log, shard);
    if (newest == 0) {
        return text;
    }
    uint64_t from = newest;
    while (from > 0 && change_log_covers(log, shard, from - 1, newest)) {
        from--;
    }
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    assert_true(change_log_read_shard(log, shard, from, UINT64_MAX, piece));
    for (uint32_t i = 0; i < piece->count; i++) {
        const struct kept_change *change = &piece->changes[i];
        size += (size_t)snprintf(text + size, sizeof(text) - size, "%s %.*s%s%.*s %" PRIu64 ", ",
                                 words[change->kind], (int)change->key.size,
                                 (const char *)change->key.data,
                                 change->kind != KEY_DELETE ? "=" : "", (int)change->value.size,
                                 (const char *)change->value.data, change->number);
        if (change->ttl_ms != 0) { /* in log time: when, and for how long */
            size -= 2;
            size += (size_t)snprintf(text + size, sizeof(text) - size,
                                     " at %" PRIu64 " for %" PRIu64 ", ", change->time_ms,
                                     change->ttl_ms);
        }
    }
    change_piece_release(piece);
    free(piece);
    return text;
}

static void run_op(struct kv_single *single, enum op_kind kind, const char *value, uint64_t number)
{
    struct op op = {.kind = kind,
                    .shard = 0,
                    .key = KEY("k"),
                    .value = bytes_of_string(value),
                    .expected_version = number};
    assert_int_equal(kv_single_op(single, 0, &op).error, 0);
}

static void test_kv_watch_keeps_each_change_with_the_whole_value(void **state)
{
    (void)state;
    struct kv_single single = {0};
    open_group(&single);
    run_op(&single, OP_PUT, "before", 0);
    assert_string_equal(kept(single.replica.machine, 0), "");
    keep(&single, true);
    run_op(&single, OP_PUT, "a", 0);
    run_op(&single, OP_APPEND, "b", 0);
    run_op(&single, OP_CAS, "c", 3);
    run_op(&single, OP_DELETE, "", 0);
    run_op(&single, OP_PUT_TTL, "d", 60000);
    run_op(&single, OP_PERSIST, "", 0);
    assert_string_equal(
        kept(single.replica.machine, 0),
        "put k=a 2, put k=ab 3, put k=c 4, delete k 5, put k=d 6 at 9 for 60000, put k=d 7, ");
    /* What did nothing is no change. */
    struct op refused = {.kind = OP_CAS, .key = KEY("k"), .value = KEY("x"), .expected_version = 1};
    assert_int_equal(kv_single_op(&single, 0, &refused).error, ERR_VERSION_MISMATCH);
    assert_int_equal(change_log_newest(kv_machine_changes(single.replica.machine), 0), 7);
    keep(&single, false);
    run_op(&single, OP_PUT, "after", 0);
    assert_string_equal(kept(single.replica.machine, 0), "");
    kv_single_close(&single);
}

/* One change for each step that writes, also of one key. */
static void test_kv_watch_keeps_the_changes_of_a_transaction(void **state)
{
    (void)state;
    struct kv_single single = {0};
    open_group(&single);
    keep(&single, true);
    const struct txn_step steps[] = {
        {.kind = TXN_IF_VERSION, .key = KEY("{a}1")},
        {.kind = TXN_PUT, .key = KEY("{a}1"), .value = KEY("x")},
        {.kind = TXN_APPEND, .key = KEY("{a}1"), .value = KEY("y")},
        {.kind = TXN_DELETE, .key = KEY("{a}2")},
    };
    struct buf packed = {0};
    txn_put(&packed, steps, sizeof(steps) / sizeof(steps[0]));
    uint32_t shard = shard_of_key(KEY("{a}"), SHARDS);
    const struct op txn = {
        .kind = OP_TXN, .shard = shard, .key = KEY("{a}1"), .value = buf_view(&packed)};
    assert_int_equal(kv_single_op(&single, 0, &txn).error, 0);
    assert_string_equal(kept(single.replica.machine, shard),
                        "put {a}1=x 1, put {a}1=xy 2, delete {a}2 3, ");
    assert_int_equal(kv_single_op(&single, 0, &txn).error, ERR_VERSION_MISMATCH);
    assert_int_equal(change_log_newest(kv_machine_changes(single.replica.machine), shard), 3);
    buf_deinit(&packed);
    kv_single_close(&single);
}

static void test_kv_watch_tells_what_has_expired(void **state)
{
    (void)state;
    struct kv_single single = {0};
    open_group(&single);
    keep(&single, true);
    run_op(&single, OP_PUT_TTL, "v", 5);
    kv_log_entry(&single.log, 10);
    assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
    assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_REMOVE_ENDED}),
                     0);
    assert_string_equal(kept(single.replica.machine, 0), "put k=v 1 at 4 for 5, expired k= 2, ");
    kv_single_close(&single);
}

/* Replicas of 0.3 apply the same log, so the extra change needs the upgrade. */
static void test_kv_watch_reports_an_expiry_before_an_overwrite(void **state)
{
    (void)state;
    for (int is_v0_4 = 0; is_v0_4 <= 1; is_v0_4++) {
        struct kv_single single = {0};
        open_group(&single);
        keep(&single, true);
        run_op(&single, OP_PUT_TTL, "v", 5);
        kv_log_entry(&single.log, 10);
        assert_int_equal(kv_single_run(&single, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
        single.log.is_v0_4 = is_v0_4;
        run_op(&single, OP_PUT, "w", 0);
        assert_string_equal(kept(single.replica.machine, 0),
                            is_v0_4 ? "put k=v 1 at 4 for 5, expired k=v 2, put k=w 3, "
                                    : "put k=v 1 at 4 for 5, put k=w 2, ");
        kv_single_close(&single);
    }
}

/* To a restore, a foreign change of a locked key means that two transactions share an ID. */
static void test_kv_watch_attributes_an_expiry_to_the_transaction(void **state)
{
    (void)state;
    struct kv_single single = {0};
    open_group(&single);
    single.log.is_v0_4 = true;
    keep(&single, true);
    struct buf packed = {0};
    txn_put(
        &packed,
        &(struct txn_step){.kind = TXN_PUT_TTL, .key = KEY("k"), .value = KEY("v"), .ttl_ms = 5},
        1);
    uint32_t shard = shard_of_key(KEY("k"), SHARDS);
    const struct op txn = {
        .kind = OP_TXN, .shard = shard, .key = KEY("k"), .value = buf_view(&packed)};
    assert_int_equal(kv_single_op(&single, 0, &txn).error, 0);
    kv_log_entry(&single.log, 10);
    assert_int_equal(kv_single_op(&single, 0, &txn).error, 0);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    change_log_export(kv_machine_changes(single.replica.machine), shard, 1, piece);
    assert_int_equal(piece->count, 2);
    assert_int_equal(piece->changes[0].kind, KEY_EXPIRED);
    assert_int_equal(piece->changes[0].txn, piece->changes[1].txn);
    change_piece_release(piece);
    free(piece);
    buf_deinit(&packed);
    kv_single_close(&single);
}

/* A repeated command is executed once, and told once; one that was executed and is applied again after a crash, too. */
static void test_kv_watch_is_kept_by_a_replica_that_starts_anew(void **state)
{
    (void)state;
    struct kv_single single = {0};
    open_group(&single);
    keep(&single, true);
    const struct op put = {.kind = OP_PUT, .sequence = 1, .key = KEY("k"), .value = KEY("once")};
    assert_int_equal(kv_single_op(&single, 7, &put).error, 0);
    assert_int_equal(kv_single_op(&single, 7, &put).error, 0);
    assert_string_equal(kept(single.replica.machine, 0), "put k=once 1, ");
    kv_replica_crash(&single.replica, 0);
    kv_replica_apply(&single.replica, &single.log, single.log.last_index, NULL);
    run_op(&single, OP_APPEND, "+", 0);
    assert_string_equal(kept(single.replica.machine, 0), "put k=once 1, put k=once+ 2, ");
    kv_single_close(&single);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_kv_watch_keeps_each_change_with_the_whole_value),
        cmocka_unit_test(test_kv_watch_keeps_the_changes_of_a_transaction),
        cmocka_unit_test(test_kv_watch_tells_what_has_expired),
        cmocka_unit_test(test_kv_watch_reports_an_expiry_before_an_overwrite),
        cmocka_unit_test(test_kv_watch_attributes_an_expiry_to_the_transaction),
        cmocka_unit_test(test_kv_watch_is_kept_by_a_replica_that_starts_anew),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
