/* The replicated state of one shard group: data, sessions, shard states, over a struct store.
 * Deterministic: everything in the store but the row `ma` follows from the commands of the log
 * alone, however they are grouped into batches.
 *
 * Threads. apply, restore and kv_machine_read... on the apply thread; flush and snapshots on the
 * background thread; all others on any thread, but where it says otherwise.
 *
 * Invariants.
 *   1. The store holds the effect of a prefix of the log: up to `applied`, and then perhaps the
 *      first commands and operations of later entries (`partial`), which are skipped when they come
 *      again after a crash. And perhaps the rows of the very next command, if that is a FILL.
 *   2. Between two calls of apply, the data rows are written. Sessions and shard records, which
 *      nearly every batch changes, may be kept back (store.h, write_part) until the store wants
 *      them, or somebody a view or a flush.
 *   3. Data and session rows, and ends, exist only for shards that are not ABSENT.
 *   4. A command changes data only while its shard is SERVING. */
#ifndef SHARDKV_MACHINE_KV_MACHINE_H
#define SHARDKV_MACHINE_KV_MACHINE_H

#include "base/vfs/vfs.h"
#include "proto/keys/key_sample.h"
#include "proto/transaction.h"
#include "raft/replica/state_machine.h"
#include "shardkv/machine/checksum/kv_sums.h"
#include "shardkv/machine/kv_table.h"
#include "shardkv/store/store.h"

struct change_log; /* change_log.h */
struct fill_rows;  /* proto/fill_rows.h */
struct kv_machine;
struct row_readers_options; /* row_readers.h */

#define KV_CHANGES_BYTES_DEFAULT (64ull * 1024 * 1024)

struct kv_machine_options {
    uint64_t group_id;
    const struct store *store;    /* copied; closed by its owner after the machine */
    const struct vfs *vfs;        /* for files of snapshots */
    uint64_t session_cache_bytes; /* default 8 MiB */
    /* What appends may copy before it is written, so that many small ones to large values do not
     * need them all in memory at once; default 16 MiB */
    uint64_t copied_bytes_max;
    uint32_t sessions_per_shard_max; /* 0: KV_SESSIONS_PER_SHARD_MAX. Must be equal on all replicas;
                                        tests set it */
    /* This replica. When the group's majority finds that its rows are not those that the others have, the
     * replica stops (store_failure.h). 0: never, for tests. */
    uint64_t replica_id;
    uint64_t hash_seed; /* random, for read/last_changes.h */
    /* The table changed. On the apply thread; must not block. May be NULL. */
    void (*changed)(void *context);
    /* Changes of keys were kept, or the table changed while they are (change_log.h). On the apply thread; must not
     * block. May be NULL. */
    void (*keys_changed)(void *context);
    uint64_t changes_bytes_max; /* of those kept; 0: KV_CHANGES_BYTES_DEFAULT */
    uint64_t noted_changes_max; /* 0: KV_NOTED_CHANGES_MAX. Tests set these two */
    uint64_t noted_silent_ms;   /* 0: KV_NOTED_SILENT_MS */
    bool sample_all_keys;       /* for tests with few keys; must be equal in the whole cluster */
    /* Another replica was sent the whole state, or a part of it. Background thread; must not block. May be
     * NULL. */
    void (*copy_sent)(void *context);
    void *context;
    /* Threads of the machine's own look up the rows of many gets at once, when that is slow one by one
     * (row_readers.h). false: each get looks for its row when it is answered. */
    bool reads_together;
    const struct row_readers_options *readers; /* borrowed for the call; NULL: the defaults */
};

/* Loads the state. ERR_CORRUPT: `why` says which row; ERR_BUSY: no threads to be had. gives *out. */
int kv_machine_create(const struct kv_machine_options *options, struct kv_machine **out, char *why,
                      size_t why_size) MUST_USE;
/* To be called before a planned end: writes what the machine keeps back to the store, so that the
 * next start has nothing to apply again. After a crash the log has it all. */
int kv_machine_settle(struct kv_machine *machine) MUST_USE;
void kv_machine_destroy(struct kv_machine *machine);
struct state_machine kv_machine_ops(struct kv_machine *machine);

/* The newest published table; gives a reference. */
struct kv_table *kv_machine_table(struct kv_machine *machine);

/* The newest changes of keys, while the log says that they are kept (kv_watch.c). Lives as long as the machine. */
struct change_log *kv_machine_changes(struct kv_machine *machine);
/* Grows whenever the log asks for changes to be kept, also if they are kept already. */
uint64_t kv_machine_keep_requests(struct kv_machine *machine);
/* Log time of the newest command that this process has applied; 0: none yet. */
uint64_t kv_machine_applied_time_ms(struct kv_machine *machine);

