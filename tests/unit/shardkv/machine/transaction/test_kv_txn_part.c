/* One shard's part in a transaction over several shards, as the log has it applied (shardkv/machine/transaction/kv_txn_part.c). */
#include "support/kv_fixture.h"
#include "shardkv/machine/read/kv_group_scan.h"

#include "proto/shard_hash.h"
#include "proto/transaction.h"
#include "shardkv/machine/watch/change_log.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 2, CLIENT = 7 };

struct fixture {
    struct kv_single single;
    uint64_t sequence;
    uint64_t user;   /* of the following commands */
    char here[2][8]; /* keys of shard 0 */
    char there[8];   /* of shard 1 */
};

static void key_of(uint32_t shard, uint32_t skip, char out[8])
{
    for (uint32_t i = 0; i < 1000; i++) {
        (void)snprintf(out, 8, "k%u", i);
        if (shard_of_key(KEY(out), SHARDS) == shard && skip-- == 0) {
            return;
        }
    }
    fail_msg("no key lies in shard %u", shard);
}

static int set_up(void **state)
{
    static struct fixture fixture;
    fixture = (struct fixture){0};
    kv_single_open(&fixture.single, 1);
    assert_int_equal(kv_single_config(&fixture.single, 1, SHARDS, (const uint64_t[]){1, 1},
                                      (const uint64_t[]){0, 0}),
                     0);
    key_of(0, 0, fixture.here[0]);
    key_of(0, 1, fixture.here[1]);
    key_of(1, 0, fixture.there);
    *state = &fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    kv_single_close(&fixture->single);
    return 0;
}

static struct txn_id id_of(uint64_t number)
{
    return (struct txn_id){{number, ~number}};
}

/* In shard 0; `step` NULL: the verb has none. */
static struct op_result part_as(struct fixture *fixture, uint64_t sequence, enum txn_verb verb,
                                uint64_t id, uint64_t epoch, const struct txn_step *step)
{
    struct buf steps = {0};
    struct buf keys = {0};
    struct buf packed = {0};
    if (step != NULL) {
        txn_put(&steps, step, 1);
    }
    txn_part_add_key(&keys, KEY(fixture->here[0]));
    txn_part_add_key(&keys, KEY(fixture->there));
    txn_part_put(&packed, &(struct txn_part){.verb = verb,
                                             .id = id_of(id),
                                             .user = fixture->user,
                                             .owner_ms = TXN_OWNER_MS,
                                             .home = KEY(fixture->there),
                                             .epoch = epoch,
                                             .keys = buf_view(&keys),
                                             .key_count = 2,
                                             .steps = buf_view(&steps)});
    uint64_t options = fixture->user != 0 ? OP_OPTION_LARGE_TXN : 0;
    struct op_result result = kv_single_op(&fixture->single, sequence == 0 ? 0 : CLIENT,
                                           &(struct op){.kind = OP_TXN_PART,
                                                        .options = options,
                                                        .sequence = sequence,
                                                        .key = KEY(fixture->here[0]),
                                                        .value = buf_view(&packed)});
    buf_deinit(&steps);
    buf_deinit(&keys);
    buf_deinit(&packed);
    return result;
}

static struct op_result part(struct fixture *fixture, enum txn_verb verb, uint64_t id,
                             uint64_t epoch, const struct txn_step *step)
{
    fixture->sequence++;
    return part_as(fixture, fixture->sequence, verb, id, epoch, step);
}

static void expect(struct fixture *fixture, const char *key, int error, const char *value)
{
    struct buf got = {0};
    struct op_result result = kv_single_get(&fixture->single, 0, key, &got);
    assert_int_equal(result.error, error);
    if (value != NULL) {
        assert_string_equal(got.data, value);
    }
    buf_deinit(&got);
}

static struct txn_step put_of(const char *key, const char *value)
{
    return (struct txn_step){.kind = TXN_PUT, .key = KEY(key), .value = KEY(value)};
}

