/* What the files of a transaction share. Most functions may suspend or abort, as in tx.h. */
#ifndef REDIS_STORAGE_TRANSACTION_INTERNAL_H
#define REDIS_STORAGE_TRANSACTION_INTERNAL_H

#include "base/containers/hash_table.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/shortage.h"
#include "gateway/redis/storage/transaction/head.h"
#include "proto/transaction.h"

#include <setjmp.h>

/* A growable array of pointers in the run's memory. */
struct tx_list {
    void **items;
    size_t count;
    size_t capacity;
};

/* A key that the run has used or prefetched. */
struct tx_entry {
    struct object object; /* first, so that an object's pointer is its entry's */
    struct tx *tx;
    struct bytes row_key;
    uint64_t hash;

    bool wanted;      /* it is or was in tx->wanted */
    bool loaded;      /* the next group of fields is valid */
    bool opened;      /* `object` is valid */
    bool read;        /* it is in tx->reads */
    bool changed;     /* it is in tx->changes */
    bool watched;     /* the body has compared its version, which a claim would change */
    bool is_optional; /* it is in tx->optional */
    bool saves_cutoff;
    bool was_absent; /* before its next event; false if that is unknown */

    struct bytes stored;
    uint64_t version;
    struct read_span span; /* zero: from the cache */
    uint64_t read_ms;      /* of a cached head: when the cluster last authorized a read of it */
    bool is_guess;         /* if it is present, `version` matches no row */
    bool is_intent;        /* legacy/intents.h; `stored` is then its outcome, with: */
    int64_t intent_ttl_ms; /* 0: none */

    uint64_t placeholder_until_ms; /* 0: the row is no placeholder */

    size_t unused_bytes; /* its part of the run's, until it is opened */

    struct head head; /* what `stored` holds, until object_reset */
    struct tree *trees[HEAD_TREES];
    struct bytes claims;
    int64_t ttl_ms;   /* if ttl_set; 0: none */
    bool ttl_set;     /* the commit sets or removes the TTL instead of keeping it */
    bool needs_sweep; /* it has dropped pages without listing them */

    bool has_new_pages;
    struct bytes encoded; /* the new head; empty: delete it */
    uint64_t last_edit;
};

/* What lasts from one run of the body to the next. */
struct tx_retries {
    uint64_t started_ms;
    uint64_t deadline_ms;
    uint32_t runs;
    uint32_t conflicts;
    bool lacks_space;     /* shortage.h */
    bool wants_snapshot;  /* a read-only run has failed its validation */
    bool lacks_snapshots; /* the cluster has refused one of this size */
    bool skips_optional;  /* optional.c */
    struct buf reads;     /* of the previous run: { varint db, sized key } */
    uint64_t ticket;      /* its position among claims; 0: none yet */
    uint64_t awaited_ticket;
    uint64_t awaited_since_ms;
    size_t awaited_bytes;        /* the next run waits for this much memory, */
    uint64_t memory_deadline_ms; /* until then */
};

/* For the writes with which a reader replaces an intent or deletes an overdue head. */
enum { TX_REPAIR_TIMEOUT_MS = 2000 };

enum { TX_INLINE_BYTES = 16 * 1024 }; /* enough for a pipeline of 16 small reads */

/* See events.c. */
struct tx_events {
    struct tx_list reported;
    struct tx_list steps; /* for the commit */
    size_t expected_steps;
    uint32_t databases; /* a bit for each one whose setting the commit needs */
    bool has_absent_key;
    bool has_optional; /* a record is for a key that the user need not be able to write */
};

/* One run of a body. */
struct tx {
    struct store *store;
    struct tx_result *result;
    struct tx_retries *retries;
    const struct frozen_source *frozen; /* or NULL */
    jmp_buf *catcher;
    bool retry; /* the reason of the abort is a conflict */
    bool expects_writes;
    bool is_shared;
    bool reads_as_stored;
    bool is_replaying;
    bool tracks_outcome;
    bool is_committing;
    uint32_t guarded_databases; /* a bit for each call of tx_require_writable */
    struct shortage shortage;
    uint64_t started_ms;
    int64_t now_ms;

