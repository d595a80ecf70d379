/* The audit log: who changed what, and who was refused, one JSON object a line:
 *
 *   {"time":"2026-12-22T22:15:07.123Z","event":"admin","user":"alice","peer":"ipv4:10.0.0.9:4242",
 *    "method":"/shardkv.v1.Controller/Join","what":"groups 3","outcome":"OK"}
 *
 *   event     admin: a call that needs the admin right, once it has ended
 *             refused: any call, or operation of a batch, for want of a right
 *             write: of a key, where somebody asked for these
 *             dropped: `count` records are missing at this point
 *   outcome   the error's name (base/error.h)
 *
 * Never a value, a token or a hash. No line is split over writes, so that lines of several processes
 * may share a file, and a file that is moved away is opened anew.
 *
 * Records are buffered, and failed writes are retried. When the buffer is full, new records are
 * dropped and counted: audit_write never waits for I/O. Thread-safe. */
#ifndef AUTH_AUDIT_H
#define AUTH_AUDIT_H

#include "base/bytes.h"
#include "base/error.h"

struct audit;

/* NULL or "-": standard error. ERR_... with `why`. gives *out. */
int audit_open(const char *path, struct audit **out, char *why, size_t why_size) MUST_USE;
void audit_close(struct audit *audit); /* NULL is fine */

struct audit_event {
    const char *event;
    const char *user; /* "": nobody known */
    const char *peer;
    const char *method;
    const char *what; /* "" or NULL: no such field */
    struct bytes key; /* none: no such field */
    int error;
};
void audit_write(struct audit *audit, const struct audit_event *event);

#endif
