/* What the files of kv_machine share. Nothing else includes it. */
#ifndef SHARDKV_MACHINE_KV_MACHINE_INTERNAL_H
#define SHARDKV_MACHINE_KV_MACHINE_INTERNAL_H

#include "proto/node_level.h"
#include "shardkv/machine/count/key_index.h"
#include "shardkv/machine/data_row.h"
#include "shardkv/machine/keys.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/kv_machine.h"
#include "shardkv/machine/limits/apply_cost.h"
#include "shardkv/machine/overlay.h"
#include "shardkv/machine/read/key_gaps.h"
#include "shardkv/machine/read/last_changes.h"
#include "shardkv/machine/read/row_readers.h"
#include "shardkv/machine/session_cache.h"
#include "shardkv/machine/transaction/kv_renewals.h"
#include "shardkv/machine/transaction/kv_reservations.h"
#include "shardkv/machine/transaction/txn_table.h"
#include "shardkv/machine/watch/change_log.h"

#include <pthread.h>
#include <stdatomic.h>

/* Reads of one moment, whose rows are looked up together: kv_reads.c. */
struct gathered_read {
    kv_read_fn serve;
    void *context;
    size_t lookup_count;
};
struct gathered_reads {
    struct gathered_read *reads;
    size_t count;
    size_t capacity;
    struct row_lookup *lookups;
    size_t lookup_count;
    size_t lookup_capacity;
    struct row_lookup *next; /* of the block that is being read: up to next_end */
    struct row_lookup *next_end;
    uint32_t single_count; /* rows of this moment that were looked up one by one */
};

/* A shard's rows as they were at one entry of the log: kv_marks.c. */
struct held_view {       /* under state_mutex */
    uint32_t references; /* marks that have it */
};
struct kv_mark {
    uint64_t index;
    uint32_t shard;
    struct blob *bounds;  /* of the record in the view; one reference */
    struct blob *tombstones; /* the same */
    bool live;            /* of a shard that is copied while it is served: only keys are counted */
    bool held;            /* for a reader; such a mark is live, too */
    struct kv_mark *next; /* of live ones */
    uint32_t references;  /* under state_mutex: the machine's, and of who counts */
    struct store_view *view; /* NULL once counted */
    bool counted;            /* under state_mutex: `sums` are whole */
    bool counting;           /* under state_mutex: by somebody, just now */
    /* Of one that is held for a reader, under state_mutex: kv_hold.c */
    bool read;                /* somebody reads it: the view stays when it is counted */
    uint64_t until_ms;        /* log time at which nobody is taken to want it any more */
    uint64_t version;         /* the shard's newest there */
    uint64_t shard_ms;        /* the shard's time there */
    uint64_t owner;           /* the id of the cluster snapshot that pinned it; 0: none */
    uint64_t user;            /* kv_pin.user of that snapshot */
    const struct shard_map *map; /* the group's there; one reference */
    struct held_view *shared; /* with those of the same entry; NULL: `view` is its own */
    struct kv_mark_sums sums;
    struct key_sample expected; /* kv__sample_expected when the view was opened */
    /* who counts only: */
    enum key_space space;
    struct buf after; /* the last store key that was counted in this space */
};

/* Of a row in a shard whose changes are noted; the key is the overlay's. Empty: a later one takes its place. */
struct noted_change {
    uint32_t shard;
    uint64_t number;
    struct bytes key;
};

/* Barriers of snapshots that are being taken: kv_barrier.c. */
struct barrier_set {
    atomic_uint count;               /* 0: writers need not take the mutex */
    _Atomic uint64_t pause_until_ms; /* no barrier pauses writes from this log time on */
    pthread_mutex_t mutex;           /* guards the rest; no other lock is taken under it */
    struct barrier *first;
    uint16_t observations;
};

struct kv_machine {
    struct kv_machine_options options;
    struct store store;

    /* That of `map`, for any thread. It never changes once there is a config. */
    _Atomic uint32_t hash_count;

