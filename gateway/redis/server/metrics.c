/* See metrics.h. */
#include "gateway/redis/server/metrics.h"

#include "base/metrics.h"
#include "gateway/redis/server/connection.h"
#include "gateway/redis/server/listener.h"
#include "gateway/redis/server/options.h"
#include "server/monitor/http/exporter.h"
#include "server/monitor/http/process_metrics.h"

METRIC(redis_clients, GAUGE, "connected Redis clients")
METRIC(redis_blocked_clients, GAUGE, "clients that wait in a blocking command")
METRIC(redis_client_memory_bytes, GAUGE, "buffered requests and replies")
METRIC(redis_charged_memory_bytes, GAUGE, "memory that is charged to users")
METRIC(redis_connections_count, COUNTER, "connections accepted")
METRIC(redis_rejected_connections_count, COUNTER, "connections refused because of --max-clients")
METRIC(redis_evicted_clients_count, COUNTER, "clients disconnected because of a memory limit")
METRIC(redis_protocol_errors_count, COUNTER, "clients disconnected because of malformed input")
METRIC(redis_received_bytes, COUNTER, "bytes received from Redis clients")
METRIC(redis_sent_bytes, COUNTER, "bytes sent to Redis clients")

static struct exporter *exporter; /* runs until the process exits */
static double started_unix_s;

static void write_metrics(void *context, struct buf *out)
{
    (void)context;
    const struct process_metrics process = {
        .version = SHARDKV_VERSION,
        .port = redis_listener_port(),
        .started_unix_s = started_unix_s,
    };
    metrics_text(out);
    process_metrics_text(&process, out);
}

bool gateway_metrics_open(char *why, size_t why_size)
{
    const struct gateway_options *options = gateway_options();
    const struct exporter_tls tls = {options->cluster_tls.certificate, options->cluster_tls.key};
    started_unix_s = (double)loop_unix_ms() / 1000;
    int error = exporter_open(options->metrics, options->metrics_tls ? &tls : NULL, write_metrics,
                              NULL, &exporter);
    if (error != 0) {
        snprintf(why, why_size, "cannot serve --metrics=%s: %s", options->metrics,
                 error == ERR_EXISTS        ? "the address is in use"
                 : error == ERR_UNSUPPORTED ? "--tls-cert or --tls-key is unusable"
                                            : "it is not an address of this machine");
    }
    return error == 0;
}

void gateway_metrics_update(void)
{
    const struct connection_totals connections = connections_totals();
    const struct session_totals sessions = session_totals();
    metric_set(&redis_clients, connections.clients);
    metric_set(&redis_blocked_clients, sessions.blocked);
    metric_set(&redis_client_memory_bytes, connections.buffer_bytes + sessions.queued_bytes);
    metric_set(&redis_charged_memory_bytes, budget_total(budget_client_memory()));
    metric_set(&redis_connections_count, connections.accepted);
    metric_set(&redis_rejected_connections_count, connections.rejected);
    metric_set(&redis_evicted_clients_count, connections.evicted);
    metric_set(&redis_protocol_errors_count, connections.protocol_errors);
    metric_set(&redis_received_bytes, connections.received_bytes);
    metric_set(&redis_sent_bytes, connections.sent_bytes);
}
