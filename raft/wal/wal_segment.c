/* Segment files: their names, how one is begun, made ahead, retired and recycled.
 *
 *   (nothing) --wal_spare_make--> .making --> .spare --wal__segment_begin--> .wal, active
 *       ^  \                                   ^                              | next one begun
 *       |   `--wal__segment_begin, none ready--|-----------------> .wal       v
 *       |                                      +--wal__file_recycle--- .wal, sealed, retired
 *       +----------wal__file_recycle (enough spares, or an odd size)---------+
 *
 * Owner thread, but wal_prepare_spares: any one. The directory is synced where a name must be
 * durable (wal__segment_begin); a spare's name need not be. */
#include "raft/wal/wal_internal.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "base/mutant.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

METRIC(wal_segments_inline_count, COUNTER, "log segments created while a write waited")
METRIC(wal_segments_recycled_count, COUNTER, "log segments recycled")

enum { LARGE_SYNC_BYTES = 256 * 1024 };

static_assert(WAL_PREWRITE_SYNC_BYTES <= WAL_WRITE_CHUNK_BYTES,
              "no write is larger than what is synced");

void wal__name(char name[WAL_NAME_BYTES_MAX], uint64_t number, const char *suffix)
{
    int length = snprintf(name, WAL_NAME_BYTES_MAX, "%016" PRIx64 "%s", number, suffix);
    ASSERT(length > 0 && (unsigned)length < WAL_NAME_BYTES_MAX);
}

bool wal__name_parse(const char *name, const char *suffix, uint64_t *number)
{
    uint64_t value = 0;
    for (unsigned i = 0; i < 16; i++) {
        char c = name[i];
        unsigned digit;
        if (c >= '0' && c <= '9') {
            digit = (unsigned)(c - '0');
        } else if (c >= 'a' && c <= 'f') {
            digit = (unsigned)(c - 'a') + 10;
        } else {
            return false;
        }
        value = value << 4 | digit;
    }
    *number = value;
    return strcmp(name + 16, suffix) == 0;
}

int wal__path(const struct wal *wal, const char *name, char path[VFS_PATH_BYTES_MAX])
{
    return vfs_path(path, wal->dir, name);
}

struct wal_segment *wal__active(struct wal *wal)
{
    ASSERT_CMP(wal->segments.count, >, 0);
    return wal->segments.items[wal->segments.count - 1];
}

void wal__segments_push(struct wal *wal, struct wal_segment *segment)
{
    if (wal->segments.count > 0) {
        ASSERT_CMP(wal__active(wal)->header.sequence + 1, ==, segment->header.sequence);
    }
    ARRAY_PUSH(&wal->segments, segment);
    wal->log_bytes += segment->header.file_bytes;
}

void wal__segment_destroy(struct wal *wal, struct wal_segment *segment)
{
    if (segment == NULL) {
        return;
    }
    if (segment->file != NULL) {
        /* What mattered was synced; a close that fails has nothing left to tell. */
        (void)wal->vfs->close(wal->vfs->context, segment->file);
    }
    free(segment);
}

int wal__write_zeroes(const struct vfs *vfs, struct vfs_file *file, uint64_t from, uint64_t to,
                      uint64_t sync_every)
{
    int error = 0;
    uint64_t chunk_max =
        sync_every > 0 && sync_every < WAL_WRITE_CHUNK_BYTES ? sync_every : WAL_WRITE_CHUNK_BYTES;
    chunk_max = to - from < chunk_max ? to - from : chunk_max;
    uint8_t *zeroes = mem_calloc(1, (size_t)chunk_max + 1);
    uint64_t unsynced = 0;
    while (from < to && error == 0) {
        uint64_t chunk = to - from < chunk_max ? to - from : chunk_max;
        error = vfs->write_at(vfs->context, file, from, bytes_of(zeroes, (size_t)chunk));
        from += chunk;
        unsynced += chunk;
        if (error == 0 && sync_every > 0 && unsynced >= sync_every) {
            error = vfs->sync(vfs->context, file);
            unsynced = 0;
        }
    }
    free(zeroes);
    return error;
}

/* Prewriting saves a metadata update in each sync, but writes every byte twice. */
static bool wal_syncs_are_large(struct wal *wal)
{
    pthread_mutex_lock(&wal->lock);
    bool large = wal->sync_bytes_mean > LARGE_SYNC_BYTES;
    pthread_mutex_unlock(&wal->lock);
    return large;
}

