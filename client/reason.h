/* Explains result codes to people. Any thread. */
#ifndef CLIENT_REASON_H
#define CLIENT_REASON_H

#include "client/shardkv.h"

#include <stdio.h>

/* The missing permission or exhausted quota if `code` stands for one, else skv_code_text. */
static inline void client__reason(struct skv_client *client, int code, char *why, size_t why_size)
{
    char denied[SKV_ERROR_TEXT_BYTES] = "";
    if (code == SKV_DENIED || code == SKV_SLOW_DOWN) {
        skv_denied(client, denied, sizeof(denied));
    }
    (void)snprintf(why, why_size, "%s", denied[0] != '\0' ? denied : skv_code_text(code));
}

#endif
