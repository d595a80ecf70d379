/* See byte_queue.h. */
#include "gateway/common/memory/byte_queue.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    CAPACITY_BYTES_MIN = 64,
    SMALL_BYTES = 64 * 1024, /* kept for reuse */
    LARGE_BYTES = 1024 * 1024,
    QUICK_MOVE_BYTES = 16 * 1024 * 1024,
    QUICK_FREE_BYTES = 32 * 1024 * 1024,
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

/* The buffer starts with its size. */
static void free_in_steps(void *data)
{
    size_t size = *(size_t *)data;
    for (size_t at = LARGE_BYTES - (uintptr_t)data % LARGE_BYTES; at + LARGE_BYTES <= size;
         at += LARGE_BYTES) {
        (void)madvise((uint8_t *)data + at, LARGE_BYTES, MADV_DONTNEED);
        fiber_yield_if_due();
    }
    free(data);
}

void buffer_free(void *data, size_t size)
{
    if (size <= QUICK_FREE_BYTES) {
        free(data);
    } else {
        *(size_t *)data = size;
        fiber_start(free_in_steps, data);
    }
}

bool byte_queue_append(struct byte_queue *queue, struct bytes bytes)
{
    struct buf *last = queue->next.size > 0 ? &queue->next : &queue->buf;
    if (!buffer_try_reserve(last, bytes.size)) {
        return false;
    }
    buf_append_bytes(last, bytes);
    return true;
}

static void drop_first_buffer(struct byte_queue *queue)
{
    buffer_free(queue->buf.data, queue->buf.size);
    *queue = (struct byte_queue){.buf = queue->next};
}

bool byte_queue_move(struct byte_queue *queue, struct buf *from)
{
    if (from->size <= max_of(SMALL_BYTES, byte_queue_size(queue))) {
        bool appended = byte_queue_append(queue, buf_view(from));
        from->size = appended ? 0 : from->size;
        return appended;
    }
    if (!buffer_try_reserve(&queue->buf, queue->next.size)) {
        return false;
    }
    buf_append_bytes(&queue->buf, buf_view(&queue->next));
    buf_deinit(&queue->next);
    queue->next = *from;
    buf_init(from);
    if (queue->consumed == queue->buf.size) {
        drop_first_buffer(queue);
    }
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
    size_t left = queue->buf.size - queue->consumed;
    if (left == 0 && (queue->buf.capacity > SMALL_BYTES || queue->next.size > 0)) {
        drop_first_buffer(queue);
        return;
    }
    /* Moving the rest sooner would take quadratic time overall, or would stall the loop. */
    if (queue->consumed <= (left > QUICK_MOVE_BYTES ? 32 * left : left / 2)) {
        if (left > QUICK_MOVE_BYTES && queue->consumed - queue->released > LARGE_BYTES) {
            release_consumed(queue);
        }
        return;
    }
    if (queue->buf.size > QUICK_FREE_BYTES && left <= LARGE_BYTES) {
        struct buf rest = {0};
        buf_append_bytes(&rest, byte_queue_view(queue));
        buffer_free(queue->buf.data, queue->buf.size);
        *queue = (struct byte_queue){.buf = rest, .next = queue->next};
        return;
    }
    memmove(queue->buf.data, queue->buf.data + queue->consumed, left);
    queue->buf.size = left;
    queue->consumed = 0;
    queue->released = 0;
    if (queue->buf.capacity > LARGE_BYTES) {
        uint8_t *data = realloc(queue->buf.data, left + 1);
        queue->buf = data != NULL ? (struct buf){data, left, left + 1} : queue->buf;
    }
}

void byte_queue_deinit(struct byte_queue *queue)
{
    buffer_free(queue->buf.data, queue->buf.size);
    buffer_free(queue->next.data, queue->next.size);
    *queue = (struct byte_queue){0};
}

/* The spare capacity of a large buffer has never been written. */
size_t byte_queue_resident_bytes(const struct byte_queue *queue)
{
    return queue->next.size + (queue->buf.capacity <= LARGE_BYTES
                                   ? queue->buf.capacity
                                   : queue->buf.size - queue->released);
}
