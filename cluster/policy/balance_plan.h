/* Which shards to move so that groups have even shares of what is stored and of what is asked: pure. For shardctl,
 * which does it once, and for the controllers, which keep it so.
 *
 * A shard weighs its part of all bytes and its part of all operations a second, together. While nothing is
 * stored and nothing asked, each weighs the same. Moves go from the group with the most to the one with the
 * least, each of them the shard that makes the greater of the two smallest. A group that has a tenth more than its
 * fair share at most gives nothing away; nor does any a shard when less than a quarter of what it weighs is gained,
 * since copying costs, too; nor one that is more than a fair share by itself, unless it has another such. No shard
 * moves twice. */
#ifndef PROTO_BALANCE_PLAN_H
#define PROTO_BALANCE_PLAN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct balance_shard {
    size_t group; /* index of who has it, or is to have it */
    uint64_t bytes;
    double per_second;
    bool stays; /* not to be moved: it is on its way */
};

struct balance_move {
    uint32_t shard;
    size_t from, to; /* indexes of groups */
};

/* Changes `group` of the shards that move. Gives how many there are; at most one a shard, so `moves` has room
 * for shard_count. */
size_t balance_plan(struct balance_shard *shards, uint32_t shard_count, size_t group_count,
                    struct balance_move *moves);

/* What all groups together must at least have for it to count: with less, shares say nothing. */
struct balance_least {
    uint64_t bytes;
    double per_second;
};
/* The same, for who asks again and again while loads change: nothing moves before some group has more than a fifth
 * above its fair share, and then until it has no more than a tenth. So what was moved has to change by much before it
 * moves again. With steady loads there comes a plan without moves, and all later ones have none. */
size_t balance_keep(struct balance_shard *shards, uint32_t shard_count, size_t group_count,
                    const struct balance_least *least, struct balance_move *moves);

/* The shard with the most operations, when these alone are more than a group's fair share and no move can help:
 * its keys would have to be spread. UINT32_MAX: there is none. */
uint32_t balance_hot(const struct balance_shard *shards, uint32_t shard_count, size_t group_count);

#endif
