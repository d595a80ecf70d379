/* See row_sort.h.
 *
 *   file    run | run | ...
 *   run     the records of shard 0 | those of shard 1 | ...
 *   record  u32 CRC-32C of the rest, u32 key size, u32 value size, u64 line, u64 TTL, key, value
 *
 * The format of mapreduce/runs.h does not fit here: it is mapped, and a read error kills the
 * process, which could then not report what it has written. */
#include "shardctl/import_export/row_sort.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/containers/key_merge.h"
#include "base/crc32c.h"
#include "base/vfs/fd_read.h"
#include "proto/limits.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum { KEY_SIZE_AT = 4, VALUE_SIZE_AT = 8, LINE_AT = 12, TTL_AT = 20, HEADER_BYTES = 28 };
enum {
    RUNS_MAX = 2048,
    READ_BYTES = 16 * 1024, /* buffered for each run of each open merge */
    WRITE_BYTES = 256 * 1024,
    PREFETCH_ROWS = 8,
    PREFETCH_BYTES = 192,
};
static_assert(HEADER_BYTES + KEY_BYTES_MAX <= READ_BYTES, "a merge compares buffered keys");

struct shard_rows {
    ARRAY(uint32_t) offsets; /* into row_sort.records */
    uint64_t first_line;
};

struct row_sort {
    struct row_sort_options options;
    struct buf records;
    struct shard_rows *shards;
    int fd; /* -1 until the first run is written */
    size_t run_count;
    /* Shard S of run R starts at element R * shard_count + S, and ends at the next element. */
    ARRAY(uint64_t) bounds;
};

static struct bytes record_key(const uint8_t *record)
{
    return bytes_of(record + HEADER_BYTES, load_u32(record + KEY_SIZE_AT));
}

size_t row_record_decode(const uint8_t *record, struct input_row *out)
{
    out->key = record_key(record);
    out->value = bytes_of(out->key.data + out->key.size, load_u32(record + VALUE_SIZE_AT));
    out->line = load_u64(record + LINE_AT);
    out->ttl_ms = load_u64(record + TTL_AT);
    return HEADER_BYTES + out->key.size + out->value.size;
}

static uint32_t record_checksum(const uint8_t *record, size_t size)
{
    return crc32c_extend(0, record + KEY_SIZE_AT, size - KEY_SIZE_AT);
}

/* ---- runs ---- */

struct row_sort *row_sort_create(const struct row_sort_options *options)
{
    ASSERT_CMP(options->run_bytes, <=, UINT64_C(1) << 31);
    struct row_sort *sort = mem_alloc(sizeof(*sort));
    *sort = (struct row_sort){.options = *options, .fd = -1};
    sort->shards = mem_calloc(options->map->shard_count, sizeof(*sort->shards));
    for (uint32_t i = 0; i < options->map->shard_count; i++) {
        sort->shards[i].first_line = UINT64_MAX;
    }
    ARRAY_PUSH(&sort->bounds, 0);
    return sort;
}

static void clear_memory(struct row_sort *sort)
{
    for (uint32_t i = 0; i < sort->options.map->shard_count; i++) {
        ARRAY_DEINIT(&sort->shards[i].offsets);
    }
    buf_clear(&sort->records);
}

void row_sort_destroy(struct row_sort *sort)
{
    if (sort == NULL) {
        return;
    }
    if (sort->fd >= 0) {
        (void)close(sort->fd); /* discards the file */
    }
    clear_memory(sort);
    buf_deinit(&sort->records);
    ARRAY_DEINIT(&sort->bounds);
    free(sort->shards);
    free(sort);
}

/* The record of a shard's row in memory. These are scattered, so it prefetches a later one. */
static const uint8_t *record_at(const struct row_sort *sort, const struct shard_rows *rows,
                                size_t index)
{
    if (index + PREFETCH_ROWS < rows->offsets.count) {
        size_t offset = rows->offsets.items[index + PREFETCH_ROWS];
        for (size_t at = offset; at < offset + PREFETCH_BYTES && at < sort->records.size;
             at += 64) {
            __builtin_prefetch(sort->records.data + at);
        }
    }
    return sort->records.data + rows->offsets.items[index];
}

struct sort_key {
    uint32_t record_offset;
    uint32_t size;
    uint8_t data[];
};

static const struct sort_key *key_at(const void *keys, const uint32_t *offset)
{
    return (const void *)((const uint8_t *)keys + *offset);
}

static int compare_keys(const void *a, const void *b, void *keys)
{
    const struct sort_key *first = key_at(keys, a);
    const struct sort_key *second = key_at(keys, b);
    int order =
        bytes_compare(bytes_of(first->data, first->size), bytes_of(second->data, second->size));
    return order != 0 ? order : (first > second) - (first < second);
}

