/* Deferred writes to the active segment of a log that depends on the shared log.
 *
 * The shared log makes small groups durable, so their write to the segment can wait, and one write
 * then serves many commits. Whatever syncs or reads the segment flushes it first. */
#include "raft/wal/shared_internal.h"

#include "base/assert.h"
#include "base/min_max.h"

#include <string.h>

/* With the file's lock. */
static int flush_locked(struct shared_file *file)
{
    if (file->deferred.size == 0) {
        return 0;
    }
    int error = file->vfs->write_at(file->vfs->context, file->file, file->deferred_at,
                                    buf_view(&file->deferred));
    if (error == 0) {
        buf_clear(&file->deferred);
    }
    return error;
}

int shared_file_flush(struct shared_file *file)
{
    pthread_mutex_lock(&file->lock);
    int error = flush_locked(file);
    pthread_mutex_unlock(&file->lock);
    return error;
}

int shared_file_write(struct shared_file *file, uint64_t offset, struct bytes bytes)
{
    struct buf *deferred = &file->deferred;
    pthread_mutex_lock(&file->lock);
    int error = deferred->size + bytes.size > SHARED_DEFERRED_BYTES_MAX ? flush_locked(file) : 0;
    if (error == 0 && bytes.size > SHARED_DEFERRED_BYTES_MAX) {
        error = file->vfs->write_at(file->vfs->context, file->file, offset, bytes);
    } else if (error == 0) {
        file->deferred_at = deferred->size == 0 ? offset : file->deferred_at;
        ASSERT_CMP(offset, >=, file->deferred_at);
        size_t start = offset - file->deferred_at;
        size_t former_size = deferred->size;
        ASSERT_CMP(start, <=, former_size);
        (void)buf_reserve(deferred, bytes.size);
        memcpy(deferred->data + start, bytes.data, bytes.size);
        deferred->size = max_of(former_size, start + bytes.size);
    }
    pthread_mutex_unlock(&file->lock);
    return error;
}

int shared_log__flush(struct wal *wal)
{
    pthread_mutex_lock(&wal->sharing.lock);
    int error = wal->sharing.file != nullptr ? shared_file_flush(wal->sharing.file) : 0;
    pthread_mutex_unlock(&wal->sharing.lock);
    return error;
}
