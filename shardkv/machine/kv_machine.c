/* The state machine's frame: the batch, what is written when, the published table. Threads and
 * invariants: kv_machine.h.
 *
 * How a batch is written. Blocks change the overlay, sessions and shard records in memory; at the
 * end of the batch the overlay becomes one store write together with `ma`, and sessions and records
 * come along when the store wants them: a put of each of a thousand shards would otherwise write
 * two thousand rows more, and all of them again with the next batch. A command that scans rows (a
 * step, an expiry, a chunk) must see what earlier commands of its batch did, and later ones must
 * see what it did: around it stands a barrier, which writes what there is at once. Another one
 * comes when appends have copied much into the overlay, as each takes the whole value. So that a
 * crash between two writes of one batch does no harm, a barrier's `ma` keeps the old `applied` and
 * says how many commands of which entry are in, and how many operations of the next one; replay
 * skips exactly those. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/machine/expiry_index.h"
#include "shardkv/machine/migration/kv_rewind.h"
#include "shardkv/machine/ranges/kv_ranges.h"
#include "shardkv/machine/ranges/kv_tombstones.h"
#include "shardkv/machine/request/kv_requests.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SESSION_CACHE_BYTES_DEFAULT (8ull * 1024 * 1024)
#define COPIED_BYTES_MAX_DEFAULT    (16ull * 1024 * 1024)

enum {
    SCRATCH_BYTES_KEPT_MAX = 1024 * 1024,
    GIVEN_VALUE_BYTES_MIN = 32 * 1024, /* cheaper with memory of its own than copied once more */
};

/* ---- `ma` ---- */

static void put_applied(struct kv_machine *machine, struct raft_position position)
{
    buf_clear(&machine->scratch);
    put_u64(&machine->scratch, position.index);
    put_u64(&machine->scratch, position.term);
    put_u64(&machine->scratch, machine->partial_index);
    put_u32(&machine->scratch, machine->partial_count);
    bool has_cost = machine->partial_index != 0 && machine->cost.entry_bytes > 0;
    if (machine->partial_ops > 0 || machine->rows_end || has_cost) { /* unknown to earlier versions */
        put_u32(&machine->scratch, machine->partial_ops);
    }
    if (machine->rows_end || has_cost) {
        put_u64(&machine->scratch,
                MUTANT(expired_key_returns_after_restart) ? 0 : machine->time_ms);
    }
    if (has_cost) {
        apply_cost_encode(&machine->cost, &machine->scratch);
    }
    machine->store.ops->batch_put(machine->batch, key_applied(), buf_view(&machine->scratch));
}

int kv__load_applied(struct kv_machine *machine)
{
    struct store_value value;
    machine->partial_index = 0;
    machine->partial_count = 0;
    machine->partial_ops = 0;
    machine->time_ms = 0;
    struct raft_position position = {0};
    int error = machine->store.ops->get(machine->store.store, NULL, key_applied(), &value);
    if (error == 0) {
        struct reader reader = reader_of(value.bytes);
        position.index = get_u64(&reader);
        position.term = get_u64(&reader);
        machine->partial_index = get_u64(&reader);
        machine->partial_count = get_u32(&reader);
        machine->partial_ops = reader_left(&reader) > 0 ? get_u32(&reader) : 0;
        machine->time_ms = reader_left(&reader) > 0 ? get_u64(&reader) : 0;
        apply_cost_decode(&reader, &machine->cost);
        error = reader_done(&reader) ? 0 : ERR_CORRUPT;
        machine->store.ops->value_release(machine->store.store, &value);
    } else if (error == ERR_NOT_FOUND) {
        error = 0;
    }
    if (!MUTANT(loaded_key_seems_unchanged)) {
        last_changes_raise_floor(machine->last_changes, position.index);
        last_changes_raise_floor(machine->last_changes, machine->partial_index);
    }
    pthread_mutex_lock(&machine->state_mutex);
    machine->applied = position;
    machine->durable = position; /* what was just loaded has survived */
    pthread_mutex_unlock(&machine->state_mutex);
    return error;
}

void kv__set_applied(struct kv_machine *machine, struct raft_position position)
{
    pthread_mutex_lock(&machine->state_mutex);
    machine->applied = position;
    pthread_mutex_unlock(&machine->state_mutex);
}