/* Answers a block of reads (checked before by block_check) as of now: appends what a
 * KV_COMMAND_BLOCK answers. Apply thread. An error is the store's and final. Clients rely on all its reads
 * seeing the same log index (client/router/read_span.h). */
int kv_machine_read(struct kv_machine *machine, struct bytes block, struct buf *result) MUST_USE;
/* The same on a follower, which cannot advance log time. A get whose result could change by log time
 * `horizon_ms` is answered with ERR_NOT_LEADER. */
int kv_machine_read_before(struct kv_machine *machine, struct bytes block, uint64_t horizon_ms,
                           struct buf *result) MUST_USE;
/* Until which log time what kv_machine_read has just answered holds, as far as time alone would
 * change it; UINT64_MAX: for ever. If that is over by the leader's clock, the answer is not to be
 * given: see kv_expiry.c. Apply thread. */
uint64_t kv_machine_read_until(const struct kv_machine *machine);
/* Whether every operation that kv_machine_read has just answered ended without an error. Apply thread. */
bool kv_machine_read_all_well(const struct kv_machine *machine);
/* The size of the rows that kv_machine_read has just read, returned or not. Apply thread. */
size_t kv_machine_read_row_bytes(const struct kv_machine *machine);
/* BatchResponse.change_ages and applied_index for what kv_machine_read has just answered. The bytes
 * are valid until the next read. Apply thread. */
struct bytes kv_machine_read_ages(const struct kv_machine *machine, uint64_t *applied_index);
/* For a callback of node_read that wants to read this block (checked before by block_check). Calls
 * `serve(context, 0)`, now or before the apply thread does anything else; `block` must live until
 * then. By that time the rows have been looked up together with those of other reads, and
 * kv_machine_read finds them ready. */
typedef void (*kv_read_fn)(void *context, int error);
void kv_machine_read_soon(struct kv_machine *machine, struct bytes block, kv_read_fn serve,
                          void *context);

/* ---- rows of a served shard, any thread ---------------------------------------------------------- */

/* Takes a row, which is gone at log time `end_ms`; UINT64_MAX: never. False: this row is not taken,
 * and no other is wanted. The bytes live until it returns. */
typedef bool (*kv_row_fn)(void *context, struct bytes key, uint64_t version, struct bytes value,
                          uint64_t end_ms);
struct kv_range { /* of a shard's keys; what is empty says nothing */
    struct bytes after_key, before_key, prefix;
    struct bytes start_key; /* inclusive */
    /* A client's request, which fails as shard_map_check does. Otherwise, and for a range shard at a
     * `moment`, the range is clipped to the shard's bounds. */
    bool checks_map;
    uint64_t map_version;
    /* A key in the range that replaces its far bound. The scan cache may read on to that bound. */
    struct bytes stop_key;
    bool backward;      /* from the last one down */
    bool ignores_locks; /* gives the stored row of a locked key: not for clients */
    uint64_t moment; /* the rows as they were at this hold (below); 0: as they are now */
    /* `take` wants hardly more: fewer may be given, with *end false; 0: it may want all */
    size_t rows;
};
/* The range with `stop_key`, if it has one, as its far bound. */
struct kv_range kv_range_until_stop(const struct kv_range *range);
/* Gives the range's rows in key order, as of one moment, until `take` has enough. *end: no row of it
 * is left. Whether the shard was this group's at that moment must be asked
 * afterwards: kv_machine_serves. *until_ms: as of kv_machine_read_until. Of a moment that is held, `end_ms` is how
 * long the row had left then. ERR_BUSY while the store is being replaced,
 * or when the first key of the range is locked by a transaction over several shards;
 * ERR_NOT_FOUND: the moment is not held (any more); an error of the store is final. */
int kv_machine_scan(struct kv_machine *machine, uint32_t shard, const struct kv_range *range,
                    kv_row_fn take, void *context, bool *end, uint64_t *until_ms) MUST_USE;
/* Whether this group serves the shard: 0 and the config since which it does, or the error. Waits
 * for an apply that is under way, which may delete rows of a shard before kv_machine_table shows
 * that the shard has left. */
int kv_machine_serves(struct kv_machine *machine, uint32_t shard, uint64_t *number) MUST_USE;
/* The newest version that a key of the shard was given, and with it everything that was: the same before and
 * after a scan, nothing changed meanwhile. Waits as kv_machine_serves. 0: there is no such shard. */
