/* Rows as the commands of a batch see and change them: those that the batch has written, before what the store
 * has. Apply thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/mutant.h"
#include "shardkv/machine/ranges/kv_tombstones.h"

void kv__row_apply_ttl(const struct kv_machine *machine, uint32_t shard, struct kv_row_view *out)
{
    out->filed_ms = out->row.end_ms;
    if (kv__has_ended(machine, shard, out->row.end_ms)) {
        out->found = false;
        out->row = (struct data_row){0};
    }
}

void kv__row_apply_tombstones(const struct kv_machine *machine, uint32_t shard, struct bytes key,
                              struct kv_row_view *row)
{
    if (row->found && tombstones_hide(machine->shards[shard].tombstones, key, row->row.version)) {
        row->found = false;
        row->row = (struct data_row){0};
    }
}

static void hide_if_gone(const struct kv_machine *machine, uint32_t shard, struct bytes key,
                         struct kv_row_view *row)
{
    kv__row_apply_tombstones(machine, shard, key, row);
    if (row->row.end_ms != 0) {
        kv__row_apply_ttl(machine, shard, row);
    }
}

static void count_read(const struct kv_machine *machine, struct kv_row_view *view)
{
    view->value_bytes = view->row.value.size + view->pinned.omitted_bytes;
    if (machine->row_reads != NULL) {
        machine->row_reads->value_bytes += view->value_bytes;
        machine->row_reads->last_version = view->row.version;
    }
}

static int decode_pinned(const struct kv_machine *machine, struct kv_row_view *out)
{
    out->found = true;
    int error = data_row_decode(out->pinned.bytes, &out->row);
    count_read(machine, out);
    if (out->pinned.omitted_bytes > 0) {
        out->row.value = BYTES_EMPTY;
    }
    return error;
}

/* Also finds a row that is hidden or has expired. */
static int get_stored(struct kv_machine *machine, uint32_t shard, struct bytes key,
                      bool header_only, struct kv_row_view *out)
{
    *out = (struct kv_row_view){0};
    const struct overlay_row *row =
        MUTANT(append_ignores_batch) ? NULL : overlay_find(&machine->overlay, shard, key);
    if (row != NULL) {
        out->found = !row->deleted;
        out->row =
            (struct data_row){.version = row->version, .end_ms = row->end_ms, .value = row->value};
        count_read(machine, out);
        return 0;
    }
    struct store_key store_key;
    key_of_data(kv__data_shard(machine, shard), key, &store_key);
    const struct store *store = &machine->store;
    int error = header_only
                    ? store_get_head(store, store_key_view(&store_key), &out->pinned)
                    : store->ops->get(store->store, NULL, store_key_view(&store_key), &out->pinned);
    if (error == ERR_NOT_FOUND) {
        return 0;
    }
    return error != 0 ? error : decode_pinned(machine, out);
}

static int get_row(struct kv_machine *machine, uint32_t shard, struct bytes key, bool header_only,
                   struct kv_row_view *out)
{
    int error = get_stored(machine, shard, key, header_only, out);
    if (error == 0) {
        hide_if_gone(machine, shard, key, out);
    }
    return error;
}

int kv__row_get(struct kv_machine *machine, uint32_t shard, struct bytes key,
                struct kv_row_view *out)
{
    return get_row(machine, shard, key, false, out);
}

int kv__row_get_header(struct kv_machine *machine, uint32_t shard, struct bytes key,
                       struct kv_row_view *out)
{
    static_assert((int)DATA_ROW_OVERHEAD_BYTES_MAX <= (int)STORE_HEAD_BYTES,
                  "a head can be decoded");
    return get_row(machine, shard, key, true, out);
}

int kv__row_read(struct kv_machine *machine, uint32_t shard, struct bytes key,
                 struct row_lookup *lookup, struct kv_row_view *out)
{
    if (lookup == NULL || !lookup->done) {
        uint64_t begun_ns = kv__lookup_begin(machine);
        int error = kv__row_get(machine, shard, key, out);
        kv__lookup_end(machine, begun_ns);
        return error;
    }
    *out = (struct kv_row_view){.pinned = lookup->value};
    lookup->done = false; /* ours now */
    if (lookup->error != 0) {
        return lookup->error == ERR_NOT_FOUND ? 0 : lookup->error;
    }
    int error = decode_pinned(machine, out);
    if (error == 0) {
        hide_if_gone(machine, shard, key, out);
    }
    return error;
}

void kv__row_release(struct kv_machine *machine, struct kv_row_view *row)
{
    machine->store.ops->value_release(machine->store.store, &row->pinned);
}

int kv__remove_if_hidden(struct kv_machine *machine, const struct kv_row_change *write)
{
    const struct blob *tombstones = machine->shards[write->shard].tombstones;
    if (!tombstones_hide(tombstones, write->key, 0)) {
        return 0;
    }
    struct kv_row_view row;
    int error = get_stored(machine, write->shard, write->key, true, &row);
    if (error == 0 && row.found && tombstones_hide(tombstones, write->key, row.row.version)) {
        struct kv_row_change change = *write;
        change.kind = KV_ROW_DELETE;
        change.filed_ms = row.row.end_ms;
        change.swept = true;
        (void)kv__change_row(machine, &change);
    }
    kv__row_release(machine, &row);
    return error;
}

static uint64_t next_version(struct kv_machine *machine, uint32_t shard)
{
    kv__shard_touch(machine, shard);
    machine->shards[shard].version++;
    return machine->shards[shard].version;
}

uint64_t kv__change_row(struct kv_machine *machine, const struct kv_row_change *change)
{
    bool numbered = change->kind != KV_ROW_DELETE || machine->deletes_numbered;
    uint64_t version = numbered ? next_version(machine, change->shard) : 0;
    struct overlay_row *row = overlay_row_of(&machine->overlay, change->shard, change->key);
    if (!(MUTANT(deleted_key_seems_unchanged) && change->kind == KV_ROW_DELETE)) {
        last_changes_note(machine->last_changes, change->key);
    }
    if (machine->shards[change->shard].noted_from != 0 &&
        !(MUTANT(delete_during_copy_lost) && change->kind == KV_ROW_DELETE)) {
        kv__note_change(machine, row, version);
    }
    if (atomic_load_explicit(&machine->barriers.count, memory_order_relaxed) > 0) {
        kv__barriers_note_change(machine, change);
    }
    if (machine->shards[change->shard].delete_intents != NULL && !change->ended && !change->swept) {
        kv__cancel_intents(machine, change->shard, change->key);
    }
    if (change->end_ms != change->filed_ms) {
        kv__file_end(machine, change->shard, change->key, change->filed_ms, change->end_ms);
    }
    switch (change->kind) {
    case KV_ROW_SET:
        overlay_row_set(row, change->value, version);
        break;
    case KV_ROW_APPEND:
        overlay_row_append(&machine->overlay, row, change->base, change->value, version);
        break;
    case KV_ROW_DELETE:
        overlay_row_delete(row);
        break;
    }
    row->end_ms = change->end_ms;
    key_index_note(&machine->key_index, row, change->ended);
    if (machine->keeps_changes && !change->skips_log) {
        kv__keep_change(machine, change, row, version);
    }
    return version;
}
