/* Recognizes an RDB file, and the files that are commonly mistaken for one. */
#ifndef REDIS_RDB_SIGNATURE_H
#define REDIS_RDB_SIGNATURE_H

#include "base/bytes.h"

#define RDB_ADVICE_FOR_AOF                                                                         \
    "start Redis with the append-only files, and import from that server with --from"

enum { RDB_SIGNATURE_BYTES = 9 };

/* `start` is any number of a file's first bytes. 0: it is not an RDB file. */
uint16_t rdb__signature_version(struct bytes start);
/* What such a file is instead, and what to do. */
const char *rdb__signature_advice(struct bytes start);

#endif
