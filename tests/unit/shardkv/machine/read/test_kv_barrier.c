/* Snapshot barriers and pins on one state machine (shardkv/machine/read/kv_barrier.h). */
#include "support/kv_fixture.h"

#include "proto/fill_rows.h"
#include "proto/shard_hash.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/read/kv_barrier.h"
#include "shardkv/machine/read/kv_view.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 2, CLIENT = 7, ID = 42, PAUSE_MS = 10 };

/* `read` and `other` are keys of shard 0, `remote` is one of shard 1. */
struct fixture {
    struct kv_single single;
    struct kv_machine *machine;
    uint64_t sequence;
    uint64_t user;
    char read[8];
    char other[8];
    char remote[8];
    struct msg_snapshot_request request;
    struct msg_snapshot_response response;
    struct buf values;
    struct buf packed;
};

static void find_key(uint32_t shard, char first, char out[8])
{
    uint32_t i = 0;
    do {
        (void)snprintf(out, 8, "%c%u", first, i++);
    } while (shard_of_key(KEY(out), SHARDS) != shard);
}

static int take_config(struct fixture *f, uint64_t number, uint64_t owner_of_0)
{
    uint64_t source = number == 1 ? 0 : 1;
    return kv_single_config(&f->single, number, SHARDS, (const uint64_t[]){owner_of_0, 1},
                            (const uint64_t[]){source, source});
}

static int set_up(void **state)
{
    struct fixture *f = mem_calloc(1, sizeof(*f));
    kv_single_open(&f->single, 1);
    assert_int_equal(take_config(f, 1, 1), 0);
    f->machine = f->single.replica.machine;
    find_key(0, 'r', f->read);
    find_key(0, 'o', f->other);
    find_key(1, 'x', f->remote);
    f->request.id = ID;
    msg_numbers_add(&f->request.shards, 0);
    *state = f;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *f = *state;
    kv_single_close(&f->single);
    msg_snapshot_request_deinit(&f->request);
    msg_snapshot_response_deinit(&f->response);
    buf_deinit(&f->values);
    buf_deinit(&f->packed);
    free(f);
    return 0;
}

static void want_key(struct fixture *f, const char *key)
{
    msg_views_add(&f->request.keys, KEY(key));
    msg_numbers_add(&f->request.known_versions, 0);
}

static void pass_time(struct fixture *f, uint64_t ms)
{
    f->single.log.time_ms += ms;
    assert_int_equal(kv_single_run(&f->single, &(struct kv_command){.kind = KV_COMMAND_TIME}), 0);
}

static struct kv_barrier_call call_of(const struct fixture *f)
{
    return (struct kv_barrier_call){.now_ms = f->single.log.time_ms, .user = f->user};
}

static int raise_barrier(struct fixture *f)
{
    uint32_t shard = 0;
    return kv_barrier_raise(f->machine, &f->request, call_of(f), &shard);
}

static void observe(struct fixture *f)
{
    assert_int_equal(raise_barrier(f), 0);
    pass_time(f, 0);
    msg_snapshot_response_deinit(&f->response);
    assert_int_equal(kv_barrier_observe(f->machine, ID, f->single.log.last_index, &f->response), 0);
    assert_false(f->response.conflict);
    f->request.observation = f->response.observation;
}

static bool is_valid(struct fixture *f)
{
    msg_snapshot_response_deinit(&f->response);
    buf_clear(&f->values);
    assert_int_equal(kv_barrier_validate(f->machine, &f->request, &f->response, &f->values), 0);
    return !f->response.conflict;
}