static struct raft_position get_applied(void *sm)
{
    struct kv_machine *machine = sm;
    pthread_mutex_lock(&machine->state_mutex);
    struct raft_position position = machine->applied;
    pthread_mutex_unlock(&machine->state_mutex);
    return position;
}

static struct raft_position get_durable(void *sm)
{
    struct kv_machine *machine = sm;
    pthread_mutex_lock(&machine->state_mutex);
    struct raft_position position = machine->durable;
    pthread_mutex_unlock(&machine->state_mutex);
    return position;
}

/* ---- shard records and pending drops --------------------------------------------------------- */

void kv__grow(struct kv_machine *machine, const struct shard_map *map)
{
    uint32_t count = map->shard_count;
    ASSERT_CMP(count, >=, machine->shard_count);
    atomic_store(&machine->hash_count, map->hash_count);
    machine->shards = mem_realloc(machine->shards, count * sizeof(*machine->shards));
    machine->shard_dirty = mem_realloc(machine->shard_dirty, count * sizeof(*machine->shard_dirty));
    machine->dirty_shards =
        mem_realloc(machine->dirty_shards, count * sizeof(*machine->dirty_shards));
    for (; machine->shard_count < count; machine->shard_count++) {
        machine->shards[machine->shard_count] = (struct shard_record){0};
        machine->shard_dirty[machine->shard_count] = false;
    }
}

struct shard_record *kv__shard(struct kv_machine *machine, uint32_t shard)
{
    return shard < machine->shard_count ? &machine->shards[shard] : NULL;
}

void kv__shard_touch(struct kv_machine *machine, uint32_t shard)
{
    ASSERT_CMP(shard, <, machine->shard_count);
    if (!machine->shard_dirty[shard]) {
        machine->shard_dirty[shard] = true;
        machine->dirty_shards[machine->dirty_shard_count] = shard;
        machine->dirty_shard_count++;
    }
}

static int compare_pending(const struct pending_drop *drop, uint32_t shard, uint64_t number)
{
    if (drop->shard != shard) {
        return drop->shard < shard ? -1 : 1;
    }
    return drop->number < number ? -1 : drop->number > number;
}

void kv__pending_add(struct kv_machine *machine, uint32_t shard, uint64_t number,
                     struct blob *source)
{
    if (machine->pending_count == machine->pending_capacity) {
        machine->pending_capacity =
            machine->pending_capacity == 0 ? 16 : machine->pending_capacity * 2;
        machine->pending =
            mem_realloc(machine->pending, machine->pending_capacity * sizeof(*machine->pending));
    }
    uint32_t at = machine->pending_count;
    while (at > 0 && compare_pending(&machine->pending[at - 1], shard, number) > 0) {
        machine->pending[at] = machine->pending[at - 1];
        at--;
    }
    machine->pending[at] = (struct pending_drop){shard, number, source};
    machine->pending_count++;
    machine->table_dirty = true;
}

bool kv__pending_remove(struct kv_machine *machine, uint32_t shard, uint64_t number)
{
    for (uint32_t i = 0; i < machine->pending_count; i++) {
        if (compare_pending(&machine->pending[i], shard, number) == 0) {
            blob_unref(machine->pending[i].source);
            machine->pending_count--;
            memmove(&machine->pending[i], &machine->pending[i + 1],
                    (machine->pending_count - i) * sizeof(*machine->pending));
            machine->table_dirty = true;
            return true;
        }
    }
    return false;
}

void kv__publish(struct kv_machine *machine)
{
    struct kv_table *table =
        kv_table_create(machine->options.group_id, machine->config, machine->shards,
                        machine->pending, machine->pending_count);
    table->serves_from = machine->serves_from;
    table->is_recovering = machine->is_recovering;
    table->former_controllers = machine->former_controllers;
    table->scrub = machine->scrub;
    table->deletes_numbered = machine->deletes_numbered;
    table->rows_end = machine->rows_end;
    table->keeps_changes = machine->keeps_changes;
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_table *old = machine->table;
    machine->table = table;
    pthread_mutex_unlock(&machine->state_mutex);
    kv_table_unref(old);
    machine->table_dirty = false;
    if (machine->options.changed != NULL) {
        machine->options.changed(machine->options.context);
    }
}

