/* See eviction.h. */
#include "gateway/redis/server/eviction.h"

#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/server/options.h"

enum {
    SMALL_CLIENT_BYTES = 64 * 1024, /* never disconnected for another client's sake */
    UNAUTHENTICATED_BYTES_MAX = 1024 * 1024,
    /* The connection, its events and its idle session. */
    CONNECTION_BYTES = 2048,
    CHARGE_STEP_BYTES = 4096, /* so that small requests do not change the charge */
};

static uint64_t evicted_count;

uint64_t eviction_count(void)
{
    return evicted_count;
}

void eviction_disconnect(struct redis_connection *connection, const char *limit)
{
    log_event(LOG_WARN, "redis.client_evicted", "peer=%s limit=%s bytes=%zu unsent_bytes=%zu",
              connection->socket.peer, limit, connection_memory_bytes(connection),
              byte_queue_size(&connection->output));
    evicted_count++;
    connection_kill(connection);
}

/* NULL: all are small. ACCOUNT_CLUSTER selects every account. */
static struct redis_connection *find_largest(uint64_t account,
                                             size_t (*size_of)(const struct redis_connection *))
{
    struct redis_connection *largest = NULL;
    size_t largest_bytes = 0;
    bool largest_is_spared = true;
    for (size_t i = 0; i < connections_count(); i++) {
        struct redis_connection *connection = connections_at(i);
        if (connection->state == CONNECTION_CLOSED ||
            (account != ACCOUNT_CLUSTER && account != connection->charge.account)) {
            continue;
        }
        size_t size = size_of(connection);
        /* CLIENT NO-EVICT must not cost another user a client. */
        bool is_spared = account != ACCOUNT_CLUSTER && connection->session != NULL &&
                         connection->session->no_evict;
        if (size > SMALL_CLIENT_BYTES &&
            (is_spared == largest_is_spared ? size > largest_bytes : largest_is_spared)) {
            largest = connection;
            largest_bytes = size;
            largest_is_spared = is_spared;
        }
    }
    return largest;
}

static size_t reclaimable_bytes(const struct redis_connection *connection)
{
    return connection_memory_bytes(connection) +
           (connection->session != NULL ? pubsub_session_bytes(connection->session) : 0);
}

size_t eviction_reclaim(uint64_t account)
{
    struct redis_connection *largest = find_largest(account, reclaimable_bytes);
    if (largest == NULL) {
        return 0;
    }
    size_t size = reclaimable_bytes(largest);
    eviction_disconnect(largest, "memory");
    return size;
}

static size_t label_bytes(const char *label)
{
    return label != NULL ? strlen(label) : 0;
}

size_t eviction_cost_of(const struct redis_connection *connection, size_t more)
{
    size_t size = CONNECTION_BYTES + client_socket_memory_bytes(&connection->socket) + more +
                  byte_queue_resident_bytes(&connection->input) +
                  byte_queue_resident_bytes(&connection->output) +
                  label_bytes(connection->labels.name) + label_bytes(connection->labels.library) +
                  label_bytes(connection->labels.library_version);
    return (size + CHARGE_STEP_BYTES - 1) / CHARGE_STEP_BYTES * CHARGE_STEP_BYTES;
}

bool eviction_charge(struct redis_connection *connection, size_t more)
{
    struct charge *charge = &connection->charge;
    size_t amount = eviction_cost_of(connection, more);
    size_t freed = 0;
    while (connection->state != CONNECTION_CLOSED && !accounting_set_buffers(charge, amount)) {
        if (freed >= amount - charge->amount) {
            charge_force(charge, amount); /* a session frees its part later */
            break;
        }
        size_t size = eviction_reclaim(charge->account);
        if (size == 0) {
            eviction_disconnect(connection, "memory");
        }
        freed += size;
    }
    return connection->state != CONNECTION_CLOSED;
}

void eviction_enforce_limits(struct redis_connection *connection)
{
    size_t size = connection_memory_bytes(connection);
    if (size <= SMALL_CLIENT_BYTES) {
        return;
    }
    const struct redis_options *options = redis_options();
    if (!connection->parser.authenticated && size > UNAUTHENTICATED_BYTES_MAX) {
        eviction_disconnect(connection, "unauthenticated");
    } else if (size > options->client_bytes_max) {
        eviction_disconnect(connection, "client-memory");
    } else if (connections_totals().buffer_bytes + session_totals().queued_bytes >
               options->all_clients_bytes_max) {
        struct redis_connection *largest =
            find_largest(budget_heaviest(budget_client_memory()), connection_memory_bytes);
        if (largest == NULL) {
            largest = find_largest(ACCOUNT_CLUSTER, connection_memory_bytes);
        }
        if (largest != NULL) {
            eviction_disconnect(largest, "total-client-memory");
        }
    }
}