/* A part of transaction `id` in the shard of `step->key`; the other shard coordinates a PREPARE. */
static struct op part_op(struct fixture *f, enum txn_verb verb, uint64_t id, struct txn_step step)
{
    struct buf steps = {0};
    struct buf keys = {0};
    uint32_t shard = shard_of_key(step.key, SHARDS);
    struct bytes across = KEY(shard == 0 ? f->remote : f->other);
    if (verb == TXN_PREPARE || verb == TXN_DECIDE) {
        txn_put(&steps, &step, 1);
    }
    txn_part_add_key(&keys, step.key);
    txn_part_add_key(&keys, across);
    buf_clear(&f->packed);
    txn_part_put(&f->packed, &(struct txn_part){.verb = verb,
                                                .id = {{id, ~id}},
                                                .owner_ms = TXN_OWNER_MS,
                                                .home = across,
                                                .keys = buf_view(&keys),
                                                .key_count = 2,
                                                .steps = buf_view(&steps)});
    buf_deinit(&steps);
    buf_deinit(&keys);
    return (struct op){.kind = OP_TXN_PART,
                       .sequence = ++f->sequence,
                       .shard = shard,
                       .key = step.key,
                       .value = buf_view(&f->packed)};
}

static struct txn_step put_of(const char *key)
{
    return (struct txn_step){.kind = TXN_PUT, .key = KEY(key), .value = KEY("new")};
}

static void run_part(struct fixture *f, enum txn_verb verb, uint64_t id, struct txn_step step)
{
    struct op op = part_op(f, verb, id, step);
    assert_int_equal(kv_single_op(&f->single, CLIENT, &op).error, 0);
}

static void put_with_ttl(struct fixture *f, uint64_t ttl_ms)
{
    const struct op op = {
        .kind = OP_PUT_TTL, .key = KEY(f->read), .value = KEY("v"), .ttl_ms = ttl_ms};
    assert_int_equal(kv_single_op(&f->single, 0, &op).error, 0);
}

/* ---- keys ---- */

static struct fixture *racing;
static const struct store_ops *plain_ops;

/* store_ops.get */
static int get_then_write(void *store, const struct store_view *view, struct bytes key,
                          struct store_value *out)
{
    struct kv_machine *machine = racing->machine;
    machine->store.ops = plain_ops;
    int error = plain_ops->get(store, view, key, out);
    assert_int_equal(pthread_mutex_trylock(&machine->apply_mutex), 0);
    pthread_mutex_unlock(&machine->apply_mutex);
    put_with_ttl(racing, 1000);
    return error;
}

static void test_validation_reads_without_the_apply_lock_and_detects_a_write(void **state)
{
    racing = *state;
    want_key(racing, racing->read);
    observe(racing);
    plain_ops = racing->machine->store.ops;
    struct store_ops ops = *plain_ops;
    ops.get = get_then_write;
    racing->machine->store.ops = &ops;
    assert_false(is_valid(racing));
}

static void test_keys_unchanged_are_read(void **state)
{
    struct fixture *f = *state;
    uint64_t version = kv_single_put(&f->single, 0, f->read, "old").version;
    want_key(f, f->read);
    observe(f);
    (void)kv_single_put(&f->single, 0, f->other, "x");
    assert_true(is_valid(f));
    assert_int_equal(f->response.versions.items[0], version);
    assert_true(bytes_equal(f->response.values.items[0], KEY("old")));
    assert_false(is_valid(f)); /* the barrier is gone */

    f->request.known_versions.items[0] = version;
    observe(f);
    assert_true(is_valid(f));
    assert_int_equal(f->response.values.items[0].size, 0);
}

static void test_key_created_and_deleted_conflicts(void **state)
{
    struct fixture *f = *state;
    want_key(f, f->read);
    observe(f);
    (void)kv_single_put(&f->single, 0, f->read, "x");
    (void)kv_single_op(&f->single, 0, &(struct op){.kind = OP_DELETE, .key = KEY(f->read)});
    assert_false(is_valid(f));
}

