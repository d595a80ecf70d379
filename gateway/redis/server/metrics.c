/* See metrics.h. */
#include "gateway/redis/server/metrics.h"

#include "base/metrics.h"
#include "gateway/redis/server/connection.h"

METRIC(redis_clients, GAUGE, "connected Redis clients")
METRIC(redis_blocked_clients, GAUGE, "clients that wait in a blocking command")
METRIC(redis_client_memory_bytes, GAUGE, "buffered requests and replies")
METRIC(redis_charged_memory_bytes, GAUGE, "memory that is charged to users")
METRIC(redis_memory_refusals_count, COUNTER, "allocations that the memory budget refused")
METRIC(redis_connections_count, COUNTER, "connections accepted")
METRIC(redis_rejected_connections_count, COUNTER, "connections refused because of --max-clients")
METRIC(redis_evicted_clients_count, COUNTER, "clients disconnected because of a memory limit")
METRIC(redis_protocol_errors_count, COUNTER, "clients disconnected because of malformed input")
METRIC(redis_received_bytes, COUNTER, "bytes received from Redis clients")
METRIC(redis_sent_bytes, COUNTER, "bytes sent to Redis clients")

void redis_metrics_update(void)
{
    const struct connection_totals connections = connections_totals();
    const struct session_totals sessions = session_totals();
    metric_set(&redis_clients, connections.clients);
    metric_set(&redis_blocked_clients, sessions.blocked);
    metric_set(&redis_client_memory_bytes, connections.buffer_bytes + sessions.queued_bytes);
    metric_set(&redis_charged_memory_bytes, budget_total(budget_client_memory()));
    metric_set(&redis_memory_refusals_count, accounting_refusals());
    metric_set(&redis_connections_count, connections.accepted);
    metric_set(&redis_rejected_connections_count, connections.rejected);
    metric_set(&redis_evicted_clients_count, connections.evicted);
    metric_set(&redis_protocol_errors_count, connections.protocol_errors);
    metric_set(&redis_received_bytes, connections.received_bytes);
    metric_set(&redis_sent_bytes, connections.sent_bytes);
}