uint64_t kv_machine_shard_version(struct kv_machine *machine, uint32_t shard);
/* The same, of a shard that this group serves; else the error and 0. All changes up to it are in kv_machine_changes,
 * if they are kept. */
int kv_machine_served_version(struct kv_machine *machine, uint32_t shard,
                              uint64_t *version) MUST_USE;
/* Sessions of clients, in all shards. False while an apply is under way: it does not wait. */
bool kv_machine_session_count(struct kv_machine *machine, uint64_t *count);

/* ---- many rows at once (kv_fill.c): any thread ----
 *
 * `rows` have passed fill_rows_check. ERR_BUSY while the store is being replaced; an error of the store is final. */

/* Appends the command that puts them, unless the shard is written to before it is applied: that answers
 * ERR_VERSION_MISMATCH. Errors of kv_machine_serves; ERR_EXISTS: the shard has a row from their first key to their last;
 * ERR_UNSUPPORTED: somebody needs to hear of each change. *version: the shard's, before its rows were looked at. */
int kv_fill_make(struct kv_machine *machine, const struct fill_rows *rows, struct buf *command,
                 uint64_t *version) MUST_USE;
/* *same: from their first key to their last the store has these rows and no others, and none expires. */
int kv_fill_compare(struct kv_machine *machine, const struct fill_rows *rows, bool *same) MUST_USE;

/* ---- transactions over several shards: any thread ----
 *
 * Whose owner has not brought them to their end in his time, which is log time. */
enum { KV_DUE_TXNS_MAX = 64 };
struct kv_due_txn {
    uint32_t shard;
    bool decided; /* this is the home: the others are to finish. Else the home is to be asked */
    bool large;
    bool ends_lease; /* a lease at the home is no reason to wait */
    struct txn_id id;
    uint64_t user; /* the commands that end it act for this user */
    /* for txn_part_key: a key of this shard; then of the home, or of each other shard */
    struct buf keys;
};
struct kv_due_txns {
    /* given by the caller: so many are left out, for whom there was a turn before */
    uint32_t passed;
    uint32_t count;
    struct kv_due_txn txns[KV_DUE_TXNS_MAX];
};
/* Replaces what `out` held after kv_due_txns_clear. False: no shard has any, and `changed` (above) is called when one
 * has. */
bool kv_machine_txns_due(struct kv_machine *machine, uint64_t time_ms, struct kv_due_txns *out);
void kv_due_txns_clear(struct kv_due_txns *due);
/* The size of the chunks of large transactions that are prepared now, and of those that this process has finished. No
 * waiting. */
uint64_t kv_machine_promised_bytes(struct kv_machine *machine);
uint64_t kv_machine_finished_bytes(struct kv_machine *machine);
/* The key and value bytes that the shard's prepared transactions will store under `prefix`. Waits for an apply. */
uint64_t kv_machine_prepared_bytes(struct kv_machine *machine, uint32_t shard, struct bytes prefix);
/* Whether a transaction is prepared in the shard. Any thread. */
bool kv_machine_has_prepared(struct kv_machine *machine, uint32_t shard);

/* ---- the source's side of a move, once the shard is frozen: any thread ----
 *
 * These look at a view of the store, never at the apply thread's state. */

/* What the group's newest state says to a destination that asks for (shard, number): 0: it is
 * frozen under `number` for `to_group`; CONFIG_BEHIND; NOT_FOUND: dropped already; INVALID: this
 * config never took it from us. */
int kv_move_check(struct kv_machine *machine, uint32_t shard, uint64_t number,
                  uint64_t to_group) MUST_USE;

/* The destination must not be told totals before a RELEASE is committed (kv_return.c). */
bool kv_move_is_held(struct kv_machine *machine, uint32_t shard, uint64_t number);

struct kv_move_rows {
    struct buf rows;     /* packed */
    struct buf last_row; /* key of the last of them */
    bool end;
};
/* Rows after `after_row` up to `bytes_max`, but at least one if there is any. Replaces what `out`
 * held. Errors of kv_move_check, ERR_INVALID for an `after_row` that is none, ERR_BUSY while the
 * store is being replaced. */
int kv_move_read(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group,
                 struct bytes after_row, size_t bytes_max, struct kv_move_rows *out) MUST_USE;