static void test_prepared_key_is_locked_until_it_is_finished(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    (void)kv_single_put(&fixture->single, 0, fixture->here[0], "old");
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    expect(fixture, fixture->here[0], ERR_BUSY, NULL);
    expect(fixture, fixture->here[1], ERR_NOT_FOUND, NULL); /* nobody else waits */
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, ERR_BUSY);
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[1], "x").error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 2, 0, &step).error, ERR_BUSY);
    struct op_result done = part(fixture, TXN_FINISH, 1, 0, NULL);
    assert_int_equal(done.error, 0);
    assert_true(done.version > 0);
    expect(fixture, fixture->here[0], 0, "new");
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).version, 0); /* once more: nothing */
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, 0);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], 0, "x");
}

static void test_only_its_user_ends_a_prepared_part(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    fixture->user = 1;
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    fixture->user = 2;
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, ERR_DENIED);
    assert_int_equal(part(fixture, TXN_CANCEL, 1, 0, NULL).error, ERR_DENIED);
    expect(fixture, fixture->here[0], ERR_BUSY, NULL);
    fixture->user = 1;
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], 0, "new");
    assert_int_equal(part(fixture, TXN_PREPARE, 2, 0, &step).error, 0);
    fixture->user = 0; /* an administrator */
    assert_int_equal(part(fixture, TXN_CANCEL, 2, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], 0, "new");
}

static void test_decision_counts_only_for_its_user(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    fixture->user = 2;
    assert_int_equal(part(fixture, TXN_DECIDE, 1, 0, &step).error, 0);
    fixture->user = 1;
    assert_int_equal(part(fixture, TXN_DECIDE, 1, 0, &step).error, ERR_NOT_FOUND);
    assert_int_equal(part(fixture, TXN_FORGET, 1, 0, NULL).error, ERR_DENIED);
    assert_int_equal(part(fixture, TXN_ASK, 1, 0, NULL).version, TXN_ABORTED);
    fixture->user = 2;
    assert_int_equal(part(fixture, TXN_ASK, 1, 0, NULL).version, TXN_COMMITTED);
}

/* As when authorization is enabled, or the upgrade is finalized, during a transaction. */
static void test_part_without_a_user_continues_with_one(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    fixture->user = 1;
    assert_int_equal(part_as(fixture, fixture->sequence, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], 0, "new");
}

static void test_canceled_part_leaves_nothing(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    uint64_t before = kv_replica_hash(&fixture->single.replica);
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_not_equal(kv_replica_hash(&fixture->single.replica), before);
    assert_int_equal(part(fixture, TXN_CANCEL, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], ERR_NOT_FOUND, NULL);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], ERR_NOT_FOUND, NULL);
}

static void test_condition_lets_others_read_and_not_write(void **state)
{
    struct fixture *fixture = *state;
    uint64_t version = kv_single_put(&fixture->single, 0, fixture->here[0], "old").version;
    struct txn_step step = {
        .kind = TXN_IF_VERSION, .key = KEY(fixture->here[0]), .version = version};
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 2, 0, &step).error,
                     0); /* both may have judged it */
    expect(fixture, fixture->here[0], 0, "old");
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, ERR_BUSY);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, ERR_BUSY);
    assert_int_equal(part(fixture, TXN_CANCEL, 2, 0, NULL).error, 0);
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, 0);
    struct op_result refused = part(fixture, TXN_PREPARE, 3, 0, &step);
    assert_int_equal(refused.error, ERR_VERSION_MISMATCH);
    assert_int_equal(refused.version, 0); /* the step's number */
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "y").error, 0);
}

/* What was said to be undecided never is decided, however late DECIDE comes. */
static void test_asked_home_does_not_decide_any_more(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    assert_int_equal(part(fixture, TXN_ASK, 1, 0, NULL).version, 0);
    struct op_result late = part(fixture, TXN_DECIDE, 1, 0, &step);
    assert_int_equal(late.error, ERR_NOT_FOUND);
    assert_int_equal(late.version, 1); /* the epoch of the next attempt */
    expect(fixture, fixture->here[0], ERR_NOT_FOUND, NULL);
    assert_int_equal(part(fixture, TXN_DECIDE, 2, late.version, &step).error, 0);
    expect(fixture, fixture->here[0], 0, "new");
    assert_int_equal(part(fixture, TXN_ASK, 2, 0, NULL).version, 1);
    assert_int_equal(part(fixture, TXN_FORGET, 2, 0, NULL).version, 1);
    assert_int_equal(part(fixture, TXN_ASK, 2, 0, NULL).version, 0);
}

