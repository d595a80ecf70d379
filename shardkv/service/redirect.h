/* What a refusal tells a client about where its keys are. Any thread. */
#ifndef SHARDKV_SERVICE_REDIRECT_H
#define SHARDKV_SERVICE_REDIRECT_H

#include "shardkv/service/service_internal.h"

/* Explains ERR_UNSUPPORTED to a client that knows only hash shards. */
extern const char service_ordered_keys_text[];

/* The code that refuses ordered keys to such a client. Released libraries show the server's text only
 * with DENIED, and otherwise advise upgrading the servers. But 0.1 would retry after DENIED, so only a client
 * that names an instance ID (0.3) gets it. */
static inline int service__ordered_keys_error(uint64_t instance_id)
{
    return instance_id != 0 ? ERR_DENIED : ERR_UNSUPPORTED;
}

struct answered_batch {
    const struct rpc_caller *caller;
    uint64_t map_version; /* the client's */
    uint64_t instance_id; /* that it named */
    struct bytes block;
    bool is_flagged; /* with KV_RESULT_REFUSED */
};
/* Adds routes for the operations that `response->results` refuse. Returns whether the client needs
 * a newer map. */
bool service__add_routes(struct kv_service *service, const struct kv_table *table,
                         const struct answered_batch *batch, struct msg_batch_response *response);
/* For such a client: adds a route update, if the caller may query configs. A client that knows only hash
 * shards gets an explanation instead. `response` then borrows from the empty `storage`. */
void service__add_update(struct kv_service *service, const struct kv_table *table,
                         const struct answered_batch *batch, struct msg_batch_response *response,
                         struct buf *storage);

#endif
