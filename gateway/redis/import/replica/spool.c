#include "gateway/redis/import/replica/spool.h"

#include <fcntl.h>
#include <limits.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { RECLAIM_BYTES = 16 * 1024 * 1024 };

struct spool {
    pthread_mutex_t mutex;
    int fd;
    off_t reclaimed; /* <= start <= end */
    off_t start;
    off_t end;
};

struct spool *spool_create(const char *directory)
{
    char path[PATH_MAX];
    (void)snprintf(path, sizeof(path), "%s/shardkv-import-XXXXXX", directory);
    int fd = mkostemp(path, O_CLOEXEC);
    if (fd < 0) {
        return NULL;
    }
    unlink(path);
    struct spool *spool = mem_calloc(1, sizeof(*spool));
    pthread_mutex_init(&spool->mutex, NULL);
    spool->fd = fd;
    return spool;
}

void spool_destroy(struct spool *spool)
{
    if (spool != NULL) {
        pthread_mutex_destroy(&spool->mutex);
        close(spool->fd);
        free(spool);
    }
}

bool spool_write(struct spool *spool, struct bytes bytes)
{
    pthread_mutex_lock(&spool->mutex);
    while (bytes.size > 0) {
        ssize_t size = pwrite(spool->fd, bytes.data, bytes.size, spool->end);
        if (size <= 0) {
            break;
        }
        spool->end += size;
        bytes = bytes_of(bytes.data + size, bytes.size - (size_t)size);
    }
    pthread_mutex_unlock(&spool->mutex);
    return bytes.size == 0;
}

/* A file system without holes gets its space back when the reader has caught up. */
static void reclaim(struct spool *spool)
{
    if (spool->start == spool->end && spool->end >= RECLAIM_BYTES && ftruncate(spool->fd, 0) == 0) {
        spool->reclaimed = 0;
        spool->start = 0;
        spool->end = 0;
    } else if (spool->start - spool->reclaimed >= RECLAIM_BYTES) {
        (void)fallocate(spool->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, spool->reclaimed,
                        RECLAIM_BYTES);
        spool->reclaimed += RECLAIM_BYTES;
    }
}

ssize_t spool_read(struct spool *spool, uint8_t *data, size_t size)
{
    pthread_mutex_lock(&spool->mutex);
    ssize_t count = pread(spool->fd, data, size, spool->start);
    if (count > 0) {
        spool->start += count;
        reclaim(spool);
    }
    pthread_mutex_unlock(&spool->mutex);
    return count;
}