/* A retry gets the first answer; without a session there would be none to be found. */
static void test_once_only(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = {.kind = TXN_APPEND, .key = KEY(fixture->here[0]), .value = KEY("a")};
    assert_int_equal(part_as(fixture, 0, TXN_DECIDE, 1, 0, &step).error, ERR_INVALID);
    assert_int_equal(part_as(fixture, 0, TXN_PREPARE, 1, 0, &step).error, ERR_INVALID);
    struct op_result first = part_as(fixture, 5, TXN_DECIDE, 1, 0, &step);
    assert_int_equal(first.error, 0);
    assert_int_equal(part_as(fixture, 0, TXN_FORGET, 1, 0, NULL).error, 0);
    struct op_result again = part_as(fixture, 5, TXN_DECIDE, 1, 0, &step);
    assert_int_equal(again.error, 0);
    assert_int_equal(again.version, first.version);
    expect(fixture, fixture->here[0], 0, "a");
}

/* BUSY is no result: the same command runs when the lock is gone. */
static void test_waiting_command_runs_later(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    struct op put = {
        .kind = OP_PUT, .sequence = 50, .key = KEY(fixture->here[0]), .value = KEY("late")};
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(kv_single_op(&fixture->single, CLIENT, &put).error, ERR_BUSY);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    assert_int_equal(kv_single_op(&fixture->single, CLIENT, &put).error, 0);
    expect(fixture, fixture->here[0], 0, "late");
}

static void test_locks_survive_a_crash(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    struct txn_step other = put_of(fixture->here[1], "decided");
    assert_int_equal(part(fixture, TXN_DECIDE, 2, 0, &other).error, 0);
    uint64_t before = kv_replica_hash(&fixture->single.replica);
    kv_replica_crash(&fixture->single.replica, 0);
    kv_replica_apply(&fixture->single.replica, &fixture->single.log, fixture->single.log.last_index,
                     NULL);
    assert_int_equal(kv_replica_hash(&fixture->single.replica), before);
    expect(fixture, fixture->here[0], ERR_BUSY, NULL);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], 0, "new");
}

/* Judged while the key was there: the append goes with it, and does not begin a new one. */
static void test_key_that_expires_while_it_is_locked(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct op put = {
        .kind = OP_PUT_TTL, .ttl_ms = 1000, .key = KEY(fixture->here[0]), .value = KEY("old")};
    struct txn_step step = {.kind = TXN_APPEND, .key = KEY(fixture->here[0]), .value = KEY("more")};
    assert_int_equal(kv_single_op(single, 0, &put).error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    single->log.time_ms += 5000;
    struct kv_command remove = {.kind = KV_COMMAND_REMOVE_ENDED, .shard = 0};
    assert_int_equal(kv_single_run(single, &remove), ERR_BUSY);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(fixture, fixture->here[0], ERR_NOT_FOUND, NULL);
    assert_int_equal(kv_single_run(single, &remove), 0);
    struct kv_table *table = kv_machine_table(single->replica.machine);
    assert_int_equal(table->shards[0].first_end_ms, 0); /* nothing is left of it */
    kv_table_unref(table);
}

/* Who was told that it is there may still change other keys for that reason. So nobody is told before that it is gone:
 * he could change what the first one has still to look at, and no order of the two would explain what both did. */
static void test_key_that_expired_since_it_was_judged_is_not_judged_gone(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct op put = {
        .kind = OP_PUT_TTL, .ttl_ms = 1000, .key = KEY(fixture->here[0]), .value = KEY("x")};
    struct txn_step there = {.kind = TXN_IF_PRESENT, .key = KEY(fixture->here[0])};
    struct txn_step gone = {.kind = TXN_IF_VERSION, .key = KEY(fixture->here[0])};
    assert_int_equal(kv_single_op(single, 0, &put).error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &there).error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 2, 0, &gone).error, ERR_VERSION_MISMATCH);
    single->log.time_ms += 5000;
    struct op_result waits = part(fixture, TXN_PREPARE, 3, 0, &gone);
    assert_int_equal(waits.error, ERR_BUSY);
    assert_int_equal(waits.version, RESULT_LOCKED);
    expect(fixture, fixture->here[0], ERR_BUSY, NULL); /* as a get */
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 3, 0, &gone).error, 0);
}

