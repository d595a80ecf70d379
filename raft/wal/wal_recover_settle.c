/* Makes a log that was read and found good ready to be appended to: names durable, headers
 * repaired, torn tail cut, what was read written again where no witness says it was synced, files
 * that are not part of the log recycled. Each step may be cut short by a crash and is then done
 * again. */
#include "raft/wal/wal_opening.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- make it ready ---- */

/* Header copies that a disk damaged are written again; the other copy was good. */
static int wal_opening_repair_header(struct wal_opening *opening, struct wal_segment *segment)
{
    struct wal_segment_header header;
    bool valid;
    wal__stream_seek(&opening->stream, segment->file);
    int error = wal__opening_header(opening, segment->header.sequence, &header, &valid);
    if (error != 0 || (!opening->header_repair[0] && !opening->header_repair[1])) {
        return error;
    }
    ASSERT(valid);
    log_event(LOG_WARN, "wal.header_repaired", "dir=%s segment=%016" PRIx64, opening->wal->dir,
              segment->header.sequence);
    struct buf bytes;
    buf_init(&bytes);
    wal_segment_header_encode(&segment->header, &bytes);
    const struct vfs *vfs = opening->wal->vfs;
    error =
        vfs->write_at(vfs->context, segment->file, 0, bytes_of(bytes.data, WAL_SEGMENT_DATA_AT));
    buf_deinit(&bytes);
    return error == 0 ? vfs->sync(vfs->context, segment->file) : error;
}

/* Writes again what was read and is not known to have been synced. After a sync that failed, the
 * kernel may show bytes that it will never write: only writing them makes the next sync mean
 * something. */
static int wal_opening_rewrite(struct wal_opening *opening, const struct wal_segment *active)
{
    const struct vfs *vfs = opening->wal->vfs;
    uint64_t at = opening->witnessed > WAL_SEGMENT_DATA_AT ? opening->witnessed : 0;
    wal__stream_seek(&opening->stream, active->file);
    while (at < active->end) {
        uint64_t left = active->end - at;
        size_t part = left < WAL_STREAM_BYTES ? (size_t)left : WAL_STREAM_BYTES;
        const uint8_t *bytes;
        int error = wal__stream_view(&opening->stream, at, part, &bytes);
        if (error == 0) {
            error = vfs->write_at(vfs->context, active->file, at, bytes_of(bytes, part));
        }
        if (error != 0) {
            return error;
        }
        at += part;
    }
    return 0;
}

/* Cuts the torn tail, brings the file back to its size, and makes durable what was read: it may
 * have been in the page cache only. */
static int wal_opening_settle_active(struct wal_opening *opening)
{
    struct wal *wal = opening->wal;
    const struct vfs *vfs = wal->vfs;
    struct wal_segment *active = wal__active(wal);
    uint64_t size;
    int error = vfs->size(vfs->context, active->file, &size);
    if (error == 0 && size < active->header.file_bytes) {
        active->grows = true;
        error = vfs->truncate(vfs->context, active->file, active->header.file_bytes);
    }
    if (error == 0) {
        error = MUTANT(wal_recovery_trusts_page_cache) ? 0 : wal_opening_rewrite(opening, active);
    }
    if (error == 0 && opening->torn_bytes > 0 && !MUTANT(wal_torn_tail_kept)) {
        log_event(LOG_WARN, "wal.tail_cut",
                  "dir=%s segment=%016" PRIx64 " offset=%" PRIu64 " bytes=%" PRIu64, wal->dir,
                  active->header.sequence, active->end, opening->torn_bytes);
        error =
            wal__write_zeroes(vfs, active->file, active->end, active->end + opening->torn_bytes, 0);
    }
    if (error == 0) {
        error = MUTANT(wal_recovery_skips_sync) ? 0 : vfs->sync(vfs->context, active->file);
    }
    if (error == 0) {
        wal->durable_to = active->end;
        error = wal__write_mark(wal);
    }
    return error;
}

static int wal_opening_spare(struct wal_opening *opening, uint64_t number)
{
    struct wal *wal = opening->wal;
    struct vfs_file *file;
    int error = wal__opening_file(opening, number, WAL_SPARE_SUFFIX, &file);
    if (error != 0) {
        return error;
    }
    uint64_t size = 0;
    error = wal->vfs->size(wal->vfs->context, file, &size);
    if (error == 0 && size == wal->options.segment_bytes &&
        wal->spare_count < wal->options.recycled_max) {
        wal->spares[wal->spare_count++] = (struct wal_spare){number, file};
        return 0;
    }
    int close_error = wal->vfs->close(wal->vfs->context, file);
    return error == 0 ? close_error : error;
}

