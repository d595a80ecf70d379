/* What the files of interactive transactions share (docs/internals/transactions.md).
 *
 * All work happens on the caller's thread, in *steps* that never block. A step returns an skv_code.
 * After SKV_PENDING it is called again, once tx__wake has run or `wake_ns` has come. */
#ifndef CLIENT_INTERACTIVE_INTERNAL_H
#define CLIENT_INTERACTIVE_INTERNAL_H

#include "base/limits/budget.h"
#include "client/client_internal.h"
#include "client/interactive/remote.h"
#include "client/scan/scan_range.h"
#include "client/shardkv_tx.h"
#include "proto/request/reservation.h"
#include "proto/transaction.h"

#include <sys/queue.h>

/* Keys and ranges outlive an attempt, because the next one reserves them. */
struct tx_key {
    struct bytes name;
    enum span_mode wanted;
    /* Of this attempt: */
    bool is_read; /* the function has seen `version` */
    uint64_t version;
    ARRAY(size_t) writes; /* in skv_tx.steps, from the last put or delete on */
    bool is_replaced;     /* the first of those is one */
    bool keeps_ttl;       /* after the writes: a stored TTL stays, or else it is: */
    uint64_t ttl_ms;
    /* Of the current get: */
    bool is_requested;
    struct skv_result stored;
    const struct skv_result *given; /* the first result, for a key that the request repeats */
};

struct tx_range {
    struct scan_range bounds;
    enum span_mode wanted;
};

/* A scan whose rows the function has seen. */
struct tx_scan {
    struct tx_range *range;
    uint64_t limit;      /* of stored rows; 0: none */
    uint64_t checksum;   /* of their keys and versions */
    uint64_t generation; /* of the reservation under which that was last true */
};

/* A command. The calls of a *round* run concurrently. */
struct tx_call {
    enum skv_op op;
    struct bytes key;
    struct buf value;
    struct request_id id; /* only for the single call of a round */
    void *subject;
    struct skv_tx *tx;
    struct skv_result result;
    struct read_span span;
};

struct tx_round {
    ARRAY(struct tx_call) calls;
    size_t started_count;
    uint32_t manner;
};

struct reserved_shard {
    uint32_t rank;       /* txn_keys.h */
    struct bytes lowest; /* of the keys of a commit, while it is packed */
    struct buf key;      /* addresses the shard, with the user's permissions */
    ARRAY(struct lock_span) spans;
    uint64_t number; /* 0: the shard certainly has no reservation */
    bool is_held;
    bool is_current; /* with all spans, and recently renewed */
    uint64_t renewed_ns;
};

struct wanted_span {
    struct lock_span span;
    const struct scan_range *bounds; /* NULL for a key */
};

struct tx_reservation {
    ARRAY(struct wanted_span) unplaced; /* not yet in `shards` */
    struct hash_table shards;
    uint32_t hash_count; /* of those shards */
    bool spans_ranges;   /* a range is in several range shards */
    uint64_t generation; /* grows whenever a shard's reservation ends */
    uint64_t lease_ms;   /* beyond the minimum */
    bool has_waited;
};

enum read_phase {
    READ_IDLE,
    READ_QUEUE,
    READ_RESERVE,
    READ_FETCH,
    READ_EXPIRIES,
    READ_KEYS,
    READ_RANGES,
    READ_CONFIRM
};

/* The get or scan in progress. */
struct tx_read {
    enum read_phase phase;
    ARRAY(struct tx_key *) keys;
    struct tx_scan scan; /* `range` is NULL for a get */
    bool keys_only;
    bool reserves;
    uint64_t generation; /* of the reservation before the fetch */
    uint32_t try_count;
    uint64_t instant_id; /* what skv_tx.instant_id will be */
};

struct tx_scanner {
    struct skv_scan *scan; /* or NULL */
    size_t page_bytes;
    uint64_t opened_ns;
    uint64_t generation; /* of the reservation when it was opened */
    uint64_t checksum;
};

enum finish_phase {
    FINISH_IDLE,
    FINISH_RESERVE,
    FINISH_RANGES,
    FINISH_PREPARED,
    FINISH_COMMIT,
    FINISH_FENCE,
    FINISH_BLAME,
    FINISH_BACK_OFF,
    FINISH_QUEUE,
    FINISH_RESERVE_AGAIN,
    FINISH_ENDED
};

enum tx_memory {
    TX_MEMORY_KEYS,
    TX_MEMORY_ATTEMPT,
    TX_MEMORY_VALUES,
    TX_MEMORY_ROWS,
    TX_MEMORY_PAGES,
    TX_MEMORY_KINDS
};

struct skv_tx {
    struct skv_client *client;
    struct skv_tx_options options;
    struct rpc_timer *timer; /* NULL: calls block */
    uint64_t deadline_ns;
    uint64_t wake_ns;
    const struct shard_map *map; /* of the reservation, whose spans borrow its bounds */
    struct hash_table keys;
    ARRAY(struct tx_range *) ranges;
    struct tx_reservation reservation;
    uint32_t last_timeout_ms; /* of its latest commands */
    uint32_t retry_count;
    bool is_pessimistic; /* it reserves all that it uses, until the attempt ends */
    uint32_t brief_reservation_count;

    /* The attempt. */
    uint64_t began_ns;
    int failure;
    char why[SKV_ERROR_TEXT_BYTES];
    uint64_t conflict_hash;       /* names the queue for the next attempt; 0: none */
    ARRAY(struct txn_step) steps; /* they own their values */
    ARRAY(struct tx_key *) reads;
    ARRAY(struct tx_scan) scans;
    uint64_t instant_id; /* all reads were current at one instant after this batch was sent */
    ARRAY(struct skv_row) rows; /* each `key` is allocated, with the value after it */

