/* The logins of a connection. The first is that of its certificate, or of the lack of one. Each token
 * that its calls present gets another, because a proxy can carry the calls of several users. */
#include "base/node/link.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/log/keyspace.h"
#include "gateway/etcd/transport/internal.h"

#include <openssl/ssl.h>
#include <time.h>

enum {
    LOGINS_MAX = 256,
    UNADMITTED_LOGINS_MAX = 4, /* so that guessing tokens costs handshakes */
    IDLE_S = 60,
    RENEWAL_MARGIN_S = 10,
};

static time_t now_s(void)
{
    return (time_t)(node_link_time_ms(clock_system()) / 1000);
}

/* A client that connects within the margin would only come back with the same certificate. */
static void schedule_renewal(struct etcd_connection *connection, const X509 *certificate)
{
    struct tm expiry;
    if (ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &expiry) == 1 &&
        timegm(&expiry) - RENEWAL_MARGIN_S > now_s()) {
        connection->renewal_s = timegm(&expiry) - RENEWAL_MARGIN_S;
    }
}

static void acquire_access(struct etcd_login *login)
{
    struct etcd_connection *connection = login->connection;
    if (login->token.size > 0) {
        login->access = etcd_access_acquire_token(buf_view(&login->token));
    } else {
        SSL *tls = connection->socket.tls;
        X509 *certificate = tls != NULL ? SSL_get1_peer_certificate(tls) : NULL;
        login->has_certificate = certificate != NULL;
        if (certificate != NULL) {
            schedule_renewal(connection, certificate);
        }
        login->access = etcd_access_acquire(certificate);
        X509_free(certificate);
    }
    if (connection->state == ETCD_CONNECTION_OPEN && login->access->refusal.code == 0) {
        /* Each call tries again, and reports a refusal. */
        (void)etcd_server__admit(connection, login->access->account);
    }
}

static enum etcd_error open_keyspace(struct etcd_login *login)
{
    const struct etcd_access access = *login->access; /* it may change meanwhile */
    struct etcd_keyspace *keyspace = NULL;
    enum etcd_error error = etcd_keyspace_open(bytes_of_string(access.keyspace), &keyspace);
    etcd_keyspace_unref(login->keyspace);
    login->keyspace = error == ETCD_OK ? keyspace : NULL;
    return error;
}

static bool awaits_keyspace(const struct etcd_call *call, const struct etcd_login *login)
{
    return call->login == login && call->route != NULL && !call->route->is_public &&
           call->keyspace == NULL;
}

/* The calls that it wakes after the first step ask for the second one. */
static void take_step(void *context)
{
    struct etcd_login *login = context;
    struct etcd_connection *connection = login->connection;
    enum etcd_error error = ETCD_OK;
    if (connection->state == ETCD_CONNECTION_OPEN && login->access == NULL) {
        acquire_access(login);
    } else if (connection->state == ETCD_CONNECTION_OPEN && login->access->refusal.code == 0) {
        error = open_keyspace(login);
    }
    login->is_busy = false;
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        if (error != ETCD_OK && awaits_keyspace(at, login)) {
            etcd_call__finish(at, etcd_status_of(error));
        }
        loop_defer(&at->task);
    }
    loop_defer(&connection->task);
}

void etcd_login__advance(struct etcd_login *login)
{
    if (!login->is_busy) {
        login->is_busy = true;
        fiber_start_request(login->connection->charge.account, take_step, login);
    }
}

struct etcd_login *etcd_login__find(struct etcd_connection *connection, struct bytes token)
{
    for (size_t i = 0; i < connection->logins.count; i++) {
        struct etcd_login *login = connection->logins.items[i];
        if (bytes_equal(buf_view(&login->token), token)) {
            login->idle_s = 0;
            return login;
        }
    }
    if (connection->logins.count >=
        (connection->is_admitted ? LOGINS_MAX : UNADMITTED_LOGINS_MAX)) {
        return NULL;
    }
    struct etcd_login *login = mem_calloc(1, sizeof(*login));
    login->connection = connection;
    buf_append_bytes(&login->token, token);
    ARRAY_PUSH(&connection->logins, login);
    return login;
}

static void remove_at(struct etcd_connection *connection, size_t index)
{
    struct etcd_login *login = connection->logins.items[index];
    connection->logins.items[index] = connection->logins.items[--connection->logins.count];
    etcd_keyspace_unref(login->keyspace);
    etcd_access_release(login->access);
    buf_deinit(&login->token);
    free(login);
}

void etcd_logins__tick(struct etcd_connection *connection)
{
    for (struct etcd_call *at = TAILQ_FIRST(&connection->calls); at != NULL;
         at = TAILQ_NEXT(at, link)) {
        at->login->idle_s = 0;
    }
    for (size_t i = connection->logins.count; i-- > 1;) {
        struct etcd_login *login = connection->logins.items[i];
        bool is_accepted = login->access != NULL && login->access->refusal.code == 0;
        if (!login->is_busy && login->idle_s++ > (is_accepted ? IDLE_S : 0)) {
            remove_at(connection, i);
        }
    }
    if (connection->renewal_s != 0 && now_s() >= connection->renewal_s) {
        etcd_connection__retire(connection, "shardkv: the client certificate is about to expire; "
                                            "connect again with the renewed one");
    }
}

bool etcd_logins__clear(struct etcd_connection *connection)
{
    for (size_t i = connection->logins.count; i-- > 0;) {
        if (connection->logins.items[i]->is_busy) {
            return false;
        }
        remove_at(connection, i);
    }
    ARRAY_DEINIT(&connection->logins);
    return true;
}