static bool wal_spare_known(const struct wal *wal, uint64_t number)
{
    for (uint32_t i = 0; i < wal->spare_count; i++) {
        if (wal->spares[i].number == number) {
            return true;
        }
    }
    return false;
}

static int wal_opening_remove(struct wal_opening *opening, uint64_t number, const char *suffix)
{
    char name[WAL_NAME_BYTES_MAX];
    char path[VFS_PATH_BYTES_MAX];
    wal__name(name, number, suffix);
    int error = wal__path(opening->wal, name, path);
    return error == 0 ? opening->wal->vfs->remove(opening->wal->vfs->context, path) : error;
}

/* Spares that fit are kept; other spares and unfinished ones go. */
int wal__opening_spares(struct wal_opening *opening)
{
    struct wal *wal = opening->wal;
    for (size_t i = 0; i < opening->makings.count; i++) {
        int error = wal_opening_remove(opening, opening->makings.items[i], WAL_MAKING_SUFFIX);
        if (error != 0) {
            return error;
        }
    }
    for (size_t i = 0; i < opening->spares.count; i++) {
        uint64_t number = opening->spares.items[i];
        wal->next_spare_number =
            number >= wal->next_spare_number ? number + 1 : wal->next_spare_number;
        int error = wal_opening_spare(opening, number);
        if (error == 0 && !wal_spare_known(wal, number)) {
            error = wal_opening_remove(opening, number, WAL_SPARE_SUFFIX);
        }
        if (error != 0) {
            return error;
        }
    }
    return 0;
}

/* Files that are not part of the log any more: below first_sequence, or a last one that was
 * dropped. */
static int wal_opening_recycle(struct wal_opening *opening, uint64_t number, struct vfs_file *file)
{
    struct wal *wal = opening->wal;
    uint64_t size = 0;
    int error = wal->vfs->size(wal->vfs->context, file, &size);
    if (error != 0) {
        (void)wal->vfs->close(wal->vfs->context, file);
        return error;
    }
    char name[WAL_NAME_BYTES_MAX];
    wal__name(name, number, WAL_SEGMENT_SUFFIX);
    return wal__file_recycle(wal, name, file, size, true);
}

static int wal_opening_leftovers(struct wal_opening *opening, uint64_t first_sequence)
{
    int error = 0;
    for (size_t i = 0; i < opening->segments.count && error == 0; i++) {
        uint64_t number = opening->segments.items[i];
        if (number < first_sequence) {
            struct vfs_file *file;
            error = wal__opening_file(opening, number, WAL_SEGMENT_SUFFIX, &file);
            if (error == 0) {
                error = wal_opening_recycle(opening, number, file);
            }
        }
    }
    if (error == 0 && opening->dropped != NULL) {
        struct wal_segment *dropped = opening->dropped;
        opening->dropped = NULL;
        error = wal_opening_recycle(opening, dropped->header.sequence, dropped->file);
        free(dropped);
    }
    return error;
}

/* The log was read and is good; now the directory may be changed. */
int wal__opening_settle(struct wal_opening *opening, uint64_t first_sequence)
{
    struct wal *wal = opening->wal;
    /* The base and the segments may have been read under names that a power loss would still take
     * back. */
    int error = MUTANT(wal_recovery_skips_directory_sync)
                    ? 0
                    : wal->vfs->sync_dir(wal->vfs->context, wal->dir);
    for (size_t i = 0; i < wal->segments.count && error == 0; i++) {
        error = wal_opening_repair_header(opening, wal->segments.items[i]);
    }
    if (error == 0) {
        error = wal_opening_settle_active(opening);
    }
    if (error == 0) {
        error = wal__opening_spares(opening);
    }
    if (error == 0) {
        error = wal_opening_leftovers(opening, first_sequence);
    }
    if (error != 0 && opening->why[0] == '\0') {
        snprintf(opening->why, opening->why_size, "%s: the log is intact but cannot be written: %s",
                 wal->dir, err_text(error));
    }
    return error;
}