static void test_key_prepared_before_is_listed_and_read_past(void **state)
{
    struct fixture *f = *state;
    (void)kv_single_put(&f->single, 0, f->read, "old");
    run_part(f, TXN_PREPARE, 5, put_of(f->read));
    run_part(f, TXN_PREPARE, 6, put_of(f->other));
    want_key(f, f->read);
    observe(f);
    assert_int_equal(f->response.prepared.count, SNAPSHOT_PREPARED_WIDTH);
    assert_memory_equal(f->response.prepared.items, ((const uint64_t[]){5, ~5ull, 1}), 24);
    run_part(f, TXN_FINISH, 6, put_of(f->other));
    assert_true(is_valid(f));
    assert_true(bytes_equal(f->response.values.items[0], KEY("old")));
}

static void test_key_prepared_after_conflicts(void **state)
{
    struct fixture *f = *state;
    want_key(f, f->read);
    observe(f);
    run_part(f, TXN_PREPARE, 5, put_of(f->read));
    assert_false(is_valid(f));
}

static void test_key_that_expires_meanwhile_conflicts_once(void **state)
{
    struct fixture *f = *state;
    put_with_ttl(f, 100);
    want_key(f, f->read);
    observe(f);
    pass_time(f, 200);
    assert_false(is_valid(f));
    observe(f);
    assert_true(is_valid(f));
    assert_int_equal(f->response.versions.items[0], 0);
}

static void test_expired_key_that_a_transaction_relies_on_conflicts(void **state)
{
    struct fixture *f = *state;
    const struct txn_step present = {.kind = TXN_IF_PRESENT, .key = KEY(f->read)};
    put_with_ttl(f, 100);
    run_part(f, TXN_PREPARE, 5, present);
    pass_time(f, 200);
    want_key(f, f->read);
    observe(f);
    assert_false(is_valid(f));
    run_part(f, TXN_CANCEL, 5, present);
    observe(f);
    assert_true(is_valid(f));
}

static void test_large_values_come_in_pages_under_one_barrier(void **state)
{
    struct fixture *f = *state;
    char *large = mem_calloc(1, VALUE_BYTES_MAX + 1);
    memset(large, 'v', VALUE_BYTES_MAX);
    (void)kv_single_put(&f->single, 0, f->read, large);
    (void)kv_single_put(&f->single, 0, f->other, large);
    free(large);
    want_key(f, f->read);
    want_key(f, f->other);
    observe(f);
    assert_true(is_valid(f));
    assert_int_equal(f->response.values.count, 1);
    assert_int_equal(f->response.values.items[0].size, VALUE_BYTES_MAX);
    assert_true(is_valid(f));
    (void)kv_single_put(&f->single, 0, f->read, "x");
    assert_false(is_valid(f));
}

/* ---- shards ---- */

static void test_shards_plain_writes_do_not_conflict(void **state)
{
    struct fixture *f = *state;
    msg_numbers_add(&f->request.coordinators, 1);
    run_part(f, TXN_PREPARE, 5, put_of(f->other));
    observe(f);
    run_part(f, TXN_CANCEL, 5, put_of(f->other));
    uint64_t version = kv_single_put(&f->single, 0, f->read, "x").version;
    assert_true(is_valid(f));
    assert_int_equal(f->response.versions.items[0], version);
}

static void test_linearizable_conflicts_with_writes_to_its_shards(void **state)
{
    struct fixture *f = *state;
    f->request.linearizable = true;
    observe(f);
    assert_true(f->response.linearizable);
    assert_int_equal(kv_single_put(&f->single, 0, f->read, "x").error, 0);
    assert_false(is_valid(f));
    observe(f);
    const struct op removal = {.kind = OP_DELETE, .key = KEY(f->read)};
    assert_int_equal(kv_single_op(&f->single, 0, &removal).error, 0);
    assert_false(is_valid(f));
    observe(f);
    const struct op elsewhere = {.kind = OP_PUT, .shard = 1, .key = KEY(f->remote)};
    assert_int_equal(kv_single_op(&f->single, 0, &elsewhere).error, 0);
    assert_true(is_valid(f));
}

