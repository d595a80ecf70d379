/* See clients.h. Closing a client blocks, so an unused one is first retired, and a routine closes it.
 * Lock order: clients->mutex, then a library client's mutex. */
#include "server/api/clients.h"

#include "base/crc32c.h"
#include "base/rpc/delegate.h"
#include "base/threads/routine.h"
#include "client/embedded.h"
#include "proto/shard_hash.h"
#include "server/api/memory.h"
#include "server/api/status.h"

#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <time.h>

enum { CLIENTS_MAX_DEFAULT = 1024, SWEEP_NS = 500 * NS_PER_MS };
enum { CLIENT_BYTES = 256 * 1024 }; /* an estimate, with its connections to a few groups */
#define IDLE_NS_DEFAULT (300 * NS_PER_S)

static const char CLUSTER_KEY[] = "shardkv-cluster-bin"; /* binary: a name need not be ASCII */

struct api_client {
    TAILQ_ENTRY(api_client) link;
    uint32_t hash;
    atomic_uint references; /* rises from 0 only under clients->mutex */
    uint64_t idle_since_ns; /* 0: used since the last sweep */
    struct skv_client *library;
    struct auth_identity identity;
    struct charge memory;
};
TAILQ_HEAD(client_list, api_client);

struct api_clients {
    struct api_clients_options options;
    char *controllers;
    _Atomic uint64_t cluster_id; /* 0: not yet known */

    pthread_mutex_t mutex;   /* guards the rest */
    struct client_list open; /* most recently used first */
    struct client_list retired;
    size_t open_count;
    size_t retired_count;
    struct config *config;
    struct routine *sweeper; /* runs periodically while there are clients */
    bool stopped;
};

struct api_clients *api_clients_create(const struct api_clients_options *options)
{
    struct api_clients *clients = mem_calloc(1, sizeof(*clients));
    clients->options = *options;
    clients->options.clients_max =
        options->clients_max != 0 ? options->clients_max : CLIENTS_MAX_DEFAULT;
    clients->options.idle_ns = options->idle_ns != 0 ? options->idle_ns : IDLE_NS_DEFAULT;
    clients->controllers = mem_strdup(options->controllers);
    atomic_init(&clients->cluster_id, options->cluster_id);
    pthread_mutex_init(&clients->mutex, NULL);
    TAILQ_INIT(&clients->open);
    TAILQ_INIT(&clients->retired);
    return clients;
}

/* Mutex held. */
static void retire(struct api_clients *clients, struct api_client *client)
{
    TAILQ_REMOVE(&clients->open, client, link);
    TAILQ_INSERT_TAIL(&clients->retired, client, link);
    clients->open_count--;
    clients->retired_count++;
}

/* routine_fn */
static uint64_t sweep(void *context)
{
    struct api_clients *clients = context;
    uint64_t now_ns = clock_now_ns(clock_system());
    struct api_client *next = NULL;
    uint64_t cached_max = budget_limit(budget_client_memory()) / 4 / CLIENT_BYTES;
    pthread_mutex_lock(&clients->mutex);
    for (struct api_client *at = TAILQ_FIRST(&clients->open); at != NULL; at = next) {
        next = TAILQ_NEXT(at, link);
        if (atomic_load(&at->references) > 0) {
            continue;
        }
        at->idle_since_ns = at->idle_since_ns != 0 ? at->idle_since_ns : now_ns;
        bool is_surplus = clients->open_count > cached_max && at->idle_since_ns != now_ns;
        if (clients->stopped || is_surplus ||
            now_ns - at->idle_since_ns >= clients->options.idle_ns) {
            retire(clients, at);
        }
    }
    struct api_client *retired = TAILQ_FIRST(&clients->retired);
    TAILQ_INIT(&clients->retired);
    clients->retired_count = 0;
    bool has_clients = clients->open_count > 0;
    pthread_mutex_unlock(&clients->mutex);
    for (; retired != NULL; retired = next) {
        next = TAILQ_NEXT(retired, link);
        client_embedded_close(retired->library);
        auth_identity_deinit(&retired->identity);
        charge_release(&retired->memory);
        free(retired);
    }
    return has_clients ? routine_next_tick(now_ns, SWEEP_NS) : ROUTINE_WHEN_WOKEN;
}

