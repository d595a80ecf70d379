/* What the files of tracking/ share.
 *
 * A *tracker* is a client with tracking on. A *table* holds one store's trackers, the keys that they
 * have read, and its *scopes*. A scope watches the widest prefix of a database that the user may read.
 *
 * Invariant: after a tracker gets a reply, either the key is in the table and a scope has delivered
 * every change since the read, or an invalidation follows. Extra invalidations are harmless. */
#ifndef REDIS_TRACKING_INTERNAL_H
#define REDIS_TRACKING_INTERNAL_H

#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/pubsub/topic.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/tracking/tracking.h"

/* Changes may be late for this many checks of a table, as in a failover. It is then reset. */
enum { TRACKING_CHECK_MS = 500, TRACKING_LATE_CHECKS_MAX = 4 };

struct tracking_settings {
    bool is_on;
    bool broadcasts;
    bool opts_in;
    bool opts_out;
    bool no_loop;
    bool caching;           /* CLIENT CACHING reverses the default for the next command */
    uint64_t redirect_id;   /* 0: none */
    struct bytes *prefixes; /* sorted, and none starts with another */
    size_t prefix_count;
};

struct pending_key {
    size_t reply_offset; /* it is sent after so many bytes of the replies */
    struct bytes name;   /* allocated */
};

struct tracker {
    uint64_t id; /* never reused, so keys may still list a tracker that is gone */
    struct session *session;
    struct tracking_table *table;
    struct tracking_settings settings; /* owns the prefixes */
    struct charge charge;
    bool has_keys; /* since the table's last reset */
    bool has_broken_redirect;
    bool awaits_replies; /* from a commit until tracking_release, messages must wait */
    bool is_scheduled;   /* a task will send the pending keys */
    bool pending_all;    /* replaces `pending` */
    ARRAY(struct pending_key) pending;
    struct charge pending_charge;
};

/* Fields that end in `_at` are values of tracking__now. */
struct tracking_table {
    struct store *store;
    uint64_t user;
    size_t run_count;
    uint64_t used_ms;
    struct hash_table trackers; /* by ID */
    struct hash_table broadcasters;
    struct topic_table prefixes; /* counts the broadcasters of each */
    struct tracked_keys *keys;
    struct expiry_watch *expiry_watch; /* while there are broadcasters */
    uint64_t reset_at;
    uint64_t scope_failed_at;
    size_t flush_count; /* flushes in progress; they skip deletions, and reset the table instead */
    unsigned skipped_age; /* 0, or 1 + the checks since a deletion was skipped */
    bool is_probing;
    uint64_t probe_again_ms;
    struct wait_queue scope_waiters;
    struct wait_queue maintainer;
};

/* What a reader has seen of a key. */
struct key_state {
    uint64_t version; /* 0: absent or unknown */
    bool exists;
    int64_t expires_ms; /* the next deadline of the key or of a field; 0: none */
};

struct key_change {
    uint32_t db;
    struct bytes key;
    uint64_t version; /* UINT64_MAX: unknown */
    bool is_deletion;
    /* For a commit of this gateway: */
    const struct tracking_run *run;
    size_t index;                 /* for tx_changed_at */
    const struct session *writer; /* NULL if there were several */
};

static inline bool key_change_outdates(const struct key_change *change, struct key_state state)
{
    return change->version > state.version && (state.exists || !change->is_deletion);
}

/* A session's part of a run. */
struct tracking_turn {
    struct tracking_turn *next;
    struct tracking_run *run;
    struct tracking_table *table;
    struct session *session;
    struct tracking_settings settings; /* they reach the tracker when the run commits */
    bool is_reconfigured;
    bool was_turned_off;
    const struct call *caller; /* a running script, until its first read */
    size_t first_changed;      /* tx_changed_count at its start */
    uint64_t first_edit;       /* tx_edit_count at its start */
    struct reply_mark *marks;
    struct reply_mark *last_mark;
};

/* ---- table.c ---- */
uint64_t tracking__now(void); /* a counter that orders events */
bool tracking__is_used(void);
/* A table is freed some seconds after its last tracker and run. */
struct tracking_table *tracking_table_find(const struct store *store); /* or NULL */
struct tracking_table *tracking_table_of(const struct session *session);
/* Forgets all keys, and invalidates the cache of each tracker that may have one. */
void tracking_table_reset(struct tracking_table *table, bool notifies_all);
void tracking_table_enforce_limits(struct tracking_table *table);

