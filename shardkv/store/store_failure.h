/* What the running process does when its store cannot be read or written: it stops. A replica that
 * goes on with a disk that fails or lies would lead its group and answer with errors for ever;
 * stopped, another one takes over. */
#ifndef SHARDKV_STORE_STORE_FAILURE_H
#define SHARDKV_STORE_STORE_FAILURE_H

#include "base/error.h"
#include <stdbool.h>

enum { STORE_FAILURE_EXIT = 6 }; /* the process ends with it: SERVER_EXIT_DISK of every server */

/* Where the store is, for the last words; copied. Once, before the store is opened. */
void store_failure_name(const char *dir);

/* Returns `error` unless it is the disk's (IO, CORRUPT, NO_SPACE): then the process ends at once,
 * having said where. CORRUPT is noted first. */
int store_failure_stop(int error, const char *where) MUST_USE;

/* Writes down, durably, that this replica's data is not to be believed, and why; any thread, one at a
 * time. */
typedef void (*store_damage_fn)(void *context, const char *reason);
/* From now on whoever reads what is not what was written notes it and ends the process, also where the
 * caller would have gone on with an error. Once, by the program, before the store is opened. Without it,
 * as in tests, errors are only returned. */
void store_failure_guard(store_damage_fn note, void *context);
/* For the store itself: a checksum is wrong. `is_open`: it is in use, so the process ends. */
void store_failure_found(const char *reason, bool is_open);

#endif
