/* What a refusal tells a client about where its keys are. Any thread. */
#ifndef SHARDKV_SERVICE_REDIRECT_H
#define SHARDKV_SERVICE_REDIRECT_H

#include "shardkv/service/service_internal.h"

/* Explains a refusal to a client that knows only hash shards. */
extern const char service_ordered_keys_text[];
/* Whether a hash shard has refused the operation because of an ordered key. */
bool result_has_ordered_key(const struct op_result *result);

struct answered_batch {
    const struct rpc_caller *caller;
    uint64_t map_version; /* the client's */
    uint64_t map_view;    /* likewise */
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
