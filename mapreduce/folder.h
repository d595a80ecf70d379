/* Folders of files that nobody needs after a while. Any thread.
 *
 * A worker has one of its own, PARENT/shardkv-worker.XXXXXX: below it lies a folder for each job, with the sorted runs
 * of the map tasks that this worker ran. `lock` in it is locked as long as the worker lives, so the next worker that
 * starts there can tell which ones were left behind, and deletes them. */
#ifndef MAPREDUCE_FOLDER_H
#define MAPREDUCE_FOLDER_H

#include <stdbool.h>

#define FOLDER_NAME "shardkv-worker."

enum { FOLDER_PATH_BYTES = 4096 };

/* -1: errno says why. The lock ends with the process. */
int folder_create(const char *parent, char out[FOLDER_PATH_BYTES]);
/* With all that is in it. False: something is left, and errno says why; a folder that is not there is deleted. */
bool folder_delete(const char *path);

#endif
