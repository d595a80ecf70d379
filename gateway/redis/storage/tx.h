/* Optimistic, strictly serializable transactions on Redis keys.
 *
 * A transaction's body reads objects and changes them in memory. The commit writes the changes if
 * nothing that was read has changed; otherwise the body runs again. A body must therefore have no
 * other effects, or only repeatable ones.
 *
 * Failures do not return: every function that takes a tx, an object or a tree may suspend, and may
 * abort the body with longjmp. So a body keeps no malloc'd memory across them, except by tx_cleanup. */
#ifndef REDIS_STORAGE_TX_H
#define REDIS_STORAGE_TX_H

#include "gateway/redis/storage/store.h"
#include "gateway/redis/storage/tree.h"

enum {
    TX_MEMORY_BYTES_MAX = 1024 * 1024 * 1024,
    OBJECT_DATA_BYTES_MAX = 64 * 1024,
};

struct tx;

/* These numbers are stored. */
enum object_type {
    OBJECT_NONE = 0,
    OBJECT_STRING = 1,
    OBJECT_LIST = 2,
    OBJECT_SET = 3,
    OBJECT_ZSET = 4,
    OBJECT_HASH = 5,
    OBJECT_STREAM = 6,
};

/* The deadlines of a hash's fields, as Unix times. The hash's code maintains the first two. */
struct field_ttls {
    int64_t first_ms;  /* the earliest stored one, even if it has passed; 0: there are none */
    int64_t last_ms;   /* the key expires then; 0: a field has no TTL */
    int64_t cutoff_ms; /* deadlines up to this one have passed; constant in a run */
};

/* The value of a key. It lives as long as the run of the body. Each type decides what `data` and
 * the two trees hold. */
struct object {
    uint32_t db;
    struct bytes key;
    enum object_type type; /* OBJECT_NONE: the key does not exist */
    int64_t expire_at_ms;  /* Unix time, as EXPIRETIME returns it; 0: no TTL. Read-only. */
    /* At most OBJECT_DATA_BYTES_MAX. Point it at memory from tx_alloc. The bytes are read-only
     * unless the type's code has set `data_capacity`, which starts as 0. */
    struct bytes data;
    size_t data_capacity;
    struct field_ttls fields;
};

/* ---- running ---- */

typedef void (*tx_body_fn)(struct tx *tx, void *context);

struct tx_result {
    enum skv_outcome outcome;
    int code;                      /* the cluster's reason, or SKV_INVALID after tx_abort */
    char error[STORE_ERROR_BYTES]; /* unless it is done: a Redis error, with its code */
    struct tx_doubt *doubt;        /* gives; NULL unless tx_track_outcome was called */
    uint32_t conflict_count;       /* how often another writer of a key was in the way, */
    uint64_t conflict_hash;        /* and the layout_hash of the last such key */
};
/* Suspends. Runs the body and commits, and repeats that after conflicts until the store's timeout. */
void tx_run(struct store *store, tx_body_fn body, void *context, struct tx_result *result);

/* If this run's commit has an unknown outcome, the result gets a `doubt`. It costs a request ID. */
void tx_track_outcome(struct tx *tx);
/* Suspends, for up to five minutes. Takes `doubt`. Asks the cluster for the commit's outcome. A commit
 * that has not been executed by then never will be. */
enum skv_outcome tx_settle(struct store *store, struct tx_doubt *doubt);