static void test_linearizable_needs_the_whole_key_range(void **state)
{
    struct fixture *f = *state;
    f->request.linearizable = true;
    f->request.prefix = KEY("r");
    observe(f);
    assert_false(f->response.linearizable);
}

static void test_linearizable_ignores_the_removal_of_expired_rows(void **state)
{
    struct fixture *f = *state;
    f->request.linearizable = true;
    put_with_ttl(f, 5);
    pass_time(f, 10);
    assert_int_equal(
        kv_single_run(&f->single, &(struct kv_command){.kind = KV_COMMAND_NUMBER_DELETES}), 0);
    uint64_t version = kv_machine_shard_version(f->machine, 0);
    observe(f);
    const struct kv_command sweep = {.kind = KV_COMMAND_REMOVE_ENDED};
    assert_int_equal(kv_single_run(&f->single, &sweep), 0);
    assert_true(is_valid(f));
    assert_int_equal(f->response.versions.items[0], version + 1);
}

static void test_linearizable_conflicts_with_an_ingested_file(void **state)
{
    struct fixture *f = *state;
    struct buf command = {0};
    struct kv_command decoded;
    const char *why;
    fill_rows_put(&f->packed, (struct fill_row){KEY(f->read), KEY("v")});
    struct fill_rows rows = {.packed = buf_view(&f->packed)};
    const struct shard_map *map = shard_map_create(SHARDS);
    assert_int_equal(fill_rows_check(&rows, map, BYTES_EMPTY, &why), 0);
    shard_map_unref(map);
    f->request.linearizable = true;
    observe(f);
    assert_int_equal(kv_fill_make(f->machine, &rows, &command, &(uint64_t){0}), 0);
    assert_int_equal(kv_command_decode(buf_view(&command), &decoded), 0);
    assert_int_equal(kv_single_run(&f->single, &decoded), 0);
    assert_false(is_valid(f));
    buf_deinit(&command);
}

static void test_closed_barrier_has_the_state_at_its_closing(void **state)
{
    struct fixture *f = *state;
    const struct kv_command renew = {.kind = KV_COMMAND_RENEW, .generation = ID};
    f->request.linearizable = true;
    uint64_t version = kv_single_put(&f->single, 0, f->read, "before").version;
    observe(f);
    assert_int_equal(kv_single_run(&f->single, &renew), 0);
    assert_int_equal(kv_single_put(&f->single, 0, f->read, "after").error, 0);
    assert_true(is_valid(f));
    assert_int_equal(f->response.versions.items[0], version);
    observe(f);
    assert_int_equal(kv_single_put(&f->single, 0, f->read, "between").error, 0);
    assert_int_equal(kv_single_run(&f->single, &renew), 0);
    assert_false(is_valid(f));
}

/* Its coordinator may decide it before that group observes; the client would see no half of it. */
static void test_shards_prepare_conflicts(void **state)
{
    struct fixture *f = *state;
    observe(f);
    run_part(f, TXN_PREPARE, 5, put_of(f->read));
    assert_false(is_valid(f));
}

static void test_shards_decide_and_finish_conflict(void **state)
{
    struct fixture *f = *state;
    msg_numbers_add(&f->request.coordinators, 1);
    run_part(f, TXN_PREPARE, 5, put_of(f->read));
    observe(f);
    assert_int_equal(f->response.decided.count, 0);
    run_part(f, TXN_DECIDE, 5, put_of(f->remote));
    assert_false(is_valid(f));

    observe(f);
    assert_int_equal(f->response.prepared.count, SNAPSHOT_PREPARED_WIDTH);
    assert_int_equal(f->response.decided.count, SNAPSHOT_DECIDED_WIDTH);
    run_part(f, TXN_FINISH, 5, put_of(f->read));
    assert_false(is_valid(f));
}

static void test_shard_that_leaves_conflicts(void **state)
{
    struct fixture *f = *state;
    observe(f);
    assert_int_equal(take_config(f, 2, 2), 0);
    assert_false(is_valid(f));
    assert_int_equal(raise_barrier(f), ERR_WRONG_GROUP);
}