/* ---- changes.c ---- */
void tracking_table_apply(struct tracking_table *table, const struct key_change *change);
void tracking_table_broadcast(struct tracking_table *table, const struct key_change *change);
/* Whether a change since the start of the run, other than its own, may have outdated its read. */
bool tracking_table_has_overtaken(const struct tracking_table *table, uint64_t started_at,
                                  const struct object *object, struct key_state state);

/* ---- tracked_keys.c ---- */
struct tracked_keys *tracked_keys_create(const struct store *store);
void tracked_keys_destroy(struct tracked_keys *keys); /* takes; frees them in the background */
struct tracking_counts tracked_keys_counts(const struct tracked_keys *keys);
size_t tracked_keys_bytes(const struct tracked_keys *keys);
size_t tracked_keys_total_bytes(void);
/* Without a reader, the key's expiry or eviction is broadcast. False: there is no memory. */
bool tracked_keys_add(struct tracking_table *table, const struct object *object,
                      struct key_state state, struct tracker *reader);
void tracked_keys_invalidate(struct tracking_table *table, const struct key_change *change);
bool tracked_keys_evict_oldest(struct tracking_table *table); /* false: there is none */
/* Suspends. Invalidates the keys that are due, and returns the milliseconds until the next one. */
uint64_t tracked_keys_expire(struct tracking_table *table);

/* ---- scope.c ---- */
struct tracking_scope {
    LIST_ENTRY(tracking_scope) link; /* of its database, for all tables */
    struct tracking_table *table;
    uint64_t id;
    struct row_listener *listener;
    uint64_t created_ms;
    uint64_t opened_at; /* 0: it has not opened */
    int code;           /* why it has not */
    unsigned late_checks;
    uint32_t db;
    struct bytes prefix;
};
/* Iterates over the open scopes that cover a key, starting with NULL. Do not suspend in between. */
struct tracking_scope *tracking_scope_next(struct tracking_scope *previous, uint32_t db,
                                           struct bytes key);
/* Whether the table has received all changes of the key since that time, apart from a short delay. */
bool tracking_scope_covers(const struct tracking_table *table, const struct object *object,
                           uint64_t since_at);
/* Suspends until a scope covers all keys with this prefix. Returns a skv_code. */
int tracking_scope_require(struct tracking_table *table, uint32_t db, struct bytes prefix,
                           uint32_t timeout_ms);
/* Call it every TRACKING_CHECK_MS. False: changes are too late. */
bool tracking_scopes_check(struct tracking_table *table);
void tracking_scopes_close(struct tracking_table *table);

/* ---- echoes.c ---- */
struct expected_echo {
    struct echo_count *count; /* NULL: there was no memory */
    uint64_t absorbed_before;
};
/* Before a commit that writes the key. */
struct expected_echo echo_expect(const struct tracking_scope *scope, struct bytes key);
/* After it. True: it has failed, but a change was taken for its echo, and must now be applied. */
bool echo_settle(struct expected_echo echo, bool committed);
/* Whether the scope should ignore this change of the key. */
bool echo_absorb(const struct tracking_scope *scope, struct bytes key);
void echoes_forget(const struct tracking_scope *scope);

/* ---- tracker.c ---- */
/* Creates session->tracker if needed. Copies the prefixes. */
void tracker_configure(struct session *session, const struct tracking_settings *settings);
struct tracker *tracker_find(const struct tracking_table *table, uint64_t id); /* or NULL */
/* The prefix that the key starts with, or NULL. */
const struct bytes *tracking_find_prefix(const struct tracking_settings *settings,
                                         struct bytes key);
void tracker_disconnect(const struct tracker *tracker);

/* ---- messages.c ---- */
/* An open session of the same user, or NULL. */
struct session *tracking_find_target(const struct session *session, uint64_t client_id);
/* These neither suspend nor free a tracker. */
void tracker_invalidate(struct tracker *tracker, const struct key_change *change);
void tracker_invalidate_all(struct tracker *tracker);
void tracker_discard_pending(struct tracker *tracker);

/* ---- run.c ---- */
uint64_t tracking_run_started_at(const struct tracking_run *run);
/* How many bytes of the session's replies precede the change. SIZE_MAX: all. */
size_t tracking_reply_offset(const struct session *session, const struct key_change *change);

#endif