struct kv_table *kv_machine_table(struct kv_machine *machine)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct kv_table *table = kv_table_ref(machine->table);
    pthread_mutex_unlock(&machine->state_mutex);
    return table;
}

/* ---- writing ---- */

static int write_row(struct kv_machine *machine, const struct overlay_row *row)
{
    struct store_key key;
    key_of_data(kv__data_shard(machine, row->shard), row->key, &key);
    bool summed = shard_record_keeps_sums(&machine->shards[row->shard]);
    int error = summed ? kv__unsum_row(machine, row->shard, &key) : 0;
    if (error == 0 && kv__is_sampled(machine, row->hash)) {
        error = kv__sample_write(machine, row, store_key_view(&key));
    }
    error = error != 0 ? error
                       : key_index_write(&machine->key_index, &machine->store,
                                         kv__data_shard(machine, row->shard), row);
    if (error != 0) {
        return error;
    }
    if (row->deleted) {
        machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
        return 0;
    }
    key_gaps_put(machine->gaps, store_key_view(&key));
    struct data_row stored = {.version = row->version, .end_ms = row->end_ms, .value = row->value};
    if (row->value.size >= GIVEN_VALUE_BYTES_MIN) {
        struct buf value = {0};
        (void)buf_reserve(&value, DATA_ROW_OVERHEAD_BYTES_MAX + row->value.size);
        data_row_encode(stored, &value);
        if (summed) {
            kv__sum_row(machine, row->shard, &key, buf_view(&value));
        }
        machine->store.ops->batch_give(machine->batch, store_key_view(&key), &value);
        return 0;
    }
    buf_clear(&machine->scratch);
    data_row_encode(stored, &machine->scratch);
    if (summed) {
        kv__sum_row(machine, row->shard, &key, buf_view(&machine->scratch));
    }
    machine->store.ops->batch_put(machine->batch, store_key_view(&key),
                                  buf_view(&machine->scratch));
    return 0;
}

static int write_overlay(struct kv_machine *machine)
{
    int error = 0;
    for (uint32_t i = 0; i < machine->overlay.count && error == 0; i++) {
        error = write_row(machine, &machine->overlay.rows[i]);
    }
    kv__write_notes(machine);
    overlay_clear(&machine->overlay);
    overlay_clear(&machine->requests);
    txn_table_sweep(&machine->txns);
    return error;
}

int kv__write_overlay(struct kv_machine *machine)
{
    machine->batch_rows = true;
    return write_overlay(machine);
}

static void write_shards(struct kv_machine *machine)
{
    for (uint32_t i = 0; i < machine->dirty_shard_count; i++) {
        uint32_t shard = machine->dirty_shards[i];
        machine->shard_dirty[shard] = false;
        struct store_key key;
        key_of_shard(shard, &key);
        if (machine->shards[shard].state == SHARD_ABSENT) {
            machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
            continue;
        }
        buf_clear(&machine->scratch);
        shard_record_encode(&machine->shards[shard], &machine->scratch);
        machine->store.ops->batch_put(machine->batch, store_key_view(&key),
                                      buf_view(&machine->scratch));
    }
    machine->dirty_shard_count = 0;
}

bool kv__has_unwritten_rows(const struct kv_machine *machine)
{
    return machine->overlay.count > 0 || machine->batch_rows || machine->batch_meta;
}

static bool keeps_back(const struct kv_machine *machine)
{
    return session_cache_has_dirty(&machine->sessions) || machine->dirty_shard_count > 0;
}

static int write_rest(struct kv_machine *machine, struct raft_position position)
{
    if (!MUTANT(sessions_not_written)) {
        session_cache_write(&machine->sessions, &machine->store, machine->batch, &machine->scratch);
    }
    if (!MUTANT(shard_state_not_atomic)) {
        write_shards(machine);
    }
    put_applied(machine, position);
    return machine->store.ops->write(machine->store.store, machine->batch);
}

static int write_all(struct kv_machine *machine, struct raft_position position)
{
    int error = write_overlay(machine);
    error = error != 0 ? error : write_rest(machine, position);
    machine->batch_rows = false;
    machine->batch_meta = false;
    return error;
}