static void test_duplicate_observe_does_not_hide_a_conflict(void **state)
{
    struct fixture *f = *state;
    want_key(f, f->read);
    observe(f);
    uint64_t seen = f->request.observation;
    (void)kv_single_put(&f->single, 0, f->read, "x");
    observe(f);
    f->request.observation = seen;
    assert_false(is_valid(f));
}

static void test_abandoned_barrier_is_removed(void **state)
{
    struct fixture *f = *state;
    f->request.pause_ms = PAUSE_MS;
    observe(f);
    pass_time(f, KV_BARRIER_ABANDONED_MS + 1);
    assert_int_equal(kv_barriers_pause_until(f->machine), 0);
    assert_false(is_valid(f));
}

static void test_bad_scopes_are_refused(void **state)
{
    struct fixture *f = *state;
    want_key(f, f->remote);
    assert_int_equal(raise_barrier(f), ERR_INVALID);
    f->request.keys.items[0] = KEY(f->read);
    observe(f);
    f->request.keys.items[0] = KEY(f->other);
    assert_int_equal(kv_barrier_validate(f->machine, &f->request, &f->response, &f->values),
                     ERR_INVALID);
    msg_numbers_add(&f->request.shards, 0);
    assert_int_equal(raise_barrier(f), ERR_INVALID);
    f->request.shards.items[1] = SHARDS;
    assert_int_equal(raise_barrier(f), ERR_SHARD_RANGE);
    f->request.shards.count = 1;
    for (f->request.id = 1; f->request.id <= KV_BARRIERS_MAX; f->request.id++) {
        assert_int_equal(raise_barrier(f), 0);
    }
    assert_int_equal(raise_barrier(f), ERR_BUSY);
}

/* Returns how many barriers of the request's scope `user` gets before BUSY. */
static uint32_t raise_all_as(struct fixture *f, uint64_t user)
{
    uint32_t count = 0;
    int error = 0;
    f->user = user;
    for (; error == 0 && count <= KV_BARRIERS_MAX; count += error == 0) {
        f->request.id++;
        error = f->request.key_count > 0
                    ? kv_barrier_add_keys(f->machine, &f->request, call_of(f), &(bool){false})
                    : raise_barrier(f);
    }
    assert_int_equal(error, ERR_BUSY);
    return count;
}

static void expect_limit_for_two_users(struct fixture *f, uint32_t count)
{
    assert_int_equal(raise_all_as(f, 1), count);
    assert_int_equal(raise_all_as(f, 2), count);
    assert_int_equal(raise_all_as(f, 3), 0);
    pass_time(f, KV_BARRIER_ABANDONED_MS + 1);
}

static void test_barriers_of_one_user_do_not_keep_out_another(void **state)
{
    struct fixture *f = *state;
    expect_limit_for_two_users(f, KV_BARRIERS_MAX);

    static char key[KEY_BYTES_MAX] = "{d}"; /* in shard 0 */
    for (uint32_t i = 0; i < 1024; i++) {
        msg_views_add(&f->request.keys, bytes_of(key, sizeof(key)));
    }
    expect_limit_for_two_users(f, KV_BARRIERS_BYTES_MAX / (1024 * KEY_BYTES_MAX) - 1);

    f->request.keys.count = 1;
    f->request.key_count = SNAPSHOT_KEYS_MAX;
    expect_limit_for_two_users(f, 1);
}

/* A snapshot's position is a log index. If a write could follow in the same entry, the snapshot
 * would omit a change at its own position, and a restore would lose that change. */
static void test_command_that_closes_a_barrier_ends_its_log_entry(void **state)
{
    struct fixture *f = *state;
    const enum kv_command_kind kinds[] = {KV_COMMAND_PIN, KV_COMMAND_RENEW, KV_COMMAND_TIME};
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        buf_clear(&f->packed);
        kv_command_encode(&(struct kv_command){.kind = kinds[i], .generation = ID}, &f->packed);
        assert_int_equal(f->single.replica.sm.ops->ends_entry(buf_view(&f->packed)),
                         kinds[i] != KV_COMMAND_TIME);
    }
}

