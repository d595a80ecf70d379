/* Parallel JSON calls to individual servers, without retries or redirects. Thread: main. */
#ifndef SHARDCTL_SUPPORT_FETCH_H
#define SHARDCTL_SUPPORT_FETCH_H

#include "shardctl/ctl.h"

enum { FETCH_BATCH_MAX = 32, FETCH_FILE_BYTES_MAX = 64 };

struct fetch {
    char address[ADDRESS_BYTES_MAX];
    const char *method;
    char file[FETCH_FILE_BYTES_MAX]; /* the request's only field */
    /* Results: */
    int error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    json_t *reply; /* NULL after an error; the caller frees it */
};

/* Makes up to FETCH_BATCH_MAX calls, and waits for --timeout at most. */
void fetch_batch(struct ctl *ctl, struct fetch *fetches, size_t count);

#endif
