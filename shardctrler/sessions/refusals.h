/* The reasons for the latest refusals. A session stores only a code, so a retry would otherwise lose
 * the reason. They are not in snapshots. Apply thread. */
#ifndef SHARDCTRLER_SESSIONS_REFUSALS_H
#define SHARDCTRLER_SESSIONS_REFUSALS_H

#include "proto/messages/messages.h"

enum { REFUSALS_MAX = 32 };

struct refusals { /* zeroed: empty */
    struct refusal {
        uint64_t client_id, sequence;
        char why[TEXT_BYTES_MAX];
    } items[REFUSALS_MAX];
    uint64_t count;
};

void refusals_add(struct refusals *refusals, const struct msg_request_header *request,
                  const char *why);
/* "" if it is not known. */
const char *refusals_find(const struct refusals *refusals,
                          const struct msg_request_header *request);

#endif
