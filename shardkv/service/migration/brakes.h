/* Slows down the writes to a shard that programs write to faster than it can be copied to another group, so that the
 * copy catches up while the shard is still served. Programs may write half as many bytes as the destination has just
 * fetched, so what is left to fetch gets less whatever the disks and the network can do.
 *
 * A brake is in no log, and comes loose by itself: a destination that dies holds nobody up for longer than
 * BRAKE_HOLDS_MS. Time comes from outside. Thread-safe; nothing here blocks. */
#ifndef SHARDKV_SERVICE_BRAKES_H
#define SHARDKV_SERVICE_BRAKES_H

#include <stdbool.h>
#include <stdint.h>

enum {
    /* After the last fetch. A destination that takes longer for one has the shard frozen in the end, which is worse. */
    BRAKE_HOLDS_MS = 3000,
    BRAKES_MAX = 32,      /* at a time; further shards are not slowed down */
};

struct brakes;

struct brakes *brakes_create(void); /* gives */
void brakes_destroy(struct brakes *brakes);

struct shard_bytes {
    uint32_t shard;
    uint64_t bytes;
};

/* So much of the shard's changes was fetched by one who cannot keep up. What programs have not used of the fetch before
 * is gone; what they took too much is taken off. */
void brakes_pull(struct brakes *brakes, struct shard_bytes fetched, uint64_t now_ms);
void brakes_release(struct brakes *brakes, uint32_t shard);

/* False: brakes_let_through lets all through. One look. */
bool brakes_are_on(const struct brakes *brakes);
/* Whether this write may be made now; it is counted then. While anything is left, one of any size may. */
bool brakes_let_through(struct brakes *brakes, struct shard_bytes write, uint64_t now_ms);

#endif
