/* See server.h.
 *
 * One port serves gRPC and JSON, so the gateway runs nghttp2 and llhttp on its own event
 * loop. A connection's first bytes select the HTTP version. In each iteration of the loop, a
 * connection gets 2 ms for its requests. Handlers always produce protobuf.
 *
 * A shutdown or the end of a client's access cancels its streams, Lock and Campaign. Other calls
 * in progress complete. */
#include "base/limits/port_gate.h"
#include "base/min_max.h"
#include "gateway/common/net/tls.h"
#include "gateway/common/process/log.h"
#include "gateway/etcd/transport/internal.h"

#include <inttypes.h>

enum {
    PENDING_PER_ADDRESS_MAX = 1024,
    BUDGET_BYTES_PER_PENDING = 512 * 1024,
    EVICTED_BYTES_MIN = 256 * 1024,
};

METRIC(etcd_clients, GAUGE, "open connections of etcd clients")
METRIC(etcd_connections_count, COUNTER, "connections accepted")

static LIST_HEAD(, etcd_connection) connections;
static size_t connection_count;
static struct port_gate *gate;
static bool is_draining;

/* A certificate is verified only in the handshake, so all clients must repeat that. */
static void close_if_ca_removed(void)
{
    static uint32_t known_removals;
    if (known_removals == listen_tls_ca_removals()) {
        return;
    }
    known_removals = listen_tls_ca_removals();
    log_event(LOG_INFO, "etcd.ca_removed", "disconnected=%zu", connection_count);
    for (struct etcd_connection *at = LIST_FIRST(&connections); at != NULL;
         at = LIST_NEXT(at, link)) {
        etcd_connection__advance(at, ETCD_CONNECTION_CLOSED);
    }
}

void etcd_server_accept(int fd)
{
    port_gate_add(gate, fd);
    struct etcd_connection *connection = etcd_connection__create(fd);
    close_if_ca_removed(); /* the new connection already has the new files */
    LIST_INSERT_HEAD(&connections, connection, link);
    metric_set(&etcd_clients, ++connection_count);
    metric_add(&etcd_connections_count, 1);
}

void etcd_server__forget(struct etcd_connection *connection)
{
    port_gate_remove(gate, connection->socket.fd);
    LIST_REMOVE(connection, link);
    metric_set(&etcd_clients, --connection_count);
}

bool etcd_server__admit(struct etcd_connection *connection, uint64_t account)
{
    if (connection->is_admitted) {
        return true;
    }
    struct charge charge = {.budget = connection->charge.budget, .account = account};
    if (!accounting_set(&charge, connection->charge.amount) ||
        !port_gate_admit(gate, connection->socket.fd, charge.account)) {
        charge_release(&charge);
        LOG_WARN_LIMITED("etcd.too_many_clients", "peer=%s max_clients=%" PRIu64,
                         connection->socket.peer, gateway_options()->clients_max);
        return false;
    }
    charge_release(&connection->charge);
    connection->charge = charge;
    connection->is_admitted = true;
    return true;
}

bool etcd_server_init(uint64_t clients_max)
{
    listen_tls_offer("\002h2\010http/1.1");
    if (gateway_options()->cluster_tls.ca != NULL) { /* the cluster can verify passwords */
        listen_tls_waive_certificates();
    }
    etcd_routes_init();
    uint64_t affordable = 1 + budget_limit(budget_client_memory()) / BUDGET_BYTES_PER_PENDING;
    const struct port_gate_options gate_options = {
        .name = "etcd",
        .pending_per_address_max = (uint32_t)min_of(affordable, PENDING_PER_ADDRESS_MAX)};
    if (port_gate_create(&gate_options, &gate) != 0) {
        return false;
    }
    port_gate_set_slots(gate, clients_max);
    return true;
}

void etcd_server_tick(void)
{
    listen_tls_poll();
    close_if_ca_removed();
    for (struct etcd_connection *at = LIST_FIRST(&connections); at != NULL;
         at = LIST_NEXT(at, link)) {
        etcd_connection__tick(at);
    }
}

void etcd_server_drain(void)
{
    is_draining = true;
    for (struct etcd_connection *at = LIST_FIRST(&connections); at != NULL;
         at = LIST_NEXT(at, link)) {
        etcd_connection__retire(at, etcd_status_of(ETCD_STOPPED).message);
    }
}

size_t etcd_server_connection_count(void)
{
    return connection_count;
}

static size_t charged_bytes(const struct etcd_connection *connection)
{
    size_t size = connection->charge.amount;
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        size += at->charge.amount;
    }
    return size;
}

size_t etcd_server_evict(uint64_t account)
{
    struct etcd_connection *largest = NULL;
    size_t largest_bytes = EVICTED_BYTES_MIN;
    for (struct etcd_connection *at = LIST_FIRST(&connections); at != NULL;
         at = LIST_NEXT(at, link)) {
        size_t size = at->charge.account == account && at->state == ETCD_CONNECTION_OPEN
                          ? charged_bytes(at)
                          : 0;
        if (size > largest_bytes) {
            largest = at;
            largest_bytes = size;
        }
    }
    if (largest == NULL) {
        return 0;
    }
    LOG_WARN_LIMITED("etcd.client_evicted", "peer=%s bytes=%zu", largest->socket.peer,
                     largest_bytes);
    etcd_connection__advance(largest, ETCD_CONNECTION_CLOSED);
    return largest_bytes;
}

bool etcd_server__is_draining(void)
{
    return is_draining;
}