    /* ---- apply thread only ---- */
    struct config_share *config; /* NULL: none yet */
    const struct shard_map *map; /* that of `config`, or NULL */
    /* No shard is served before this config: the newest there was when the first one was taken. A
     * group goes through the configs in order, and those before tell of its past; one that had a
     * past, left, was wiped and joined again must not take the shards it owned then for its own. */
    uint64_t serves_from;
    /* kv_floor.c: the time of the last `recover` (0: none), and the newest config that the discarded
     * log may have reached (0: not known yet). */
    uint64_t recovered_us;
    uint64_t recovered_config;
    bool is_recovering; /* these two: as in kv_table.h */
    uint64_t former_controllers;
    struct buf rewound_shards; /* kv_rewind.c; empty between commands */
    /* The log has said that deletes take change numbers: see kv__change_row. */
    bool deletes_numbered;
    bool rows_end;      /* rows may expire: see kv_command.h */
    bool keeps_changes; /* KV_COMMAND_KEEP */
    struct change_log *changes;
    uint64_t time_ms; /* the largest log time that was applied. Written with apply_mutex held */
    struct entry_stamp stamp;         /* of the command that is being applied */
    uint64_t unix_ms;                 /* the same */
    _Atomic uint64_t applied_time_ms; /* time_ms after the last batch, for any thread */
    _Atomic uint64_t written_bytes;   /* see kv_machine_written_bytes */
    _Atomic uint64_t keep_requests;   /* see kv_machine_keep_requests */
    uint64_t read_until_ms;           /* see kv_machine_read_until */
    uint64_t read_horizon_ms;         /* during kv_machine_read_before; else 0 */
    size_t read_row_bytes;            /* see kv_machine_read_row_bytes */
    bool read_all_well;               /* see kv_machine_read_all_well */
    struct buf read_ages;             /* see kv_machine_read_ages */
    char ttl_text[24];                /* the value of the ttl that was read last */
    /* Written with apply_mutex held. */
    struct txn_table txns;
    struct kv_renewals renewals;
    struct kv_waiters waiters;
    uint64_t block_age_ms; /* of the block that is being applied, and: */
    uint32_t block_level;  /* the feature level at which it was logged */
    _Atomic uint64_t
        promised_bytes; /* txns.chunk_step_bytes after the last batch, for any thread */
    _Atomic uint64_t finished_bytes; /* see kv_machine_finished_bytes */
    atomic_bool txns_told; /* `changed` was called for them since kv_machine_txns_due found none */
    /* not 0: rows have ended by this time of their shard, and not by the present one */
    uint64_t judged_ms;
    struct buf ended; /* what the last REMOVE_ENDED looked at */
    uint32_t shard_count;
    struct shard_record *shards;
    bool *shard_dirty;      /* [shard_count] the record differs from the store's */
    uint32_t *dirty_shards; /* list of them */
    uint32_t dirty_shard_count;
    struct pending_drop *pending; /* by shard, then number */
    uint32_t pending_count;
    uint32_t pending_capacity;
    struct session_cache sessions;
    struct overlay overlay;
    struct overlay requests;    /* request records that are in `batch`, by ID */
    struct noted_change *notes; /* since the overlay was written */
    uint32_t note_count;
    uint32_t note_capacity;
    struct store_batch *batch;
    bool batch_rows; /* rows were put into or deleted from `batch` directly: the store does not show
                        them yet */
    bool batch_meta; /* config or pending drops were put into `batch` */
    bool table_dirty;
    struct scrub_state scrub;
    uint64_t partial_index; /* commands of entries below it, and the first partial_count of it, are
                               in the store already: a replay after a crash skips them */
    uint32_t partial_count;
    uint32_t partial_ops; /* the same for the first operations of the command behind those */
    struct apply_cost cost;
    struct row_reads *row_reads; /* of the write that is being executed; else NULL */
    struct buf scratch;
    struct row_readers *readers; /* NULL: options.reads_together is false */
    struct gathered_reads reads;
    struct last_changes *last_changes;

    /* Held during every apply and restore: kv__apply_lock. Whoever holds it and has called
     * kv__settle finds in the store exactly the state at `applied`. */
    pthread_mutex_t apply_mutex;
    pthread_mutex_t turn_mutex; /* held while waiting for apply_mutex: nobody is overtaken twice */
    int failure;                /* under apply_mutex: of an apply, after which nothing is written */
    /* Read-held by everyone off the apply thread who is inside the store; write-held while it is
     * replaced. */
    pthread_rwlock_t gate;
    atomic_bool replacing; /* long scans look at it and give up */
    bool is_unloaded; /* under the gate: a restore has failed, and the store may be closed; final */

