/* The rows of a cluster as they were at a moment: those of a backup from before, and what the journal says was changed
 * from there until then.
 *
 * A change is restored if it is in the cut for the requested time (time_cut.h), or if it completes a transaction that has
 * such a change (txn_cut.h). A journal from before version 0.4 is cut by the times of its changes. One thread. */
#ifndef CLIENT_CTL_BACKUP_PAST_H
#define CLIENT_CTL_BACKUP_PAST_H

#include "backup/files/journal.h"
#include "backup/files/shard_rows.h"
#include "backup/restore/ttl_pauses.h"
#include "backup/restore/txn_cut.h"
#include "base/containers/array.h"

/* A range tombstone: it removes the rows with lower versions. */
struct past_deletion {
    uint64_t number;
    struct buf start, end;
};

struct past {
    uint64_t at_ms;
    const struct catalog_entry *backup; /* that its rows begin with */
    /* The rows have every write that was acknowledged before the first time, and none that was sent after the second. */
    uint64_t earliest_ms, latest_ms;
    uint64_t opening_ms; /* the last consistent point before `at_ms` */
    uint64_t cut_ms;     /* `latest_ms` without the skew */
    uint64_t skew_ms;    /* between the clocks of the follower and a leader; the times above allow for it */
    bool by_times;       /* the journal is from before version 0.4, so a dependency may be missing */
    bool may_split;     /* the journal lacks what is needed to keep transactions whole */
    uint64_t completed; /* changes after `at_ms` that were added to complete transactions */
    /* Transactions that were added although they may have committed after `at_ms`: see txn_cut.undated_count. */
    uint64_t undated;
    int64_t backup_behind_ms; /* as in struct clock_skew */
    struct ttl_pauses pauses;
    const struct shard_map *map; /* at the last point that was read, or NULL */
    struct saved_policy policy; /* at `at_ms` */
    struct policy_gap policy_gap; /* around `at_ms`, if the policy may have changed in it */
    size_t sorted;                /* so many were left when each key was last looked for twice */
    ARRAY(struct past_change *) changes;   /* the newest of each key, by backup_shard and key */
    ARRAY(struct past_deletion) deletions; /* by start */
    int values;                   /* -1: none */
    uint64_t value_bytes;
    uint8_t value_key[32]; /* encrypts the file `values`; random, and never stored */
};

/* Finds the backup, and reads the journal. False: why, which names the span of moments that there is. In any case
 * past_deinit. */
bool past_read(struct past *past, const struct catalog *catalog, uint64_t at_ms, char *why,
               size_t why_size);
/* One exact point, named by its position, because times may not ascend. */
struct past_goal {
    const struct catalog_entry *backup;
    const struct journal *journal;
    size_t begin, end; /* the files of the chain */
    uint64_t time_ms;
    const uint64_t *versions; /* [SHARD_COUNT_MAX] */
};
/* As past_read. */
bool past_read_point(struct past *past, const struct past_goal *goal, char *why, size_t why_size);
void past_deinit(struct past *past); /* also of a zeroed one */

/* Opens a walk through the chain of files [begin, end) that yields every change since the backup. False: walk->why names
 * the unreadable file, or is "" if the chain does not continue the backup. In any case journal_walk_close. */
bool past_walk_open(struct journal_walk *walk, const struct journal *journal, size_t begin,
                    size_t end, const struct manifest *manifest);

/* Replaces *out. False: errno, which is 0 if the temporary file is truncated. */
bool past__read_value(const struct past *past, const struct past_change *change, struct buf *out);

/* The rows within one shard's bounds in the backup, whichever shards had them later. `past` NULL: as the backup has them. */
struct past_rows {
    const struct past *past;
    struct shard_rows before;
    struct shard_row row; /* the backup's next, */
    enum shard_step step; /* if this says that there is one */
    bool used;            /* it is behind */
    uint64_t ttl_lag_ms;  /* of the manifest; 0 without `past` */
    uint64_t held_ms;     /* when the backup's rows were so */
    size_t next, end;     /* of the changes */
    size_t next_deletion; /* the first that starts after the last row */
    ARRAY(const struct past_deletion *) deletions; /* that cover the last row */
    struct buf value;
    char why[sizeof(((struct shard_rows *)0)->why)];
};
bool past_rows_open(struct past_rows *rows, const struct past *past, const struct catalog *catalog,
                    const struct catalog_entry *entry, uint32_t shard);
enum shard_step past_rows_next(struct past_rows *rows, struct shard_row *row);
void past_rows_close(struct past_rows *rows); /* also of a zeroed or closed one */

/* "2026-12-19 14:05:00.250 UTC" */
enum { PAST_TIME_BYTES = 40 };
const char *past_time_text(uint64_t ms, char out[PAST_TIME_BYTES]);

#endif
