/* An external merge sort of input rows by shard, key and input order. Not thread-safe.
 *
 * Rows collect in memory. When that is full, they are appended as a sorted run to one temporary
 * file, which has mode 0600 and is unlinked before the first write. The last run stays in memory,
 * so a full disk loses no row. Each row carries a checksum. */
#ifndef SHARDCTL_IMPORT_EXPORT_ROW_SORT_H
#define SHARDCTL_IMPORT_EXPORT_ROW_SORT_H

#include "backup/restore/fill_writer.h"
#include "proto/ranges/shard_map.h"

/* A record is an encoded row. Points `out` into the record, and returns the record's size. */
size_t row_record_decode(const uint8_t *record, struct input_row *out);

struct row_sort_options {
    const struct shard_map *map; /* borrowed */
    size_t run_bytes;            /* at most 2 GiB */
    const char *directory;       /* borrowed */
};

struct row_sort;

struct row_sort *row_sort_create(const struct row_sort_options *options); /* gives */
void row_sort_destroy(struct row_sort *sort);                             /* accepts NULL */

/* Always keeps the row. Returns 0, or an errno value if no more rows may be added. The file uses
 * at most half of the free space (ENOSPC), and holds a limited number of runs (EFBIG). */
int row_sort_add(struct row_sort *sort, const struct input_row *row);
/* The records in memory, in input order. Valid until the next row_sort_add. */
struct bytes row_sort_buffered(const struct row_sort *sort);
/* The line of the shard's first row, or UINT64_MAX if it has none. */
uint64_t row_sort_first_line(const struct row_sort *sort, uint32_t shard);

/* Reads one shard's rows in order. Several merges may be open; no rows may be added meanwhile. */
struct row_merge;

struct row_merge *row_merge_open(struct row_sort *sort, uint32_t shard); /* gives */
void row_merge_close(struct row_merge *merge);
/* The next row, not yet verified, or NULL at the end or after an error. Only the size of its value
 * may be used. Valid until row_merge_take. */
const struct input_row *row_merge_peek(const struct row_merge *merge);
/* Appends the record of that row to `out`. After an error, it appends nothing and returns false. */
bool row_merge_take(struct row_merge *merge, struct buf *out);
/* 0 or an errno value. EBADMSG: the temporary file is corrupt. */
int row_merge_error(const struct row_merge *merge);

#endif