/* ---- pausing ---- */

static bool is_paused(struct fixture *f, struct op op, uint64_t age_ms)
{
    return kv_barriers_pause(f->machine, &op,
                             (struct kv_write_time){f->single.log.time_ms, age_ms});
}

static void test_pause_of_keys_is_narrow_and_bounded(void **state)
{
    struct fixture *f = *state;
    const struct op put = {.kind = OP_PUT, .key = KEY(f->read)};
    want_key(f, f->read);
    observe(f);
    assert_false(is_paused(f, put, 0));
    f->request.pause_ms = PAUSE_MS;
    observe(f);
    assert_true(is_paused(f, put, 0));
    assert_true(is_paused(f, part_op(f, TXN_PREPARE, 5, put_of(f->read)), 0));
    assert_false(is_paused(f, part_op(f, TXN_FINISH, 5, put_of(f->read)), 0));
    assert_false(is_paused(f, (struct op){.kind = OP_GET, .key = KEY(f->read)}, 0));
    assert_false(is_paused(f, (struct op){.kind = OP_PUT, .key = KEY(f->other)}, 0));
    assert_false(is_paused(f, put, PAUSE_MS + KV_BARRIER_OVERTAKE_MS));
    pass_time(f, PAUSE_MS);
    observe(f); /* does not extend it */
    assert_false(is_paused(f, put, 0));
}

static void test_pause_of_shards_holds_back_transactions_only(void **state)
{
    struct fixture *f = *state;
    msg_numbers_add(&f->request.coordinators, 0);
    f->request.pause_ms = PAUSE_MS;
    observe(f);
    assert_true(is_paused(f, part_op(f, TXN_DECIDE, 5, put_of(f->read)), 0));
    assert_false(is_paused(f, part_op(f, TXN_DECIDE, 5, put_of(f->remote)), 0));
    assert_true(is_paused(f, part_op(f, TXN_PREPARE, 5, put_of(f->read)), 0));
    assert_false(is_paused(f, part_op(f, TXN_FINISH, 5, put_of(f->read)), 0));
    assert_false(is_paused(f, (struct op){.kind = OP_PUT, .key = KEY(f->read)}, 0));
    assert_true(is_valid(f));
    assert_false(is_paused(f, part_op(f, TXN_DECIDE, 5, put_of(f->read)), 0));
}

static void test_group_transaction_is_paused_and_conflicts(void **state)
{
    struct fixture *f = *state;
    txn_put(&f->packed, (const struct txn_step[]){put_of(f->remote), put_of(f->other)}, 2);
    const struct op op = {.kind = OP_TXN,
                          .options = OP_OPTION_GROUP_TXN,
                          .shard = 1,
                          .key = KEY(f->remote),
                          .value = buf_view(&f->packed)};
    f->request.pause_ms = PAUSE_MS;
    /* A barrier for shard 0, then for a key that it does not write, then also for one that it does. */
    const char *added_keys[] = {NULL, f->read, f->other};
    for (size_t i = 0; i < 3; i++) {
        if (added_keys[i] != NULL) {
            want_key(f, added_keys[i]);
        }
        observe(f);
        assert_int_equal(is_paused(f, op, 0), i != 1);
        assert_int_equal(kv_single_op(&f->single, 0, &op).error, 0);
        assert_int_equal(is_valid(f), i == 1);
    }
}

/* ---- pins ---- */

static void run_pin(struct fixture *f, enum kv_command_kind kind, uint64_t id)
{
    const struct kv_command command = {.kind = kind, .number = SHARDS, .generation = id};
    assert_int_equal(kv_single_run(&f->single, &command), 0);
}

static bool is_pinned(struct fixture *f, uint64_t moment)
{
    uint64_t version;
    return kv_hold_version(f->machine, 1, moment, &version) == 0;
}