    struct key_index key_index; /* under apply_mutex */
    struct barrier_set barriers;
    struct key_gaps *gaps; /* of data rows and of the expiry index */

    pthread_mutex_t state_mutex; /* guards what is below */
    struct raft_position applied;
    struct raft_position durable;
    struct kv_table *table;
    struct kv_mark *mark;       /* the scrub's newest; NULL: none since the start */
    struct kv_mark *live_marks; /* only the apply thread changes the list */
    struct kv_mark *holds;
    uint64_t holds_ms;      /* log time when one was made or looked for */
    uint64_t holds_due_ms;  /* no hold expires before this log time */
    atomic_uint hold_count; /* in the list: the apply thread need not take the mutex for none */
    ARRAY(struct heard) heard;          /* by shard: kv_notes.c */
    struct piece_reader *piece_readers; /* kv_pieces.c */
    atomic_uint piece_reader_count;     /* as hold_count */
    uint64_t pieces_ms;                 /* log time when they were looked through last */
    struct buf reclaim;             /* the key ranges of the shards dropped since the last flush */
    _Atomic uint64_t reclaim_bytes; /* that they still have on the disk */
};

/* ranges/kv_bounds.c: where a shard's rows are stored. Any thread. */
/* The shard number in the keys of its data rows. `shard` may be OP_SHARD_ORDERED. */
static inline uint32_t kv__data_shard(const struct kv_machine *machine, uint32_t shard)
{
    return shard < atomic_load_explicit(&machine->hash_count, memory_order_relaxed)
               ? shard
               : KEY_SHARD_RANGES;
}
/* One copy of a shard. It borrows the bounds of a record or mark. */
struct shard_copy {
    uint32_t shard;
    uint32_t data_shard;
    struct key_interval keys; /* all for a hash shard */
};
struct shard_copy kv__copy_of(const struct kv_machine *machine, uint32_t shard,
                              const struct blob *bounds);
/* The current copy, which may have no keys. Valid while apply stays locked. */
struct shard_copy kv__copy(const struct kv_machine *machine, uint32_t shard);
/* As key_range and key_of_row, within the copy's bounds. */
void shard_copy_range(struct shard_copy copy, enum key_space space, struct store_key *from,
                      struct store_key *to);
bool shard_copy_row(struct shard_copy copy, struct bytes row_key, struct store_key *out);

/* kv_machine.c */
/* Extends the arrays to the shards of `map`. */
void kv__grow(struct kv_machine *machine, const struct shard_map *map);
/* Moves the overlay into the batch. The next command that reads rows gets a barrier. */
int kv__write_overlay(struct kv_machine *machine);
struct shard_record *kv__shard(struct kv_machine *machine, uint32_t shard); /* NULL: out of range */
void kv__shard_touch(struct kv_machine *machine, uint32_t shard);
/* Writes everything unwritten now, with the note that `count` commands of entry `index` are in, and
 * `ops` operations of the next one. */
int kv__barrier(struct kv_machine *machine, uint64_t index, uint32_t count, uint32_t ops);
void kv__apply_lock(struct kv_machine *machine);
void kv__apply_unlock(struct kv_machine *machine);
/* With apply locked, and not within an apply: writes the sessions and shard records that were kept
 * back. */
int kv__write_deferred(struct kv_machine *machine);
/* The same, and a flush can then make them durable while further batches are applied. */
int kv__settle(struct kv_machine *machine);
/* A view of one shard's rows in `spaces`, a string of enum key_space. With apply locked, after
 * kv__write_deferred or a barrier. gives */
struct store_view *kv__view_of_shard(struct kv_machine *machine, uint32_t shard,
                                     const char *spaces);
/* Data rows, config or pending drops that a look into the store would miss. */
bool kv__has_unwritten_rows(const struct kv_machine *machine);
int kv__load_applied(struct kv_machine *machine);
void kv__publish(struct kv_machine *machine);
void kv__set_applied(struct kv_machine *machine, struct raft_position position);
/* The list of pending drops; takes `source`. */
void kv__pending_add(struct kv_machine *machine, uint32_t shard, uint64_t number,
                     struct blob *source);
bool kv__pending_remove(struct kv_machine *machine, uint32_t shard, uint64_t number);

