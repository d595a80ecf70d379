/* What a client needs to route by a newer config, without the parts that it knows. Pure.
 *
 * The controllers send a complete update, which lists all differences from the client's config. A group
 * keeps no older configs. Its partial update lists only the ranges that have changed since the client's
 * map, and their groups. */
#ifndef PROTO_RANGES_ROUTE_UPDATE_H
#define PROTO_RANGES_ROUTE_UPDATE_H

#include "base/containers/array.h"
#include "proto/config.h"

struct shard_place {
    uint32_t shard;
    uint64_t owner, source; /* as in a config */
};

struct route_update {
    uint64_t base_number;   /* 0: it is partial */
    uint64_t base_checksum; /* a rebuilt history may have another config under that number */
    uint64_t number;
    uint64_t instance_id; /* of the controllers */
    struct bytes map;     /* for shard_map_decode; borrowed from the encoded update */
    /* By ascending ID, with only what routing needs. One without replicas has been removed. */
    ARRAY(struct config_group) groups;
    ARRAY(struct shard_place) places;
};

/* Until the map first changes, clients get whole configs. */
static inline bool route_update_builds_on(const struct config *base)
{
    return base->map->version > SHARD_MAP_FIRST_VERSION;
}

/* `base` is `config` or an earlier one of the same controllers. */
void route_update_encode(const struct config *base, const struct config *config, struct buf *out);
void route_update_encode_partial(uint64_t known_version, const struct config *config,
                                 struct buf *out);
/* ERR_PROTOCOL. Call route_update_deinit in either case. */
int route_update_decode(struct bytes bytes, struct route_update *out) MUST_USE;
void route_update_deinit(struct route_update *update);

/* gives *out, which is only for routing. ERR_CONFIG_BEHIND: the update has another base.
 * ERR_PROTOCOL: only the whole config helps. */
int route_update_apply(const struct route_update *update, const struct config *base,
                       struct config **out) MUST_USE;

#endif
