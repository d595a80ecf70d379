/* See ttl_shift.h. An entry is u64 expiry time, sized key. */
#include "shardkv/machine/ranges/ttl_shift.h"

#include "base/codec.h"
#include "shardkv/machine/expiry_index.h"
#include "shardkv/machine/kv_machine_internal.h"

/* Costs are in bytes. The budget grows in steps, so that little of the larger range is read. */
enum { ENTRY_COST = 256, BUDGET_MIN = 1 << 16, BUDGET_MAX = 1 << 24, BUDGET_FACTOR = 4 };

/* Also reads an expired row. A missing one is all zero. The caller releases `value`. */
static int read_row(struct kv_machine *machine, const struct store_key *key,
                    struct store_value *value, struct data_row *row)
{
    *value = (struct store_value){0};
    *row = (struct data_row){0};
    int error = machine->store.ops->get(machine->store.store, NULL, store_key_view(key), value);
    return error == 0 ? data_row_decode(value->bytes, row) : error == ERR_NOT_FOUND ? 0 : error;
}

struct listing {
    struct kv_machine *machine;
    struct buf *entries;
    int64_t budget;
    int error;
};

/* expiry_entry_fn */
static bool list_entry(void *context, uint64_t end_ms, struct bytes key)
{
    struct listing *listing = context;
    const struct store *store = &listing->machine->store;
    struct store_key store_key;
    struct store_value value;
    struct data_row row;
    key_of_data(KEY_SHARD_RANGES, key, &store_key);
    listing->error = read_row(listing->machine, &store_key, &value, &row);
    listing->budget -= (int64_t)(ENTRY_COST + key.size + row.value.size);
    store->ops->value_release(store->store, &value);
    put_u64(listing->entries, end_ms);
    put_sized(listing->entries, key);
    return listing->error == 0 && listing->budget >= 0;
}

/* The chunks of a large transaction store times too. */
static bool has_chunks(const struct kv_machine *machine, uint32_t shard)
{
    const struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_PREPARED);
    while (entry != NULL && entry->chunks == NULL) {
        entry = entry->next;
    }
    return entry != NULL;
}

int ttl_shift_plan(struct kv_machine *machine, const struct key_transfer *transfer,
                   struct ttl_shift *out)
{
    const uint32_t shards[] = {transfer->from, transfer->to};
    *out = (struct ttl_shift){0};
    for (int64_t budget = BUDGET_MIN; budget <= BUDGET_MAX; budget *= BUDGET_FACTOR) {
        for (size_t i = 0; i < 2; i++) {
            if (has_chunks(machine, shards[i])) {
                continue;
            }
            struct listing listing = {machine, &out->entries, budget, 0};
            int error = kv__visit_ends(machine, shards[i], list_entry, &listing);
            if (error != 0 || listing.error != 0) {
                return error != 0 ? error : listing.error;
            }
            if (listing.budget >= 0) {
                out->shard = shards[i];
                out->time_ms = kv__shard_time(machine, shards[1 - i]);
                return 0;
            }
            buf_clear(&out->entries);
        }
    }
    return 0;
}

static int shift_row(struct kv_machine *machine, const struct ttl_shift *shift, uint64_t end_ms,
                     struct bytes key)
{
    const struct store *store = &machine->store;
    struct store_key store_key;
    struct store_value value;
    struct data_row row;
    key_of_data(KEY_SHARD_RANGES, key, &store_key);
    int error = read_row(machine, &store_key, &value, &row);
    if (error == 0 && row.end_ms == end_ms) { /* otherwise the entry is stale */
        uint64_t now_ms = kv__shard_time(machine, shift->shard);
        row.end_ms = end_ms + shift->time_ms > now_ms ? end_ms + shift->time_ms - now_ms : 1;
        buf_clear(&machine->scratch);
        data_row_encode(row, &machine->scratch);
        store->ops->batch_put(machine->batch, store_key_view(&store_key),
                              buf_view(&machine->scratch));
        machine->batch_rows = true;
        kv__file_end(machine, shift->shard, key, 0, row.end_ms);
    }
    store->ops->value_release(store->store, &value);
    return error;
}

int ttl_shift_apply(struct kv_machine *machine, const struct ttl_shift *shift)
{
    /* All deletions come first, because a new entry may equal a stale one. */
    struct reader reader = reader_of(buf_view(&shift->entries));
    while (reader_left(&reader) > 0) {
        uint64_t end_ms = get_u64(&reader);
        kv__file_end(machine, shift->shard, get_sized(&reader, KEY_BYTES_MAX), end_ms, 0);
    }
    machine->shards[shift->shard].first_end_ms = 0;
    int error = 0;
    reader = reader_of(buf_view(&shift->entries));
    while (error == 0 && reader_left(&reader) > 0) {
        uint64_t end_ms = get_u64(&reader);
        error = shift_row(machine, shift, end_ms, get_sized(&reader, KEY_BYTES_MAX));
    }
    return error;
}