/* kv_floor.c */
void kv__floor_log_raise(uint32_t shard, uint64_t from, uint64_t to);
int kv__apply_raise_versions(struct kv_machine *machine, const struct kv_command *command);
int kv__apply_recovered(struct kv_machine *machine, const struct kv_command *command);
/* Before a config command changes any shard. */
void kv__floor_take_config(struct kv_machine *machine, const struct kv_command *command,
                           const struct config *config);
/* The shard has just become SERVING with rows that it had before. */
void kv__floor_shard_served(struct kv_machine *machine, uint32_t shard);
int kv__load_floor(struct kv_machine *machine);

/* kv_scan.c: moves the far end of `span` so that an iterator collects about `rows` buffered rows. */
void kv__shorten(struct kv_machine *machine, const struct store_view *view, struct key_span *span,
                 size_t rows, bool backward);

/* kv_load.c */
int kv__load(struct kv_machine *machine, char *why, size_t why_size);
void kv__unload(struct kv_machine *machine);

/* kv_rows.c */
struct kv_row_view {
    bool found;
    struct data_row row; /* {0}: there is none */
    /* the end that the row has, also when that is over and nothing is found; 0: none */
    uint64_t filed_ms;
    size_t value_bytes; /* of the stored value, even if it has expired or was omitted */
    struct store_value pinned;
};
/* Sets `filed_ms`, and hides the row if it has expired. */
void kv__row_apply_ttl(const struct kv_machine *machine, uint32_t shard, struct kv_row_view *out);
/* An error is the store's. kv__row_release wants every view that was filled. */
int kv__row_get(struct kv_machine *machine, uint32_t shard, struct bytes key,
                struct kv_row_view *out);
/* Like kv__row_get, but a large value may be omitted. That depends on this replica's cache, so
 * nothing replicated may depend on it. */
int kv__row_get_header(struct kv_machine *machine, uint32_t shard, struct bytes key,
                       struct kv_row_view *out);
/* A get's: perhaps looked up before, with others. */
int kv__row_read(struct kv_machine *machine, uint32_t shard, struct bytes key,
                 struct row_lookup *lookup, struct kv_row_view *out);
void kv__row_release(struct kv_machine *machine, struct kv_row_view *row);
enum kv_row_change_kind { KV_ROW_SET, KV_ROW_APPEND, KV_ROW_DELETE };
struct kv_row_change {
    enum kv_row_change_kind kind;
    uint32_t shard;
    struct bytes key; /* borrowed until the batch is written, as is the value */
    struct bytes value;
    struct bytes base;  /* APPEND: the value so far */
    uint64_t end_ms;    /* SET, APPEND: from when on the row is gone; 0: never */
    uint64_t filed_ms;  /* the end that it had (kv_row_view), if that is known */
    uint64_t txn;       /* for the change log, as msg_key_change.txn; 0: not in a transaction */
    uint32_t locked_ms; /* the same, as msg_key_change.locked_ms */
    bool ended;         /* DELETE: because that was over */
    bool swept;         /* DELETE: a range tombstone already hides the row */
    bool skips_log; /* the change log would evict it before its transaction ends */
};
/* The one place where an operation changes a row. Each change takes the next number of its shard, and gives it
 * back. A log of 0.1.0 gives none to deletes (then: 0), so deletes take them from KV_COMMAND_NUMBER_DELETES on,
 * which a group's first leader proposes. */
uint64_t kv__change_row(struct kv_machine *machine, const struct kv_row_change *change);

/* legacy/kv_old_entries.c */
/* For a HAND_OVER of any kind but HAND_OVER_LARGE: the shard has contents that this kind excludes. */
bool kv__old_hand_over_is_refused(const struct kv_machine *machine,
                                  const struct kv_command *command);

/* kv_expiry.c */
/* All members can read rows with an end. */
void kv__let_rows_end(struct kv_machine *machine);
uint64_t kv__shard_time(const struct kv_machine *machine, uint32_t shard);
bool kv__has_ended(const struct kv_machine *machine, uint32_t shard, uint64_t end_ms);
/* For KV_COMMAND_INSTALL_CLOCK. Never sets the clock of a shard with expiring keys back. */
void kv__set_shard_clock(struct kv_machine *machine, const struct kv_command *command);
/* The row's end was `from_ms` and becomes `to_ms`; 0: none. */
void kv__file_end(struct kv_machine *machine, uint32_t shard, struct bytes key, uint64_t from_ms,
                  uint64_t to_ms);