/* At a batch's end: all but what may be kept back. */
static int write_batch(struct kv_machine *machine, struct raft_position position)
{
    const struct store *store = &machine->store;
    if (!keeps_back(machine) || store->ops->write_part == NULL ||
        session_cache_is_full(&machine->sessions) || store->ops->wants_rest(store->store)) {
        return write_all(machine, position);
    }
    int error = write_overlay(machine);
    put_applied(machine, position);
    error = error != 0 ? error : store->ops->write_part(store->store, machine->batch);
    machine->batch_rows = false;
    machine->batch_meta = false;
    return error;
}

int kv__barrier(struct kv_machine *machine, uint64_t index, uint32_t count, uint32_t ops)
{
    machine->partial_index = index;
    machine->partial_count = count;
    machine->partial_ops = ops;
    if (MUTANT(barrier_marks_entry_applied)) {
        return write_all(machine, (struct raft_position){index, get_applied(machine).term});
    }
    return write_all(machine, get_applied(machine));
}

int kv__write_deferred(struct kv_machine *machine)
{
    if (machine->failure != 0 || machine->store.ops->cut == NULL) {
        return machine->failure;
    }
    /* The apply thread may be reading at the same time: the overlay is left alone. */
    return keeps_back(machine) ? write_rest(machine, get_applied(machine)) : 0;
}

int kv__settle(struct kv_machine *machine)
{
    const struct store *store = &machine->store;
    int error = kv__write_deferred(machine);
    return error != 0 || store->ops->cut == NULL ? error : store->ops->cut(store->store);
}

struct store_view *kv__view_of_shard(struct kv_machine *machine, uint32_t shard, const char *spaces)
{
    static_assert((int)KEY_PREFIX_BYTES == (int)STORE_PREFIX_BYTES, "a space and a shard");
    const struct store *store = &machine->store;
    if (store->ops->view_open_prefixes == NULL) {
        return store->ops->view_open(store->store);
    }
    struct store_prefixes prefixes = {.count = strlen(spaces)};
    ASSERT_CMP(prefixes.count, <=, STORE_PREFIXES_MAX);
    for (size_t i = 0; i < prefixes.count; i++) {
        prefixes.items[i][0] = (uint8_t)spaces[i];
        store_u16_be(
            prefixes.items[i] + 1,
            (uint16_t)(spaces[i] == KEY_SPACE_DATA ? kv__data_shard(machine, shard) : shard));
    }
    struct key_span span;
    if (kv__data_shard(machine, shard) == KEY_SHARD_RANGES) {
        shard_copy_range(kv__copy(machine, shard), KEY_SPACE_DATA, &span.from, &span.to);
        prefixes.from = store_key_view(&span.from);
        prefixes.to = store_key_view(&span.to);
    }
    return store->ops->view_open_prefixes(store->store, &prefixes);
}

int kv_machine_settle(struct kv_machine *machine)
{
    kv__apply_lock(machine);
    int error = kv__settle(machine);
    kv__apply_unlock(machine);
    return error;
}

/* ---- applying ---- */

void kv__apply_lock(struct kv_machine *machine)
{
    pthread_mutex_lock(&machine->turn_mutex);
    pthread_mutex_lock(&machine->apply_mutex);
    pthread_mutex_unlock(&machine->turn_mutex);
}

void kv__apply_unlock(struct kv_machine *machine)
{
    pthread_mutex_unlock(&machine->apply_mutex);
}

