/* The newest changes of a group's keys, in memory, for those who watch (shardkv/service/watch/key_watch.h).
 *
 *     apply thread: add, add, ...  --publish-->  | ........ all shards, oldest first ........ |
 *                                                 '- the oldest go when there are too many bytes
 *
 * Each change of a shard has the next number of that shard (shard_record.h, version), so the log knows whether it
 * has all changes between two numbers. A number that does not follow the one before it (the shard was elsewhere, or
 * changes were not kept for a while) restarts the shard's history, unless it belongs to a marker.
 *
 * Changes that a shard brings along from its former group are imported. They have a budget of their own, of the same
 * size, so that a migration evicts none of this group's changes. They have no place, and are read by shard only.
 *
 * Threads: add, import, publish, forget and clear on the apply thread; the rest on any. */
#ifndef SHARDKV_MACHINE_CHANGE_LOG_H
#define SHARDKV_MACHINE_CHANGE_LOG_H

#include "base/bytes.h"
#include "base/error.h"
#include "proto/messages/messages.h"
#include "proto/ranges/change_marker.h"

struct change_log;

struct kept_change {
    uint32_t shard;
    enum key_change_kind kind;
    uint64_t number;
    struct bytes key;
    struct bytes value;
    uint64_t time_ms;   /* log time of its entry */
    uint64_t ttl_ms;    /* that the key had then; 0: it does not expire */
    uint64_t txn;       /* as msg_key_change.txn */
    uint32_t locked_ms; /* as msg_key_change.locked_ms */
    struct entry_stamp stamp; /* zero for an imported change */
    uint64_t unix_ms;         /* as sm_command.unix_ms; 0: unknown */
};

/* For a change of kind KEY_MARKER, from which the result borrows. */
struct change_marker kept_change_marker(const struct kept_change *change);
/* The number of the change before it in its shard. */
static inline uint64_t kept_change_previous(const struct kept_change *change)
{
    return change->kind == KEY_MARKER ? kept_change_marker(change).previous : change->number - 1;
}

struct change_log *change_log_create(uint64_t bytes_max); /* gives */
void change_log_destroy(struct change_log *log);

/* Copies it. Nobody sees it before the next publish, which comes by itself when much waits. */
void change_log_add(struct change_log *log, const struct kept_change *change);
/* True: something was published since the last time. */
bool change_log_publish(struct change_log *log);
void change_log_clear(struct change_log *log);
/* Copies a change that another group made, and publishes it. Ignores one that is not after change_log_imported. */
void change_log_import(struct change_log *log, const struct kept_change *change);
/* The number of the shard's last imported change; 0: none since the last clear. */
uint64_t change_log_imported(struct change_log *log, uint32_t shard);
/* Drops the shard's history, because its change numbers start again. */
void change_log_forget_shard(struct change_log *log, uint32_t shard);

/* A few changes, which live until they are released. Zeroed before its first use. */
enum { CHANGE_PIECE_MAX = 256, CHANGE_PIECE_BYTES = 1024 * 1024 };
struct change_piece {
    uint32_t count;
    uint32_t owner_count;
    struct kept_change changes[CHANGE_PIECE_MAX];
    struct blob *owners[CHANGE_PIECE_MAX];
};
void change_piece_release(struct change_piece *piece); /* leaves it empty */

/* Where the log ends: behind everything that was published so far. Places grow by one a change, over all shards. */
uint64_t change_log_end(struct change_log *log);
/* How many bytes were published, ever; and how many are kept at most. */
uint64_t change_log_bytes(struct change_log *log);
uint64_t change_log_capacity(const struct change_log *log);
/* The place at which the newest quarter of the capacity begins. It never decreases. */
uint64_t change_log_recent(struct change_log *log);
/* The place of the shard's oldest change after number `after` that is still here; UINT64_MAX: none. */
uint64_t change_log_place_after(struct change_log *log, uint32_t shard, uint64_t after);
/* Changes of all shards from place *at on, which moves behind them. False: what stood there is gone; *at is then
 * the oldest place, and nothing was read. */
bool change_log_read(struct change_log *log, uint64_t *at, struct change_piece *out) MUST_USE;

/* Whether all changes of the shard behind number `after` and up to `newest` are here. */
bool change_log_covers(struct change_log *log, uint32_t shard, uint64_t after, uint64_t newest);
/* The shard's changes behind number `after` that stand before place `before`. False: some of them are gone. An empty
 * piece: there are no more. */
bool change_log_read_shard(struct change_log *log, uint32_t shard, uint64_t after, uint64_t before,
                           struct change_piece *out) MUST_USE;
/* The shard's oldest changes after number `after` that are still here. An empty piece: there are none. */
void change_log_export(struct change_log *log, uint32_t shard, uint64_t after,
                       struct change_piece *out);
/* If the shard's numbers jumped to a version floor and every change since is here: that floor. Else 0. */
uint64_t change_log_floor(struct change_log *log, uint32_t shard);
/* The newest of the shard, if it is here; 0: none is. */
uint64_t change_log_newest(struct change_log *log, uint32_t shard);
/* Of the shard's changes before this place, the last one's number. `newest`: of all that there were when the caller
 * looked, which is the answer when none of the shard's stands behind that place. */
uint64_t change_log_number_before(struct change_log *log, uint32_t shard, uint64_t place,
                                  uint64_t newest);

#endif
