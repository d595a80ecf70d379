/* A bounded buffer of text lines, and a thread that writes them out. Adding a line never waits for
 * I/O and never allocates. Every line is either written whole and in order, or counted as dropped.
 * Thread-safe. */
#ifndef BASE_LOG_QUEUE_H
#define BASE_LOG_QUEUE_H

#include "base/bytes.h"
#include "base/error.h"
#include "base/metrics.h"

#include <sys/types.h>

enum { LOG_QUEUE_NOTICE_BYTES = 4096 };

struct log_queue;

/* The callbacks run on the queue's thread. */
struct log_queue_options {
    const char *thread_name;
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

/* gives *out. ERR_BUSY: the thread cannot be started. */
int log_queue_create(const struct log_queue_options *options, struct log_queue **out) MUST_USE;

/* takes. Waits as log_queue_flush_all does. Returns false if lines remain unwritten: the thread then
 * keeps running, and `context` must stay valid until the process exits. */
bool log_queue_destroy(struct log_queue *queue) MUST_USE;

/* Copies `line`, which ends with a newline. Returns false if it was dropped. */
bool log_queue_add(struct log_queue *queue, struct bytes line);

/* Waits until all queues of the process have written the lines that they hold. Gives up after one
 * second without progress, or five seconds in total. Async-signal-safe. */
void log_queue_flush_all(void);

#endif