static bool needs_barrier(const struct kv_machine *machine, enum kv_command_kind kind)
{
    bool may_mark_heads =
        kind == KV_COMMAND_RECOVERY_BEGIN || (machine->is_recovering && kind != KV_COMMAND_BLOCK);
    if (may_mark_heads && kv__has_unwritten_rows(machine)) {
        return true;
    }
    switch (kind) {
    case KV_COMMAND_BLOCK: /* reads single rows: overlay and cache know all but what was put
                              directly */
    case KV_COMMAND_DROP_STALE_ENDS:
    case KV_COMMAND_CHANGES:
        return machine->batch_rows;
    case KV_COMMAND_CHUNK:
    case KV_COMMAND_STEP:
    case KV_COMMAND_SHORT_STEP:
    case KV_COMMAND_FORGET:
    case KV_COMMAND_PRUNE_ENDS:
    case KV_COMMAND_EXPIRE_REQUESTS:
    case KV_COMMAND_INHERIT:
    case KV_COMMAND_SWEEP:
    case KV_COMMAND_EXPIRE: /* scan rows, or write them directly after others */
    case KV_COMMAND_REMOVE_ENDED:
        return !MUTANT(scan_command_skips_barrier) &&
               (kv__has_unwritten_rows(machine) || keeps_back(machine));
    case KV_COMMAND_MARK: /* open a view of all that came before them */
    case KV_COMMAND_NOTE:
    case KV_COMMAND_HOLD:
    case KV_COMMAND_PIN:
        return !MUTANT(view_command_skips_barrier) &&
               (kv__has_unwritten_rows(machine) || keeps_back(machine));
    case KV_COMMAND_CHUNK_SST:
    case KV_COMMAND_FILL_SAMPLED:
    case KV_COMMAND_FILL: /* no earlier command may be applied again once its rows are there */
        return !MUTANT(ingest_skips_barrier);
    case KV_COMMAND_HAND_OVER_LARGE:
    case KV_COMMAND_HAND_OVER_REQUESTS:
    case KV_COMMAND_HAND_OVER_PARTS:
    case KV_COMMAND_HAND_OVER_ENDS:
    case KV_COMMAND_HAND_OVER: /* end, or look at, sums that follow from rows written */
    case KV_COMMAND_TAKE_BACK:
    case KV_COMMAND_RECOVERY_VERDICTS:
    case KV_COMMAND_INSTALL_CLOCK:
    case KV_COMMAND_INSTALL:
        return machine->overlay.count > 0 && !MUTANT(handover_skips_barrier);
    case KV_COMMAND_CONFIG:
    case KV_COMMAND_CONFIG_SKIP:
    case KV_COMMAND_CONFIG_ON: /* the overlay finds a row by its shard, which a transfer changes */
        return machine->map != NULL && machine->map->prefix_count > 0 &&
               kv__has_unwritten_rows(machine) && !MUTANT(transfer_skips_barrier);
    case KV_COMMAND_DROP:
    case KV_COMMAND_RELEASE:
    case KV_COMMAND_PULL_LIVE:
    case KV_COMMAND_PULL_BEHIND:
    case KV_COMMAND_PULL_ANEW:
    case KV_COMMAND_RAISE_VERSIONS:
    case KV_COMMAND_RECOVERED:
    case KV_COMMAND_RECOVERY_BEGIN:
    case KV_COMMAND_GIVE_UP:
    case KV_COMMAND_NUMBER_DELETES:
    case KV_COMMAND_TIME:
    case KV_COMMAND_RENEW:
    case KV_COMMAND_UNPIN:
    case KV_COMMAND_KEEP:
    case KV_COMMAND_HISTORY:
    case KV_COMMAND_SAMPLE_ENABLE:
    case KV_COMMAND_SAMPLE_MISMATCH:
    case KV_COMMAND_SAMPLE_RESET:
    case KV_COMMAND_DROP_CONFIRMED: /* records in memory only */
    case KV_COMMAND_JUDGE:
        return false;
    }
    return false;
}