/* Re-created controllers start with an empty config, while the groups keep serving. */
static bool supersedes(const struct config *config, const struct config *known)
{
    return config->foundation == known->foundation
               ? config->number > known->number
               : config->group_count > 0 || known->group_count == 0;
}

void api_clients_set_config(struct api_clients *clients, const struct config *config)
{
    pthread_mutex_lock(&clients->mutex);
    if (!clients->stopped && (clients->config == NULL || supersedes(config, clients->config))) {
        config_free(clients->config);
        clients->config = config_clone(config);
        for (struct api_client *at = TAILQ_FIRST(&clients->open); at != NULL;
             at = TAILQ_NEXT(at, link)) {
            client_embedded_set_config(at->library, config);
        }
    }
    pthread_mutex_unlock(&clients->mutex);
}

void api_clients_set_cluster_id(struct api_clients *clients, uint64_t cluster_id)
{
    atomic_store(&clients->cluster_id, cluster_id);
}

void api_clients_stop(struct api_clients *clients)
{
    pthread_mutex_lock(&clients->mutex);
    clients->stopped = true;
    for (struct api_client *at = TAILQ_FIRST(&clients->open); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        client_embedded_stop(at->library);
    }
    pthread_mutex_unlock(&clients->mutex);
}

void api_clients_destroy(struct api_clients *clients)
{
    api_clients_stop(clients);
    routine_destroy(clients->sweeper);
    /* A handler releases its client just after it replies. */
    for (sweep(clients); api_clients_count(clients) > 0; sweep(clients)) {
        (void)nanosleep(&(struct timespec){.tv_nsec = NS_PER_MS}, NULL);
    }
    config_free(clients->config);
    pthread_mutex_destroy(&clients->mutex);
    free(clients->controllers);
    free(clients);
}

/* Mutex held. Retires the least recently used client that has no calls. */
static bool evict(struct api_clients *clients)
{
    struct api_client *unused = NULL;
    for (struct api_client *at = TAILQ_FIRST(&clients->open); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        unused = atomic_load(&at->references) == 0 ? at : unused;
    }
    if (unused == NULL || clients->retired_count >= clients->options.clients_max) {
        return false;
    }
    retire(clients, unused);
    return true;
}

/* Mutex held. takes the contents of `identity` on success. */
static int open_client(struct api_clients *clients, struct auth_identity *identity, uint32_t hash,
                       struct api_client **out)
{
    if (clients->config == NULL) {
        return ERR_UNAVAILABLE;
    }
    const struct routine_options sweeper = {
        .name = "api-clients", .run = sweep, .context = clients};
    if ((clients->open_count == clients->options.clients_max && !evict(clients)) ||
        (clients->sweeper == NULL && routine_create(&sweeper, &clients->sweeper) != 0)) {
        return ERR_BUSY;
    }
    struct rpc *rpc = clients->options.rpc;
    const struct client_embedding embedding = {
        .groups_rpc = rpc_delegate_create(rpc, identity->token, buf_view(&identity->forwarded)),
        .controllers_rpc = rpc,
        .controllers = clients->controllers,
        .cluster_id = clients->options.cluster_id,
        .config = clients->config,
    };
    struct skv_client *library = NULL;
    int error = client_embedded_open(&embedding, &library);
    if (error != 0) {
        return error;
    }
    struct api_client *client = mem_alloc(sizeof(*client));
    *client = (struct api_client){.hash = hash, .library = library, .identity = *identity};
    identity->forwarded = (struct buf){0};
    TAILQ_INSERT_HEAD(&clients->open, client, link);
    if (clients->open_count++ == 0) {
        routine_wake(clients->sweeper);
    }
    *out = client;
    return 0;
}

static bool same_identity(const struct auth_identity *a, const struct auth_identity *b)
{
    return strcmp(a->user, b->user) == 0 && strcmp(a->token, b->token) == 0 &&
           bytes_equal(buf_view(&a->forwarded), buf_view(&b->forwarded));
}

