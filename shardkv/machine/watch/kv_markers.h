/* Writes markers (proto/ranges/change_marker.h), and reports where a shard's history stands.
 * A marker takes its change number even while the change log is off. */
#ifndef SHARDKV_MACHINE_KV_MARKERS_H
#define SHARDKV_MACHINE_KV_MARKERS_H

#include "proto/ranges/map_change.h"

struct kv_machine;

/* Apply thread. Advances both shards' change numbers, the receiver's to above the giver's. A new
 * shard must still be at 0, and a spare at its last number. */
void kv__mark_transfer(struct kv_machine *machine, const struct key_transfer *transfer);
void kv__mark_deletion(struct kv_machine *machine, uint32_t shard, struct key_interval keys);
/* Apply thread. `map` has just added its newest prefix, whose shard this group serves. Raises that
 * shard above map->first_row_version. Turns the change log on if any group had watchers. */
void kv__mark_prefix(struct kv_machine *machine, const struct shard_map *map);

/* Any thread. As kv_machine_served_version. On success, gives the map that applies at *version. */
int kv_machine_served_position(struct kv_machine *machine, uint32_t shard, uint64_t *version,
                               const struct shard_map **map) MUST_USE;

#endif
