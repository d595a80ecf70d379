/* Exclusive locks on files, which also keep out a second holder in the same process. Any thread. */
#ifndef BASE_VFS_FILE_LOCK_H
#define BASE_VFS_FILE_LOCK_H

#include "base/error.h"

/* Creates `dir`/`name` if it is missing. gives *descriptor; closing it releases the lock. ERR_BUSY:
 * the lock has another holder. */
int file_lock_take(const char *dir, const char *name, int *descriptor) MUST_USE;

#endif
