/* See kv_markers.h. */
#include "shardkv/machine/watch/kv_markers.h"

#include "proto/ranges/change_marker.h"
#include "shardkv/machine/kv_machine_internal.h"

/* The marker's number is the first one above both `floor` and the shard's own. */
static uint64_t number_above(const struct kv_machine *machine, uint32_t shard, uint64_t floor)
{
    uint64_t own = machine->shards[shard].version;
    return (own > floor ? own : floor) + 1;
}

static void add_marker(struct kv_machine *machine, uint32_t shard, uint64_t number,
                       struct change_marker marker)
{
    marker.previous = machine->shards[shard].version;
    machine->shards[shard].version = number;
    kv__shard_touch(machine, shard);
    if (!machine->keeps_changes) {
        return;
    }
    struct buf value = {0};
    change_marker_encode(&marker, &value);
    change_log_add(machine->changes, &(struct kept_change){.shard = shard,
                                                           .kind = KEY_MARKER,
                                                           .number = number,
                                                           .key = marker.keys.start,
                                                           .value = buf_view(&value),
                                                           .txn = CHANGE_TXN_NONE,
                                                           .time_ms = machine->time_ms,
                                                           .stamp = machine->stamp,
                                                           .unix_ms = machine->unix_ms});
    buf_deinit(&value);
}

void kv__mark_transfer(struct kv_machine *machine, const struct key_transfer *transfer)
{
    uint64_t out = number_above(machine, transfer->from, 0);
    uint64_t in = number_above(machine, transfer->to, out);
    add_marker(machine, transfer->from, out,
               (struct change_marker){.type = MARKER_OUT,
                                      .keys = transfer->keys,
                                      .other_shard = transfer->to,
                                      .other_number = in});
    add_marker(machine, transfer->to, in,
               (struct change_marker){.type = MARKER_IN,
                                      .keys = transfer->keys,
                                      .other_shard = transfer->from,
                                      .other_number = out});
}

void kv__mark_deletion(struct kv_machine *machine, uint32_t shard, struct key_interval keys)
{
    add_marker(machine, shard, number_above(machine, shard, 0),
               (struct change_marker){.type = MARKER_DELETE, .keys = keys});
}

void kv__mark_prefix(struct kv_machine *machine, const struct shard_map *map)
{
    const struct shard_range *prefix = &map->prefixes[map->prefix_count - 1];
    uint32_t shard = shard_map_find(map, prefix->keys.start);
    if (prefix->first_shard != 0) {
        kv__apply_keep(machine, &(struct kv_command){.kind = KV_COMMAND_KEEP, .number = 1});
    }
    add_marker(machine, shard, number_above(machine, shard, map->first_row_version),
               (struct change_marker){
                   .type = MARKER_PREFIX, .keys = prefix->keys, .other_number = prefix->version});
}

int kv_machine_served_position(struct kv_machine *machine, uint32_t shard, uint64_t *version,
                               const struct shard_map **map)
{
    kv__apply_lock(machine);
    const struct shard_record *record = kv__shard(machine, shard);
    int error = record == NULL ? ERR_WRONG_GROUP : kv__serves(machine, record);
    *version = error == 0 ? record->version : 0;
    *map = error == 0 ? shard_map_ref(machine->map) : NULL;
    kv__apply_unlock(machine);
    return error;
}
