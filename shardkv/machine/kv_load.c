/* The machine's state as the store has it: read into memory when it opens, and anew behind a snapshot. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/mutant.h"

#include <stdio.h>
#include <stdlib.h>

static int load_serves_from(struct kv_machine *machine)
{
    struct store_value value;
    int error = machine->store.ops->get(machine->store.store, NULL, key_serves_from(), &value);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? ERR_CORRUPT : error; /* written with the first config */
    }
    bool whole = value.bytes.size == sizeof(machine->serves_from);
    machine->serves_from = whole ? load_u64(value.bytes.data) : 0;
    machine->store.ops->value_release(machine->store.store, &value);
    return whole ? 0 : ERR_CORRUPT;
}

/* A row that says something by being there. */
static int load_mark(struct kv_machine *machine, struct bytes key, bool *there)
{
    struct store_value value;
    int error = machine->store.ops->get(machine->store.store, NULL, key, &value);
    *there = error == 0;
    if (error == 0) {
        machine->store.ops->value_release(machine->store.store, &value);
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

static int load_config(struct kv_machine *machine)
{
    struct store_value value;
    int error = machine->store.ops->get(machine->store.store, NULL, key_config(), &value);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    if (error != 0) {
        return error;
    }
    struct config *config = NULL;
    error = config_decode(value.bytes, &config);
    machine->store.ops->value_release(machine->store.store, &value);
    if (error != 0) {
        return ERR_CORRUPT;
    }
    error = load_serves_from(machine);
    if (error != 0) {
        config_free(config);
        return error;
    }
    machine->config = config_share_create(config);
    machine->map = config->map;
    kv__grow(machine, config->map);
    return 0;
}

static int load_shard_row(struct kv_machine *machine, struct bytes key, struct bytes value)
{
    uint32_t shard = 0;
    if (!key_parse_shard(key, &shard) || shard >= machine->shard_count) {
        return ERR_CORRUPT;
    }
    return shard_record_decode(value, &machine->shards[shard]);
}

static int load_pending_row(struct kv_machine *machine, struct bytes key, struct bytes value)
{
    uint32_t shard = 0;
    uint64_t number = 0;
    struct config_group group;
    if (!key_parse_pending(key, &shard, &number) || pending_source_decode(value, &group) != 0) {
        return ERR_CORRUPT;
    }
    kv__pending_add(machine, shard, number, blob_copy(value));
    return 0;
}

static int load_txn_row(struct kv_machine *machine, struct bytes key, struct bytes value)
{
    return txn_table_load(&machine->txns, machine->shard_count, key, value, 0);
}

static int load_rows(struct kv_machine *machine, const struct store_key *from,
                     const struct store_key *to,
                     int (*load_row)(struct kv_machine *, struct bytes, struct bytes))
{
    const struct store_ops *ops = machine->store.ops;
    struct store_iterator *iterator =
        ops->iterator_create(machine->store.store, NULL, store_key_view(from), store_key_view(to));
    int error = 0;
    while (error == 0 && ops->iterator_valid(iterator)) {
        error = load_row(machine, ops->iterator_key(iterator), ops->iterator_value(iterator));
        ops->iterator_next(iterator);
    }
    error = error != 0 ? error : ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    return error;
}

int kv__load(struct kv_machine *machine, char *why, size_t why_size)
{
    const char *what = "the applied position (ma)";
    int error = kv__load_applied(machine);
    if (error == 0) {
        what = "the config (mc)";
        error = load_config(machine);
    }
    if (error == 0) {
        what = "the last recovery (mr)";
        error = kv__load_floor(machine);
    }
    if (error == 0) {
        what = "the recovery flag (mq)";
        error = kv__load_recovery(machine);
    }
    if (error == 0) {
        what = "the delete versioning flag (mn)";
        error = load_mark(machine, key_deletes_numbered(), &machine->deletes_numbered);
    }
    if (error == 0) {
        what = "the key expiry flag (me)";
        error = load_mark(machine, key_rows_end(), &machine->rows_end);
    }
    if (error == 0) {
        what = "the change log flag (mw)";
        error = load_mark(machine, key_keeps_changes(), &machine->keeps_changes);
    }
    struct store_key from;
    struct store_key to;
    if (error == 0) {
        what = "a shard record (h)";
        key_range_all_shards(&from, &to);
        error = load_rows(machine, &from, &to, load_shard_row);
    }
    if (error == 0) {
        what = "a pending drop (mp)";
        key_range_pending(&from, &to);
        error = load_rows(machine, &from, &to, load_pending_row);
    }
    if (error == 0) {
        what = "a cross-shard transaction (t)";
        key_range_all_txns(&from, &to);
        error = load_rows(machine, &from, &to, load_txn_row);
    }
    if (error == 0) {
        what = "the scrub state (ms)";
        error = kv__load_scrub(machine);
    }
    atomic_store(&machine->promised_bytes, machine->txns.chunk_step_bytes);
    atomic_store(&machine->txns_told, machine->txns.prepared_count + machine->txns.decided_count +
                                              machine->txns.reserved_count >
                                          0);
    if (error != 0) {
        snprintf(why, why_size, "cannot read %s from the store: %s", what, err_text(error));
    }
    return error;
}

void kv__unload(struct kv_machine *machine)
{
    key_gaps_clear(machine->gaps);
    key_index_clear(&machine->key_index);
    kv__marks_drop(machine);
    kv__pieces_drop(machine);
    kv__barriers_expire(machine, UINT64_MAX);
    change_log_clear(machine->changes);
    machine->note_count = 0;
    overlay_clear(&machine->overlay);
    overlay_clear(&machine->requests);
    if (!MUTANT(session_cache_survives_snapshot)) {
        session_cache_clear(&machine->sessions);
    }
    for (uint32_t i = 0; i < machine->shard_count; i++) {
        shard_record_clear(&machine->shards[i]);
    }
    for (uint32_t i = 0; i < machine->pending_count; i++) {
        blob_unref(machine->pending[i].source);
    }
    txn_table_deinit(&machine->txns);
    kv__heard_drop(machine);
    free(machine->pending);
    free(machine->shards);
    free(machine->shard_dirty);
    free(machine->dirty_shards);
    machine->serves_from = 0;
    config_share_unref(machine->config);
    machine->pending = NULL;
    machine->pending_count = 0;
    machine->pending_capacity = 0;
    machine->shards = NULL;
    machine->shard_dirty = NULL;
    machine->dirty_shards = NULL;
    machine->dirty_shard_count = 0;
    machine->shard_count = 0;
    machine->config = NULL;
    machine->map = NULL;
}
