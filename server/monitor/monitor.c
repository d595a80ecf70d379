/* See monitor.h. */
#include "server/monitor/monitor.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/node/self_report.h"
#include "server/host/hosted.h"
#include "server/monitor/health.h"
#include "server/monitor/http/process_metrics.h"
#include "server/monitor/http_access.h"
#include "server/monitor/metrics_call.h"
#include "server/monitor/node_metrics.h"
#include "server/monitor/reflection.h"

#include <pthread.h>
#include <stdlib.h>

struct monitor {
    struct monitor_options options;
    struct health *health;
    struct exporter *exporter; /* NULL: nobody asked for metrics */
    struct metrics_call metrics_call;
    double started_unix_s;
};

/* exporter_tell_fn */
static void collect(void *context, struct buf *out)
{
    static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* HTTP and gRPC both call this */
    const struct monitor *monitor = context;
    const struct server *server = monitor->options.server;
    const struct process_metrics process = {
        .version = monitor->options.version,
        .data = server->settings.data,
        .port = rpc_server_port(server->rpc_server),
        .started_unix_s = monitor->started_unix_s,
    };
    pthread_mutex_lock(&mutex);
    process_metrics_text(&process, out);
    node_metrics_text(monitor->options.node, server->node.group_id, out);
    rpc_server_metrics(server->rpc_server, out);
    if (monitor->options.tell != NULL) {
        monitor->options.tell(monitor->options.context, out);
    }
    metrics_text(out);
    pthread_mutex_unlock(&mutex);
}

/* server.stopping */
static void stopping(void *context)
{
    const struct monitor *monitor = context;
    health_stop(monitor->health);
    if (monitor->options.stopping != NULL) {
        monitor->options.stopping(monitor->options.context);
    }
}

static enum server_exit open_services(struct monitor *monitor)
{
    const struct monitor_options *options = &monitor->options;
    struct server *server = options->server;
    int error = health_create(server->rpc, server->rpc_server, options->node, options->kind,
                              &monitor->health);
    error = error != 0 ? error : reflection_add_methods(server->rpc_server, options->kind);
    monitor->metrics_call = (struct metrics_call){.collect = collect, .context = monitor};
    error = error != 0 ? error : metrics_call_open(&monitor->metrics_call, server->rpc_server);
    if (error != 0) {
        server_main_complain("cannot add the health service: %s", err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    server->stopping = stopping;
    server->stopping_context = monitor;
    return SERVER_EXIT_OK;
}

static enum server_exit open_metrics(struct monitor *monitor)
{
    const char *address = monitor->options.server->settings.metrics;
    if (address == NULL) {
        return SERVER_EXIT_OK;
    }
    const struct server_settings *settings = &monitor->options.server->settings;
    const struct exporter_security security = {
        .tls = {settings->tls_ca, settings->tls_certificate, settings->tls_key},
        .wants_tls = settings->metrics_tls,
        .insecure = settings->insecure,
        .admit = http_access_admit,
        .admit_context = monitor->options.server->auth};
    int error = exporter_open(address, &security, collect, monitor, &monitor->exporter);
    if (error == ERR_UNSUPPORTED) {
        server_main_complain("--metrics: cannot serve HTTPS with the certificate in %s",
                             settings->tls_certificate);
        return SERVER_EXIT_USAGE;
    }
    if (error != 0) {
        server_main_complain("--metrics=%s: cannot listen there: %s", address,
                             error == ERR_EXISTS    ? "the address is in use"
                             : error == ERR_INVALID ? "it is not an address of this machine"
                                                    : err_text(error));
        return SERVER_EXIT_ADDRESS;
    }
    if (monitor->options.server->hosted != NULL) {
        hosted_report_metrics_port(monitor->options.server->hosted, exporter_port(monitor->exporter));
    } else {
        self_report_metrics_port(exporter_port(monitor->exporter));
    }
    log_event(LOG_INFO, "metrics.ready", "listen=%s port=%u", address,
              (unsigned)exporter_port(monitor->exporter));
    return SERVER_EXIT_OK;
}

enum server_exit monitor_open(const struct monitor_options *options, struct monitor **out)
{
    struct monitor *monitor = mem_calloc(1, sizeof(*monitor));
    monitor->options = *options;
    monitor->started_unix_s = (double)clock_wall_ns(clock_system()) / (double)NS_PER_S;
    enum server_exit code = open_services(monitor);
    code = code != SERVER_EXIT_OK ? code : open_metrics(monitor);
    if (code != SERVER_EXIT_OK) {
        monitor_close(monitor);
        monitor = NULL;
    }
    *out = monitor;
    return code;
}

void monitor_close(struct monitor *monitor)
{
    if (monitor != NULL) {
        exporter_close(monitor->exporter);
        metrics_call_close(&monitor->metrics_call);
        health_destroy(monitor->health);
        monitor->options.server->stopping = NULL;
        free(monitor);
    }
}
