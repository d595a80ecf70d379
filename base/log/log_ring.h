/* The recent log of a process, for support bundles: a ring buffer in shared memory. A parent that
 * holds the descriptor can read it after the writer has crashed. Writing does no I/O, and never waits
 * for a reader. A ring has one writing process at a time. Any thread, unless stated otherwise.
 *
 * Bundles go to third parties, so the ring omits text that could quote keys, values or credentials. */
#ifndef BASE_LOG_RING_H
#define BASE_LOG_RING_H

#include "base/bytes.h"
#include "base/log/log_format.h"
#include "base/node/self_report.h"

enum {
    LOG_RING_BYTES = 256 * 1024,
    LOG_RING_INHERITED_FD = 3, /* where log_stderr_start looks for a ring from the parent */
};

/* gives a close-on-exec descriptor above LOG_RING_INHERITED_FD, or -1. */
int log_ring_create(void);
/* Makes this process append to the ring; `fd` may be closed afterward. False: it is not a ring. */
bool log_ring_attach(int fd);
/* Appends the newest complete lines, as printable ASCII. False: `fd` is not a ring. */
bool log_ring_read(int fd, struct buf *out);
/* The ring also holds its writer's self_report. All zero if `fd` is not a ring. */
struct self_report log_ring_read_report(int fd);
/* Before the next writer starts. */
void log_ring_clear_report(int fd);

/* These do nothing without an attached ring. */
void log_ring_add_event(const struct log_record *record);
/* For a line on descriptor 2, without its newline. Keeps only fatal errors. */
void log_ring_add_stderr(struct bytes line);

#endif
