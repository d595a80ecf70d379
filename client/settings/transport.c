/* See transport.h. */
#include "client/settings/transport.h"

#include "base/rng.h"
#include "base/rpc/rpc.h"
#include "base/threads/thread.h"
#include "proto/shard_hash.h"

#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#define PROBE_MAX_NS (5 * NS_PER_S)
#define PAUSE_MIN_NS (30 * NS_PER_MS)
#define PAUSE_MAX_NS (480 * NS_PER_MS)

/* One way to reach the servers: with TLS, or without. */
struct candidate {
    const char *addresses;
    struct client_transport transport; /* without `controllers`, it cannot be used */
    int error;
    char why[RPC_ERROR_TEXT_BYTES_MAX];
};

static void reconnect(struct candidate *candidate)
{
    struct client_transport *transport = &candidate->transport;
    controller_client_destroy(transport->controllers);
    transport->controllers = NULL;
    candidate->error = controller_client_create(
        transport->rpc, clock_system(), candidate->addresses, transport->cluster_id,
        rng_seed_from_system(), &transport->controllers, candidate->why, sizeof(candidate->why));
}

static void candidate_init(struct candidate *candidate, const struct client_settings *settings,
                           const struct client_tls_files *files, const char *cluster)
{
    /* Libraries before 0.4 made the other connections too, and ignored SHARDKV_CLUSTER. */
    if (cluster == NULL && (settings->address_source != SETTING_VARIABLE ||
                            (files->ca != NULL && settings->tls_source != SETTING_OPTION))) {
        cluster = settings->cluster_variable;
    }
    *candidate = (struct candidate){.addresses = settings->controllers};
    candidate->transport.cluster_id = cluster != NULL ? cluster_id_of_name(cluster) : 0;
    candidate->error = client__rpc_create(files, &candidate->transport.rpc, candidate->why,
                                          sizeof(candidate->why));
    if (candidate->error == 0) {
        reconnect(candidate);
    }
}

static void candidate_deinit(struct candidate *candidate)
{
    controller_client_destroy(candidate->transport.controllers);
    if (candidate->transport.rpc != NULL) {
        rpc_destroy(candidate->transport.rpc);
    }
}

static uint64_t remaining_ns(uint64_t deadline_ns)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    return deadline_ns > now_ns ? deadline_ns - now_ns : 0;
}

/* A probe leaves most of the time for the other candidate, and for opening the client. */
static bool answers(struct candidate *candidate, uint64_t deadline_ns)
{
    if (candidate->transport.controllers == NULL) {
        return false;
    }
    /* A channel in backoff would miss a server that has just started, and plaintext would win. After
     * a timeout, a slow handshake may still finish. */
    if (candidate->error == ERR_UNAVAILABLE) {
        reconnect(candidate);
    }
    uint64_t span_ns = remaining_ns(deadline_ns) / 4;
    candidate->error = controller_client_probe(
        candidate->transport.controllers,
        clock_now_ns(clock_system()) + (span_ns < PROBE_MAX_NS ? span_ns : PROBE_MAX_NS),
        candidate->why, sizeof(candidate->why));
    return candidate->error == 0;
}

/* Returns true if only `plain` answers. It is initialized when TLS first fails. */
static bool falls_back(const struct client_settings *settings, const char *cluster,
                       uint64_t deadline_ns, struct candidate *secure, struct candidate *plain)
{
    for (uint64_t pause_ns = PAUSE_MIN_NS; !answers(secure, deadline_ns);) {
        if (plain->addresses == NULL) {
            candidate_init(plain, settings, &(struct client_tls_files){0}, cluster);
        }
        if (answers(plain, deadline_ns)) {
            return true;
        }
        uint64_t left_ns = remaining_ns(deadline_ns);
        if (plain->transport.controllers == NULL || left_ns < PAUSE_MIN_NS) {
            break;
        }
        thread_sleep_ns(pause_ns < left_ns / 2 ? pause_ns : left_ns / 2);
        pause_ns = pause_ns < PAUSE_MAX_NS ? 2 * pause_ns : pause_ns;
    }
    return false;
}

static const char *tls_origin(const struct client_settings *settings)
{
    return settings->tls_source == SETTING_PROFILE ? settings->profile.dir : "SHARDKV_TLS_*";
}

static void warn_of_plaintext(const struct client_settings *settings)
{
    static atomic_bool has_warned;
    if (!settings->falls_back_quietly && !atomic_exchange(&has_warned, true)) {
        fprintf(stderr,
                "shardkv: warning: connecting to %s without TLS, because the files in %s %s; set "
                "SHARDKV_TLS_CLIENT_MODE to 'required' to use them, or to 'optional' to allow "
                "plaintext\n",
                settings->controllers, tls_origin(settings),
                settings->ignores_tls ? "apply only to SHARDKV_CONTROLLERS and the profile's nodes"
                                      : "do not work there");
    }
}

int client__transport_open(const struct client_settings *settings, const char *cluster,
                           uint64_t deadline_ns, struct client_transport *out, char *why,
                           size_t why_size)
{
    struct candidate preferred;
    struct candidate plain = {0};
    struct candidate *chosen = &preferred;
    candidate_init(&preferred, settings, &settings->files, cluster);
    if (settings->may_fall_back && falls_back(settings, cluster, deadline_ns, &preferred, &plain)) {
        chosen = &plain;
    }
    if (chosen == &plain || settings->ignores_tls) {
        warn_of_plaintext(settings);
    }
    int error = chosen->error == ERR_TIMEOUT ? ERR_UNAVAILABLE : chosen->error;
    if (error == 0) {
        *out = chosen->transport;
        chosen->transport = (struct client_transport){0};
    } else {
        (void)snprintf(why, why_size, "%s", chosen->why);
    }
    candidate_deinit(&plain);
    candidate_deinit(&preferred);
    return error;
}

void client__warn_of_other_cluster(const struct client_settings *settings, uint64_t cluster_id)
{
    static atomic_bool has_warned;
    const char *name = settings->cluster_variable;
    if (name != NULL && cluster_id != 0 && cluster_id != cluster_id_of_name(name) &&
        !atomic_exchange(&has_warned, true)) {
        fprintf(
            stderr,
            "shardkv: warning: ignoring SHARDKV_CLUSTER=%s; the cluster at %s has another name\n",
            name, settings->controllers);
    }
}

void client__explain_settings(const struct client_settings *settings, int error, char *why,
                              size_t why_size)
{
    char *end = why + strlen(why);
    size_t size = why_size - strlen(why);
    if (error == ERR_WRONG_CLUSTER && settings->cluster_variable != NULL) {
        (void)snprintf(end, size, "; SHARDKV_CLUSTER is '%s'", settings->cluster_variable);
    } else if (error == ERR_UNAVAILABLE && settings->address_source == SETTING_DEFAULT) {
        (void)snprintf(end, size, "; " CLIENT_ADDRESS_DEFAULT_HINT);
    } else if (settings->ignores_tls) {
        (void)snprintf(end, size, "; to use TLS there, set SHARDKV_TLS_CLIENT_MODE=required");
    } else if (settings->tls_source == SETTING_VARIABLE ||
               settings->tls_source == SETTING_PROFILE) {
        (void)snprintf(end, size, "; the TLS files are from %.150s", tls_origin(settings));
    }
}