/* Its watchers are told that it is about to end, and not that it stays, nor for how long before that it was gone. */
static void test_key_that_expired_while_it_was_locked_is_told_with_no_time_left(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct op put = {
        .kind = OP_PUT_TTL, .ttl_ms = 1000, .key = KEY(fixture->here[0]), .value = KEY("old")};
    struct txn_step step = {.kind = TXN_APPEND, .key = KEY(fixture->here[0]), .value = KEY("+")};
    const uint64_t later_ms[] = {5000, 1000 - 2 /* entries, a millisecond each */};
    assert_int_equal(
        kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1}), 0);
    for (uint32_t i = 0; i < 2; i++) {
        uint64_t number = kv_single_op(single, 0, &put).version;
        assert_int_equal(part(fixture, TXN_PREPARE, i + 1, 0, &step).error, 0);
        single->log.time_ms += later_ms[i];
        assert_int_equal(part(fixture, TXN_FINISH, i + 1, 0, NULL).error, 0);
        struct change_piece *piece = mem_calloc(1, sizeof(*piece));
        assert_true(change_log_read_shard(kv_machine_changes(single->replica.machine), 0, number,
                                          UINT64_MAX, piece));
        assert_int_equal(piece->count, 1);
        assert_true(bytes_equal(piece->changes[0].value, KEY("old+")));
        assert_int_equal(piece->changes[0].ttl_ms, 1);
        change_piece_release(piece);
        free(piece);
    }
}

/* One shard plays both coordinator and participant here: the ID does not depend on the shard. */
static void test_changes_identify_their_transaction(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct txn_step steps[] = {put_of(fixture->here[0], "a"), put_of(fixture->here[1], "b")};
    struct buf packed = {0};
    txn_put(&packed, steps, 2);
    struct op local = {.kind = OP_TXN, .key = KEY(fixture->here[0]), .value = buf_view(&packed)};
    assert_int_equal(
        kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1}), 0);
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &steps[0]).error, 0);
    assert_int_equal(part(fixture, TXN_DECIDE, 1, 0, &steps[1]).error, 0);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    assert_int_equal(part(fixture, TXN_DECIDE, 2, 0, &steps[1]).error, 0);
    assert_int_equal(kv_single_op(single, 0, &local).error, 0);
    assert_int_equal(kv_single_op(single, 0, &local).error, 0);
    assert_int_equal(kv_single_put(single, 0, fixture->here[0], "c").error, 0);

    const int transaction_of[] = {1, 1, 2, 3, 3, 4, 4, 0};
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    assert_true(change_log_read_shard(kv_machine_changes(single->replica.machine), 0, 0, UINT64_MAX,
                                      piece));
    assert_int_equal(piece->count, 8);
    for (uint32_t i = 0; i < piece->count; i++) {
        uint64_t txn = piece->changes[i].txn;
        assert_in_range(txn, CHANGE_TXN_NONE, CHANGE_TXN_MAX);
        assert_int_equal(txn == CHANGE_TXN_NONE, transaction_of[i] == 0);
        for (uint32_t j = 0; j < i; j++) {
            assert_int_equal(txn == piece->changes[j].txn, transaction_of[i] == transaction_of[j]);
        }
    }
    change_piece_release(piece);
    free(piece);
    buf_deinit(&packed);
}

