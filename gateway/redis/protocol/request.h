/* A parsed command. */
#ifndef REDIS_PROTOCOL_REQUEST_H
#define REDIS_PROTOCOL_REQUEST_H

#include "base/bytes.h"

/* One allocation that includes the arguments' bytes. Free it with free(). */
struct request {
    struct request *next;          /* for the dispatcher */
    const struct command *command; /* for the dispatcher */
    size_t memory_bytes;           /* the size of the allocation */
    uint64_t number;               /* the dispatcher's: higher for requests that were read later */
    bool aborted;                  /* the dispatcher's */
    size_t argc;                   /* at least 1 */
    bool skipped;                  /* it stands for a request for which there was no memory */
    struct bytes argv[];
};

#endif
