/* See api.h. */
#include "server/api/api.h"

#include "base/clock.h"
#include "proto/methods.h"
#include "server/api/status.h"
#include "server/api/streams/streams.h"
#include "server/api/unary/unary.h"

#include <stdlib.h>
#include <time.h>

static const struct {
    const char *path;
    enum msg_api_kind kind;
} SINGLE_KEY_METHODS[] = {
#define ROW(NAME, word, path, by, needs, whom) {METHOD_##NAME, MSG_##NAME},
    METHODS_API_SINGLE_KEY(ROW)
#undef ROW
};
enum {
    SINGLE_KEY_COUNT = sizeof(SINGLE_KEY_METHODS) / sizeof(SINGLE_KEY_METHODS[0]),
    UNARY_COUNT = SINGLE_KEY_COUNT + 3,
    /* Below the RPC server's own limit, so that calls that wait for an unavailable shard cannot
     * lock out health checks, migrations and administrators. */
    CALLS_MAX = 3072,
    DRAIN_POLL_NS = 2 * NS_PER_MS,
};

static const struct rpc_service SERVICE = {.status_of_error = api_status_of_error,
                                           .decompress = api_compression_stream_request};

struct api {
    struct api_unary unary;
    struct api_streams *streams;
    struct api_single_method single_key[SINGLE_KEY_COUNT];
    struct api_handler handlers[UNARY_COUNT];
    size_t handler_count;
};

struct api *api_create(const struct api_clients_options *options)
{
    struct api *api = mem_calloc(1, sizeof(*api));
    api->unary.calls = (struct budget)BUDGET_INITIALIZER(CALLS_MAX);
    api->unary.clients = api_clients_create(options);
    api->unary.compression = api_compression_create(&api->unary.calls);
    api->streams = api_streams_create(api->unary.clients, api->unary.compression);
    return api;
}

static int add_unary(struct api *api, struct rpc_server *server, const char *path, rpc_unary_fn run,
                     void *context)
{
    struct api_handler *handler = &api->handlers[api->handler_count++];
    *handler = (struct api_handler){api->unary.compression, run, context};
    return rpc_server_add_unary(server, path, api_compression_dispatch, handler);
}

int api_add_methods(struct api *api, struct rpc_server *server)
{
    int error = api_streams_add_methods(api->streams, server);
    for (size_t i = 0; i < SINGLE_KEY_COUNT && error == 0; i++) {
        api->single_key[i] = (struct api_single_method){&api->unary, SINGLE_KEY_METHODS[i].kind};
        error = add_unary(api, server, SINGLE_KEY_METHODS[i].path, api_unary_single,
                          &api->single_key[i]);
    }
    if (error == 0) {
        error = add_unary(api, server, METHOD_API_BATCH, api_unary_batch, &api->unary);
    }
    if (error == 0) {
        error = add_unary(api, server, METHOD_API_TRANSACTION, api_unary_transaction, &api->unary);
    }
    if (error == 0) {
        error = add_unary(api, server, METHOD_API_SNAPSHOT_READ, api_snapshot_read, api->streams);
    }
    rpc_server_set_service(server, "/shardkv.api.v1.KeyValue/", &SERVICE);
    return error;
}

void api_set_config(struct api *api, const struct config *config)
{
    api_clients_set_config(api->unary.clients, config);
}

void api_set_cluster_id(struct api *api, uint64_t cluster_id)
{
    api_clients_set_cluster_id(api->unary.clients, cluster_id);
}

void api_stop(struct api *api, uint64_t grace_ns)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + grace_ns;
    atomic_store(&api->unary.stopping, true);
    while (budget_total(&api->unary.calls) > 0 && clock_now_ns(clock_system()) < deadline_ns) {
        (void)nanosleep(&(struct timespec){.tv_nsec = DRAIN_POLL_NS}, NULL);
    }
    api_streams_stop(api->streams);
    api_clients_stop(api->unary.clients);
}

void api_destroy(struct api *api)
{
    if (api != NULL) {
        api_streams_destroy(api->streams);
        api_clients_destroy(api->unary.clients);
        api_compression_destroy(api->unary.compression);
        free(api);
    }
}