static void test_changes_of_two_users_never_share_a_transaction(void **state)
{
    struct fixture *fixture = *state;
    struct kv_single *single = &fixture->single;
    struct txn_step steps[] = {put_of(fixture->here[0], "a"), put_of(fixture->here[1], "b")};
    assert_int_equal(
        kv_single_run(single, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1}), 0);
    for (fixture->user = 0; fixture->user < 3; fixture->user++) {
        uint64_t user = fixture->user;
        assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &steps[0]).error, 0);
        assert_int_equal(part(fixture, TXN_DECIDE, 1, 0, &steps[1]).error, 0);
        fixture->user = 0; /* an administrator completes it */
        assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
        assert_int_equal(part(fixture, TXN_FORGET, 1, 0, NULL).error, 0);
        fixture->user = user;
    }
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    assert_true(change_log_read_shard(kv_machine_changes(single->replica.machine), 0, 0, UINT64_MAX,
                                      piece));
    assert_int_equal(piece->count, 6);
    assert_int_equal(piece->changes[0].txn, 0x1e3779b97f4a7c13); /* as in 0.3.0, for a rolling upgrade */
    for (uint32_t i = 0; i < piece->count; i++) {
        uint64_t kind = i < 2 ? CHANGE_TXN_WITHOUT_USER : CHANGE_TXN_WITH_USER;
        assert_in_range(piece->changes[i].txn, kind, 2 * kind - 1);
        for (uint32_t j = 0; j < i; j++) {
            assert_int_equal(piece->changes[i].txn == piece->changes[j].txn, i / 2 == j / 2);
        }
    }
    change_piece_release(piece);
    free(piece);
}

static void test_due_when_the_owners_time_is_over(void **state)
{
    struct fixture *fixture = *state;
    struct kv_machine *machine = fixture->single.replica.machine;
    struct txn_step step = put_of(fixture->here[0], "new");
    static struct kv_due_txns due;
    assert_false(kv_machine_txns_due(machine, UINT64_MAX, &due));
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    uint64_t time_ms = fixture->single.log.time_ms;
    assert_true(kv_machine_txns_due(machine, time_ms + TXN_OWNER_MS - 1, &due));
    assert_int_equal(due.count, 0);
    assert_true(kv_machine_txns_due(machine, time_ms + TXN_OWNER_MS, &due));
    assert_int_equal(due.count, 1);
    assert_false(due.txns[0].decided);
    struct bytes keys = buf_view(&due.txns[0].keys);
    struct bytes key;
    assert_true(txn_part_key(&keys, &key) && bytes_equal(key, KEY(fixture->here[0])));
    assert_true(txn_part_key(&keys, &key) && bytes_equal(key, KEY(fixture->there)));
    assert_false(txn_part_key(&keys, &key));
    kv_due_txns_clear(&due);
    assert_int_equal(part(fixture, TXN_CANCEL, 1, 0, NULL).error, 0);
    assert_false(kv_machine_txns_due(machine, UINT64_MAX, &due));
}

struct scanned {
    uint32_t count;
};

static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    (void)key;
    (void)version;
    (void)value;
    (void)end_ms;
    ((struct scanned *)context)->count++;
    return true;
}

static void test_scan_stops_before_a_locked_key(void **state)
{
    struct fixture *fixture = *state;
    struct kv_machine *machine = fixture->single.replica.machine;
    bool ordered = strcmp(fixture->here[0], fixture->here[1]) < 0;
    const char *low = fixture->here[ordered ? 0 : 1];
    const char *high = fixture->here[ordered ? 1 : 0];
    struct txn_step step = put_of(high, "new"); /* of a key that is not there yet */
    struct scanned scanned = {0};
    struct kv_range range = {0};
    bool end = true;
    uint64_t until_ms = 0;
    (void)kv_single_put(&fixture->single, 0, low, "old");
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(kv_machine_scan(machine, 0, &range, take_row, &scanned, &end, &until_ms), 0);
    assert_int_equal(scanned.count, 1);
    assert_false(end);
    range.after_key = KEY(low);
    assert_int_equal(kv_machine_scan(machine, 0, &range, take_row, &scanned, &end, &until_ms),
                     ERR_BUSY);
    range = (struct kv_range){.backward = true};
    assert_int_equal(kv_machine_scan(machine, 0, &range, take_row, &scanned, &end, &until_ms),
                     ERR_BUSY);
    assert_int_equal(part(fixture, TXN_FINISH, 1, 0, NULL).error, 0);
    scanned.count = 0;
    assert_int_equal(kv_machine_scan(machine, 0, &range, take_row, &scanned, &end, &until_ms), 0);
    assert_int_equal(scanned.count, 2);
    assert_true(end);
}