/* Counting all rows of a frozen shard, a slice at a time so that others get their turn. */
struct kv_move_scan {
    uint32_t shard;
    uint64_t number;
    uint64_t to_group;
    struct buf after_row;
    struct kv_sums sums;
    bool done;
};
void kv_move_scan_init(struct kv_move_scan *scan, uint32_t shard, uint64_t number,
                       uint64_t to_group);
void kv_move_scan_deinit(struct kv_move_scan *scan);
int kv_move_scan_step(struct kv_machine *machine, struct kv_move_scan *scan,
                      uint32_t rows_max) MUST_USE;

/* ---- comparing replicas (scrub_state.h): any thread ---- */

/* Of one shard at one mark. */
struct kv_mark_sums {
    struct kv_sums all;  /* keys, sessions, the shard's record */
    struct kv_sums keys; /* checksum: of proto/row_sum.h */
    /* of the sampled keys, including expired ones that are still stored */
    struct sample_sums sample;
};
/* Counts on at the newest mark, about `bytes_max` further; *bytes: how many were read. ERR_NOT_FOUND: nothing
 * is left to count. ERR_BUSY while the store is being replaced. One thread. */
int kv_mark_count(struct kv_machine *machine, uint64_t bytes_max, uint64_t *bytes) MUST_USE;
/* What this replica has at the mark in entry `index` of the log. ERR_BUSY: it is still counting;
 * ERR_CONFIG_BEHIND: it has not applied that entry yet; ERR_NOT_FOUND: it does not have it any more. */
int kv_mark_sums(struct kv_machine *machine, uint64_t index, struct kv_mark_sums *out) MUST_USE;
/* What most replicas had of a shard when they last compared it; ERR_NOT_FOUND: never since it came here.
 * ERR_BUSY while the store is being replaced; an error of the store is final. */
int kv_machine_agreed(struct kv_machine *machine, uint32_t shard, struct agreed_rows *out) MUST_USE;

/* ---- a shard's rows held for a reader (kv_hold.c): any thread ----
 *
 * A HOLD in the log has every replica hold on to the shard's rows as they are at that entry: a moment, named by the
 * entry's index, at which the group served the shard. Whoever reads it need not care what becomes of the shard
 * meanwhile. Each replica can count it, so that a reader need not believe one disk. */
enum {
    KV_HOLDS_MAX = 64, /* moments; one more evicts one of the user who has the most */
    KV_HOLD_UNUSED_MS = 10 * 60 * 1000 /* of log time, after which it is let go, too */
};
struct kv_hold_sums {
    uint64_t version;    /* the newest that a key of the shard had been given */
    struct kv_sums rows; /* as replicas compare them: comparison.h */
    struct kv_sums keys; /* as kv_mark_sums.keys */
};
/* 0 and what this replica's disk has there. ERR_BUSY: not counted yet, kv_live_count does it; ERR_NOT_FOUND: it is
 * not held here (any more). */
int kv_hold_sums(struct kv_machine *machine, uint32_t shard, uint64_t moment,
                 struct kv_hold_sums *out) MUST_USE;
/* Somebody is going to read it here: counting does not end it. */
void kv_hold_keep(struct kv_machine *machine, uint64_t moment);
/* Nobody reads it any more. */
void kv_hold_release(struct kv_machine *machine, uint32_t shard, uint64_t moment);
/* Nobody needs it counted here: it is let go, unless somebody reads it here. */
void kv_hold_forget(struct kv_machine *machine, uint32_t shard, uint64_t moment);

/* The shard's newest change number in a hold. ERR_NOT_FOUND. */
int kv_hold_version(struct kv_machine *machine, uint32_t shard, uint64_t moment,
                    uint64_t *version) MUST_USE;

/* A pin is the holds of one entry that belong to a cluster snapshot. PIN, RENEW and UNPIN act on all
 * replicas. */
struct kv_pin {
    uint64_t id; /* of the snapshot; not 0 */
    uint64_t moment;
    uint64_t user; /* a hash of the name of the user who took the snapshot; 0: none */
};
void kv_pin_adopt(struct kv_machine *machine, struct kv_pin pin);
void kv_pin_renew(struct kv_machine *machine, uint64_t id, uint64_t time_ms);

/* ---- a shard that is copied while it is served (kv_live.c): any thread ---- */

/* 0: its rows and changes can be read by `to_group`, also after it has frozen. CONFIG_BEHIND; NOT_FOUND: it
 * is gone, or stays; INVALID. */
int kv_live_check(struct kv_machine *machine, uint32_t shard, uint64_t number,
                  uint64_t to_group) MUST_USE;