static int apply_lifecycle(struct kv_machine *machine, const struct kv_command *command,
                           const struct sm_command *of, int *answer)
{
    uint64_t time_ms = of->time_ms;
    switch (command->kind) {
    case KV_COMMAND_CONFIG:
    case KV_COMMAND_CONFIG_ON:
    case KV_COMMAND_CONFIG_SKIP:
        return kv__apply_config(machine, command, time_ms, answer);
    case KV_COMMAND_NOTE:
        return kv__apply_note(machine, command, of->position.index, answer);
    case KV_COMMAND_HAND_OVER:
    case KV_COMMAND_HAND_OVER_ENDS:
    case KV_COMMAND_HAND_OVER_LARGE:
    case KV_COMMAND_HAND_OVER_REQUESTS:
    case KV_COMMAND_HAND_OVER_PARTS:
        return kv__apply_hand_over(machine, command, time_ms, answer);
    case KV_COMMAND_PULL_LIVE:
    case KV_COMMAND_PULL_BEHIND:
        return kv__apply_pull_live(machine, command, answer);
    case KV_COMMAND_PULL_ANEW:
        return kv__apply_pull_anew(machine, command, answer);
    case KV_COMMAND_FORGET:
        return kv__apply_forget(machine, command, answer);
    case KV_COMMAND_CHANGES:
        return kv__apply_changes(machine, command, answer);
    case KV_COMMAND_RELEASE:
        return kv__apply_release(machine, command, answer);
    case KV_COMMAND_NUMBER_DELETES:
        return kv__apply_number_deletes(machine);
    case KV_COMMAND_RAISE_VERSIONS:
        return kv__apply_raise_versions(machine, command);
    case KV_COMMAND_RECOVERED:
        return kv__apply_recovered(machine, command);
    case KV_COMMAND_RECOVERY_BEGIN:
        return kv__apply_recovery_begin(machine, command);
    case KV_COMMAND_RECOVERY_VERDICTS:
        return kv__apply_recovery_verdicts(machine, command);
    case KV_COMMAND_TAKE_BACK:
        return kv__apply_take_back(machine, command, answer);
    case KV_COMMAND_GIVE_UP:
        return kv__apply_give_up(machine, command, answer);
    case KV_COMMAND_CHUNK:
        return kv__apply_chunk(machine, command, time_ms, answer);
    case KV_COMMAND_CHUNK_SST:
        return kv__apply_chunk_sst(machine, command, of, answer);
    case KV_COMMAND_INSTALL_CLOCK:
    case KV_COMMAND_INSTALL:
        return kv__apply_install(machine, command, answer);
    case KV_COMMAND_PRUNE_ENDS:
        return kv__apply_prune_ends(machine, command, answer);
    case KV_COMMAND_DROP_STALE_ENDS:
        return kv__apply_drop_stale_ends(machine, command, answer);
    case KV_COMMAND_HISTORY:
        return kv__apply_history(machine, command, answer);
    case KV_COMMAND_DROP:
        return kv__apply_drop(machine, command, answer);
    case KV_COMMAND_STEP:
    case KV_COMMAND_SHORT_STEP:
        return kv__apply_step(machine, command, answer);
    case KV_COMMAND_DROP_CONFIRMED:
        return kv__apply_drop_confirmed(machine, command, answer);
    case KV_COMMAND_EXPIRE_REQUESTS:
        return kv__apply_expire_requests(machine, command, time_ms);
    case KV_COMMAND_EXPIRE:
        return kv__apply_expire(machine, command, time_ms, answer);
    case KV_COMMAND_TIME:
        kv__let_rows_end(machine);
        return 0;
    case KV_COMMAND_KEEP:
        kv__apply_keep(machine, command);
        return 0;
    case KV_COMMAND_REMOVE_ENDED:
        return kv__apply_remove_ended(machine, command, answer);
    case KV_COMMAND_MARK:
        return kv__apply_mark(machine, command, of->position.index, answer);
    case KV_COMMAND_JUDGE:
        return kv__apply_judge(machine, command, answer);
    case KV_COMMAND_HOLD:
    case KV_COMMAND_PIN:
        return kv__apply_hold(machine, command, of, answer);
    case KV_COMMAND_RENEW:
        kv__barriers_close(machine, command->generation);
        kv_pin_renew(machine, command->generation, time_ms);
        return 0;
    case KV_COMMAND_UNPIN:
        kv__pin_drop(machine, command->generation);
        return 0;
    case KV_COMMAND_FILL_SAMPLED:
    case KV_COMMAND_FILL:
        return kv__apply_fill(machine, command, of, answer);
    case KV_COMMAND_SAMPLE_ENABLE:
    case KV_COMMAND_SAMPLE_MISMATCH:
    case KV_COMMAND_SAMPLE_RESET:
        return kv__apply_sample(machine, command, answer);
    case KV_COMMAND_INHERIT:
        return kv__apply_inherit(machine, command);
    case KV_COMMAND_SWEEP:
        return kv__apply_sweep(machine, command);
    case KV_COMMAND_BLOCK:
        break;
    }
    UNREACHABLE();
}

