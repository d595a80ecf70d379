#include "shardctrler/sessions/refusals.h"

#include <stdio.h>

void refusals_add(struct refusals *refusals, const struct msg_request_header *request,
                  const char *why)
{
    struct refusal *item = &refusals->items[refusals->count++ % REFUSALS_MAX];
    item->client_id = request->client_id;
    item->sequence = request->sequence;
    (void)snprintf(item->why, sizeof(item->why), "%s", why);
}

const char *refusals_find(const struct refusals *refusals, const struct msg_request_header *request)
{
    for (size_t i = 0; i < REFUSALS_MAX; i++) {
        const struct refusal *item = &refusals->items[i];
        if (item->client_id == request->client_id && item->sequence == request->sequence) {
            return item->why;
        }
    }
    return "";
}