struct kv_live_state {
    bool leaving;         /* it is served here, until it is handed over to `to_group` */
    bool ahead;           /* it is served here, and not to be handed over yet */
    uint64_t noted_from;  /* the mark since which its changes are noted; 0: they are not */
    uint64_t given_up_to; /* notes up to this change are not there any more */
    bool rows_end;        /* keys of it expire: only who can read them gets it */
    bool parts;           /* the same of transactions over several shards */
    bool requests;        /* the same of request records */
    bool large_txns;      /* the same of large transactions */
    uint64_t chunk_bytes; /* that those have prepared, which are copied while it is frozen */
};
struct kv_live_state kv_live_state(struct kv_machine *machine, uint32_t shard, uint64_t number,
                                   uint64_t to_group);
/* As kv_move_read, but keys alone, as they are now: each piece is of another moment. */
int kv_live_read(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group,
                 struct bytes after_row, size_t bytes_max, struct kv_move_rows *out) MUST_USE;
struct kv_live_changes {
    struct buf rows; /* packed, as they are now; without a value: deleted */
    uint64_t to;     /* all changes up to this number are in them, or in earlier ones */
    bool end;        /* there were no others */
    bool frozen;     /* nor will there be any */
    uint64_t last_request; /* the number of the shard's newest request record; 0: it has none */
};
/* What was changed behind change number `after`. Replaces what `out` held. ERR_SEQUENCE_STALE: not all of it is noted
 * any more, so the copy has to begin anew. */
int kv_live_changes(struct kv_machine *machine, uint32_t shard, uint64_t number, uint64_t to_group,
                    uint64_t after, size_t bytes_max, struct kv_live_changes *out) MUST_USE;
/* The changes after number `after` that are kept for watchers, packed for KV_COMMAND_HISTORY; it skips those that are
 * gone. `now_ms` is the log time. `out->to` is the shard's newest change. Errors of kv_live_check. */
struct kv_history_request {
    uint32_t shard;
    uint64_t number, to_group;
    uint64_t after;
    uint64_t now_ms;
    uint64_t unix_ms; /* the wall clock; 0: unknown */
    size_t bytes_max; /* at least one change is returned, whatever its size */
};
int kv_history_read(struct kv_machine *machine, const struct kv_history_request *request,
                    struct kv_live_changes *out) MUST_USE;
/* The keys at the mark in entry `index` of the log, counted from this disk: as kv_mark_sums, kv_mark_count. Of a
 * hold, too. ERR_BUSY also while another thread counts the same. */
int kv_live_sums(struct kv_machine *machine, uint32_t shard, uint64_t index,
                 struct kv_sums *out) MUST_USE;
int kv_live_count(struct kv_machine *machine, uint32_t shard, uint64_t index,
                  uint64_t bytes_max) MUST_USE;

/* A shard with more notes of changes than it may have (kv_notes.c). */
enum { KV_NOTED_CHANGES_MAX = 4 * 1000 * 1000, KV_NOTED_SILENT_MS = 10 * 60 * 1000 };
struct kv_forgettable {
    uint32_t shard;
    uint64_t number, group; /* of the copy, as its verbs name it */
    uint64_t until;         /* what FORGET may say; 0: there is no such shard */
};
/* `leads`: this replica is the leader. Until then it has heard nothing that counts. */
struct kv_forgettable kv_live_forgettable(struct kv_machine *machine, bool leads);
/* Grows while the destination of a shard that is served, or was handed over to it, comes forward with its copy. */
uint64_t kv_live_steps(struct kv_machine *machine, uint32_t shard);
/* Counts one more, for a destination that the source keeps waiting. */
void kv_live_add_step(struct kv_machine *machine, uint32_t shard);

/* What is written next may have to wait until the disk has more of what was written before. Any thread. */
bool kv_machine_is_crowded(struct kv_machine *machine);
/* The size of all client batches that this process has applied. Any thread. */
uint64_t kv_machine_written_bytes(struct kv_machine *machine);

/* About how much a shard holds: counted up to `rows_max` rows (0: none, and of keys nothing is
 * said) or KV_SIZE_BYTES_COUNTED_MAX bytes, estimated beyond. Any thread; may read the disk. */
enum { KV_SIZE_BYTES_COUNTED_MAX = 4 * 1024 * 1024 };
struct kv_shard_size {
    uint64_t keys;
    uint64_t bytes;
};
int kv_machine_shard_size(struct kv_machine *machine, uint32_t shard, uint32_t rows_max,
                          struct kv_shard_size *out) MUST_USE;

#endif
