/* Stops the library's waiting work when the caller that it serves has left. For servers that forward calls.
 *
 * A snapshot fails with ERR_CANCELED after its current round. A command on one shard that has waited for
 * CALLER_CHECK_NS completes as at its deadline. A transaction across shards continues, because it holds locks. */
#ifndef CLIENT_CALLER_H
#define CLIENT_CALLER_H

#include "base/clock.h"

#include <stdbool.h>

#define CALLER_CHECK_NS (500 * NS_PER_MS)

struct client_caller {
    bool (*has_left)(
        void *context); /* runs on any thread, and must not use the library; NULL: never */
    void *context;      /* must stay valid until the work completes */
};

/* Sets the caller of the work that this thread starts, and returns the previous one. */
struct client_caller client_caller_swap(struct client_caller caller);
bool client_caller_has_left(void);

#endif