/* A file of this size under `name`. With `reserves`, it has its disk space and is synced. gives *out. */
static int wal_file_make(struct wal *wal, const char *name, uint64_t file_bytes, bool reserves,
                         struct vfs_file **out)
{
    const struct vfs *vfs = wal->vfs;
    char path[VFS_PATH_BYTES_MAX];
    int error = wal__path(wal, name, path);
    if (error != 0) {
        return error;
    }
    struct vfs_file *file;
    error = vfs->open(vfs->context, path, VFS_READ | VFS_WRITE | VFS_CREATE | VFS_TRUNCATE, &file);
    if (error != 0) {
        return error;
    }
    if (!reserves) {
        error = vfs->truncate(vfs->context, file, file_bytes);
    } else if (wal_syncs_are_large(wal)) {
        error = vfs->allocate(vfs->context, file, file_bytes);
    } else {
        error = wal__write_zeroes(vfs, file, 0, file_bytes, WAL_PREWRITE_SYNC_BYTES);
    }
    if (error == 0 && reserves) {
        error = vfs->sync(vfs->context, file);
    }
    if (error != 0) {
        (void)vfs->close(vfs->context, file);
        (void)vfs->remove(vfs->context, path);
        return error;
    }
    *out = file;
    return 0;
}

static int wal_rename(struct wal *wal, const char *from, const char *to)
{
    char from_path[VFS_PATH_BYTES_MAX];
    char to_path[VFS_PATH_BYTES_MAX];
    int error = wal__path(wal, from, from_path);
    if (error == 0) {
        error = wal__path(wal, to, to_path);
    }
    if (error == 0) {
        error = wal->vfs->rename(wal->vfs->context, from_path, to_path);
    }
    return error;
}

static bool wal_spare_pop(struct wal *wal, struct wal_spare *out)
{
    pthread_mutex_lock(&wal->lock);
    bool ready = wal->spare_count > 0;
    if (ready) {
        *out = wal->spares[--wal->spare_count];
    }
    pthread_mutex_unlock(&wal->lock);
    return ready;
}

/* The file for a new segment: a ready spare, else one made here. */
static int wal_segment_file(struct wal *wal, const char *name, uint64_t file_bytes,
                            struct wal_segment *segment)
{
    struct wal_spare spare;
    if (file_bytes == wal->options.segment_bytes && wal_spare_pop(wal, &spare)) {
        char spare_name[WAL_NAME_BYTES_MAX];
        wal__name(spare_name, spare.number, WAL_SPARE_SUFFIX);
        segment->file = spare.file;
        return wal_rename(wal, spare_name, name);
    }
    /* The first segment of a log is worth prewriting: nobody waits on a commit yet. */
    bool first = wal->segments.count == 0;
    segment->grows = !(first && wal->options.prewrite);
    metric_add(&wal_segments_inline_count, 1);
    pthread_mutex_lock(&wal->lock);
    wal->inline_segment_count++;
    pthread_mutex_unlock(&wal->lock);
    return wal_file_make(wal, name, file_bytes, !segment->grows, &segment->file);
}

int wal__segment_begin(struct wal *wal, uint64_t group_bytes, uint64_t sequence, uint32_t flags,
                       struct raft_position start, struct wal_segment **out)
{
    struct wal_segment *segment = mem_calloc(1, sizeof(*segment));
    uint64_t file_bytes = WAL_SEGMENT_DATA_AT + group_bytes + WAL_TAIL_BYTES;
    file_bytes = (file_bytes + WAL_FILE_ALIGN_BYTES - 1) & ~(uint64_t)(WAL_FILE_ALIGN_BYTES - 1);
    if (file_bytes < wal->options.segment_bytes) {
        file_bytes = wal->options.segment_bytes;
    }
    segment->header = (struct wal_segment_header){
        .sequence = sequence,
        .salt = MUTANT(wal_salt_reused) ? 1 : rng_next(&wal->rng),
        .file_bytes = file_bytes,
        .start = start,
        .flags = flags,
    };
    if ((flags & WAL_SEGMENT_BEGINS_LOG) == 0) {
        const struct wal_segment *previous = wal__active(wal);
        segment->header.previous_salt = previous->header.salt;
        segment->header.previous_end = previous->end;
    }
    segment->end = WAL_SEGMENT_DATA_AT;

    char name[WAL_NAME_BYTES_MAX];
    wal__name(name, sequence, WAL_SEGMENT_SUFFIX);
    int error = wal_segment_file(wal, name, file_bytes, segment);
    if (error == 0 && !MUTANT(wal_segment_name_not_synced)) {
        error = wal->vfs->sync_dir(wal->vfs->context, wal->dir);
    }
    if (error == 0) {
        struct buf header;
        buf_init(&header);
        wal_segment_header_encode(&segment->header, &header);
        size_t rest = WAL_FILE_ALIGN_BYTES - header.size; /* the whole page: see wal_write.c */
        memset(buf_reserve(&header, rest), 0, rest);
        header.size += rest;
        error = wal->vfs->write_at(wal->vfs->context, segment->file, 0, buf_view(&header));
        buf_deinit(&header);
    }
    if (error != 0) {
        wal__segment_destroy(wal, segment);
        return error;
    }
    *out = segment;
    return 0;
}

/* Room for one more spare, reserved; the caller gives it back with spares_in_making--. */
static bool wal_spare_reserve(struct wal *wal, uint32_t spares_max, uint64_t *number)
{
    pthread_mutex_lock(&wal->lock);
    bool room = wal->spare_count + wal->spares_in_making < spares_max;
    if (room) {
        wal->spares_in_making++;
        *number = wal->next_spare_number++;
    }
    pthread_mutex_unlock(&wal->lock);
    return room;
}

