/* See byte_queue.h. */
#include "gateway/redis/memory/byte_queue.h"

#include "base/min_max.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    CAPACITY_BYTES_MIN = 64,
    SMALL_BYTES = 64 * 1024, /* kept for reuse */
    LARGE_BYTES = 1024 * 1024,
    QUICK_MOVE_BYTES = 16 * 1024 * 1024,
};

/* Unlike buf_reserve, it asks for no large pages, with which realloc would copy a large buffer. */
bool buffer_try_reserve(struct buf *buf, size_t more)
{
    if (more <= buf->capacity - buf->size) {
        return true;
    }
    size_t step = buf->capacity < LARGE_BYTES ? buf->capacity : buf->capacity / 4;
    size_t capacity = max_of(buf->size + more, max_of(buf->capacity + step, CAPACITY_BYTES_MIN));
    uint8_t *data = realloc(buf->data, capacity);
    if (data != NULL) {
        buf->data = data;
        buf->capacity = capacity;
    }
    return data != NULL;
}

bool byte_queue_append(struct byte_queue *queue, struct bytes bytes)
{
    if (!buffer_try_reserve(&queue->buf, bytes.size)) {
        return false;
    }
    buf_append_bytes(&queue->buf, bytes);
    return true;
}

bool byte_queue_move(struct byte_queue *queue, struct buf *from)
{
    struct bytes queued = byte_queue_view(queue);
    if (from->size <= max_of(SMALL_BYTES, queued.size)) {
        bool appended = byte_queue_append(queue, buf_view(from));
        from->size = appended ? 0 : from->size;
        return appended;
    }
    if (!buffer_try_reserve(from, queued.size)) {
        return false;
    }
    if (queued.size > 0) {
        memmove(from->data + queued.size, from->data, from->size);
        memcpy(from->data, queued.data, queued.size);
        from->size += queued.size;
    }
    byte_queue_deinit(queue);
    queue->buf = *from;
    buf_init(from);
    return true;
}

static void release_consumed(struct byte_queue *queue)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);
    uintptr_t address = (uintptr_t)queue->buf.data;
    size_t begin = queue->released + (page - (address + queue->released) % page) % page;
    queue->released = queue->consumed - (address + queue->consumed) % page;
    (void)madvise(queue->buf.data + begin, queue->released - begin, MADV_DONTNEED);
}

void byte_queue_consume(struct byte_queue *queue, size_t size)
{
    queue->consumed += size;
    size_t left = byte_queue_size(queue);
    /* Moving the rest sooner would take quadratic time overall, or would stall the loop. */
    if (queue->consumed <= (left > QUICK_MOVE_BYTES ? 32 * left : left / 2)) {
        if (left > QUICK_MOVE_BYTES && queue->consumed - queue->released > LARGE_BYTES) {
            release_consumed(queue);
        }
        return;
    }
    memmove(queue->buf.data, queue->buf.data + queue->consumed, left);
    queue->buf.size = left;
    queue->consumed = 0;
    queue->released = 0;
    if (queue->buf.capacity > SMALL_BYTES && left == 0) {
        buf_deinit(&queue->buf);
    } else if (queue->buf.capacity > LARGE_BYTES) {
        uint8_t *data = realloc(queue->buf.data, left + 1);
        queue->buf = data != NULL ? (struct buf){data, left, left + 1} : queue->buf;
    }
}

void byte_queue_deinit(struct byte_queue *queue)
{
    buf_deinit(&queue->buf);
    *queue = (struct byte_queue){0};
}

/* The spare capacity of a large buffer has never been written. */
size_t byte_queue_resident_bytes(const struct byte_queue *queue)
{
    return queue->buf.capacity <= LARGE_BYTES ? queue->buf.capacity
                                              : queue->buf.size - queue->released;
}
