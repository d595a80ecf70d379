/* Buffers whose size a client decides, so a failed allocation must not stop the process. */
#ifndef GATEWAY_MEMORY_BYTE_QUEUE_H
#define GATEWAY_MEMORY_BYTE_QUEUE_H

#include "base/bytes.h"
#include "base/error.h"

/* A zeroed queue is empty. */
struct byte_queue {
    struct buf buf;
    size_t consumed;
    size_t released; /* consumed bytes whose pages the system has taken back */
    struct buf next; /* a large buffer that follows `buf`; only byte_queue_move starts one */
};

/* These three return false, and change nothing, if the system has no memory. */
bool buffer_try_reserve(struct buf *buf, size_t more) MUST_USE;
bool byte_queue_append(struct byte_queue *queue, struct bytes bytes) MUST_USE;
/* Appends the contents of `from`, and empties it. A large buffer is taken instead of copied. */
bool byte_queue_move(struct byte_queue *queue, struct buf *from) MUST_USE;

/* As free(), but a fiber returns a large buffer to the system in steps. */
void buffer_free(void *data, size_t size);

/* At most the size of the view. */
void byte_queue_consume(struct byte_queue *queue, size_t size);
void byte_queue_deinit(struct byte_queue *queue);
size_t byte_queue_resident_bytes(const struct byte_queue *queue);

static inline size_t byte_queue_size(const struct byte_queue *queue)
{
    return queue->buf.size - queue->consumed + queue->next.size;
}

/* It excludes `next`. */
static inline struct bytes byte_queue_view(const struct byte_queue *queue)
{
    size_t size = queue->buf.size - queue->consumed;
    return size > 0 ? bytes_of(queue->buf.data + queue->consumed, size) : BYTES_EMPTY;
}

#endif
