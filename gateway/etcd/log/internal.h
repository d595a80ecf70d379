/* The state of a keyspace, for the files of this directory.
 *
 * 1. One fiber per keyspace, the *driver*, changes `head` and `index`. Others only update `seen`.
 * 2. Every commit is conditional on the head's version. So is every deletion of a row.
 * 3. Within an epoch, a position's rows never change. Versions rise across the whole shard. A row
 *    therefore belongs to an epoch if it is read after a head of that epoch and has no higher version,
 *    or if it is read between two such heads.
 * 4. The driver of an unused keyspace frees the index and the watch, and exits. The struct is never
 *    freed, so pointers stay valid, and `seen` still reveals a cluster that has lost history. */
#ifndef GATEWAY_ETCD_LOG_INTERNAL_H
#define GATEWAY_ETCD_LOG_INTERNAL_H

#include "base/limits/budget.h"
#include "base/limits/fair_queue.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/etcd/log/cache.h"
#include "gateway/etcd/log/turns.h"
#include "gateway/etcd/log/write.h"

enum { ETCD_TICK_MS = 1000, ETCD_SWEEP_DELAY_TICKS = 3, ETCD_RETENTION_SAMPLES = 10 };

struct etcd_head_row {
    struct etcd_head head;
    uint64_t version;
    enum etcd_error refusal; /* why the keyspace cannot be served */
};

struct etcd_syncs {
    ARRAY(struct etcd_sync) list;
};

struct etcd_sweep_limit {
    int64_t compacted;
    uint64_t position;
};

struct etcd_revision_sample {
    uint64_t time_ms;
    int64_t revision; /* 0: there is no sample */
};

struct etcd_retention_state {
    int64_t target;          /* of the compaction in flight, or 0 */
    int64_t halved_revision; /* the newest one when a refused write last caused a compaction */
    uint64_t freed_ms;       /* when a sweep last removed history */
    uint64_t epoch;          /* of the samples */
    struct etcd_revision_sample samples[ETCD_RETENTION_SAMPLES]; /* newest first */
};

struct etcd_keyspace {
    struct etcd_cluster cluster;
    char *name;
    size_t reference_count;
    uint64_t idle_ms; /* since that count has changed, in whole ticks */

    struct etcd_head head;
    struct etcd_index *index;
    uint64_t version;       /* of the head's row, or less if that is not known */
    uint64_t epoch_version; /* of the first head that was loaded in this epoch */
    uint64_t changed_ms;
    int64_t loaded_compacted;
    struct charge index_share, index_memory;
    uint64_t timer_bytes; /* included in both charges */
    LIST_HEAD(, etcd_listener) listeners;
    struct etcd_listener *next_listener; /* during a notification */

    struct etcd_head_row seen; /* the newest head that is known to exist */
    uint64_t seen_count;       /* rises when the driver must follow */
    uint64_t followed_count;
    enum etcd_error follow_error;
    uint32_t silent_ticks; /* since a sync has succeeded */
    struct wait_queue driver, followed;
    struct etcd_syncs syncs;
    struct skv_watch *watch;
    struct loop_task drain;
    LIST_ENTRY(etcd_keyspace) running_link;

    struct fair_queue writes;
    ARRAY(struct pending *) retries; /* a stack, which comes before `writes` */
    ARRAY(struct pending *) parked;  /* they wait for space */
    struct etcd_batch *batch;        /* or NULL */
    size_t batch_writes_max;
    uint64_t own_commit;
    struct etcd_turns turns;

    struct etcd_sweep_limit
        sweep_limits[ETCD_SWEEP_DELAY_TICKS]; /* of the last ticks; oldest first */
    uint64_t sweep_debt;                      /* in rows */

    struct etcd_retention_state retention;

    uint64_t cold_until_ms;
    struct wait_queue read_ahead_done;

    bool is_running; /* its driver */
    bool is_loaded, was_opened, is_syncing, is_watching, is_reading_ahead;
    bool was_full;       /* at the last tick */
    bool has_noted_full; /* since the last tick */
    bool is_resting;     /* a commit without writes has failed since the last tick */
};

static inline struct etcd_cache_key etcd_log__cache_key(const struct etcd_keyspace *keyspace,
                                                        enum etcd_row_kind kind, uint64_t position)
{
    return (struct etcd_cache_key){keyspace, keyspace->head.epoch, position, kind};
}