int api_clients_acquire(struct api_clients *clients, const struct rpc_caller *caller,
                        struct api_client **out)
{
    struct auth_identity identity;
    auth_identity_init(&identity, clients->options.auth, caller);
    uint32_t hash = crc32c_extend(0, identity.forwarded.data, identity.forwarded.size);
    pthread_mutex_lock(&clients->mutex);
    struct api_client *client = TAILQ_FIRST(&clients->open);
    while (client != NULL &&
           (client->hash != hash || !same_identity(&client->identity, &identity))) {
        client = TAILQ_NEXT(client, link);
    }
    int error = clients->stopped ? ERR_SHUTDOWN : 0;
    if (error == 0 && client == NULL) {
        struct charge memory =
            api_charge(budget_client_memory(), auth_account(clients->options.auth, caller));
        error = api_charge_set(&memory, CLIENT_BYTES)
                    ? open_client(clients, &identity, hash, &client)
                    : ERR_BUSY;
        if (error == 0) {
            client->memory = memory;
        } else {
            charge_release(&memory);
        }
    }
    if (error == 0) {
        TAILQ_REMOVE(&clients->open, client, link);
        TAILQ_INSERT_HEAD(&clients->open, client, link);
        client->idle_since_ns = 0;
        api_client_ref(client);
        *out = client;
    }
    pthread_mutex_unlock(&clients->mutex);
    auth_identity_deinit(&identity);
    return error;
}

/* Reading a call's credentials takes time, and a server without a guard has no use for them. */
static bool has_guard(const struct api_clients *clients)
{
    return clients->options.auth != NULL && auth_is_on(auth_guard(clients->options.auth));
}

static int check_cluster(struct api_clients *clients, struct bytes expected_name)
{
    if (expected_name.size == 0) {
        return 0;
    }
    uint64_t cluster_id = atomic_load(&clients->cluster_id);
    if (cluster_id == 0) {
        return ERR_UNAVAILABLE;
    }
    char *name = mem_calloc(expected_name.size + 1, 1);
    memcpy(name, expected_name.data, expected_name.size);
    bool matches = strlen(name) == expected_name.size && cluster_id_of_name(name) == cluster_id;
    free(name);
    return matches ? 0 : ERR_WRONG_CLUSTER;
}

static const char *refusal_text(int error)
{
    if (error == ERR_WRONG_CLUSTER) {
        return "this server belongs to another cluster; check the address, and SHARDKV_CLUSTER or "
               "the cluster option";
    }
    if (error == ERR_UNAVAILABLE) {
        return "this server has no config from the controllers yet; try again or use another "
               "server";
    }
    return error == ERR_BUSY ? "this server is forwarding for too many credentials; try again or "
                               "use another server"
                             : NULL;
}

struct api_client *api_clients_for_call(struct api_clients *clients, struct rpc_call *call)
{
    struct api_client *client = NULL;
    const struct rpc_caller *caller = has_guard(clients) ? rpc_call_caller(call) : NULL;
    int error = check_cluster(clients, rpc_call_metadata(call, CLUSTER_KEY));
    error = error != 0 ? error : api_clients_acquire(clients, caller, &client);
    if (error != 0) {
        api_call_fail(call, client_code(error), SKV_NOT_DONE, refusal_text(error));
    }
    return client;
}

struct api_client *api_clients_for_stream(struct api_clients *clients, struct rpc_stream *stream)
{
    struct api_client *client = NULL;
    const struct rpc_caller *caller = has_guard(clients) ? rpc_stream_caller(stream) : NULL;
    int error = check_cluster(clients, rpc_stream_metadata(stream, CLUSTER_KEY));
    error = error != 0 ? error : api_clients_acquire(clients, caller, &client);
    if (error != 0) {
        api_stream_fail(stream, client_code(error), SKV_NOT_DONE, refusal_text(error));
    }
    return client;
}

size_t api_clients_count(struct api_clients *clients)
{
    pthread_mutex_lock(&clients->mutex);
    size_t count = clients->open_count;
    pthread_mutex_unlock(&clients->mutex);
    return count;
}

struct rpc *api_clients_rpc(const struct api_clients *clients)
{
    return clients->options.rpc;
}

void api_client_ref(struct api_client *client)
{
    atomic_fetch_add(&client->references, 1);
}

void api_client_release(struct api_client *client)
{
    atomic_fetch_sub(&client->references, 1);
}

struct skv_client *api_client_library(const struct api_client *client)
{
    return client->library;
}

const char *api_client_user(const struct api_client *client)
{
    return client->identity.user;
}
