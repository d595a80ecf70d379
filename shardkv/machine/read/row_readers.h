/* Looks many rows up at once, with further threads beside the caller's. A search in large tables
 * takes 10 µs or more, and one that waits for the disk much longer: one after the other, a thousand
 * gets would take as long as all of that together.
 *
 *   caller --run--> [lookups] <--take one at a time-- caller and threads
 *         <--all done--'
 *
 * While rows come from memory, the caller alone is quicker than any thread that has to be woken. So
 * the caller reports how long its own lookups take (row_readers_note), and gathers lookups for a
 * run only if that pays (row_readers_wanted). One caller at a time. */
#ifndef SHARDKV_MACHINE_ROW_READERS_H
#define SHARDKV_MACHINE_ROW_READERS_H

#include "base/clock.h"
#include "shardkv/store/store.h"

enum {
    ROW_READERS_MAX = 16, /* threads: as many lookups, and one more of the caller, read the disk */
    ROW_LOOKUPS_MAX = 4096, /* of one run */
    /* Of values found by one run. Once it is reached, the other rows are not looked up. */
    ROW_LOOKUP_BYTES_MAX = 16 * 1024 * 1024,
};

struct row_lookup {
    uint32_t shard;
    struct bytes key;         /* the caller's, until the run is over */
    bool done;                /* false: not looked up */
    int error;                /* of store get */
    struct store_value value; /* to be released by the caller if there is one */
};

struct row_readers;
struct row_readers_options {
    const struct clock *clock; /* default: the machine's */
    /* How many threads, the caller's included, search at a time while rows come from the system's
     * page cache instead of the disk; default: the machine's cores. */
    uint32_t core_count;
};
/* `store` stays the caller's, and is used until destroy. `options` may be NULL. ERR_BUSY: no
 * threads to be had. gives *out. */
int row_readers_create(const struct store *store, const struct row_readers_options *options,
                       struct row_readers **out) MUST_USE;
void row_readers_destroy(struct row_readers *readers); /* NULL is fine */

uint64_t row_readers_now_ns(const struct row_readers *readers);
/* How long one lookup of the caller's own took. It should have followed another one closely, since
 * the first after a pause is slow for another reason: it finds cold caches. */
void row_readers_note(struct row_readers *readers, uint64_t took_ns);
/* Whether so many lookups were slow lately that it pays to gather them for a run. */
bool row_readers_wanted(const struct row_readers *readers);

/* Looks all of them up, and returns when every thread is done with them. `count` up to
 * ROW_LOOKUPS_MAX. */
void row_readers_run(struct row_readers *readers, struct row_lookup *lookups, size_t count);

#endif