/* ---- keyspace.c ---- */
uint64_t etcd_log__random(void); /* its low 32 bits are not 0 */
/* Starts the driver if it has exited. */
void etcd_log__wake_driver(struct etcd_keyspace *keyspace);
/* Commits the index up to `head`, and notifies the listeners. */
void etcd_log__publish(struct etcd_keyspace *keyspace, const struct etcd_head *head,
                       uint64_t version);
void etcd_log__charge_index(struct etcd_keyspace *keyspace);
/* The memory that its index may still take. At 0, puts and grants are refused. */
uint64_t etcd_log__free_bytes(const struct etcd_keyspace *keyspace);
/* The size above which a loading index would exhaust the process's memory. */
uint64_t etcd_log__load_bytes_max(const struct etcd_keyspace *keyspace);

/* ---- sync.c ---- */
struct etcd_head_row etcd_log__decode_head(struct bytes value, uint64_t version);
/* Suspends, and makes `seen` at least as new as the head was at the call. */
enum etcd_error etcd_log__read_head(struct etcd_keyspace *keyspace, uint32_t timeout_ms);
/* For a head that may be outdated. */
void etcd_log__hint_head(struct etcd_keyspace *keyspace, const struct etcd_head_row *row);
bool etcd_log__is_in_epoch(const struct etcd_head_row *row, uint64_t epoch);
/* Starts a sync, unless one is waiting. */
void etcd_log__poll(struct etcd_keyspace *keyspace);

struct etcd_awaited {
    struct fiber *fiber;
    enum etcd_error error;
};
void etcd_log__wake(void *awaited, enum etcd_error error);
void etcd_log__ignore(void *context, enum etcd_error error);

/* ---- feed.c ---- */
/* Starts the watch, unless it is running. */
void etcd_log__watch(struct etcd_keyspace *keyspace);
void etcd_log__unwatch(struct etcd_keyspace *keyspace);

/* ---- values.c ---- */
/* Suspends. As etcd_cluster_get, for rows of the current epoch, which has a head with `version`.
 * ETCD_COMPACTED: one is missing, or the epoch has ended. */
enum etcd_error etcd_log__fetch(struct etcd_keyspace *keyspace, enum etcd_row_kind kind,
                                struct etcd_row *rows, size_t count, uint64_t version);

/* ---- follow.c ---- */
/* Frees the index. Its readers then find their revisions compacted. */
void etcd_log__unload(struct etcd_keyspace *keyspace, enum etcd_error refusal);
/* Suspends. Brings the index up to `seen`, or sets `follow_error`. */
void etcd_log__follow(struct etcd_keyspace *keyspace);
/* Suspends. */
void etcd_log__roll_back(struct etcd_index *index, uint64_t position, uint64_t end);

/* ---- write.c ---- */
/* Suspends. Takes a step towards the next commit. False: there is nothing to do. */
bool etcd_log__write(struct etcd_keyspace *keyspace);
/* Lets the writes that wait for space try again. */
void etcd_log__unpark(struct etcd_keyspace *keyspace);

/* ---- retention.c ---- */
void etcd_retention_tick(struct etcd_keyspace *keyspace);
/* Starts a compaction if the history takes more memory than is free. */
void etcd_retention_check_memory(struct etcd_keyspace *keyspace);
/* For a write that lacks memory or quota. True: space is being freed, so the write should wait. */
bool etcd_retention_make_room(struct etcd_keyspace *keyspace, bool is_quota);
/* Whether it has history that is being removed, or that the gateway may compact. */
bool etcd_retention_can_free(const struct etcd_keyspace *keyspace);

/* ---- sweep.c ---- */
void etcd_sweep_tick(struct etcd_keyspace *keyspace);
bool etcd_sweep_is_due(const struct etcd_keyspace *keyspace);
/* Whether there is garbage, even if it is not due yet. */
bool etcd_sweep_is_pending(const struct etcd_keyspace *keyspace);
/* Whether some of that garbage is compacted history, rather than revoked leases. */
bool etcd_sweep_has_history(const struct etcd_keyspace *keyspace);
/* Makes the compacted history due at once. */
void etcd_sweep_hurry(struct etcd_keyspace *keyspace);
/* Whether the next commit should carry no writes, so that the sweep keeps up with them. */
bool etcd_sweep_is_behind(const struct etcd_keyspace *keyspace);
/* Call it after a write was refused for lack of space or memory. */
void etcd_sweep_note_full(struct etcd_keyspace *keyspace);
/* Adds deletions to the batch's free steps. */
void etcd_sweep_add(struct etcd_batch *batch);
/* Suspends. Removes what any gateway has swept from the index. */
void etcd_sweep_forget(struct etcd_keyspace *keyspace);

#endif
