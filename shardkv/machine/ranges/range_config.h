/* What the next config means for a group's copies of range shards. Pure, so that the mover can
 * predict the state machine's decision.
 *
 * Invariant: the bounds of a group's copies do not overlap, because their rows share one prefix. */
#ifndef SHARDKV_MACHINE_RANGES_RANGE_CONFIG_H
#define SHARDKV_MACHINE_RANGES_RANGE_CONFIG_H

#include "proto/ranges/map_change.h"
#include "shardkv/machine/kv_table.h"

struct config_step {
    uint64_t group_id;
    const struct config *before;        /* NULL: `after` is the group's first config */
    const struct shard_record *records; /* [before->shard_count] */
    const struct config *after;
};

struct config_step config_step_of(const struct kv_table *table, const struct config *after);

/* Whether a rebuilt config repairs this copy (proto/ranges/copy_repair.h). */
bool config_repairs_copy(const struct config *config, uint64_t group_id, uint32_t shard,
                         const struct shard_record *record);
/* Whether such a repair creates `shard`. */
bool config_step_creates(const struct config_step *step, uint32_t shard);
/* Appends StatusResponse.other_bounds. */
void kv_table_put_other_bounds(const struct kv_table *table, struct buf *out);

/* Whether `shard` receives keys from another shard of this group. */
bool config_step_transfer(const struct config_step *step, uint32_t shard, struct key_transfer *out);
/* Whether the group has the copies that this transfer needs. It lacks them only after a loss of data. */
bool config_step_can_transfer(const struct config_step *step, const struct key_transfer *transfer);
/* A shard that the group has lost, and whose transfer would make another shard unusable; 0: none. */
uint32_t config_step_lost_partner(const struct config_step *step);
/* Whether the config must wait for an inheritance, or for the deletion of an overlapping copy. */
bool config_step_waits(const struct config_step *step);

static inline bool shard_record_has_bounds(const struct shard_record *record,
                                           struct key_interval keys)
{
    return key_interval_equal(shard_bounds_keys(record->bounds), keys);
}

/* True also for a hash shard. */
static inline bool shard_record_fits_map(const struct shard_record *record,
                                         const struct shard_map *map, uint32_t shard)
{
    return record->bounds == NULL || shard_record_has_bounds(record, shard_map_keys(map, shard));
}

#endif