/* The end that the row of `key` has. Reads nothing in a shard where no row has one. */
int kv__filed_end(struct kv_machine *machine, uint32_t shard, struct bytes key, uint64_t *end_ms);
/* Before a write: removes an expired row, so that watchers do not miss its expiry. `write` has only the row and the
 * transaction. The expiry belongs to that transaction, because a restore assumes that nothing else changes a locked key. */
int kv__remove_if_ended(struct kv_machine *machine, const struct kv_row_change *write);
int kv__apply_remove_ended(struct kv_machine *machine, const struct kv_command *command,
                           int *answer);
int kv__apply_prune_ends(struct kv_machine *machine, const struct kv_command *command, int *answer);

/* kv_fill.c */
int kv__apply_fill(struct kv_machine *machine, const struct kv_command *command,
                   const struct sm_command *of, int *answer);
size_t kv__attached_bytes(struct bytes payload); /* of state_machine_ops */

/* kv_watch.c */
/* `row` as the change has left it. */
void kv__keep_change(struct kv_machine *machine, const struct kv_row_change *change,
                     const struct overlay_row *row, uint64_t number);
void kv__apply_keep(struct kv_machine *machine, const struct kv_command *command);
int kv__apply_history(struct kv_machine *machine, const struct kv_command *command, int *answer);
/* At a batch's end: what was kept, and then the table if it has changed, so that whoever sees there that a shard has
 * left finds its last changes. */
void kv__publish_changes(struct kv_machine *machine);

/* kv_txn.c */
struct op;
struct op_result;
int kv__run_txn(struct kv_machine *machine, const struct op *op, struct op_result *result);
/* Judges the steps of `part`, or of `op` if that is NULL. If they pass, makes the changes (except for
 * TXN_PREPARE), and appends the resolved steps to `resolved`, which may be NULL. */
int kv__txn_judge(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                  struct buf *resolved, struct op_result *result);
/* The changes of steps that were judged before. */
int kv__txn_make(struct kv_machine *machine, const struct txn_entry *entry,
                 struct op_result *result);
/* Judges the steps of `row`, which is the next chunk of its transaction. If they pass, completes `row`, and appends
 * the resolved steps to `resolved`. */
int kv__txn_judge_chunk(struct kv_machine *machine, const struct op *op, struct txn_chunk_row *row,
                        struct buf *resolved, struct op_result *result);
/* kv_txn_chunk.c: PREPARE, FINISH and CANCEL of a large transaction */
int kv__chunk_prepare(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                      struct op_result *result);
int kv__chunk_finish(struct kv_machine *machine, struct txn_entry *entry, struct op_result *result);
void kv__chunks_cancel(struct kv_machine *machine, struct txn_entry *entry);
/* kv_txn_part.c */
void kv__txn_row_put(struct kv_machine *machine, struct bytes store_key, struct bytes value);
void kv__txn_entry_put(struct kv_machine *machine, const struct txn_entry *entry);
void kv__txn_entry_remove(struct kv_machine *machine, struct txn_entry *entry);
int kv__run_txn_part(struct kv_machine *machine, const struct op *op, struct op_result *result);
/* Whether an operation on one key has to wait, since a transaction has locked or reserved it. */
bool kv__waits_for_txn(struct kv_machine *machine, const struct op *op);

/* kv_block.c: an error is the store's. `ordinal`: how many commands of its entry come before it. */
int kv__apply_block(struct kv_machine *machine, const struct sm_command *command, uint32_t ordinal);

/* kv_reads.c */
/* The next operation of the block that is being read: its row as looked up before, or NULL. */
struct row_lookup *kv__reads_next(struct kv_machine *machine);
void kv__reads_end(void *sm);
/* Around each lookup of a single row: whether they are slow. One of those of a moment is timed. */
uint64_t kv__lookup_begin(struct kv_machine *machine);
void kv__lookup_end(struct kv_machine *machine, uint64_t begun_ns);
int kv__reads_init(struct kv_machine *machine); /* ERR_BUSY: no threads to be had */
void kv__reads_deinit(struct kv_machine *machine);

/* kv_lifecycle.c */
/* 0, WRONG_GROUP or SHARD_MOVING, for a shard of this group's newest config. */
int kv__serves(const struct kv_machine *machine, const struct shard_record *record);
/* The fence of every move verb at the source: see kv_move_check. `config_number` is the group's. */
int kv__source_check(const struct shard_record *record, uint64_t config_number, uint64_t number,
                     uint64_t to_group);