    struct tx_list entries; /* these four hold struct tx_entry */
    struct tx_list wanted;
    struct tx_list reads;
    struct tx_list changes;
    struct hash_table index; /* of `entries`, once there are many */
    struct tx_list pages;    /* these three hold struct txn_step */
    struct tx_list garbage;
    struct tx_list rows;
    struct tx_list optional; /* entries to save if possible */
    size_t optional_count;   /* how many of `changes` are only that */
    struct tx_events events;
    tx_enclose_fn enclose;
    tx_guess_fn guess;
    const void *guess_context;
    tx_observer_fn observer;
    void *observer_context;
    uint64_t commit_id;
    uint64_t edit_count;

    struct tx_cleanup *cleanups;
    struct tx_block *blocks;
    struct tx_block *scratch;
    size_t scratch_count;
    size_t memory_bytes;
    size_t loaded_bytes; /* the part of it that holds fetched heads */
    size_t unused_bytes; /* the part that was read ahead, and has not been used */
    uint32_t read_ahead_lost_ms;
    size_t charged_bytes;
    struct charge charge; /* at least the sum of memory_bytes and charged_bytes */
    bool overdraws;
    struct tx_value *values;
    uint8_t *free_at;
    size_t free_bytes;
};

/* ---- memory.c ---- */
void tx__push(struct tx *tx, struct tx_list *list, void *item);
/* An empty buffer that all transactions share. Copy its contents before suspending. */
struct buf *tx__buffer(void);
/* Moves the results' values into the run's memory. */
void tx__adopt(struct tx *tx, struct skv_result *results, size_t count);
/* After `size` more bytes were refused: retries if memory may become free soon, or fails. */
_Noreturn void tx__out_of_memory(struct tx *tx, size_t size);
/* Suspends, before such a retry. */
void tx__await_memory(struct store *store, struct tx_retries *retries);
/* Suspends. Runs the cleanups, and frees everything. */
void tx__release(struct tx *tx, bool committed);

/* ---- run.c ---- */
enum lock_wait tx__lock_wait(const struct tx *tx);
/* As store_run, with that wait. */
int tx__run_commands(struct tx *tx, const struct skv_command *commands, size_t count,
                     struct skv_result *results);
void tx__observe(struct tx *tx, struct bytes row_key);
_Noreturn void tx__corrupt(struct tx_entry *entry);
/* Sleeps for a time that grows with the time since `since_ms`. Aborts at the deadline. */
void tx__wait(struct tx *tx, uint64_t since_ms);

/* ---- read.c ---- */
static inline struct skv_command tx__command(enum skv_op op, struct bytes key)
{
    return (struct skv_command){.op = op, .key = key.data, .key_size = key.size};
}
/* Runs reads, and aborts unless all are done. `spans` may be NULL. */
struct skv_result *tx__read(struct tx *tx, const struct skv_command *commands, size_t count,
                            struct read_span *spans);
struct skv_result *tx__read_heads(struct tx *tx, const struct tx_list *entries, enum skv_op op,
                                  struct read_span *spans);
/* A span that overlaps only its own copies. */
struct read_span tx__new_span(void);
/* Reads the entries' rows as they are, including intents and overdue heads. */
void tx__fetch(struct tx *tx, const struct tx_list *entries);
/* The same, but it resolves intents and deletes overdue heads. */
void tx__load(struct tx *tx, struct tx_list entries);
void tx__load_wanted(struct tx *tx);
/* Whether its version has changed. */
bool tx__is_stale(struct tx_entry *entry);
/* For a run that changed nothing: retries unless its reads were all current at one instant. */
void tx__validate(struct tx *tx);
/* Before a commit: validates the unchanged function catalogs, and takes them out of tx->reads. As
 * conditions, they would add their group to the commit of every FCALL. */
void tx__validate_catalogs(struct tx *tx);

/* ---- frozen.c: these replace tx__read and tx__fetch ---- */
struct skv_result *tx__read_frozen(struct tx *tx, const struct skv_command *gets, size_t count);
void tx__fetch_frozen(struct tx *tx, const struct tx_list *entries);

