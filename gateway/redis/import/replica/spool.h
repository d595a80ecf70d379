/* A queue of bytes in an unnamed file, between one writing and one reading thread. */
#ifndef REDIS_IMPORT_REPLICA_SPOOL_H
#define REDIS_IMPORT_REPLICA_SPOOL_H

#include "base/bytes.h"

#include <sys/types.h>

struct spool;

/* After NULL, false or -1, errno has the reason. */
struct spool *spool_create(const char *directory); /* gives */
void spool_destroy(struct spool *spool);           /* NULL is fine */
bool spool_write(struct spool *spool, struct bytes bytes);
ssize_t spool_read(struct spool *spool, uint8_t *data, size_t size); /* 0: it is empty */

#endif
