/* Decides whether a call may start or go on, and in which keyspace. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/internal.h"

#include <openssl/ssl.h>

static bool is_permitted(const struct etcd_access *access, const struct etcd_keyspace *keyspace)
{
    return keyspace != NULL && is_text(etcd_keyspace_name(keyspace), access->keyspace);
}

static bool awaits_keyspace(const struct etcd_call *call)
{
    return call->route != NULL && !call->route->is_public && call->keyspace == NULL;
}

static void acquire_access(struct etcd_connection *connection)
{
    SSL *tls = connection->socket.tls;
    X509 *certificate = tls != NULL ? SSL_get1_peer_certificate(tls) : NULL;
    connection->access = etcd_access_acquire(certificate);
    X509_free(certificate);
    if (connection->state == ETCD_CONNECTION_OPEN && connection->access->refusal.code == 0) {
        (void)etcd_server__admit(connection); /* each call tries again, and reports a refusal */
    }
}

static enum etcd_error open_keyspace(struct etcd_connection *connection)
{
    const struct etcd_access access = *connection->access; /* it may change meanwhile */
    struct etcd_keyspace *keyspace = NULL;
    enum etcd_error error = etcd_keyspace_open(bytes_of_string(access.keyspace), &keyspace);
    etcd_keyspace_unref(connection->keyspace);
    connection->keyspace = error == ETCD_OK ? keyspace : NULL;
    return error;
}

/* Takes the next of the two steps. The calls that it wakes ask for the second one. */
static void log_in(void *context)
{
    struct etcd_connection *connection = context;
    enum etcd_error error = ETCD_OK;
    if (connection->state == ETCD_CONNECTION_OPEN && connection->access == NULL) {
        acquire_access(connection);
    } else if (connection->state == ETCD_CONNECTION_OPEN && connection->access->refusal.code == 0) {
        error = open_keyspace(connection);
    }
    connection->is_logging_in = false;
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        if (error != ETCD_OK && awaits_keyspace(at)) {
            etcd_call__finish(at, etcd_status_of(error));
        }
        loop_defer(&at->task);
    }
    loop_defer(&connection->task);
}

void etcd_admission__log_in(struct etcd_connection *connection)
{
    if (!connection->is_logging_in) {
        connection->is_logging_in = true;
        fiber_start_request(connection->charge.account, log_in, connection);
    }
}

/* A unary call that has started may have written, so its outcome is unknown. */
static bool refuse(struct etcd_call *call, struct etcd_status status)
{
    bool is_unknown = call->is_started && !call->route->method->streams_responses;
    etcd_call__finish(call, is_unknown ? etcd_status_of(ETCD_TIMEOUT) : status);
    return false;
}

static bool bind_keyspace(struct etcd_call *call)
{
    struct etcd_connection *connection = call->connection;
    if (!etcd_server__admit(connection)) {
        return refuse(call, etcd_status_of(ETCD_TOO_MANY_REQUESTS));
    }
    if (!is_permitted(connection->access, connection->keyspace) ||
        !etcd_keyspace_is_open(connection->keyspace)) {
        etcd_admission__log_in(connection);
        return false;
    }
    call->keyspace = etcd_keyspace_ref(connection->keyspace);
    if (call->charge.account != connection->charge.account) {
        charge_release(&call->charge);
        call->charge.account = connection->charge.account;
    }
    return true;
}

bool etcd_admission__check(struct etcd_call *call)
{
    const struct etcd_access *access = call->connection->access;
    if (call->route->is_open_ended && etcd_server__is_draining()) {
        return refuse(call, etcd_status_of(ETCD_STOPPED));
    }
    if (call->route->is_public || access == NULL) {
        return call->route->is_public;
    }
    if (access->refusal.code != 0) {
        return refuse(call, access->refusal);
    }
    if (call->keyspace == NULL && !bind_keyspace(call)) {
        return false;
    }
    bool is_writing =
        call->is_started && call->may_write && !call->route->method->streams_responses;
    if (!is_permitted(access, call->keyspace) || (is_writing && !access->may_write)) {
        return refuse(call, etcd_status_of(ETCD_PERMISSION_DENIED));
    }
    call->may_write = access->may_write;
    if (call->request.requires_leader && etcd_keyspace_health(call->keyspace) == ETCD_NO_LEADER) {
        return refuse(call, etcd_status_of(ETCD_NO_LEADER));
    }
    return true;
}