/* Discards all changes, and fails the transaction with this Redis error. */
_Noreturn void tx_abort(struct tx *tx, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* The same for a failed cluster operation. SKV_UNKNOWN closes the client's connection. */
_Noreturn void tx_fail(struct tx *tx, enum skv_outcome outcome, int code);
/* Aborts unless the controllers have reported their time. Call it before the gateway's own clock could
 * destroy or omit data. */
void tx_require_cluster_time(struct tx *tx);
/* Discards all changes, and runs the body again. */
_Noreturn void tx_retry(struct tx *tx);
/* The same, after a write of the body's own has found that this object's version is outdated. Repeated
 * conflicts make the key's other writers wait. */
_Noreturn void tx_conflict(struct object *object);
/* Whether the run has fetched the key, and it existed. Does not suspend. */
bool tx_has_found(const struct tx *tx, uint32_t db, struct bytes key);
/* Whether the run has read or written anything so far. */
bool tx_uses_cluster(const struct tx *tx);
/* Catches an abort. After false, the caller may only clean up, and must call tx_rethrow. */
bool tx_try(struct tx *tx, tx_body_fn body, void *context);
_Noreturn void tx_rethrow(struct tx *tx);
/* Calls `run` when this run of the body has committed or failed, before its memory is freed. */
void tx_cleanup(struct tx *tx, void (*run)(void *context, bool committed), void *context);

struct store *tx_store(const struct tx *tx);
int64_t tx_now_ms(struct tx *tx); /* cluster_time.h; constant from its first use in a run */

/* ---- memory: aligned, not zeroed, and limited by TX_MEMORY_BYTES_MAX and the budget ---- */

void *tx_alloc(struct tx *tx, size_t size); /* until the run ends */
struct bytes tx_copy(struct tx *tx, struct bytes bytes);
/* Until the current command returns. Checks the multiplication. */
void *tx_scratch(struct tx *tx, size_t count, size_t size);
size_t tx_scratch_mark(const struct tx *tx);
void tx_scratch_release(struct tx *tx, size_t mark); /* frees what was allocated after the mark */
/* The heaviest user's runs cannot grow beyond 1 MiB while the other runs hold more than this. */
void tx_limit_total_memory(size_t bytes_max);
/* Charges the caller's own memory, until the run ends. The first 2 KiB never abort, so a command
 * with effects outside the transaction can always report them. */
void tx_charge(struct tx *tx, size_t size);
void tx_refund(struct tx *tx, size_t size);
/* Lets this run allocate beyond the budget. */
void tx_overdraw(struct tx *tx);

/* ---- keys ---- */

/* Never NULL, and the same pointer for the same key. The commit depends on what it read. A key whose
 * deadline has passed by the end of the read is absent. */
struct object *tx_get(struct tx *tx, uint32_t db, struct bytes key);
/* The same if the run has used the key already, or else NULL. Does not suspend. */
const struct object *tx_peek(const struct tx *tx, uint32_t db, struct bytes key);
/* Whether a key that the run has not changed exists, even with a corrupt value. The commit does not
 * depend on it. */
bool tx_is_stored(struct tx *tx, uint32_t db, struct bytes key);
/* For the sweeper: this run sees only what the heads hold. A key exists even after its deadline, and an
 * intent that cannot be replaced fails the run. */
void tx_read_as_stored(struct tx *tx);
/* As tx_get and object_reset, but without reading the key. */
struct object *tx_replace(struct tx *tx, uint32_t db, struct bytes key, enum object_type type);
/* The next tx_get that must read from the cluster also reads this key, in parallel. */
void tx_prefetch(struct tx *tx, uint32_t db, struct bytes key);
/* Reads keys that the run may need, into scratch and run memory. Unlike with tx_prefetch, a key that is
 * denied or unavailable fails the run only if it is used. `count` is at most tx_read_ahead_limit. */
void tx_read_ahead(struct tx *tx, uint32_t db, const struct bytes *keys, size_t count);
size_t tx_read_ahead_limit(const struct tx *tx);
/* Whether the run has used or prefetched the key, or has tried to read it ahead. */
bool tx_knows_key(const struct tx *tx, uint32_t db, struct bytes key);
size_t tx_read_count(const struct tx *tx); /* of the keys that the commit depends on */
/* The objects that this run has changed or deleted. */
size_t tx_changed_count(const struct tx *tx);
struct object *tx_changed_at(const struct tx *tx, size_t index);
/* Also puts this row when the transaction commits. It must not be a head or an auxiliary row, and all such
 * rows must share a shard. Copies its arguments. `ttl_ms` may be 0. */
void tx_put_row(struct tx *tx, struct bytes row_key, struct bytes value, uint64_t ttl_ms);
struct bytes tx_last_row_value(const struct tx *tx); /* empty: there is none */
/* Watchers see those rows in the order of the calls, but a large commit may reorder different keys
 * toward ascending order. Such a commit calls `enclose` with the distinct keys, ascending, so that it
 * can put further rows before all others, and again for rows after them. */
typedef void (*tx_enclose_fn)(struct tx *tx, const struct bytes *keys, size_t count,
                              bool is_before);
void tx_enclose_rows(struct tx *tx, tx_enclose_fn enclose);

/* ---- for the dispatcher ---- */

/* Several clients may depend on the run. If it uses several keys and one stays locked, it soon fails
 * with SKV_NOT_DONE and STORE_KEY_LOCKED. */
void tx_mark_shared(struct tx *tx);
/* Lets this run start from heads that the gateway has just written, which saves a read. */
void tx_expect_writes(struct tx *tx);
/* Lets the first run start from guessed heads instead of reading them. The commit compares their
 * values, so any guess is safe. `guess` gets a key's layout_hash; an empty head means absent. */
typedef bool (*tx_guess_fn)(const void *context, uint64_t hash, struct bytes *head);
void tx_guess_heads(struct tx *tx, tx_guess_fn guess, const void *context);
/* From now on, reports each head that the run uses for the first time, and each tx_put_row. The
 * observer may abort the run, but must not suspend. */
typedef void (*tx_observer_fn)(void *context, struct bytes row_key);
void tx_observe_rows(struct tx *tx, tx_observer_fn observer, void *context);
/* Whether further commands should go into another transaction, to keep the commit small. */
bool tx_is_full(const struct tx *tx);
/* The version that was read, with the top bit flipped for a placeholder or an overdue head. 0: the key had
 * no head. UINT64_MAX: this run has changed the object. */
uint64_t object_version(struct object *object);
/* After the commit: the value of a changed object's head row. */
struct bytes object_committed_head(const struct object *object);
/* The size of the list or sorted set in such a value, or 0. Any bytes are safe. */
uint64_t head_element_count(struct bytes value);

/* ---- objects ---- */

/* The pointers are valid until object_reset or object_changed. */
struct tree *object_tree(struct object *object);
struct tree *object_index(struct object *object); /* a second tree, for sorted sets */
/* Call it after a command has changed `data` or a tree. It deletes a list, set, sorted set or hash
 * whose object_tree is empty. The functions below mark the object as changed themselves. */
void object_changed(struct object *object);
/* For a read that has cached something in `data`. The commit writes the object unless the cluster
 * refuses that, as for a read-only user. */
void object_save_if_possible(struct object *object);
/* If true, the commit also saves the cutoff if possible, so that the field cannot reappear. */
bool object_field_has_expired(struct object *object, int64_t deadline_ms);
/* Makes it an empty value without a TTL, in constant time. OBJECT_NONE deletes the key. */
void object_reset(struct object *object, enum object_type type);
/* Replaces `to`, a different object, with the value and the TTL of `from`. */
void object_copy(struct object *to, struct object *from);
/* Exchanges the values and TTLs of two objects, by copying them. */
void object_swap(struct object *one, struct object *other);
/* A time up to tx_now_ms deletes the key. */
void object_expire_at(struct object *object, int64_t unix_ms);
void object_persist(struct object *object);
/* The time until expire_at_ms; at least 1. -1: no TTL. */
int64_t object_ttl_ms(struct object *object);

#endif
