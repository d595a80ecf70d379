#include "shardkv/machine/read/kv_row_size.h"

#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/tombstones.h"

static bool is_hidden(struct kv_machine *machine, struct bytes key, uint64_t version)
{
    struct kv_table *table = kv_machine_table(machine);
    bool hidden =
        table->map != NULL &&
        tombstones_hide(table->shards[shard_map_find(table->map, key)].tombstones, key, version);
    kv_table_unref(table);
    return hidden;
}

int kv_machine_row_size(struct kv_machine *machine, uint32_t shard, struct bytes key,
                        struct kv_row_size *out)
{
    *out = (struct kv_row_size){0};
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    const struct store *store = &machine->store;
    struct store_key store_key;
    struct store_value value = {0};
    key_of_data(kv__data_shard(machine, shard), key, &store_key);
    error = store_get_head(store, store_key_view(&store_key), &value);
    if (error == 0) {
        struct data_row row = {0};
        error = data_row_decode(value.bytes, &row);
        *out = (struct kv_row_size){key.size + row.value.size + value.omitted_bytes, row.version};
        if (kv__data_shard(machine, shard) == KEY_SHARD_RANGES &&
            is_hidden(machine, key, row.version)) {
            *out = (struct kv_row_size){0};
        }
        store->ops->value_release(store->store, &value);
    }
    kv__gate_leave(machine);
    return error == ERR_NOT_FOUND ? 0 : error;
}