/* Sorts a compact copy of the keys, because comparing the records would mostly miss the cache. */
static const struct shard_rows *sort_shard(struct row_sort *sort, uint32_t shard)
{
    struct shard_rows *rows = &sort->shards[shard];
    uint32_t *offsets = rows->offsets.items;
    size_t count = rows->offsets.count;
    if (count < 2) {
        return rows;
    }
    struct buf keys = {0};
    for (size_t i = 0; i < count; i++) {
        struct bytes key = record_key(record_at(sort, rows, i));
        size_t size = sizeof(struct sort_key) + ((key.size + 3) & ~(size_t)3); /* aligned */
        struct sort_key *copy = (void *)buf_reserve(&keys, size);
        copy->record_offset = offsets[i];
        copy->size = (uint32_t)key.size;
        memcpy(copy->data, key.data, key.size);
        offsets[i] = (uint32_t)keys.size;
        keys.size += size;
    }
    qsort_r(offsets, count, sizeof(*offsets), compare_keys, keys.data);
    for (size_t i = 0; i < count; i++) {
        offsets[i] = key_at(keys.data, &offsets[i])->record_offset;
    }
    buf_deinit(&keys);
    return rows;
}

static int create_file(struct row_sort *sort)
{
    struct buf path = {0};
    buf_printf(&path, "%s/shardctl-load-XXXXXX", sort->options.directory);
    put_u8(&path, 0);
    sort->fd = mkostemp((char *)path.data, O_CLOEXEC);
    int error = sort->fd >= 0 && unlink((const char *)path.data) == 0 ? 0 : errno;
    buf_deinit(&path);
    return error;
}

/* The disk may be shared with a server, so the file leaves at least its own size free. */
static int check_space(const struct row_sort *sort, uint64_t file_bytes)
{
    struct statvfs disk;
    if (fstatvfs(sort->fd, &disk) == 0 && disk.f_blocks > 0 &&
        (uint64_t)disk.f_bavail * disk.f_frsize < file_bytes + 2 * sort->records.size) {
        return ENOSPC;
    }
    return sort->run_count < RUNS_MAX ? 0 : EFBIG;
}

static int flush(int fd, struct buf *pending)
{
    for (size_t at = 0; at < pending->size;) {
        ssize_t written = write(fd, pending->data + at, pending->size - at);
        if (written > 0) {
            at += (size_t)written;
        } else if (written == 0 || errno != EINTR) {
            return written == 0 ? ENOSPC : errno;
        }
    }
    buf_clear(pending);
    return 0;
}

/* After an error, the rows are still in memory and the partial run is never read. */
static int write_run(struct row_sort *sort)
{
    uint64_t end = sort->bounds.items[sort->bounds.count - 1];
    int error = sort->fd < 0 ? create_file(sort) : 0;
    error = error != 0 ? error : check_space(sort, end);
    struct buf pending = {0};
    for (uint32_t shard = 0; shard < sort->options.map->shard_count && error == 0; shard++) {
        const struct shard_rows *rows = sort_shard(sort, shard);
        for (size_t i = 0; i < rows->offsets.count && error == 0; i++) {
            const uint8_t *record = record_at(sort, rows, i);
            struct input_row row;
            size_t size = row_record_decode(record, &row);
            buf_append(&pending, record, size);
            end += size;
            error = pending.size >= WRITE_BYTES ? flush(sort->fd, &pending) : 0;
        }
        ARRAY_PUSH(&sort->bounds, end);
    }
    error = error != 0 ? error : flush(sort->fd, &pending);
    buf_deinit(&pending);
    if (error == 0) {
        sort->run_count++;
        clear_memory(sort);
    }
    return error;
}

int row_sort_add(struct row_sort *sort, const struct input_row *row)
{
    struct buf *records = &sort->records;
    struct shard_rows *rows = &sort->shards[shard_map_find(sort->options.map, row->key)];
    ARRAY_PUSH(&rows->offsets, (uint32_t)records->size);
    rows->first_line = row->line < rows->first_line ? row->line : rows->first_line;

    size_t size = HEADER_BYTES + row->key.size + row->value.size;
    uint8_t *record = buf_reserve(records, size);
    store_u32(record + KEY_SIZE_AT, (uint32_t)row->key.size);
    store_u32(record + VALUE_SIZE_AT, (uint32_t)row->value.size);
    store_u64(record + LINE_AT, row->line);
    store_u64(record + TTL_AT, row->ttl_ms);
    records->size += HEADER_BYTES;
    buf_append_bytes(records, row->key);
    buf_append_bytes(records, row->value);
    store_u32(record, record_checksum(record, size));
    return records->size >= sort->options.run_bytes ? write_run(sort) : 0;
}

struct bytes row_sort_buffered(const struct row_sort *sort)
{
    return buf_view(&sort->records);
}

