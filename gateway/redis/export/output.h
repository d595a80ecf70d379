/* The file that `shardkv-redis export` writes. It gets its name only once it is complete and synced.
 * A process has one. False means that errno is set. */
#ifndef REDIS_EXPORT_OUTPUT_H
#define REDIS_EXPORT_OUTPUT_H

#include "base/bytes.h"

bool export_output_open(const char *path);
bool export_output_write(struct bytes bytes);
bool export_output_commit(const char *path);
/* Call it before exiting with an error. */
void export_output_discard(void);

#endif