/* Of these and all kv__apply_... below: *answer is the command's result, the return value the store's error. */
int kv__apply_config(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                     int *answer);
int kv__apply_drop(struct kv_machine *machine, const struct kv_command *command, int *answer);
void kv__drop_shard(struct kv_machine *machine, uint32_t shard); /* unfenced */
int kv__apply_step(struct kv_machine *machine, const struct kv_command *command, int *answer);
/* Of a shard whose rows are deleted in steps: [from, to) is what is left of that space; false: nothing is. Deleted keys
 * leave tombstones, and whoever began before `from` would read all of them. */
bool kv__not_deleted(const struct shard_record *record, struct shard_copy copy,
                     enum key_space space, struct store_key *from, struct store_key *to);
int kv__apply_drop_confirmed(struct kv_machine *machine, const struct kv_command *command,
                             int *answer);
int kv__apply_expire(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                     int *answer);
int kv__apply_number_deletes(struct kv_machine *machine);

/* kv_live.c */
int kv__apply_note(struct kv_machine *machine, const struct kv_command *command, uint64_t index,
                   int *answer);
int kv__apply_hand_over(struct kv_machine *machine, const struct kv_command *command,
                        uint64_t time_ms, int *answer);
/* Nobody gets the shard: no more is noted or summed. What was noted is still to be deleted. */
void kv__note_end(struct kv_machine *machine, uint32_t shard);
int kv__apply_pull_live(struct kv_machine *machine, const struct kv_command *command, int *answer);
int kv__apply_changes(struct kv_machine *machine, const struct kv_command *command, int *answer);
/* A row is about to be changed, under this number of its shard. */
void kv__note_change(struct kv_machine *machine, struct overlay_row *row, uint64_t number);
void kv__write_notes(struct kv_machine *machine); /* to the batch */
/* Takes the row that the store has from the sums of its shard, and its note away; or adds a new one to them. */
int kv__unsum_row(struct kv_machine *machine, uint32_t shard, const struct store_key *key);
void kv__sum_row(struct kv_machine *machine, uint32_t shard, const struct store_key *key,
                 struct bytes value);
/* A frozen shard's sums of keys, when they were counted before it froze. */
bool kv__live_totals(struct kv_machine *machine, uint32_t shard, const struct shard_record *record,
                     struct kv_sums *out);
/* The fence of the verbs that copy a shard while it is served; 0 also once it is frozen. */
int kv__live_check(const struct shard_record *record, uint64_t config_number, uint64_t number,
                   uint64_t to_group);

/* kv_ahead.c */
/* A config was taken: what its job for the shard, or that there is none, means here. */
void kv__apply_job(struct kv_machine *machine, const struct config *config, uint32_t shard);
/* The config gives us a shard that we have begun to copy. */
void kv__ahead_gain(struct kv_machine *machine, const struct config *config, uint32_t shard);
/* Nothing is noted for a copy ahead any more, if it was. */
void kv__ahead_end(struct kv_machine *machine, uint32_t shard);
/* As kv__live_check, for a verb that names a job. */
int kv__ahead_check(const struct shard_record *record, uint64_t config_number, uint64_t name,
                    uint64_t to_group);

/* kv_install.c */
/* The record when the command belongs to the pull that is under way; else NULL with the answer. */
struct shard_record *kv__pull_of(struct kv_machine *machine, const struct kv_command *command,
                                 int *answer);
int kv__apply_chunk(struct kv_machine *machine, const struct kv_command *command, uint64_t time_ms,
                    int *answer);
int kv__apply_chunk_sst(struct kv_machine *machine, const struct kv_command *command,
                        const struct sm_command *of, int *answer);
int kv__apply_install(struct kv_machine *machine, const struct kv_command *command, int *answer);
int kv__apply_pull_anew(struct kv_machine *machine, const struct kv_command *command, int *answer);

/* kv_recovery.c */
int kv__load_recovery(struct kv_machine *machine) MUST_USE;
int kv__apply_recovery_begin(struct kv_machine *machine, const struct kv_command *command);
int kv__apply_recovery_verdicts(struct kv_machine *machine, const struct kv_command *command);
/* For a copy that has just arrived. Does nothing unless the group is recovering. */
void kv__suspect_shard(struct kv_machine *machine, uint32_t shard);

