/* What an import requires of all gateways (docs/internals/redis-gateway.md). A database's *mark* is the
 * last byte of its row in event_setting.h, because its users already read that row before they write.
 * While the marks are read-only, every shard also has a *guard* row (proto/redis/row_keys.h). */
#ifndef REDIS_STORAGE_IMPORT_MARK_H
#define REDIS_STORAGE_IMPORT_MARK_H

#include "gateway/redis/storage/tx.h"

/* These numbers are stored. */
enum import_mark {
    IMPORT_MARK_NONE = 0,
    IMPORT_MARK_READ_ONLY = '!',
    IMPORT_MARK_RELEASING = '~', /* no import needs the holds of hold.h */
    /* The import has exited. Another may resume, unless a key is written or released first. */
    IMPORT_MARK_RESUMABLE = '=',
};

#define ERROR_IMPORTING                                                                            \
    "READONLY 'shardkv-redis import --follow' has not cut over; to abandon it, run IMPORT STOP"

enum import_mark import_mark_of(struct bytes row);

/* The commit does not depend on it. */
enum import_mark tx_read_import_mark(struct tx *tx, uint32_t db);
/* The same. Returns the version of a mark that allows ending holds, or 0. */
uint64_t tx_read_release_mark(struct tx *tx, uint32_t db);
/* The commit marks all databases. The run must also change a key. */
void tx_set_import_marks(struct tx *tx, enum import_mark mark);
/* The same, but it only removes IMPORT_MARK_RESUMABLE. */
void tx_reclaim_holds(struct tx *tx);
/* Whether the mark allows ending holds. If the run has changed a key, the commit depends on it. */
bool tx_may_release(struct tx *tx, uint32_t db);
/* Whether a client of this gateway has tried to write since the last known mark was set. */
bool import_mark_has_seen_write(uint32_t db);
/* Removes a mark that allows ending holds at once, if the cluster allows it. */
void tx_finish_release(struct tx *tx, uint32_t db);
/* Aborts if the database is known to be read-only. */
void tx_require_writable(struct tx *tx, uint32_t db);
/* Before the run writes this head: unless those databases are known to be writable, it reads the guard
 * in the head's shard, and aborts if that exists. */
void tx_check_import_guard(struct tx *tx, struct bytes head);

#endif