uint64_t row_sort_first_line(const struct row_sort *sort, uint32_t shard)
{
    return sort->shards[shard].first_line;
}

/* ---- merging ---- */

/* A position in one run. */
struct cursor {
    struct key_cursor position;
    uint64_t at, end;    /* file offsets of the current record and the end; in memory, indexes */
    uint8_t *buffer;     /* READ_BYTES; NULL for the run in memory */
    struct bytes window; /* starts at the current record, and includes at least its key */
    struct input_row row;
    size_t record_bytes;
};

struct row_merge {
    const struct row_sort *sort;
    const struct shard_rows *in_memory;
    struct cursor *cursors; /* oldest run first */
    struct key_merge order;
    int error;
};

static bool read_at(struct row_merge *merge, uint64_t offset, uint8_t *out, size_t size)
{
    int error = fd_read_at(merge->sort->fd, offset, out, size);
    if (error != 0) {
        merge->error = error == ERR_CORRUPT ? EBADMSG : errno;
    }
    return merge->error == 0;
}

static bool has_key(struct bytes window)
{
    return window.size >= HEADER_BYTES &&
           record_key(window.data).size <= window.size - HEADER_BYTES;
}

/* Decodes the record at the cursor. Returns false at the end of the run, or after an error. */
static bool cursor_load(struct row_merge *merge, struct cursor *cursor)
{
    if (cursor->at >= cursor->end) {
        return false;
    }
    if (cursor->buffer == NULL) {
        const uint8_t *record = record_at(merge->sort, merge->in_memory, (size_t)cursor->at);
        cursor->window = bytes_of(record, row_record_decode(record, &cursor->row));
    } else if (!has_key(cursor->window)) {
        uint64_t left = cursor->end - cursor->at;
        cursor->window = bytes_of(cursor->buffer, left < READ_BYTES ? (size_t)left : READ_BYTES);
        if (!read_at(merge, cursor->at, cursor->buffer, cursor->window.size)) {
            return false;
        }
    }
    if (!has_key(cursor->window) ||
        load_u32(cursor->window.data + VALUE_SIZE_AT) > VALUE_BYTES_MAX) {
        merge->error = EBADMSG;
        return false;
    }
    cursor->record_bytes = row_record_decode(cursor->window.data, &cursor->row);
    cursor->position.key = cursor->row.key;
    return true;
}

struct row_merge *row_merge_open(struct row_sort *sort, uint32_t shard)
{
    struct row_merge *merge = mem_alloc(sizeof(*merge));
    *merge = (struct row_merge){.sort = sort, .in_memory = sort_shard(sort, shard)};
    merge->cursors = mem_calloc(sort->run_count + 1, sizeof(*merge->cursors));
    key_merge_init(&merge->order);
    for (size_t run = 0; run <= sort->run_count; run++) {
        struct cursor *cursor = &merge->cursors[run];
        if (run < sort->run_count) {
            const uint64_t *bound =
                &sort->bounds.items[run * sort->options.map->shard_count + shard];
            *cursor =
                (struct cursor){.at = bound[0], .end = bound[1], .buffer = mem_alloc(READ_BYTES)};
        } else {
            cursor->end = merge->in_memory->offsets.count;
        }
        cursor->position.rank = run;
        if (cursor_load(merge, cursor)) {
            key_merge_add(&merge->order, &cursor->position);
        }
    }
    return merge;
}

void row_merge_close(struct row_merge *merge)
{
    for (size_t run = 0; run < merge->sort->run_count; run++) {
        free(merge->cursors[run].buffer);
    }
    key_merge_deinit(&merge->order);
    free(merge->cursors);
    free(merge);
}

const struct input_row *row_merge_peek(const struct row_merge *merge)
{
    const struct cursor *cursor = key_merge_first(&merge->order);
    return cursor != NULL && merge->error == 0 ? &cursor->row : NULL;
}

bool row_merge_take(struct row_merge *merge, struct buf *out)
{
    struct cursor *cursor = key_merge_first(&merge->order);
    ASSERT(cursor != NULL);
    size_t size = cursor->record_bytes;
    size_t buffered = size < cursor->window.size ? size : cursor->window.size;
    uint8_t *record = buf_reserve(out, size);
    memcpy(record, cursor->window.data, buffered);
    if (!read_at(merge, cursor->at + buffered, record + buffered, size - buffered)) {
        return false;
    }
    if (load_u32(record) != record_checksum(record, size)) {
        merge->error = EBADMSG;
        return false;
    }
    out->size += size;
    cursor->window = bytes_of(cursor->window.data + buffered, cursor->window.size - buffered);
    cursor->at += cursor->buffer != NULL ? size : 1;
    key_merge_advanced(&merge->order, cursor_load(merge, cursor));
    return true;
}

int row_merge_error(const struct row_merge *merge)
{
    return merge->error;
}