    struct tx_round round;
    struct tx_read read;
    struct tx_scanner scanner;
    enum finish_phase phase;
    struct buf ticket;
    uint64_t phase_ns; /* when the commit was sent, or when the backoff ends */
    struct skv_result result;

    /* Under the client's mutex. */
    struct tx_queue *queue;
    TAILQ_ENTRY(skv_tx) queue_link;

    atomic_uint references;
    atomic_uint running_count; /* of calls */
    atomic_bool is_closed;
    pthread_mutex_t mutex; /* protects the rest, and calls of `ready` */
    pthread_cond_t woken;
    bool was_woken;
    size_t bytes[TX_MEMORY_KINDS];
    struct charge charge;
    client_tx_charge_fn set_charge;
};

/* ---- tx.c ---- */
/* Runs `step`; in a blocking transaction, until it completes. */
int tx__run(struct skv_tx *tx, int (*step)(struct skv_tx *tx));
void tx__wake(void *context);      /* any thread */
void tx__unref(struct skv_tx *tx); /* any thread */
/* Returns SKV_PENDING. */
int tx__wait_until(struct skv_tx *tx, uint64_t wake_ns);
uint64_t tx__now_ns(const struct skv_tx *tx);
uint32_t tx__left_ms(const struct skv_tx *tx);
/* SKV_OK if the function may make a call, else the attempt's failure. */
int tx__check(struct skv_tx *tx);
/* Fails the attempt, unless `code` is SKV_OK or SKV_PENDING. Returns `code`. */
int tx__note(struct skv_tx *tx, int code);
/* Returns SKV_CONFLICT. */
int tx__conflict(struct skv_tx *tx, struct bytes key);
int tx__charge(struct skv_tx *tx, enum tx_memory kind, size_t bytes); /* any thread */
void tx__uncharge(struct skv_tx *tx, enum tx_memory kind);
void tx__clear_attempt(struct skv_tx *tx);

/* ---- round.c ---- */
void tx__add_call(struct skv_tx *tx, struct tx_call call); /* takes its value */
/* A step: false until all calls have their results. */
bool tx__round_is_done(struct skv_tx *tx);
void tx__clear_round(struct skv_tx *tx);

/* ---- queue.c ---- */
uint64_t tx__hash(struct bytes key);
/* Does nothing if the transaction is in a queue, or if there is none and `creates` is false. */
void tx__join_queue(struct skv_tx *tx, uint64_t hash, bool creates);
/* Before a read: joins the key's queue, and becomes pessimistic if other clients compete for it. */
void tx__approach_key(struct skv_tx *tx, struct tx_key *key);
int tx__await_turn(struct skv_tx *tx); /* a step */
void tx__leave_queue(struct skv_tx *tx);

/* ---- placement.c ---- */
void tx__want_key(struct skv_tx *tx, struct tx_key *key, enum span_mode mode);
void tx__want_range(struct skv_tx *tx, struct tx_range *range, enum span_mode mode);
/* Assigns all that is wanted to shards. No round may be in progress. */
int tx__place_spans(struct skv_tx *tx);
/* Whether the client's map has a new prefix, or other bounds for a reserved shard. If so, this releases the
 * reservation. Call it after the reads that rely on the reservation, because they discover a new prefix. */
bool tx__follow_map(struct skv_tx *tx);
size_t tx__shard_count(const struct skv_tx *tx, const struct scan_range *bounds);
struct reserved_shard *tx__reserved_shard(const struct skv_tx *tx, uint32_t rank); /* or NULL */

/* ---- reservation.c ---- */
/* A step: reserves all that is wanted. Without ranges, it also succeeds if the cluster cannot. */
int tx__reserve(struct skv_tx *tx);
/* A step: SKV_RETRY if a part of the reservation was lost. It is kept only if `is_pessimistic`. */
int tx__confirm(struct skv_tx *tx);
/* Does not wait. A commit has already released it in the cluster. */
void tx__release(struct skv_tx *tx, bool has_committed);
void tx__free_reservation(struct skv_tx *tx);

/* ---- keys.c ---- */
int tx__key(struct skv_tx *tx, struct bytes name, struct tx_key **out); /* finds or adds it */
void tx__mark_read(struct skv_tx *tx, struct tx_key *key, uint64_t version);
/* Applies the attempt's writes to a stored value, which is NULL if the key is absent. Returns SKV_OK,
 * SKV_NOT_FOUND or why a write is impossible. Without `value`, it only decides whether the key exists. */
int tx__apply_writes(const struct skv_tx *tx, const struct tx_key *key, const struct bytes *stored,
                     struct buf *value);

/* ---- read.c ---- */
/* A step: performs tx->read, and proves that it is consistent with the earlier ones. */
int tx__read(struct skv_tx *tx);
void tx__clear_read(struct skv_tx *tx);
/* A step: SKV_CONFLICT if a key that the function has read has changed. */
int tx__check_reads(struct skv_tx *tx);

/* ---- scan.c ---- */
int tx__fetch_rows(struct skv_tx *tx);  /* a step: the stored rows of tx->read */
int tx__check_scans(struct skv_tx *tx); /* a step, under a reservation: as tx__check_reads */
/* A step: drops the fetched rows that have expired meanwhile. SKV_RETRY: fetch again. */
int tx__drop_expired_rows(struct skv_tx *tx);
void tx__clear_rows(struct skv_tx *tx);

#endif
