/* See range_config.h. */
#include "shardkv/machine/ranges/range_config.h"

#include "base/mutant.h"
#include "proto/ranges/copy_repair.h"

struct config_step config_step_of(const struct kv_table *table, const struct config *after)
{
    return (struct config_step){.group_id = table->group_id,
                                .before =
                                    table->config != NULL ? config_share_get(table->config) : NULL,
                                .records = table->shards,
                                .after = after};
}

static const struct shard_record *record_of(const struct config_step *step, uint32_t shard)
{
    static const struct shard_record absent = {0};
    return shard < step->before->shard_count ? &step->records[shard] : &absent;
}

static bool has_all_rows(const struct shard_record *record)
{
    return record->bounds != NULL &&
           (record->state == SHARD_SERVING || record->state == SHARD_FROZEN);
}

bool config_repairs_copy(const struct config *config, uint64_t group_id, uint32_t shard,
                         const struct shard_record *record)
{
    struct reader repairs = copy_repairs_find(config->map, group_id, shard);
    struct copy_repair repair;
    return has_all_rows(record) && copy_repair_next(&repairs, &repair) &&
           repair.number == record->number;
}

bool config_step_creates(const struct config_step *step, uint32_t shard)
{
    struct reader repairs = reader_of(step->after->map->repairs);
    struct copy_repair repair;
    while (step->before != NULL && copy_repair_next(&repairs, &repair)) {
        if (repair.group == step->group_id && repair.to == shard) {
            return shard >= step->before->shard_count &&
                   config_repairs_copy(step->after, step->group_id, repair.shard,
                                       record_of(step, repair.shard));
        }
    }
    return false;
}

void kv_table_put_other_bounds(const struct kv_table *table, struct buf *out)
{
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_record *record = &table->shards[i];
        if (has_all_rows(record) &&
            !shard_record_has_bounds(record, shard_map_keys(table->map, i))) {
            put_varint(out, i);
            key_interval_put(out, shard_bounds_keys(record->bounds));
        }
    }
}

bool config_step_transfer(const struct config_step *step, uint32_t shard, struct key_transfer *out)
{
    const struct config *after = step->after;
    return step->before != NULL && after->map->repairs.size == 0 &&
           after->owners[shard] == step->group_id &&
           (after->sources[shard] == 0 || after->sources[shard] == step->group_id) &&
           shard_map_find_transfer(step->before->map, after->map, shard, out) &&
           step->before->owners[out->from] == step->group_id &&
           after->owners[out->from] == step->group_id;
}

static bool is_complete(const struct shard_record *record)
{
    return record->state == SHARD_SERVING && record->peer_group == 0 && !record->has_other_bounds;
}

/* A rebuilt config may be several transfers ahead of the group. */
static bool is_only_change(const struct config_step *step, const struct key_transfer *transfer)
{
    struct key_interval had = shard_map_keys(step->before->map, transfer->from);
    struct key_interval joined = shard_map_keys(step->before->map, transfer->to);
    if (key_interval_is_empty(joined)) {
        joined = transfer->keys;
    } else if (bytes_equal(joined.end, transfer->keys.start)) {
        joined.end = transfer->keys.end;
    } else if (bytes_equal(joined.start, transfer->keys.end)) {
        joined.start = transfer->keys.start;
    }
    return bytes_equal(had.end, transfer->keys.end) &&
           key_interval_equal(shard_map_keys(step->after->map, transfer->from),
                              (struct key_interval){had.start, transfer->keys.start}) &&
           key_interval_equal(shard_map_keys(step->after->map, transfer->to), joined);
}

bool config_step_can_transfer(const struct config_step *step, const struct key_transfer *transfer)
{
    return is_complete(record_of(step, transfer->from)) &&
           (transfer->to >= step->before->shard_count ||
            is_complete(record_of(step, transfer->to))) &&
           is_only_change(step, transfer);
}

uint32_t config_step_lost_partner(const struct config_step *step)
{
    for (uint32_t i = step->after->map->hash_count; i < step->after->shard_count; i++) {
        struct key_transfer transfer;
        if (!config_step_transfer(step, i, &transfer)) {
            continue;
        }
        const struct shard_record *from = record_of(step, transfer.from);
        const struct shard_record *to = record_of(step, transfer.to);
        if (shard_record_is_given_up(from) && is_complete(to)) {
            return transfer.from;
        }
        if (shard_record_is_given_up(to) && is_complete(from)) {
            return transfer.to;
        }
    }
    return 0;
}

/* Whether the config starts a new copy of the shard here. */
static bool arrives(const struct config_step *step, uint32_t shard)
{
    const struct config *after = step->after;
    struct key_transfer transfer;
    if (record_of(step, shard)->bounds != NULL || config_step_transfer(step, shard, &transfer)) {
        return false;
    }
    const struct config_job *job = config_find_job(after, shard);
    return (job != NULL && job->to == step->group_id) ||
           (after->owners[shard] == step->group_id && after->sources[shard] != step->group_id);
}

/* Ignores copies ahead of a config: one that overlaps has outdated bounds, so the config drops it first. */
static bool is_occupied(const struct config_step *step, struct key_interval keys)
{
    for (uint32_t i = step->before->map->hash_count; i < step->before->shard_count; i++) {
        const struct shard_record *record = &step->records[i];
        if (!shard_record_is_ahead(record) &&
            key_interval_overlaps(shard_bounds_keys(record->bounds), keys)) {
            return true;
        }
    }
    return false;
}

bool config_step_waits(const struct config_step *step)
{
    const struct config *after = step->after;
    for (uint32_t i = after->map->hash_count; step->before != NULL && i < after->shard_count; i++) {
        const struct shard_record *record = record_of(step, i);
        struct key_interval keys = shard_map_keys(after->map, i);
        if (record->inheritance.partner != 0 &&
            (after->owners[i] != step->group_id || record->state == SHARD_FROZEN ||
             !shard_record_has_bounds(record, keys))) {
            return true;
        }
        if (arrives(step, i) && is_occupied(step, keys) && !MUTANT(range_copied_over_old_copy)) {
            return true;
        }
    }
    return false;
}
