/* Fences off former and cloned runners of scheduled backups. A lease cannot do that: a virtual
 * machine that is resumed or cloned with its memory has the rest of the lease, and the open files.
 *
 * The destination stores one *token*. A new runner overwrites it. Before each change, a runner
 * *advances* the fence: it replaces its own token with a new one, by compare-and-swap. That fails
 * after a successor has started, and for all but one copy of a cloned runner.
 *
 * A runner may be paused or cloned between advancing the fence and making the change. Therefore:
 *
 * 1. A change is fully determined before the fence advances, so all copies make the same one.
 * 2. A change is harmless if it is made late or repeated:
 *
 *     write to a file   puts the same bytes at the same offset
 *     create a file     renames it from the runner's own directory, which a successor deletes
 *     store an object   is conditional on the ETag of the object that it replaces
 *     delete files      their names are never used again */
#ifndef BACKUP_STORAGE_FENCE_H
#define BACKUP_STORAGE_FENCE_H

#include "backup/storage/place.h"

#include <pthread.h>

/* The object in the journal's directory that has a bucket's token. To a follower of version 0.3, it
 * is the last journal file, truncated in its head. That follower then begins its own chain, instead
 * of overwriting the runner's files. */
#define FENCE_OBJECT "999999999999-00000000.log"

struct fence_token {
    char text[12 + 1]; /* hexadecimal */
};

/* One runner's. Its places share it across threads. */
struct fence {
    void (*check_lease)(void); /* exits the process if the lease has expired */
    struct fence_token first;  /* names the runner's own directory */
    pthread_mutex_t mutex;     /* guards the rest */
    struct fence_token token;
};

/* Makes place->fence the destination's only valid one. The journal's directory must exist. Call it
 * once, before other threads use the fence. False: place->why. */
bool fence_acquire(struct place *place);
/* Returns whether a change may be made, as always without a fence. False: place->why. */
bool fence_advance(struct place *place);

/* For the kinds of places. */
struct fence_token fence_new_token(void);
bool fence_fail_lost(struct place *place); /* returns false */

/* fence_folder.c; `fd` is the destination. */
bool fence_folder_swap(struct place *place, int fd, const char *from, const char *to);
/* A new file name in the runner's own directory. */
void fence_folder_temporary(const struct fence *fence, char out[BACKUP_PATH_BYTES_MAX]);

#endif