/* `ordinal`: how many commands of the same entry came before this one. */
static int apply_command(struct kv_machine *machine, const struct sm_command *command,
                         uint32_t ordinal)
{
    if (!MUTANT(applied_again_after_crash) &&
        (command->position.index < machine->partial_index ||
         (command->position.index == machine->partial_index && ordinal < machine->partial_count))) {
        return 0; /* in the store already: a barrier was durable before the crash */
    }
    machine->time_ms = command->time_ms > machine->time_ms ? command->time_ms : machine->time_ms;
    machine->stamp = (struct entry_stamp){
        .term = command->time_us != 0 ? command->position.term : 0, .time_us = command->time_us};
    machine->unix_ms = command->unix_ms;
    if (ordinal == 0 && (command->position.index != machine->partial_index || machine->partial_ops == 0)) {
        apply_cost_reset(&machine->cost);
    }
    struct kv_command decoded;
    int answer = kv_command_decode(command->payload, &decoded);
    int error = 0;
    if (answer == 0) {
        last_changes_begin(machine->last_changes, decoded.kind, command->position.index);
        if (needs_barrier(machine, decoded.kind)) {
            error = kv__barrier(machine, command->position.index, ordinal, 0);
        }
        if (error == 0 && decoded.kind == KV_COMMAND_BLOCK) {
            atomic_fetch_add_explicit(&machine->written_bytes, command->payload.size,
                                      memory_order_relaxed);
            return kv__apply_block(machine, command, ordinal);
        }
        if (error == 0) {
            apply_cost_reset(&machine->cost);
            error = apply_lifecycle(machine, &decoded, command, &answer);
            error = error != 0 ? error : kv__rewind_mark_heads(machine);
        }
    }
    if (error == 0 && command->result != NULL) {
        put_varint(command->result, err_to_wire(answer));
    }
    return error;
}

static int apply(void *sm, const struct sm_batch *batch)
{
    struct kv_machine *machine = sm;
    kv__apply_lock(machine);
    int error = machine->failure;
    uint32_t ordinal = 0;
    for (size_t i = 0; i < batch->count && error == 0; i++) {
        const struct sm_command *command = &batch->commands[i];
        bool same_entry = i > 0 && batch->commands[i - 1].position.index == command->position.index;
        ordinal = same_entry ? ordinal + 1 : 0;
        error = apply_command(machine, command, ordinal);
    }
    if (error == 0) {
        if (machine->partial_index <= batch->last.index || MUTANT(short_replay_forgets_barrier)) {
            machine->partial_index = 0;
            machine->partial_count = 0;
            machine->partial_ops = 0;
        } /* else this replay was cut before what a barrier wrote: the next batch skips on */
        error = write_batch(machine, batch->last);
    }
    if (machine->scratch.capacity > SCRATCH_BYTES_KEPT_MAX) {
        buf_deinit(&machine->scratch);
    }
    if (batch->count > 0) {
        kv__holds_expire(machine, batch->commands[batch->count - 1].time_ms);
        kv__barriers_expire(machine, batch->commands[batch->count - 1].time_ms);
        key_index_advance(&machine->key_index, machine->time_ms);
        kv__pieces_expire(machine, batch->commands[batch->count - 1].time_ms);
    }
    if (error == 0 && machine->ended.capacity > SCRATCH_BYTES_KEPT_MAX) {
        buf_deinit(&machine->ended); /* the overlay, which borrows from it, is written */
    }
    if (error == 0) {
        session_cache_trim(&machine->sessions);
        atomic_store(&machine->applied_time_ms, machine->time_ms);
        atomic_store(&machine->promised_bytes, machine->txns.chunk_step_bytes);
        kv__set_applied(machine, batch->last);
        kv__publish_changes(machine);
    }
    if (!MUTANT(failed_batch_flushed)) {
        machine->failure = error;
    }
    kv__apply_unlock(machine);
    return error;
}

/* Who makes a snapshot holds the lock as long as that takes. */
static bool apply_waits(void *sm)
{
    struct kv_machine *machine = sm;
    const struct store *store = &machine->store;
    if (pthread_mutex_trylock(&machine->apply_mutex) != 0) {
        return true;
    }
    pthread_mutex_unlock(&machine->apply_mutex);
    return store->ops->write_waits != NULL && store->ops->write_waits(store->store);
}