/* The number of rows, or the error. */
static int scan_both_shards(struct fixture *fixture, struct kv_scan_hints *hints)
{
    const struct msg_scan_request request = {.shards = KEY("\3"), .rows_max = 1, .bytes_max = 100};
    struct scanned scanned = {0};
    struct kv_group_page page;
    struct kv_group_scan *scan =
        kv_group_scan_create(fixture->single.replica.machine, hints, &request);
    assert_true(kv_group_scan_step(scan));
    int error = kv_group_scan_finish(scan, take_row, &scanned, &page);
    kv_group_scan_destroy(scan);
    return error != 0 ? error : (int)scanned.count;
}

static void test_group_scan_waits_only_for_a_lock_within_its_page(void **state)
{
    struct fixture *fixture = *state;
    struct kv_scan_hints *hints = kv_scan_hints_create();
    struct txn_step step = put_of(fixture->here[0], "new");
    assert_int_equal(scan_both_shards(fixture, hints), 0); /* remembered as empty */
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(scan_both_shards(fixture, hints), ERR_BUSY);
    (void)kv_single_put(&fixture->single, 1, "!1", "");
    (void)kv_single_put(&fixture->single, 1, "!2", "");
    assert_int_equal(scan_both_shards(fixture, hints), 1);
    kv_scan_hints_destroy(hints);
}

/* ---- a shard that moves: locks, decisions and epoch go with it ------------------------------- */

static void test_moves_with_its_shard(void **state)
{
    struct fixture *from = *state;
    struct fixture to = *from;
    kv_single_open(&to.single, 2);
    to.sequence = 1000;
    const uint64_t before[] = {1, 1};
    const uint64_t after[] = {2, 1};
    const uint64_t sources[] = {1, 1};
    const uint64_t none[] = {0, 0};
    struct txn_step step = put_of(from->here[0], "new");
    struct txn_step other = put_of(from->here[1], "decided");
    assert_int_equal(part(from, TXN_ASK, 9, 0, NULL).error, 0);
    assert_int_equal(part(from, TXN_PREPARE, 1, 0, &step).error, 0);
    assert_int_equal(part(from, TXN_DECIDE, 2, 1, &other).error, 0);
    assert_int_equal(kv_single_config(&to.single, 1, SHARDS, before, none), 0);
    assert_int_equal(kv_single_config(&from->single, 2, SHARDS, after, sources), 0);
    assert_int_equal(kv_single_config(&to.single, 2, SHARDS, after, sources), 0);
    assert_int_equal(part(from, TXN_FINISH, 1, 0, NULL).error, ERR_WRONG_GROUP);
    assert_int_equal(kv_copy_shard(&from->single, &to.single, 0, 2, 64), 0);
    expect(&to, to.here[0], ERR_BUSY, NULL);
    expect(&to, to.here[1], 0, "decided");
    assert_int_equal(part(&to, TXN_ASK, 2, 0, NULL).version, 1);
    assert_int_equal(part(&to, TXN_FINISH, 1, 0, NULL).error, 0);
    expect(&to, to.here[0], 0, "new");
    assert_int_equal(part(&to, TXN_FORGET, 2, 0, NULL).version, 1); /* the epoch, too */
    /* The source gives up all of it. */
    struct kv_command drop = {.kind = KV_COMMAND_DROP, .shard = 0, .number = 2, .group = 2};
    struct kv_command clear = {.kind = KV_COMMAND_STEP, .shard = 0, .number = 2};
    static struct kv_due_txns due;
    assert_int_equal(kv_single_run(&from->single, &drop), 0);
    assert_int_equal(kv_single_run(&from->single, &clear), 0);
    assert_int_equal(kv_single_state(&from->single, 0), SHARD_ABSENT);
    assert_false(kv_machine_txns_due(from->single.replica.machine, UINT64_MAX, &due));
    kv_single_close(&to.single);
}

