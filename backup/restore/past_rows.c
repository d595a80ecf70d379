/* Merges a backup's rows with the journal's changes, in key order. See past.h. */
#include "backup/restore/past.h"

#include "base/min_max.h"
#include "proto/limits.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

/* The first change that is not of an earlier shard. */
static size_t find_shard(const struct past *past, uint32_t shard)
{
    size_t low = 0;
    size_t high = past->changes.count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (past->changes.items[middle]->backup_shard < shard) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static enum shard_step fail_before(struct past_rows *rows)
{
    memcpy(rows->why, rows->before.why, sizeof(rows->why));
    return SHARD_FILE_BROKEN;
}

bool past_rows_open(struct past_rows *rows, const struct past *past, const struct catalog *catalog,
                    const struct catalog_entry *entry, uint32_t shard)
{
    const struct manifest *manifest = &entry->manifest;
    *rows = (struct past_rows){.past = past, .used = true, .step = SHARD_FILE_ROW};
    if (past != NULL) {
        rows->next = find_shard(past, shard);
        rows->end = find_shard(past, shard + 1);
        rows->held_ms = manifest->shards[shard].time_ms != 0 ? manifest->shards[shard].time_ms
                                                             : manifest->begun_ms;
        rows->held_ms += (uint64_t)past->backup_behind_ms;
        rows->ttl_lag_ms = manifest->ttl_lag_ms;
    }
    if (!shard_rows_open(&rows->before, catalog, entry, shard)) {
        (void)fail_before(rows);
        return false;
    }
    return true;
}

/* Reduces a TTL from `time_ms` to what is left at the point. False: the key has expired. */
static bool run_down(const struct past_rows *rows, struct bytes key, uint64_t time_ms,
                     uint64_t *ttl_ms)
{
    if (rows->past == NULL || *ttl_ms == 0) {
        return true;
    }
    uint64_t elapsed_ms = ttl_pauses_elapsed_ms(&rows->past->pauses, key,
                                                (struct ttl_period){time_ms, rows->past->at_ms});
    *ttl_ms = *ttl_ms > elapsed_ms ? *ttl_ms - elapsed_ms : 0;
    return *ttl_ms > 0;
}

/* The change's row. False: there is none at the point. */
static bool take_changed(struct past_rows *rows, const struct past_change *change,
                         struct shard_row *row)
{
    uint64_t ttl_ms = change->ttl_ms;
    if (change->gone ||
        !run_down(rows, bytes_of(change->key, change->key_size), change->time_ms, &ttl_ms)) {
        return false;
    }
    if (!past__read_value(rows->past, change, &rows->value)) {
        (void)snprintf(rows->why, sizeof(rows->why), "cannot read a temporary file in TMPDIR: %s",
                       errno == 0 ? "the file is truncated" : strerror(errno));
        return false;
    }
    *row = (struct shard_row){.key = bytes_of(change->key, change->key_size),
                              .version = change->number,
                              .ttl_ms = ttl_ms,
                              .value = buf_view(&rows->value)};
    return true;
}

/* The backup's row, with its remaining TTL at the point. False: it has expired. */
static bool take_before(struct past_rows *rows, struct shard_row *row)
{
    *row = rows->row;
    if (row->ttl_ms != 0) {
        row->ttl_ms = min_of(row->ttl_ms + rows->ttl_lag_ms, TTL_MS_MAX);
    }
    return run_down(rows, row->key, rows->held_ms, &row->ttl_ms);
}

/* The keys must ascend from call to call. */
static bool is_deleted(struct past_rows *rows, const struct shard_row *row)
{
    const struct past *past = rows->past;
    for (; past != NULL && rows->next_deletion < past->deletions.count; rows->next_deletion++) {
        const struct past_deletion *next = &past->deletions.items[rows->next_deletion];
        if (bytes_compare(buf_view(&next->start), row->key) > 0) {
            break;
        }
        ARRAY_PUSH(&rows->deletions, next);
    }
    bool deleted = false;
    size_t kept = 0;
    for (size_t i = 0; i < rows->deletions.count; i++) {
        const struct past_deletion *deletion = rows->deletions.items[i];
        if (key_interval_has((struct key_interval){.end = buf_view(&deletion->end)}, row->key)) {
            rows->deletions.items[kept++] = deletion;
            deleted |= row->version < deletion->number;
        }
    }
    rows->deletions.count = kept;
    return deleted;
}

enum shard_step past_rows_next(struct past_rows *rows, struct shard_row *row)
{
    for (;;) {
        if (rows->used && rows->step == SHARD_FILE_ROW) {
            rows->step = shard_rows_next(&rows->before, &rows->row);
            rows->used = false;
        }
        if (rows->step == SHARD_FILE_BROKEN) {
            return fail_before(rows);
        }
        const struct past_change *change =
            rows->next < rows->end ? rows->past->changes.items[rows->next] : NULL;
        bool before = rows->step == SHARD_FILE_ROW;
        if (change == NULL && !before) {
            return SHARD_FILE_END;
        }
        int order = change == NULL ? -1
                    : !before
                        ? 1
                        : bytes_compare(rows->row.key, bytes_of(change->key, change->key_size));
        rows->used = order <= 0;
        rows->next += order >= 0;
        bool exists = order >= 0 ? take_changed(rows, change, row) : take_before(rows, row);
        if (exists && !is_deleted(rows, row)) {
            return SHARD_FILE_ROW;
        }
        if (rows->why[0] != '\0') {
            return SHARD_FILE_BROKEN;
        }
    }
}

void past_rows_close(struct past_rows *rows)
{
    shard_rows_close(&rows->before);
    buf_deinit(&rows->value);
    ARRAY_DEINIT(&rows->deletions);
}
