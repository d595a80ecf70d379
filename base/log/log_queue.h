/* A bounded buffer of text lines, which its owner writes out on another thread, the **writer**. Adding
 * a line never waits for I/O and never allocates. Every line is either written whole and in order, or
 * counted as dropped. Thread-safe. */
#ifndef BASE_LOG_QUEUE_H
#define BASE_LOG_QUEUE_H

#include "base/bytes.h"
#include "base/error.h"
#include "base/metrics.h"

#include <sys/types.h>

enum { LOG_QUEUE_NOTICE_BYTES = 4096 };

struct log_queue;

struct log_queue_options {
    /* Makes the writer call log_queue_write. It must not block. The other callbacks run on the writer. */
    void (*wake_writer)(void *context);
    /* For waiting lines. The lines that are being written can take as much again. */
    size_t capacity_bytes;
    /* On overflow, true drops all waiting lines, and false drops the new ones. */
    bool keeps_newest;
    struct metric *dropped; /* counts lines */
    /* As write(2), and may block. A failed write is retried until it succeeds. Several lines are
     * combined only up to PIPE_BUF, so that processes can share a pipe. */
    ssize_t (*write)(void *context, struct bytes lines);
    /* Formats the line that takes the place of `count` dropped ones, and returns its size. */
    size_t (*format_gap)(uint64_t count, char out[LOG_QUEUE_NOTICE_BYTES]);
    void *context;
};

/* gives *out. ERR_BUSY: the buffers cannot be allocated. */
int log_queue_create(const struct log_queue_options *options, struct log_queue **out) MUST_USE;

/* takes. The queue is empty, and its writer has stopped. NULL is fine. */
void log_queue_destroy(struct log_queue *queue);

/* Copies `line`, which ends with a newline. Returns false if it was dropped. */
bool log_queue_add(struct log_queue *queue, struct bytes line);

/* Writes lines until none wait. Only the writer calls it. */
void log_queue_write(struct log_queue *queue);

/* Waits as log_queue_flush_all does, for one queue. Returns false if lines remain unwritten. */
bool log_queue_flush(struct log_queue *queue) MUST_USE;

/* Waits until all queues of the process have written the lines that they hold. Gives up after one
 * second without progress, or five seconds in total. Async-signal-safe. */
void log_queue_flush_all(void);

#endif
