/* Asks groups to raise shards to a version floor (proto/version_floor.h). Thread: main. */
#ifndef CLIENT_CTL_SHARD_FLOOR_H
#define CLIENT_CTL_SHARD_FLOOR_H

#include "shardctl/ctl.h"

struct floor_target {
    struct ctl *ctl;
    struct skv_client *client;
    uint32_t shard_count;
};

/* Retries through failovers and migrations until the command's timeout. */
int shard_floor_raise(const struct floor_target *target, uint32_t shard, uint64_t floor,
                      char text[RPC_ERROR_TEXT_BYTES_MAX]) MUST_USE;
/* Whether the error means that the servers cannot do it, or that the user may not. */
bool shard_floor_is_refusal(int error);

#endif