/* kv_return.c */
void kv__take_back(struct kv_machine *machine, const struct kv_command *command); /* unfenced */
int kv__apply_release(struct kv_machine *machine, const struct kv_command *command, int *answer);
int kv__apply_take_back(struct kv_machine *machine, const struct kv_command *command, int *answer);
int kv__apply_give_up(struct kv_machine *machine, const struct kv_command *command, int *answer);

/* kv_scrub.c */
int kv__load_scrub(struct kv_machine *machine);
void kv__write_scrub(struct kv_machine *machine); /* to the batch, after machine->scrub changed */
int kv__apply_mark(struct kv_machine *machine, const struct kv_command *command, uint64_t index,
                   int *answer);
int kv__apply_judge(struct kv_machine *machine, const struct kv_command *command, int *answer);

/* kv_sample.c */
int kv__apply_sample(struct kv_machine *machine, const struct kv_command *command, int *answer);
/* `key_hash`: overlay_key_hash(). This function and the next are for any thread. */
static inline bool kv__is_sampled(const struct kv_machine *machine, uint64_t key_hash)
{
    return key_sample_includes(key_hash) || machine->options.sample_all_keys;
}
/* What a stored data row adds to its shard's sample: nothing unless its key is sampled. */
struct sample_sums kv__sample_of_row(const struct kv_machine *machine, uint32_t shard,
                                     struct bytes store_key, struct bytes stored);
/* Call before a sampled row of the overlay goes into the batch. Overwrites machine->scratch. */
int kv__sample_write(struct kv_machine *machine, const struct overlay_row *row,
                     struct bytes store_key);
void kv__sample_fill(struct kv_machine *machine, const struct kv_command *command);
/* For a shard that has no rows, so that it needs no baseline. Version 0 proves that. */
void kv__sample_start_empty(struct kv_machine *machine, uint32_t shard);
void kv__sample_start_if_unwritten(struct kv_machine *machine, uint32_t shard);
/* Keys have passed between two shards, so both need a new baseline. */
void kv__sample_transfer(struct kv_machine *machine, uint32_t from, uint32_t to);
void kv__sample_mark(struct kv_machine *machine, uint32_t shard);
void kv__sample_judge(struct kv_machine *machine, uint32_t shard, const struct key_sample *result);
/* What a view opened now must contain. The overlay must have been written. */
struct key_sample kv__sample_expected(const struct kv_machine *machine, uint32_t shard);

/* kv_marks.c */
bool kv__ends_entry(struct bytes payload); /* state_machine_ops.ends_entry */
/* Prepares the view for readers of whole shards, and returns it. */
struct store_view *kv__read_ahead(struct kv_machine *machine, struct store_view *view);
/* Opens a view of what is written, in place of the former one: of the scrub, or of this live shard. */
void kv__mark_hold(struct kv_machine *machine, uint64_t index, uint32_t shard, bool live);
void kv__mark_drop_live(struct kv_machine *machine, uint32_t shard);
/* The hold, live mark or scrub mark of `shard` in entry `index`, or NULL. With state_mutex held. */
struct kv_mark *kv__mark_find(struct kv_machine *machine, uint32_t shard, uint64_t index);
/* Gives up a reference that the caller has. */
void kv__mark_unref(struct kv_machine *machine, struct kv_mark *mark);
/* No view of the store is left. With the gate held for writing, or nobody else inside. */
void kv__marks_drop(struct kv_machine *machine);
/* Who has mark->counting set: which store keys are to be counted next, and one of them into `sums`. */
void kv__mark_next(const struct kv_machine *machine, const struct kv_mark *mark,
                   struct store_key *from, struct store_key *to);
int kv__mark_count_row(const struct kv_machine *machine, const struct kv_mark *mark,
                       struct kv_mark_sums *sums, struct bytes store_key, struct bytes value);

/* kv_count_read.c */
struct kv_read_count {
    const struct kv_machine *machine;
    struct kv_mark *mark; /* NULL: nothing is counted */
    struct kv_mark_sums sums;
    bool passed; /* the rows that were counted earlier */
    struct buf last;
};
/* Somebody is going to read the rows of a hold from the store key `from` on, without leaving any out. */
void kv__read_count_begin(struct kv_machine *machine, struct kv_mark *hold, struct bytes from,
                          struct kv_read_count *out);