/* FINISH writes a chunk's steps again, as rows, before a compaction frees the chunk's space. */
static uint64_t promised_bytes(void *sm)
{
    return kv_machine_promised_bytes(sm);
}

/* ---- making and ending one ---- */

int kv_machine_create(const struct kv_machine_options *options, struct kv_machine **out, char *why,
                      size_t why_size)
{
    struct kv_machine *machine = mem_calloc(1, sizeof(*machine));
    machine->options = *options;
    machine->store = *options->store;
    machine->options.store = &machine->store;
    if (machine->options.sessions_per_shard_max == 0) {
        machine->options.sessions_per_shard_max = KV_SESSIONS_PER_SHARD_MAX;
    }
    if (machine->options.copied_bytes_max == 0) {
        machine->options.copied_bytes_max = COPIED_BYTES_MAX_DEFAULT;
    }
    pthread_mutex_init(&machine->apply_mutex, NULL);
    pthread_mutex_init(&machine->turn_mutex, NULL);
    pthread_mutex_init(&machine->state_mutex, NULL);
    pthread_mutex_init(&machine->barriers.mutex, NULL);
    kv_waiters_init(&machine->waiters);
    pthread_rwlock_init(&machine->gate, NULL);
    atomic_init(&machine->replacing, false);
    session_cache_init(&machine->sessions, options->session_cache_bytes > 0
                                               ? options->session_cache_bytes
                                               : SESSION_CACHE_BYTES_DEFAULT);
    overlay_init(&machine->overlay);
    overlay_init(&machine->requests);
    machine->gaps = key_gaps_create();
    machine->key_index.seed = options->hash_seed;
    machine->last_changes = last_changes_create(options->hash_seed);
    machine->changes = change_log_create(options->changes_bytes_max > 0 ? options->changes_bytes_max
                                                                        : KV_CHANGES_BYTES_DEFAULT);
    machine->batch = machine->store.ops->batch_create(machine->store.store);
    int error = kv__load(machine, why, why_size);
    error = error != 0 ? error : kv__reads_init(machine);
    if (error != 0) {
        kv_machine_destroy(machine);
        return error;
    }
    kv__publish(machine);
    *out = machine;
    return 0;
}

void kv_machine_destroy(struct kv_machine *machine)
{
    if (machine == NULL) {
        return;
    }
    kv__unload(machine);
    change_log_destroy(machine->changes);
    kv_table_unref(machine->table);
    machine->store.ops->batch_destroy(machine->batch);
    session_cache_deinit(&machine->sessions);
    overlay_deinit(&machine->overlay);
    overlay_deinit(&machine->requests);
    key_gaps_destroy(machine->gaps);
    free(machine->last_changes);
    buf_deinit(&machine->read_ages);
    buf_deinit(&machine->scratch);
    buf_deinit(&machine->ended);
    buf_deinit(&machine->rewound_shards);
    kv__reads_deinit(machine);
    buf_deinit(&machine->reclaim);
    free(machine->notes);
    pthread_rwlock_destroy(&machine->gate);
    pthread_mutex_destroy(&machine->barriers.mutex);
    kv_waiters_deinit(&machine->waiters);
    pthread_mutex_destroy(&machine->state_mutex);
    pthread_mutex_destroy(&machine->turn_mutex);
    pthread_mutex_destroy(&machine->apply_mutex);
    free(machine);
}

static const struct state_machine_ops machine_ops = {
    .apply = apply,
    .apply_waits = apply_waits,
    .attached_bytes = kv__attached_bytes,
    .ends_entry = kv__ends_entry,
    .reads_end = kv__reads_end,
    .applied = get_applied,
    .durable = get_durable,
    .flush = kv__flush,
    .freed_bytes = kv__freed_bytes,
    .promised_bytes = promised_bytes,
    .snapshot_open = kv__snapshot_open,
    .snapshot_read = kv__snapshot_read,
    .snapshot_close = kv__snapshot_close,
    .receive_open = kv__receive_open,
    .receive_write = kv__receive_write,
    .receive_finish = kv__receive_finish,
    .receive_close = kv__receive_close,
    .restore = kv__restore,
    .hash = kv__hash,
};

struct state_machine kv_machine_ops(struct kv_machine *machine)
{
    return (struct state_machine){.ops = &machine_ops, .sm = machine};
}
