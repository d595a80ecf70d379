/* Non-blocking standard error for long-running programs.
 *
 *   log_event -----------------------------------.
 *                                                 v
 *   libraries --> descriptor 2, now a pipe --> log queue --> the original standard error
 *
 * If the original accepts nothing, older lines are dropped, and a `log.dropped` line reports how
 * many. */
#ifndef BASE_LOG_STDERR_H
#define BASE_LOG_STDERR_H

#include "base/bytes.h"
#include "base/error.h"

/* Replaces descriptor 2, and arranges for exit() and abort() to flush. It affects the whole process,
 * so only programs call it, before they start threads. Later calls do nothing. ERR_BUSY: the process
 * is out of descriptors or threads. */
int log_stderr_start(void) MUST_USE;

/* Writes one line, including its newline. Before log_stderr_start, the write is synchronous. */
void log_stderr_write(struct bytes line);

/* The original standard error. Writing to it can block. */
int log_stderr_fd(void);

/* Call it before _exit(). Waits for buffered log and audit lines, for a bounded time (see
 * log_queue_flush_all). Async-signal-safe. */
void log_stderr_flush(void);

#endif
