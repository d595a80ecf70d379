/* The timers of an expiry watch. Each reads its head again, and removes what has expired. */
#ifndef REDIS_STORAGE_SWEEPER_LATE_HEADS_H
#define REDIS_STORAGE_SWEEPER_LATE_HEADS_H

#include "base/containers/hash_table.h"
#include "base/containers/heap.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/expiry_watch.h"
#include "gateway/redis/storage/layout.h"

/* All times are from cluster_time_ms. */
struct late_heads {
    struct store *store;
    expiry_stuck_fn on_stuck;
    /* Timers from this time on were dropped for lack of memory. A new scan resets it to INT64_MAX. */
    int64_t horizon_ms;

    struct hash_table by_key;
    struct heap by_time;
    struct charge charge;
    size_t stuck_count;
    unsigned worker_count;
    bool is_closing;
    int64_t search_again_ms[LAYOUT_DATABASES]; /* for a user who may write */
    uint64_t touched_marks[LAYOUT_DATABASES];  /* see touch_or_release; 0: none */
};

void late_heads_init(struct late_heads *heads, struct store *store);
void late_heads_deinit(struct late_heads *heads); /* suspends */
/* With a deadline of 0, the head is read at once. */
void late_heads_add(struct late_heads *heads, struct bytes row_key, int64_t deadline_ms);
/* Starts on the timers that are due. False: they already keep all workers busy. */
bool late_heads_work(struct late_heads *heads);

#endif
