/* `shardctl ordered`, and its changes for other commands. They need ctl_connect, and block. They print only
 * errors and warnings, and return an exit code. Thread: main. */
#ifndef SHARDCTL_ORDERED_ORDERED_H
#define SHARDCTL_ORDERED_ORDERED_H

#include "proto/ranges/shard_map.h"
#include "shardctl/ctl.h"

int ctl_ordered(struct ctl *ctl, int argc, char **argv);

/* Succeeds if the prefix already exists. */
int ordered_add(struct ctl *ctl, struct bytes prefix);
/* Splits the ranges of `keys` at the bounds of `model`, and gives each group an equal run of them. One
 * ordered prefix of each map must cover `keys`. Concurrent splits, merges and moves may prevail. */
int ordered_presplit(struct ctl *ctl, const struct shard_map *model, struct key_interval keys);

#endif