static void test_pin_lasts_while_its_owner_renews_it(void **state)
{
    struct fixture *f = *state;
    run_pin(f, KV_COMMAND_PIN, ID);
    uint64_t renewed = f->single.log.last_index;
    run_pin(f, KV_COMMAND_PIN, ID + 1);
    uint64_t abandoned = f->single.log.last_index;
    kv_hold_forget(f->machine, 1, renewed);
    pass_time(f, KV_HOLD_UNUSED_MS - 1000);
    run_pin(f, KV_COMMAND_RENEW, ID);
    pass_time(f, 2000);
    assert_false(is_pinned(f, abandoned));
    run_pin(f, KV_COMMAND_UNPIN, ID + 1);
    assert_true(is_pinned(f, renewed));
    run_pin(f, KV_COMMAND_UNPIN, ID);
    assert_false(is_pinned(f, renewed));
}

static uint64_t pin_as(struct fixture *f, uint64_t user)
{
    const struct kv_command command = {.kind = KV_COMMAND_PIN,
                                       .number = SHARDS,
                                       .generation = ID + f->single.log.last_index,
                                       .user = user};
    assert_int_equal(kv_single_run(&f->single, &command), 0);
    return f->single.log.last_index;
}

static void test_pins_of_one_user_do_not_evict_those_of_another(void **state)
{
    struct fixture *f = *state;
    uint64_t backup = pin_as(f, 1);
    uint64_t first_scan = pin_as(f, 2);
    uint64_t last_scan = 0;
    for (int i = 0; i < 2 * KV_HOLDS_MAX; i++) {
        pass_time(f, 10);
        last_scan = pin_as(f, 2);
    }
    assert_true(is_pinned(f, backup));
    assert_true(is_pinned(f, last_scan));
    assert_false(is_pinned(f, first_scan));
}

/* Sends `key` as number `offset` of `count` keys. True: a conflict. */
static bool add_key(struct fixture *f, const char *key, uint32_t offset, uint32_t count)
{
    struct bytes bytes = KEY(key);
    const struct msg_snapshot_request request = {
        .id = ID, .keys = {&bytes, 1}, .key_offset = offset, .key_count = count};
    bool conflict = false;
    assert_int_equal(kv_barrier_add_keys(f->machine, &request, call_of(f), &conflict), 0);
    f->request.key_count = count;
    return conflict;
}

static void test_many_keys_conflict_only_with_their_writes(void **state)
{
    struct fixture *f = *state;
    f->request.keep = true;
    assert_false(add_key(f, f->read, 0, 1));
    assert_false(add_key(f, f->read, 0, 1));
    put_with_ttl(f, 5);
    observe(f);
    pass_time(f, 10);
    assert_int_equal(
        kv_single_run(&f->single, &(struct kv_command){.kind = KV_COMMAND_REMOVE_ENDED}), 0);
    assert_int_equal(kv_single_put(&f->single, 0, f->other, "x").error, 0);
    assert_int_equal(
        kv_single_run(&f->single, &(struct kv_command){.kind = KV_COMMAND_PIN, .generation = ID}),
        0);
    assert_true(is_valid(f));
    assert_true(is_valid(f));
    assert_int_equal(kv_single_put(&f->single, 0, f->read, "x").error, 0);
    assert_false(is_valid(f));
}

static void test_many_keys_with_some_missing_conflict(void **state)
{
    struct fixture *f = *state;
    assert_true(add_key(f, f->other, 1, 2));
    assert_false(add_key(f, f->read, 0, 2));
    assert_int_equal(raise_barrier(f), 0);
    assert_int_equal(kv_barrier_observe(f->machine, ID, 1, &f->response), 0);
    assert_true(f->response.conflict);
}

