/* The shards that one attempt of a snapshot asks for, under one shard map. Pure. */
#ifndef CLIENT_SNAPSHOT_SNAPSHOT_SHARDS_H
#define CLIENT_SNAPSHOT_SNAPSHOT_SHARDS_H

#include "base/containers/hash_table.h"
#include "client/snapshot/snapshot_protocol.h"

struct asked_shard {
    uint32_t shard;
    uint32_t part; /* 1 + the index of its group's part; 0: none yet */
    bool is_read;
    bool is_coordinator;
};

struct snapshot_shards {
    const struct shard_map *map;
    struct hash_table asked; /* of struct asked_shard */
};

/* takes `map`. Chooses the shards to read. */
void snapshot_shards_init(struct snapshot_shards *shards, const struct shard_map *map,
                          const struct snapshot_wanted *wanted);
void snapshot_shards_deinit(struct snapshot_shards *shards);
/* Finds or adds the shard. */
struct asked_shard *snapshot_shards_get(struct snapshot_shards *shards, uint32_t shard);
/* takes `map`, and changes to it, so that each key keeps its part. False: that is impossible. */
bool snapshot_shards_follow(struct snapshot_shards *shards, const struct shard_map *map);
/* Completes the parts' OBSERVE requests. Every shard must have its part. */
void snapshot_shards_list(const struct snapshot_shards *shards, struct snapshot_part *parts,
                          size_t count);

#endif