/* ---- events.c ---- */
void tx__prepare_events(struct tx *tx); /* fills tx->events.steps */
/* For a run that changed nothing: writes those steps if the cluster allows it. */
void tx__publish_misses(struct tx *tx);
/* What the deletion of an overdue head must also write. Returns the number of steps. */
size_t tx__expiry_steps(struct tx_entry *entry, struct txn_step steps[2]);

/* ---- rows.c ---- */
/* For a large commit. Returns whether it has added to tx->rows. */
bool tx__enclose_rows(struct tx *tx);

/* ---- overdue.c ---- */
bool tx__is_overdue(const struct tx_entry *entry);
/* Makes the overdue ones among freshly fetched entries absent. Returns those to fetch again. */
struct tx_list tx__delete_overdue(struct tx *tx, const struct tx_list *entries);

/* ---- field_ttls.c ---- */
void tx__open_fields(struct tx_entry *entry);
/* Completes entry->head, and adjusts the row's TTL. */
void tx__encode_fields(struct tx_entry *entry);

/* ---- hold.c ---- */
bool tx__is_held(const struct tx_entry *entry);    /* its stored head */
bool tx__note_placeholder(struct tx_entry *entry); /* returns whether its stored head is one */
/* After tx__encode_fields: starts or ends the hold, and adjusts the row's TTL. */
void tx__encode_hold(struct tx_entry *entry);

/* ---- optional.c ---- */
void tx__add_optional(struct tx *tx); /* to tx->changes */
bool tx__is_only_optional(const struct tx *tx);
/* After a failed run. True: the body runs again, without optional writes. */
bool tx__drop_optional(struct tx *tx);

/* ---- object.c ---- */
struct tx_entry *tx__entry_of(struct tx *tx, uint32_t db, struct bytes key); /* adds it if needed */
struct tx_entry *tx__mark_changed(struct object *object);
/* Sets entry->encoded, and adds its new pages to tx->pages. */
void tx__encode(struct tx_entry *entry);
struct txn_step *tx__step(struct tx *tx, enum txn_step_kind kind, struct bytes key,
                          struct bytes value, uint64_t number);

/* ---- pager.c ---- */
extern const struct tree_pager tx__pager; /* its context is an entry */

/* ---- cache.c ---- */
void page_cache_put(struct bytes row_key, struct bytes page);
struct bytes page_cache_get(struct bytes row_key); /* valid until the next put; empty: a miss */
/* Remembers entry->encoded as this version, or with 0 forgets the key. */
void head_cache_put(const struct tx_entry *entry, uint64_t version);
bool head_cache_load(struct tx_entry *entry);
/* False: the caller must fetch them all. */
bool tx__load_guesses(struct tx *tx, const struct tx_list *entries);

/* ---- commit.c ---- */
void tx__commit(struct tx *tx);
bool tx__may_overdraw(const struct tx *tx);
/* The cheapest command that runs these steps atomically. */
struct skv_command tx__pack(struct tx *tx, const struct txn_step *steps, size_t count);
/* Puts a head with this TTL (0: none), or deletes it if `value` is empty. */
struct txn_step tx__head_step(const struct tx_entry *entry, struct bytes value, int64_t ttl_ms);
static inline struct txn_step tx__version_step(const struct tx_entry *entry)
{
    if (entry->is_guess && entry->version != 0) {
        return (struct txn_step){
            .kind = TXN_IF_VALUE, .key = entry->row_key, .value = entry->stored};
    }
    return (struct txn_step){
        .kind = TXN_IF_VERSION, .key = entry->row_key, .version = entry->version};
}

/* ---- doubt.c ---- */
/* Runs the commit's command, and sets tx->result->doubt if its outcome is unknown. */
struct skv_result tx__write_tracked(struct tx *tx, struct skv_command command);

/* ---- contention.c ---- */
/* Before a commit: retries later if another transaction has the next turn on a changed key. */
void tx__respect_claims(struct tx *tx);
/* After a commit, through tx_try: removes its claims from the heads that it did not write. */
void tx__drop_claims(struct tx *tx, void *context);
/* Retries because this entry has changed. It may be NULL. */
_Noreturn void tx__conflict(struct tx *tx, struct tx_entry *entry);

#endif