/* ---- the age of a prepared transaction, for point-in-time recovery ---- */

enum { LOCKED_MS = 5000, ENTRIES_MS = 50 /* each log entry takes a millisecond */ };

/* Finishes transaction 1, and returns locked_ms of its change. */
static uint32_t finish_locked_ms(struct fixture *fixture)
{
    struct kv_machine *machine = fixture->single.replica.machine;
    struct kv_command keep = {.kind = KV_COMMAND_KEEP, .number = 1};
    assert_int_equal(kv_single_run(&fixture->single, &keep), 0);
    assert_true(kv_machine_has_prepared(machine, 0));
    assert_false(kv_machine_has_prepared(machine, 1));
    uint64_t number = part(fixture, TXN_FINISH, 1, 0, NULL).version;
    assert_false(kv_machine_has_prepared(machine, 0));
    assert_int_equal(kv_single_put(&fixture->single, 0, fixture->here[0], "x").error, 0);
    struct change_piece *piece = mem_calloc(1, sizeof(*piece));
    assert_true(
        change_log_read_shard(kv_machine_changes(machine), 0, number - 1, UINT64_MAX, piece));
    assert_int_equal(piece->count, 2);
    assert_int_equal(piece->changes[1].locked_ms, 0);
    uint32_t locked_ms = piece->changes[0].locked_ms;
    change_piece_release(piece);
    free(piece);
    return locked_ms;
}

static void test_finished_change_has_the_time_since_the_prepare(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    fixture->single.log.time_ms += LOCKED_MS;
    assert_in_range(finish_locked_ms(fixture), LOCKED_MS, LOCKED_MS + ENTRIES_MS);
}

/* 0 would tell a restore that the change is the transaction's decision. */
static void test_change_finished_in_the_millisecond_of_its_prepare_was_locked(void **state)
{
    struct fixture *fixture = *state;
    struct txn_step step = put_of(fixture->here[0], "new");
    fixture->single.log.time_ms += ENTRIES_MS;
    assert_int_equal(part(fixture, TXN_PREPARE, 1, 0, &step).error, 0);
    fixture->single.log.time_ms -= ENTRIES_MS; /* the machine's time stalls */
    assert_int_equal(finish_locked_ms(fixture), 1);
}

/* The transaction is prepared for LOCKED_MS at each group. The destination's log time is an hour later. */
static uint32_t locked_ms_after_migration(struct fixture *from, bool with_clock)
{
    struct fixture to = *from;
    kv_single_open(&to.single, 2);
    to.sequence = 1000;
    to.single.log.time_ms += 3600 * 1000;
    const uint64_t before[] = {1, 1};
    const uint64_t after[] = {2, 1};
    struct txn_step step = put_of(from->here[0], "new");
    assert_int_equal(part(from, TXN_PREPARE, 1, 0, &step).error, 0);
    from->single.log.time_ms += LOCKED_MS;
    assert_int_equal(kv_single_config(&to.single, 1, SHARDS, before, (const uint64_t[]){0, 0}), 0);
    assert_int_equal(kv_single_config(&from->single, 2, SHARDS, after, before), 0);
    assert_int_equal(kv_single_config(&to.single, 2, SHARDS, after, before), 0);
    int error = with_clock ? kv_copy_shard_with_clock(&from->single, &to.single, 0, 2, 64)
                           : kv_copy_shard(&from->single, &to.single, 0, 2, 64);
    assert_int_equal(error, 0);
    to.single.log.time_ms += LOCKED_MS;
    uint32_t locked_ms = finish_locked_ms(&to);
    kv_single_close(&to.single);
    return locked_ms;
}

static void test_time_since_the_prepare_is_unknown_after_a_migration(void **state)
{
    assert_int_equal(locked_ms_after_migration(*state, true), CHANGE_LOCKED_UNKNOWN);
}

static void test_time_since_the_prepare_is_unknown_without_the_shard_clock(void **state)
{
    assert_int_equal(locked_ms_after_migration(*state, false), CHANGE_LOCKED_UNKNOWN);
}

/* ---- bounds ---- */

