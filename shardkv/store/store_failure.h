/* Stops a replica whose store cannot be read or written. If it continued on a disk that fails or
 * returns wrong data, it could lead its group and answer with errors forever.
 *
 * Every function applies to the current scope (base/threads/scope.h). Without a scope, stopping ends the
 * process. With one, it fails the scope and returns. The stores that were opened in a failed scope
 * refuse all writes and flushes with ERR_IO, and closing them writes nothing. Any thread. */
#ifndef SHARDKV_STORE_STORE_FAILURE_H
#define SHARDKV_STORE_STORE_FAILURE_H

#include "base/error.h"
#include <stdbool.h>

enum { STORE_FAILURE_EXIT = 6 }; /* the process ends with it: SERVER_EXIT_DISK of every server */

/* Sets the directory that the error message names; copied. Call it before the store is opened. */
void store_failure_name(const char *dir);

/* Returns `error`. If that is a disk error (IO, CORRUPT, NO_SPACE), it first logs `where` and stops
 * the replica. CORRUPT is recorded before that. In a scope that has already failed it only returns:
 * later errors may be mere consequences, and must not mark the data as corrupt. */
int store_failure_stop(int error, const char *where) MUST_USE;

/* Durably records that this replica's data is corrupt, and why. Calls for one scope do not overlap. */
typedef void (*store_damage_fn)(void *context, const char *reason);
/* From now on, a read that finds corruption records it and stops the replica, even if its caller
 * would continue after an error. Call it before the store is opened. Without a guard, as in tests,
 * such errors are only returned. NULL removes the guard, and waits for a running call of it. */
void store_failure_guard(store_damage_fn note, void *context);
/* For the store itself: a checksum is wrong. `is_open`: it is in use, so the replica stops. */
void store_failure_found(const char *reason, bool is_open);

#endif