static void test_many_keys_with_an_expired_lock_conflict(void **state)
{
    struct fixture *f = *state;
    put_with_ttl(f, 5);
    run_part(f, TXN_PREPARE, 5, put_of(f->read));
    pass_time(f, 10);
    assert_false(add_key(f, f->read, 0, 1));
    observe(f);
    f->request.pin = true;
    assert_false(is_valid(f));
}

static void test_many_keys_beyond_their_memory_leave_room_for_others(void **state)
{
    struct fixture *f = *state;
    struct bytes key = KEY(f->read);
    struct msg_snapshot_request request = {
        .id = ID, .keys = {&key, 1}, .key_count = SNAPSHOT_KEYS_MAX};
    int error = 0;
    while (error == 0 && ++request.id < ID + 100) {
        error = kv_barrier_add_keys(f->machine, &request, call_of(f), &(bool){false});
    }
    assert_int_equal(error, ERR_BUSY);
    observe(f);
    assert_true(is_valid(f));
}

static void test_view_has_the_rows_at_its_pin(void **state)
{
    struct fixture *f = *state;
    put_with_ttl(f, 5);
    uint64_t version = kv_single_put(&f->single, 0, f->other, "old").version;
    pass_time(f, 10);
    f->request.moment = pin_as(f, 1);
    assert_int_equal(kv_single_put(&f->single, 0, f->other, "new").error, 0);
    want_key(f, f->read);
    want_key(f, f->other);
    assert_int_equal(kv_view_read(f->machine, &f->request, &f->response, &f->values), 0);
    assert_int_equal(f->response.versions.count, 2);
    assert_int_equal(f->response.versions.items[0], 0);
    assert_int_equal(f->response.versions.items[1], version);
    assert_true(bytes_equal(f->response.values.items[1], KEY("old")));
    f->request.moment++;
    assert_int_equal(kv_view_read(f->machine, &f->request, &f->response, &f->values),
                     ERR_NOT_FOUND);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_keys_unchanged_are_read),
        TEST(test_validation_reads_without_the_apply_lock_and_detects_a_write),
        TEST(test_key_created_and_deleted_conflicts),
        TEST(test_key_prepared_before_is_listed_and_read_past),
        TEST(test_key_prepared_after_conflicts),
        TEST(test_key_that_expires_meanwhile_conflicts_once),
        TEST(test_expired_key_that_a_transaction_relies_on_conflicts),
        TEST(test_large_values_come_in_pages_under_one_barrier),
        TEST(test_shards_plain_writes_do_not_conflict),
        TEST(test_linearizable_conflicts_with_writes_to_its_shards),
        TEST(test_linearizable_needs_the_whole_key_range),
        TEST(test_linearizable_ignores_the_removal_of_expired_rows),
        TEST(test_linearizable_conflicts_with_an_ingested_file),
        TEST(test_closed_barrier_has_the_state_at_its_closing),
        TEST(test_shards_prepare_conflicts),
        TEST(test_many_keys_conflict_only_with_their_writes),
        TEST(test_many_keys_with_some_missing_conflict),
        TEST(test_many_keys_with_an_expired_lock_conflict),
        TEST(test_many_keys_beyond_their_memory_leave_room_for_others),
        TEST(test_view_has_the_rows_at_its_pin),
        TEST(test_shards_decide_and_finish_conflict),
        TEST(test_shard_that_leaves_conflicts),
        TEST(test_duplicate_observe_does_not_hide_a_conflict),
        TEST(test_abandoned_barrier_is_removed),
        TEST(test_bad_scopes_are_refused),
        TEST(test_barriers_of_one_user_do_not_keep_out_another),
        TEST(test_command_that_closes_a_barrier_ends_its_log_entry),
        TEST(test_pause_of_keys_is_narrow_and_bounded),
        TEST(test_pause_of_shards_holds_back_transactions_only),
        TEST(test_group_transaction_is_paused_and_conflicts),
        TEST(test_pin_lasts_while_its_owner_renews_it),
        TEST(test_pins_of_one_user_do_not_evict_those_of_another),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