static void test_too_many_locked_steps_wait(void **state)
{
    struct fixture *fixture = *state;
    static struct txn_step steps[TXN_STEPS_MAX];
    struct op_result result = {0};
    uint32_t taken = 0;
    for (uint32_t i = 0; i < TXN_STEPS_MAX; i++) {
        steps[i] = (struct txn_step){.kind = TXN_IF_VERSION, .key = KEY(fixture->here[0])};
    }
    while (taken < 100 && result.error == 0) {
        struct buf packed = {0};
        struct buf all = {0};
        txn_put(&all, steps, TXN_STEPS_MAX);
        txn_part_put(&packed, &(struct txn_part){.verb = TXN_PREPARE,
                                                 .id = id_of(taken),
                                                 .home = KEY(fixture->there),
                                                 .steps = buf_view(&all)});
        fixture->sequence++;
        result = kv_single_op(&fixture->single, CLIENT,
                              &(struct op){.kind = OP_TXN_PART,
                                           .sequence = fixture->sequence,
                                           .key = KEY(fixture->here[0]),
                                           .value = buf_view(&packed)});
        taken += result.error == 0;
        buf_deinit(&packed);
        buf_deinit(&all);
    }
    assert_int_equal(result.error, ERR_BUSY);
    assert_int_equal(taken, 4);
}

static void test_damaged_parts_are_refused(void **state)
{
    (void)state;
    struct buf packed = {0};
    struct buf keys = {0};
    struct txn_part read;
    txn_part_add_key(&keys, KEY("a"));
    txn_part_put(&packed, &(struct txn_part){.verb = TXN_DECIDE,
                                             .id = id_of(3),
                                             .epoch = 300,
                                             .keys = buf_view(&keys),
                                             .key_count = 1,
                                             .steps = KEY("steps")});
    assert_int_equal(txn_part_read(buf_view(&packed), &read), 0);
    assert_true(txn_id_equal(read.id, id_of(3)));
    assert_int_equal(read.epoch, 300);
    assert_true(bytes_equal(read.steps, KEY("steps")));
    for (size_t size = 0; size < 1 + 16 + 2 + 1 + 2; size++) {
        assert_int_equal(txn_part_read(bytes_of(packed.data, size), &read), ERR_INVALID);
    }
    packed.data[0] = TXN_RENEW + 1;
    assert_int_equal(txn_part_read(buf_view(&packed), &read), ERR_INVALID);
    packed.data[0] = TXN_FORGET; /* which has nothing behind the id */
    assert_int_equal(txn_part_read(buf_view(&packed), &read), ERR_INVALID);
    buf_deinit(&packed);
    buf_deinit(&keys);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_prepared_key_is_locked_until_it_is_finished),
        TEST(test_only_its_user_ends_a_prepared_part),
        TEST(test_decision_counts_only_for_its_user),
        TEST(test_part_without_a_user_continues_with_one),
        TEST(test_canceled_part_leaves_nothing),
        TEST(test_condition_lets_others_read_and_not_write),
        TEST(test_asked_home_does_not_decide_any_more),
        TEST(test_once_only),
        TEST(test_waiting_command_runs_later),
        TEST(test_locks_survive_a_crash),
        TEST(test_key_that_expires_while_it_is_locked),
        TEST(test_key_that_expired_since_it_was_judged_is_not_judged_gone),
        TEST(test_key_that_expired_while_it_was_locked_is_told_with_no_time_left),
        TEST(test_changes_identify_their_transaction),
        TEST(test_changes_of_two_users_never_share_a_transaction),
        TEST(test_due_when_the_owners_time_is_over),
        TEST(test_scan_stops_before_a_locked_key),
        TEST(test_group_scan_waits_only_for_a_lock_within_its_page),
        TEST(test_moves_with_its_shard),
        TEST(test_finished_change_has_the_time_since_the_prepare),
        TEST(test_change_finished_in_the_millisecond_of_its_prepare_was_locked),
        TEST(test_time_since_the_prepare_is_unknown_after_a_migration),
        TEST(test_time_since_the_prepare_is_unknown_without_the_shard_clock),
        TEST(test_too_many_locked_steps_wait),
        TEST(test_damaged_parts_are_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
