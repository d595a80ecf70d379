/* What a refusal tells a client about where its keys are. Any thread. */
#ifndef SHARDKV_SERVICE_REDIRECT_H
#define SHARDKV_SERVICE_REDIRECT_H

#include "shardkv/service/service_internal.h"

/* Explains ERR_UNSUPPORTED to a client that knows only hash shards. */
extern const char service_ordered_keys_text[];

struct answered_batch {
    const struct rpc_caller *caller;
    uint64_t map_version; /* the client's */
    struct bytes block;
    bool is_flagged; /* with KV_RESULT_REFUSED */
};
/* Adds routes for the operations that `response->results` refuse. Returns whether the client needs
 * a newer map. */
bool service__add_routes(struct kv_service *service, const struct kv_table *table,
                         const struct answered_batch *batch, struct msg_batch_response *response);
/* Appends a route update, if this replica knows a newer map and the caller may query configs. */
void service__encode_update(struct kv_service *service, const struct kv_table *table,
                            const struct answered_batch *batch, struct buf *out);

#endif