/* Ends a reservation; takes `file` when there is one. */
static void wal_spare_settle(struct wal *wal, uint64_t number, struct vfs_file *file)
{
    pthread_mutex_lock(&wal->lock);
    ASSERT_CMP(wal->spares_in_making, >, 0);
    wal->spares_in_making--;
    if (file != NULL) {
        ASSERT_CMP(wal->spare_count, <, WAL_SPARES_MAX);
        wal->spares[wal->spare_count++] = (struct wal_spare){number, file};
    }
    pthread_mutex_unlock(&wal->lock);
}

int wal__file_recycle(struct wal *wal, const char *name, struct vfs_file *file, uint64_t file_bytes,
                      bool whole)
{
    char path[VFS_PATH_BYTES_MAX];
    int error = wal__path(wal, name, path);
    uint64_t number;
    if (error == 0 && file != NULL && whole && file_bytes == wal->options.segment_bytes &&
        wal_spare_reserve(wal, wal->options.recycled_max, &number)) {
        char spare_name[WAL_NAME_BYTES_MAX];
        wal__name(spare_name, number, WAL_SPARE_SUFFIX);
        error = wal_rename(wal, name, spare_name);
        wal_spare_settle(wal, number, error == 0 ? file : NULL);
        if (error == 0) {
            metric_add(&wal_segments_recycled_count, 1);
            return 0;
        }
    }
    if (file != NULL) {
        int close_error = wal->vfs->close(wal->vfs->context, file);
        error = error == 0 ? close_error : error;
    }
    return error == 0 ? wal->vfs->remove(wal->vfs->context, path) : error;
}

/* takes `segment`. A file that grew as it was written is worth keeping only when it was nearly
 * filled. */
static int wal_segment_recycle(struct wal *wal, struct wal_segment *segment)
{
    char name[WAL_NAME_BYTES_MAX];
    wal__name(name, segment->header.sequence, WAL_SEGMENT_SUFFIX);
    uint64_t file_bytes = segment->header.file_bytes;
    bool whole =
        !segment->grows || !wal->options.prewrite || segment->end >= file_bytes - file_bytes / 8;
    int error = wal__file_recycle(wal, name, segment->file, file_bytes, whole);
    free(segment);
    return error;
}

/* Recycles what no reader holds any more. */
static int wal_retired_recycle(struct wal *wal)
{
    for (;;) {
        struct wal_segment *segment = NULL;
        pthread_mutex_lock(&wal->lock);
        for (size_t i = 0; i < wal->retired.count; i++) {
            if (wal->retired.items[i]->reader_count == 0 || MUTANT(wal_recycles_segment_in_use)) {
                segment = wal->retired.items[i];
                wal->retired.items[i] = wal->retired.items[--wal->retired.count];
                break;
            }
        }
        pthread_mutex_unlock(&wal->lock);
        if (segment == NULL) {
            return 0;
        }
        int error = wal_segment_recycle(wal, segment);
        if (error != 0) {
            return error;
        }
    }
}

int wal__segments_retire(struct wal *wal, uint64_t sequence)
{
    pthread_mutex_lock(&wal->lock);
    size_t count = 0;
    while (count < wal->segments.count && wal->segments.items[count]->header.sequence < sequence) {
        ARRAY_PUSH(&wal->retired, wal->segments.items[count]);
        wal->log_bytes -= wal->segments.items[count]->header.file_bytes;
        count++;
    }
    wal->segments.count -= count;
    memmove(wal->segments.items, wal->segments.items + count,
            wal->segments.count * sizeof(wal->segments.items[0]));
    pthread_mutex_unlock(&wal->lock);
    return wal_retired_recycle(wal);
}

/* Makes one spare for a reservation. */
static int wal_spare_make(struct wal *wal, uint64_t number)
{
    char making[WAL_NAME_BYTES_MAX];
    char ready[WAL_NAME_BYTES_MAX];
    wal__name(making, number, WAL_MAKING_SUFFIX);
    wal__name(ready, number, WAL_SPARE_SUFFIX);
    struct vfs_file *file = NULL;
    int error =
        wal_file_make(wal, making, wal->options.segment_bytes, wal->options.prewrite, &file);
    if (error == 0) {
        error = wal_rename(wal, making, ready);
        if (error != 0) {
            (void)wal->vfs->close(wal->vfs->context, file);
            file = NULL;
        }
    }
    wal_spare_settle(wal, number, file);
    return error;
}

int wal_prepare_spares(struct wal *wal)
{
    int error = wal__failed(wal);
    if (error == 0) {
        error = wal_retired_recycle(wal);
    }
    uint64_t number;
    while (error == 0 && wal_spare_reserve(wal, wal->options.spare_segments, &number)) {
        error = wal_spare_make(wal, number);
    }
    return error;
}
