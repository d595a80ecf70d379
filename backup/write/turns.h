/* In which order the shards of a cluster are read, and when. A moment that is held ends a table of its group's write
 * buffers: a busy group pays for each with rows that are written again. So up to TURN_SHARDS of a group are held at one
 * moment, with a pause before the next one, while other groups have their turn. One thread. */
#ifndef CLIENT_CTL_BACKUP_TURNS_H
#define CLIENT_CTL_BACKUP_TURNS_H

#include "base/clock.h"
#include "backup/write/moment.h"
#include "proto/config.h"

#define TURN_PAUSE_NS (100 * NS_PER_MS)
enum { TURN_SHARDS = 16 };

struct turn {
    uint32_t shard;
    uint32_t place; /* among the shards of its group */
    /* of the first of those that are held together: behind the last of them */
    uint32_t until_shard;
    uint64_t group; /* 0: none */
};

struct turn_group {
    uint64_t id;
    uint64_t free_ns; /* when its next moment may be held */
    uint64_t moment;  /* the newest that was held for several shards, */
    uint32_t place;   /* of which this was the first one's place; UINT32_MAX: there is none */
};

struct turns {
    uint32_t count; /* all shards of the cluster */
    struct turn *items;
    uint64_t map_version;
    uint32_t group_count;
    struct turn_group *groups;
};

void turns_init(struct turns *turns, const struct config *config);
void turns_deinit(struct turns *turns);
struct turn *turns_find(struct turns *turns, uint32_t shard);
/* As moment_open: the moment of others of the shard's group, if there is one, or after the group's pause a new one. A
 * turn with nothing but shard and group gets one of its own. */
int turns_open_moment(struct turns *turns, const struct turn *turn, struct skv_client *client,
                      uint64_t timeout_ns, struct moment *moment) MUST_USE;
/* The turn's moment is of no use any more: it gets a new one, together with those behind it that shared the old. */
void turns_renew(struct turns *turns, struct turn *turn);

#endif