int kv__read_count_row(struct kv_read_count *count, struct bytes key, struct bytes value);
/* `good`: they were read without an error; `whole`: to the shard's end. */
void kv__read_count_end(struct kv_machine *machine, struct kv_read_count *count, bool good,
                        bool whole);

/* kv_hold.c */
int kv__apply_hold(struct kv_machine *machine, const struct kv_command *command,
                   const struct sm_command *of, int *answer);
/* Apply thread: lets go of what nobody has asked for since long before this log time. */
void kv__holds_expire(struct kv_machine *machine, uint64_t time_ms);
void kv__holds_drop(struct kv_machine *machine);            /* all; as kv__marks_drop */
void kv__pin_drop(struct kv_machine *machine, uint64_t id); /* apply thread, or gate entered */
/* With state_mutex held; NULL: there is none (any more). */
struct kv_mark *kv__hold_find(struct kv_machine *machine, uint32_t shard, uint64_t moment);
/* With the gate entered: a reference to one whose view can be read, and from now on stays; NULL: there is none. */
struct kv_mark *kv__hold_read(struct kv_machine *machine, uint32_t shard, uint64_t moment);

/* kv_barrier.c: the apply thread reports what may conflict with a snapshot. */
void kv__barriers_note_change(struct kv_machine *machine, const struct kv_row_change *change);
void kv__barriers_note_fill(struct kv_machine *machine, uint32_t shard);
/* A PIN or RENEW of this snapshot is applied: later commands do not conflict with it. */
void kv__barriers_close(struct kv_machine *machine, uint64_t id);
void kv__barriers_note_group_txn(struct kv_machine *machine);
/* `entry` has been prepared, decided or finished, as `verb` says. */
void kv__barriers_note_txn(struct kv_machine *machine, const struct txn_entry *entry,
                           enum txn_verb verb);
/* Removes those that their clients have abandoned; with UINT64_MAX, all. */
void kv__barriers_expire(struct kv_machine *machine, uint64_t time_ms);

/* kv_notes.c */
int kv__apply_forget(struct kv_machine *machine, const struct kv_command *command, int *answer);
/* A destination asks, and has all changes up to this one. `further`: and more rows than when it asked before. Any
 * thread, with the gate entered. */
void kv__heard(struct kv_machine *machine, uint32_t shard, uint64_t change, bool further);
/* The same, for progress that is not a change number. */
void kv__heard_step(struct kv_machine *machine, uint32_t shard);
void kv__heard_drop(struct kv_machine *machine); /* as kv__marks_drop */

/* kv_pieces.c */
enum { KV_PIECES_BYTES_MAX = 256 * 1024 * 1024, KV_PIECES_UNUSED_MS = 30 * 1000 };
struct piece_reader;
void kv__pieces_expire(struct kv_machine *machine, uint64_t time_ms); /* as kv__holds_expire */
void kv__pieces_drop(struct kv_machine *machine);                     /* all; as kv__marks_drop */

/* kv_flush.c */
void kv__reclaim_later(struct kv_machine *machine, uint32_t shard);
uint64_t kv__freed_bytes(void *sm);
int kv__flush(void *sm);
int kv__hash(void *sm, uint64_t *hash, struct raft_position *position);

/* kv_snapshot.c */
int kv__snapshot_open(void *sm, const char *dir, struct raft_position *position,
                      uint64_t *size_bytes, struct sm_snapshot_reader **out);
int kv__snapshot_read(struct sm_snapshot_reader *reader, uint64_t offset, uint8_t *data,
                      size_t size);
void kv__snapshot_close(struct sm_snapshot_reader *reader);
int kv__receive_open(void *sm, const char *dir, struct sm_snapshot_writer **out);
int kv__receive_write(struct sm_snapshot_writer *writer, struct bytes bytes);
int kv__receive_finish(struct sm_snapshot_writer *writer);
void kv__receive_close(struct sm_snapshot_writer *writer);
int kv__restore(void *sm, const char *dir);

/* kv_move.c: the gate for readers. ERR_BUSY while the store is being replaced; or waiting until it is done. */
void kv__gate_wait(struct kv_machine *machine);
int kv__gate_enter(struct kv_machine *machine);
void kv__gate_leave(struct kv_machine *machine);

#endif
