/* See log_queue.h. Callers fill one buffer while the writer empties the other. The lock is never held
 * during I/O. Flushing reads only atomics, because a thread that aborts may hold any lock. */
#include "base/log/log_queue.h"

#include "base/clock.h"
#include "base/threads/thread.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>

enum { RETRY_FULL_MS = 10, RETRY_FAILED_MS = 250, FLUSH_IDLE_MS = 1000, FLUSH_TOTAL_MS = 5000 };

struct batch {
    uint8_t *data;
    size_t size;
    uint64_t line_count;
    uint64_t dropped_count; /* before the lines with keeps_newest, otherwise after them */
};

struct activity {
    _Atomic uint32_t unwritten_batches;
    _Atomic uint64_t write_count;
};

struct log_queue {
    struct log_queue_options options;
    struct activity activity;
    struct batch writing; /* the writer's */

    pthread_mutex_t lock;
    struct batch waiting;
};

static struct activity all_queues;

static bool is_empty(const struct batch *batch)
{
    return batch->size == 0 && batch->dropped_count == 0;
}

/* The whole lines that fit PIPE_BUF, or the first line if it is longer. */
static size_t next_write_size(struct bytes lines)
{
    if (lines.size <= PIPE_BUF) {
        return lines.size;
    }
    const uint8_t *end = memrchr(lines.data, '\n', PIPE_BUF);
    end = end != NULL ? end : memchr(lines.data, '\n', lines.size);
    return end != NULL ? (size_t)(end - lines.data) + 1 : lines.size;
}

static void write_lines(struct log_queue *queue, struct bytes lines)
{
    while (lines.size > 0) {
        ssize_t written = queue->options.write(queue->options.context,
                                               bytes_of(lines.data, next_write_size(lines)));
        if (written <= 0) {
            thread_sleep_ns((errno == EAGAIN ? RETRY_FULL_MS : RETRY_FAILED_MS) * NS_PER_MS);
            continue;
        }
        lines = bytes_of(lines.data + written, lines.size - (size_t)written);
        queue->activity.write_count++;
        all_queues.write_count++;
    }
}

static void write_batch(struct log_queue *queue, const struct batch *batch)
{
    char text[LOG_QUEUE_NOTICE_BYTES];
    struct bytes gap = BYTES_EMPTY;
    if (batch->dropped_count > 0) {
        gap = bytes_of(text, queue->options.format_gap(batch->dropped_count, text));
    }
    struct bytes lines = bytes_of(batch->data, batch->size);
    write_lines(queue, queue->options.keeps_newest ? gap : lines);
    write_lines(queue, queue->options.keeps_newest ? lines : gap);
}

/* Swaps the buffers. Returns false if no lines waited. */
static bool take_batch(struct log_queue *queue)
{
    pthread_mutex_lock(&queue->lock);
    uint8_t *spare = queue->writing.data;
    queue->writing = queue->waiting;
    queue->waiting = (struct batch){.data = spare};
    pthread_mutex_unlock(&queue->lock);
    return !is_empty(&queue->writing);
}

void log_queue_write(struct log_queue *queue)
{
    while (take_batch(queue)) {
        write_batch(queue, &queue->writing);
        queue->activity.unwritten_batches--;
        all_queues.unwritten_batches--;
    }
}

bool log_queue_add(struct log_queue *queue, struct bytes line)
{
    const struct log_queue_options *options = &queue->options;
    struct batch *batch = &queue->waiting;
    pthread_mutex_lock(&queue->lock);
    bool is_first = is_empty(batch);
    if (is_first) {
        queue->activity.unwritten_batches++;
        all_queues.unwritten_batches++;
    }
    uint64_t dropped_count = 0;
    if (options->keeps_newest && line.size > options->capacity_bytes - batch->size) {
        dropped_count = batch->line_count;
        batch->line_count = 0;
        batch->size = 0;
    }
    /* A short line must not slip in before the notice of an earlier gap. */
    bool fits = line.size <= options->capacity_bytes - batch->size &&
                (options->keeps_newest || batch->dropped_count == 0);
    if (fits) {
        memcpy(batch->data + batch->size, line.data, line.size);
        batch->size += line.size;
        batch->line_count++;
    } else {
        dropped_count++;
    }
    batch->dropped_count += dropped_count;
    metric_add(options->dropped, dropped_count);
    pthread_mutex_unlock(&queue->lock);
    if (is_first) {
        options->wake_writer(options->context);
    }
    return fits;
}

static bool flush(const struct activity *activity)
{
    const uint64_t start_ns = clock_now_ns(clock_system());
    uint64_t progress_ns = start_ns;
    uint64_t write_count = activity->write_count;
    while (activity->unwritten_batches > 0) {
        uint64_t now_ns = clock_now_ns(clock_system());
        if (activity->write_count != write_count) {
            write_count = activity->write_count;
            progress_ns = now_ns;
        }
        if (now_ns - progress_ns > FLUSH_IDLE_MS * NS_PER_MS ||
            now_ns - start_ns > FLUSH_TOTAL_MS * NS_PER_MS) {
            return false;
        }
        thread_sleep_ns(NS_PER_MS);
    }
    return true;
}

void log_queue_flush_all(void)
{
    (void)flush(&all_queues);
}

bool log_queue_flush(struct log_queue *queue)
{
    return flush(&queue->activity);
}

void log_queue_destroy(struct log_queue *queue)
{
    if (queue == NULL) {
        return;
    }
    pthread_mutex_destroy(&queue->lock);
    free(queue->waiting.data);
    free(queue->writing.data);
    free(queue);
}

int log_queue_create(const struct log_queue_options *options, struct log_queue **out)
{
    struct log_queue *queue = mem_calloc(1, sizeof(*queue));
    queue->options = *options;
    pthread_mutex_init(&queue->lock, NULL);
    /* Not mem_alloc, which makes large blocks resident: most of these pages are never used. */
    queue->waiting.data = malloc(options->capacity_bytes);
    queue->writing.data = malloc(options->capacity_bytes);
    if (queue->waiting.data == NULL || queue->writing.data == NULL) {
        log_queue_destroy(queue);
        return ERR_BUSY;
    }
    *out = queue;
    return 0;
}
