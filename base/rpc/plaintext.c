/* See plaintext.h. */
#include "base/rpc/plaintext.h"

#include "base/flags/flags.h"
#include "base/rpc/routes.h"

#include <grpc/grpc_posix.h>
#include <grpc/support/string_util.h>
#include <netdb.h>
#include <semaphore.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

void rpc_plaintext_allow(struct rpc *rpc)
{
    ASSERT_CMP(rpc->credential_count, ==, 0);
    rpc__routes_add_plaintext_user(rpc__tls_routes(rpc));
}

void rpc_plaintext_forbid(struct rpc *rpc)
{
    if (rpc__routes_remove_plaintext_user(rpc__tls_routes(rpc))) {
        rpc__routes_end_streams(rpc__tls_routes(rpc), true, "TLS is now required");
    }
}

/* ---- serving ---- */

bool rpc_server_accepts_plaintext(const struct rpc_server *server)
{
    return server->rpc->tls == NULL || (!server->refuses_plaintext &&
                                        rpc__routes_allow_plaintext(rpc__tls_routes(server->rpc)));
}

void rpc_server_refuse_plaintext(struct rpc_server *server, bool refuses)
{
    server->refuses_plaintext = refuses;
}

void rpc_plaintext_serve(struct rpc_server *server, int socket)
{
    grpc_server_credentials *credentials = grpc_insecure_server_credentials_create();
    grpc_server_add_channel_from_fd(server->server, socket, credentials);
    grpc_server_credentials_release(credentials);
}

bool rpc__peer_of_socket(int socket, char out[RPC_PEER_BYTES_MAX])
{
    struct sockaddr_storage address;
    socklen_t size = sizeof(address);
    char host[128];
    char port[8];
    if (getpeername(socket, (struct sockaddr *)&address, &size) != 0 ||
        getnameinfo((struct sockaddr *)&address, size, host, sizeof(host), port, sizeof(port),
                    NI_NUMERICHOST | NI_NUMERICSERV) != 0) {
        return false;
    }
    static const char mapped[] = "::ffff:";
    const char *bare = strncmp(host, mapped, strlen(mapped)) == 0 ? host + strlen(mapped) : host;
    snprintf(out, RPC_PEER_BYTES_MAX,
             strchr(bare, ':') != NULL ? "ipv6:%%5B%s%%5D:%s" : "ipv4:%s:%s", bare, port);
    return true;
}

char *rpc__peer_of_call(grpc_call *call)
{
    char *peer = grpc_call_get_peer(call);
    uint64_t socket = 0;
    char name[RPC_PEER_BYTES_MAX];
    if (strncmp(peer, "fd:", 3) != 0 || parse_uint(peer + 3, &socket) != 0 ||
        !rpc__peer_of_socket((int)socket, name)) {
        return peer;
    }
    gpr_free(peer);
    return gpr_strdup(name);
}

/* ---- probing ---- */

struct probe {
    struct rpc_channel *channel; /* NULL: not started */
    sem_t done;
    bool answered;
};

static void probe_done(void *context, const struct rpc_result *result)
{
    struct probe *probe = context;
    probe->answered = result->error != ERR_UNAVAILABLE && result->error != ERR_TIMEOUT &&
                      result->error != ERR_CANCELED;
    sem_post(&probe->done);
}

static void probe_start(struct probe *probe, uint64_t deadline_ns)
{
    struct buf request = {0};
    sem_init(&probe->done, 0, 0);
    int error = rpc_call_start(probe->channel, "/grpc.health.v1.Health/Check", &request,
                               deadline_ns, probe_done, probe, NULL);
    ASSERT_CMP(error, ==, 0);
}

/* Returns whether the server answered. */
static bool probe_finish(struct probe *probe)
{
    while (sem_wait(&probe->done) != 0) {
    }
    sem_destroy(&probe->done);
    struct rpc_channel *channel = probe->channel;
    uint32_t epoch = atomic_load(&channel->route->epoch);
    if (probe->answered &&
        rpc__epoch_is_plaintext(epoch) != (channel->protocol == RPC_PROTOCOL_PLAINTEXT)) {
        rpc__route_switch(channel->route, epoch);
    }
    rpc_channel_destroy(channel);
    return probe->answered;
}

void rpc_plaintext_probe(struct rpc *rpc, const char *const *addresses, size_t count,
                         uint64_t timeout_ns, enum rpc_protocol *protocols)
{
    static const enum rpc_protocol order[] = {RPC_PROTOCOL_TLS, RPC_PROTOCOL_PLAINTEXT};
    ASSERT_CMP(rpc->credential_count, ==, 0);
    ASSERT(!rpc__on_own_thread(rpc));
    for (size_t i = 0; i < count; i++) {
        protocols[i] = RPC_PROTOCOL_UNKNOWN;
    }
    for (size_t step = 0; step < sizeof(order) / sizeof(order[0]); step++) {
        struct probe *probes = mem_calloc(count + 1, sizeof(*probes));
        uint64_t deadline_ns = clock_now_ns(clock_system()) + timeout_ns;
        for (size_t i = 0; i < count; i++) {
            if (protocols[i] == RPC_PROTOCOL_UNKNOWN &&
                rpc__channel_create(rpc, addresses[i], order[step], &probes[i].channel) == 0) {
                probe_start(&probes[i], deadline_ns);
            }
        }
        for (size_t i = 0; i < count; i++) {
            if (probes[i].channel != NULL && probe_finish(&probes[i])) {
                protocols[i] = order[step];
            }
        }
        free(probes);
    }
}
