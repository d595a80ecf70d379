/* See gateway.h. */
#include "gateway/redis/server/gateway.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/host.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/server/info_commands.h"
#include "gateway/redis/memory/resident.h"
#include "gateway/redis/server/connection.h"
#include "gateway/redis/server/eviction.h"
#include "gateway/redis/server/listener.h"
#include "gateway/redis/server/metrics.h"
#include "gateway/redis/server/options.h"
#include "gateway/redis/server/tls.h"
#include "gateway/redis/storage/sweeper.h"
#include "gateway/redis/storage/tx.h"

#include <event2/event.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>

enum {
    TICK_MS = 1000,
    CONNECT_RETRY_MS = 500,
    DENIED_RETRY_MS = 5000,
    DRAIN_POLL_MS = 10,
    RESERVED_DESCRIPTORS = 1024, /* for connections to the cluster */
};

static uint64_t started_ms;
static bool stopping;
static int exit_code;

static void log_start_failure(const char *why)
{
    log_event(LOG_ERROR, "redis.start_failed", "why=\"%s\"", why);
}

/* Raises the limit on open files, and returns how many clients it permits. */
static uint64_t fit_clients(uint64_t wanted)
{
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) != 0) {
        return wanted;
    }
    const struct rlimit raised = {limit.rlim_max, limit.rlim_max};
    uint64_t files = setrlimit(RLIMIT_NOFILE, &raised) == 0 ? limit.rlim_max : limit.rlim_cur;
    uint64_t possible = files / 2 > RESERVED_DESCRIPTORS ? files - RESERVED_DESCRIPTORS : files / 2;
    possible -= possible / 4; /* for the reserve of slots, and for connections before AUTH */
    if (possible >= wanted) {
        return wanted;
    }
    log_event(LOG_WARN, "redis.max_clients_lowered", "max_clients=%" PRIu64 " open_files=%" PRIu64,
              possible, files);
    return possible;
}

/* Without --memory, the budget is what the other limits allow together: buffers, running commands,
 * one largest command with the copies of its commit, and scripts. */
static uint64_t sum_of_limits(const struct gateway_options *options)
{
    return 2 * options->all_clients_bytes_max + UINT64_C(4) * TX_MEMORY_BYTES_MAX +
           4 * options->script_bytes_max;
}

static void warn_if_exposed(const struct gateway_options *options)
{
    enum host_scope scope = host_scope_of(options->listen);
    if (scope == HOST_LOOPBACK || scope == HOST_LOOPBACK_NAME || options->listen_tls.ca != NULL) {
        return;
    }
    bool is_open = !logins_are_supported() || options->allow_anonymous;
    if (is_open || options->listen_tls.key == NULL) {
        log_event(LOG_WARN, "redis.exposed", "address=%s why=\"%s\"", options->listen,
                  is_open ? "clients need no credentials"
                          : "tokens cross the network unencrypted; set --listen-tls-cert");
    }
}

/* Repeats until the cluster answers, or the settings prove wrong. */
static int reach_cluster(char why[SKV_ERROR_TEXT_BYTES])
{
    for (;;) {
        int code = logins_connect(why);
        if (code == SKV_OK || code == SKV_DENIED || code == SKV_INVALID || code == SKV_IO ||
            code == SKV_WRONG_CLUSTER) {
            return code;
        }
        log_event(LOG_WARN, "redis.cluster_unreachable", "why=\"%s\"", why);
        fiber_sleep_ms(CONNECT_RETRY_MS);
    }
}

static void start(void *context)
{
    (void)context;
    const struct gateway_options *options = gateway_options();
    char why[SKV_ERROR_TEXT_BYTES];
    int code = reach_cluster(why);
    if (stopping) {
        return;
    }
    /* Clients bring their own tokens, so the gateway itself need not be a user. */
    bool reached = code == SKV_OK || (code == SKV_DENIED && logins_are_supported());
    if (!reached || !redis_listener_open(options->listen, why, sizeof(why))) {
        log_start_failure(why);
        exit_code = EXIT_FAILURE;
        loop_stop();
        return;
    }
    warn_if_exposed(options);
    while (code != SKV_OK && options->allow_anonymous) {
        log_event(LOG_WARN, "redis.anonymous_denied", "why=\"%s\"", why);
        fiber_sleep_ms(DENIED_RETRY_MS);
        code = logins_connect(why);
    }
}

static void tick(void *context)
{
    (void)context;
    for (;;) {
        gateway_metrics_update();
        fiber_sleep_ms(TICK_MS);
        redis_listener_tick();
        connections_tick();
        logins_tick();
        resident_tick();
        info_tick();
    }
}

static void drain(void *context)
{
    (void)context;
    uint64_t deadline_ms = loop_monotonic_ms() + gateway_options()->stop_grace_ns / NS_PER_MS;
    redis_listener_close();
    connections_drain();
    log_event(LOG_INFO, "redis.stopping", "clients=%" PRIu64, connections_totals().clients);
    while ((connections_count() > 0 || session_totals().running > 0) &&
           loop_monotonic_ms() < deadline_ms) {
        fiber_sleep_ms(DRAIN_POLL_MS);
    }
    sweeper_flush(deadline_ms);
    log_event(LOG_INFO, "redis.stopped", "interrupted=%" PRIu64, session_totals().running);
    loop_stop();
}

static void on_signal(evutil_socket_t number, short events, void *context)
{
    (void)events;
    (void)context;
    if (number == SIGHUP) {
        gateway_options_reload();
    } else if (!stopping) {
        stopping = true;
        fiber_start(drain, NULL);
    }
}

static void handle_signal(int number)
{
    struct event *event = evsignal_new(loop_base(), number, on_signal, NULL);
    ASSERT(event != NULL);
    int error = event_add(event, NULL);
    ASSERT(error == 0);
    /* A supervisor may have left it blocked. */
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, number);
    pthread_sigmask(SIG_UNBLOCK, &signals, NULL);
}

int redis_gateway_run(void)
{
    const struct gateway_options *options = gateway_options();
    char why[512];
    started_ms = loop_monotonic_ms();
    signal(SIGPIPE, SIG_IGN);
    handle_signal(SIGTERM);
    handle_signal(SIGINT);
    handle_signal(SIGHUP);
    accounting_init(options->memory_bytes, sum_of_limits(options), eviction_reclaim);
    if (!connections_init(fit_clients(options->clients_max))) {
        log_start_failure("cannot start a thread; check the limit on processes");
        return EXIT_FAILURE;
    }
    if ((options->listen_tls.key != NULL &&
         !listen_tls_load(&options->listen_tls, why, sizeof(why))) ||
        (options->metrics != NULL && !gateway_metrics_open(why, sizeof(why)))) {
        log_start_failure(why);
        return EXIT_FAILURE;
    }
    fiber_start(start, NULL);
    fiber_start(tick, NULL);
    loop_run();
    return exit_code;
}

uint64_t redis_gateway_uptime_ms(void)
{
    return loop_monotonic_ms() - started_ms;
}
