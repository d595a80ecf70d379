/* How the client and the groups of a snapshot compare their shard maps. Pure. */
#ifndef PROTO_RANGES_SNAPSHOT_SCOPE_H
#define PROTO_RANGES_SNAPSHOT_SCOPE_H

#include "proto/messages/messages.h"
#include "proto/ranges/map_view.h"

/* Overwrites `storage`, from which the result may borrow. */
struct key_interval snapshot_keys(struct roles_range range, struct buf storage[2]);
/* For SnapshotRequest.ranges_checksum; 0 if it lists no range shard. `map` must have all its shards. */
uint64_t snapshot_ranges_checksum(const struct shard_map *map,
                                  const struct msg_snapshot_request *request);
/* The same, as if `view` had redacted `map`. */
uint64_t snapshot_redacted_checksum(const struct map_view *view, const struct shard_map *map,
                                    const struct msg_snapshot_request *request);
/* The version that added the fence or the newest prefix; 0: there is neither. */
uint64_t snapshot_prefix_version(const struct shard_map *map);
/* The version since which `shard` has had its keys; 0 for a hash shard. */
uint64_t snapshot_shard_version(const struct shard_map *map, uint32_t shard);
/* As shard_map_check for one key, but also if the client takes an ordered key for a hashed one. */
int snapshot_check_key(const struct shard_map *map, struct bytes key,
                       uint64_t known_version) MUST_USE;

#endif
