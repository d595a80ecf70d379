/* Presents credentials to the cluster. These functions block, and use no state of the event loop:
 * call them through fiber_offload. */
#ifndef REDIS_SERVER_CREDENTIALS_H
#define REDIS_SERVER_CREDENTIALS_H

#include "client/shardkv.h"

#include <stdbool.h>

struct credentials_check {
    const char *token;         /* NULL: the gateway's own credentials */
    struct skv_client *client; /* NULL: open one, which the caller receives on success */
    /* A cluster without authorization accepts any token. If this is set, the check detects that, and
     * fails with SKV_UNSUPPORTED. It leaves one refusal in the controllers' audit log. */
    bool require_authorization;
    int code;
    char why[SKV_ERROR_TEXT_BYTES];
};

/* `context` is a struct credentials_check. */
void credentials_verify(void *context);
/* The same for an open `client`, but it asks only the controllers. */
void credentials_recheck(void *context);

#endif
