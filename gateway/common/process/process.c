/* See process.h. */
#include "gateway/common/process/process.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/log/log_stderr.h"
#include "base/node/self_report.h"
#include "gateway/common/memory/accounting.h"
#include "gateway/common/memory/address_space.h"
#include "gateway/common/memory/resident.h"
#include "gateway/common/net/tls.h"
#include "gateway/common/process/log.h"
#include "gateway/common/process/metrics.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

#include <event2/event.h>
#include <inttypes.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    TICK_MS = 1000,
    CONNECT_RETRY_MS = 500,
    RESERVED_DESCRIPTORS = 1024, /* for connections to the cluster */
};

static const struct gateway_service *gateway;
static uint64_t started_ms;
static bool has_listened;
static bool stopping;
static int exit_code;

static void log_start_failure(const char *why)
{
    log_event(LOG_ERROR, gateway_event("start_failed"), "why=\"%s\"", why);
    self_report_fault(SELF_FAULT_START, "%s", why);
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
    possible -= possible / 4; /* for the reserve of slots, and for connections before a login */
    if (possible >= wanted) {
        return wanted;
    }
    log_event(LOG_WARN, gateway_event("max_clients_lowered"),
              "max_clients=%" PRIu64 " open_files=%" PRIu64, possible, files);
    return possible;
}

/* Repeats until the cluster answers, or the settings prove wrong. */
static int reach_cluster(char why[SKV_ERROR_TEXT_BYTES])
{
    for (;;) {
        int code = gateway->connect(why);
        if (code == SKV_OK || code == SKV_DENIED || code == SKV_INVALID || code == SKV_IO ||
            code == SKV_WRONG_CLUSTER) {
            return code;
        }
        log_event(LOG_WARN, gateway_event("cluster_unreachable"), "why=\"%s\"", why);
        self_report_fault(SELF_FAULT_START, "it cannot reach the cluster: %s", why);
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
    if (code != SKV_OK ||
        !gateway_listener_open(options->listen, gateway->accept, why, sizeof(why))) {
        log_start_failure(why);
        exit_code = EXIT_FAILURE;
        loop_stop();
        return;
    }
    if (!gateway_options_protect_clients() && exposure_needs_protection(options->listen, false)) {
        log_event(LOG_WARN, gateway_event("exposed"),
                  "address=%s why=\"--insecure admits clients without TLS or credentials\"",
                  options->listen);
    }
    has_listened = true;
    self_report_serving();
    gateway->listening();
}

static void tick(void *context)
{
    (void)context;
    for (;;) {
        fiber_sleep_ms(TICK_MS);
        if (has_listened) {
            self_report_serving();
        }
        gateway_listener_tick();
        listen_tls_tick();
        gateway->tick();
        accounting_tick();
        fiber_tick();
        resident_tick();
    }
}

static void drain(void *context)
{
    (void)context;
    uint64_t deadline_ms = loop_monotonic_ms() + gateway_options()->stop_grace_ns / NS_PER_MS;
    gateway_listener_close();
    gateway->drain(deadline_ms);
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

static int serve(void)
{
    const struct gateway_options *options = gateway_options();
    char why[512];
    started_ms = loop_monotonic_ms();
    loop_init();
    signal(SIGPIPE, SIG_IGN);
    handle_signal(SIGTERM);
    handle_signal(SIGINT);
    handle_signal(SIGHUP);
    const char *problem = gateway->init(fit_clients(options->clients_max));
    if (problem != NULL) {
        log_start_failure(problem);
        return EXIT_FAILURE;
    }
    if ((options->listen_tls.key != NULL &&
         !listen_tls_load(&options->listen_tls, why, sizeof(why))) ||
        (options->metrics != NULL && !gateway_metrics_open(gateway->metrics, why, sizeof(why)))) {
        log_start_failure(why);
        return EXIT_FAILURE;
    }
    fiber_start(start, NULL);
    fiber_start(tick, NULL);
    loop_run();
    return exit_code;
}

void gateway_run(const struct gateway_service *service)
{
    gateway = service;
    address_space_init();
    if (log_stderr_start() != 0) {
        log_start_failure("cannot start logging: out of descriptors or threads");
        _exit(EXIT_FAILURE);
    }
    exit_code = serve();
    log_stderr_flush();
    fiber_check_leaks();
    _exit(exit_code); /* exit() would destroy library state that other threads still use */
}

uint64_t gateway_uptime_ms(void)
{
    return loop_monotonic_ms() - started_ms;
}
