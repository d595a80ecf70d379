#include "shardkv/service/redirect.h"

#include "proto/methods.h"
#include "proto/ranges/route_update.h"
#include "proto/transaction.h"
#include "server/auth/auth.h"
#include "server/auth/caller_view.h"

const char service_ordered_keys_text[] =
    "the request includes keys of an ordered prefix, which this client cannot route: upgrade the "
    "client to 0.4 or later, or use the KeyValue service";

bool result_has_ordered_key(const struct op_result *result)
{
    return result->error == ERR_UNSUPPORTED &&
           (result->version == RESULT_ORDERED_KEY || result->version == RESULT_ORDERED_STEP);
}

static struct msg_route *add_route(struct msg_batch_response *response)
{
    response->routes =
        mem_realloc(response->routes, (response->route_count + 1) * sizeof(struct msg_route));
    struct msg_route *route = &response->routes[response->route_count++];
    *route = (struct msg_route){0};
    return route;
}

static void add_shard(struct kv_service *service, const struct kv_table *table, uint32_t shard,
                      struct msg_batch_response *response)
{
    bool is_wanted = shard != OP_SHARD_ORDERED && response->route_count < BATCH_ROUTES_MAX;
    for (uint32_t i = 0; i < response->route_count && is_wanted; i++) {
        is_wanted = response->routes[i].shard != shard;
    }
    if (!is_wanted) {
        return;
    }
    service__fill_route(service, table, shard, false, add_route(response));
    struct msg_route source;
    if (response->route_count < BATCH_ROUTES_MAX &&
        service__fill_source(service, table, shard, &source)) {
        *add_route(response) = source;
    }
}

bool service__add_routes(struct kv_service *service, const struct kv_table *table,
                         const struct answered_batch *batch, struct msg_batch_response *response)
{
    bool is_outdated = table->map != NULL && table->map->prefix_count > 0 &&
                       batch->map_version < table->map->version;
    struct block_reader block;
    struct reader reader;
    uint32_t count = 0;
    if ((!batch->is_flagged && !is_outdated) || block_open(batch->block, &block) != 0 ||
        results_open(response->results, &reader, &count) != 0) {
        return false;
    }
    /* The routes and the update are of the same map. */
    struct config_share *newest = service__newest_config(service, table);
    const struct shard_map *map = newest != NULL ? config_share_get(newest)->map : NULL;
    bool needs_map = false;
    struct op op;
    struct op_result result;
    for (uint32_t i = 0;
         i < count && block_next(&block, &op) == 0 && results_next(&reader, op.kind, &result) == 0;
         i++) {
        bool is_elsewhere = result.error == ERR_WRONG_GROUP || result.error == ERR_SHARD_MOVING;
        if (is_elsewhere) {
            add_shard(service, table, op_shard(&op, map), response);
        }
        needs_map |=
            is_elsewhere || result_has_ordered_key(&result) || result.error == ERR_SHARD_RANGE;
    }
    config_share_unref(newest);
    return needs_map;
}

/* A client whose view has changed gets all ranges. */
static void encode_update(struct auth *auth, const struct answered_batch *batch,
                          const struct config *config, struct buf *out)
{
    struct map_view view = auth_caller_view(auth, batch->caller);
    uint64_t known = map_view_id(&view, config->map) == batch->map_view ? batch->map_version : 0;
    if (known < config->map->version) {
        struct config redacted = *config;
        redacted.map = map_view_redact(&view, config->map);
        route_update_encode_partial(known, &redacted, out);
        shard_map_unref(redacted.map);
    }
    map_view_deinit(&view);
}

/* For a client that knows only hash shards. `response` then borrows from the empty `results`. */
static void refuse_ordered_keys(const struct answered_batch *batch,
                                struct msg_batch_response *response, struct buf *results)
{
    struct block_reader block;
    struct reader reader;
    uint32_t count = 0;
    if (block_open(batch->block, &block) != 0 ||
        results_open(response->results, &reader, &count) != 0) {
        return;
    }
    struct op op;
    struct op_result result;
    int refusal = batch->instance_id != 0 ? ERR_DENIED : ERR_UNSUPPORTED;
    results_put_count(results, count);
    while (block_next(&block, &op) == 0 && results_next(&reader, op.kind, &result) == 0) {
        if (result_has_ordered_key(&result)) {
            result = (struct op_result){.error = refusal};
            msg_response_header_set(&response->header, 0, service_ordered_keys_text);
        }
        results_put(results, op.kind, &result);
    }
    response->results = buf_view(results);
}

void service__add_update(struct kv_service *service, const struct kv_table *table,
                         const struct answered_batch *batch, struct msg_batch_response *response,
                         struct buf *storage)
{
    if (batch->map_version == 0) {
        refuse_ordered_keys(batch, response, storage);
        return;
    }
    struct config_share *newest = service__newest_config(service, table);
    if (newest != NULL && batch->map_version <= config_share_get(newest)->map->version &&
        auth_still_admits(service->options.auth, METHOD_CONTROLLER_QUERY, batch->caller)) {
        encode_update(service->options.auth, batch, config_share_get(newest), storage);
        response->update = buf_view(storage);
    }
    config_share_unref(newest);
}
