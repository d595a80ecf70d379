/* The parts of the sweeper. passes.c and tracked_keys.c decide when to look for garbage, sweep.c
 * finds it, and deletions.c deletes it. fields.c removes expired hash fields. */
#ifndef REDIS_STORAGE_SWEEPER_INTERNAL_H
#define REDIS_STORAGE_SWEEPER_INTERNAL_H

#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/sweeper.h"

/* A reader that takes longer may miss a page, and then runs again. */
enum { SWEEPER_GRACE_MS = 2000 };

struct sweep {
    struct store *store;
    bool throttled;

    /* Results; zero them first. */
    int code; /* of the latest failure */
    uint64_t garbage_count;
    bool has_live_pages;
    int64_t expire_at_ms; /* of the last key that had pages */
};
/* Suspends. Sweeps the rows with this prefix. Returns whether it has listed all of them. */
bool sweeper__sweep(struct sweep *sweep, struct bytes prefix);
int sweeper__check(const struct tx_result *result); /* logs a failure, and returns the code */
/* Suspends. A throttled scan that only passes its chunks to `take`, until that returns false. A chunk
 * has a sized key and a varint TTL for each row. It waits out an outage. Returns a skv_code. */
int sweeper__list(struct store *store, struct bytes prefix,
                  bool (*take)(void *context, struct bytes rows), void *context);

/* Suspends while the queue of deletions is long, and then works as sweeper_delete_row. */
void sweeper__delete_patiently(struct store *store, struct bytes row_key);
bool sweeper__has_deletions(void);
void sweeper__skip_grace_period(void);

/* Suspends. Purges a hash once, and tracks its next deadline. Returns a skv_code. */
int sweeper__purge(struct store *store, struct bytes head);
/* Suspends. For a hash that a sweep has read. The purge also deletes an overdue key of any type. */
void sweeper__found_fields(const struct sweep *sweep, struct bytes head, int64_t first_ms);

/* Of the key or of a field, in a head's value. 0: there is none. */
int64_t sweeper__next_deadline_ms(struct bytes value);
struct late_search {
    struct store *store;
    bool (*wants)(void *context, uint32_t db, uint64_t ttl_ms); /* whether to read a head */
    void (*found)(void *context, struct bytes head, int64_t deadline_ms); /* 0: it is unreadable */
    void *context;
};
/* Both suspend. `rows` is a chunk, as in sweeper__list. */
void sweeper__find_late_heads(const struct late_search *search, struct bytes rows);
void sweeper__check_deadlines(const struct sweep *sweep, struct bytes rows, uint64_t listed_ms);

bool sweeper__is_offered(const struct store *store);
/* Suspends. Gives an offered store that may write the row, or NULL. */
struct store *sweeper__find_writer(struct bytes row_key);

/* Schedules the tracked keys, except in the databases whose bits are set. */
void sweeper__check_tracked_keys(uint32_t swept_databases);
/* Keeps only the store's keys that are about to be swept. */
void sweeper__forget_keys(const struct store *store);
/* Starts the sweeps that are due within the grace period. */
void sweeper__hasten_keys(void);
bool sweeper__is_sweeping_keys(void);

#endif
