/* See http.h. This file creates the listener, because libmicrohttpd does not report why it cannot
 * bind an address. */
#include "server/monitor/http/http.h"

#include "base/clock.h"
#include "base/host.h"
#include "base/limits/attempts.h"
#include "base/limits/budget.h"
#include "base/limits/port_gate.h"
#include "base/min_max.h"
#include "base/threads/scope.h"
#include "server/monitor/http/http_tls.h"

#include <errno.h>
#include <gnutls/abstract.h>
#include <microhttpd.h>
#include <netdb.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    HOST_BYTES_MAX = 256,
    CLOSING_MAX = 128, /* connections that the gate has shut down */
    FAILURE_DELAY_MS = 1000,
    CONNECTION_BYTES = 36 * 1024,
    TLS_SESSION_BYTES = 36 * 1024,
    THREAD_BYTES = 32 * 1024, /* the resident part of its stack */
    UNSENT_DIVISOR = 8,       /* of the client budget */
};

struct http_server {
    struct http_options options; /* `address` and `tls` are valid only during http_open */
    struct MHD_Daemon *daemon;
    struct scope *scope;  /* of http_open's caller; the daemon's threads do not inherit it */
    struct http_tls *tls; /* NULL: plaintext */
    bool listens_on_loopback;
    struct port_gate *gate;
    struct budget unsent;
    pthread_mutex_t serving; /* held for a request, unless the handler is concurrent */
};

struct unsent_body {
    struct blob *blob;
    struct charge charge;
};

/* ---- responses ---- */

struct http_response http_text(enum http_status status, const char *text)
{
    return (struct http_response){.status = status,
                                  .content_type = "text/plain; charset=utf-8",
                                  .body = blob_copy(bytes_of_string(text))};
}

static void release_body(void *context)
{
    struct unsent_body *body = context;
    charge_release(&body->charge);
    blob_unref(body->blob);
    free(body);
}

static int socket_of(struct MHD_Connection *connection)
{
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
}

static uint64_t address_of(struct MHD_Connection *connection)
{
    return peer_account(peer_of_socket(socket_of(connection)));
}

static bool add_header(struct MHD_Response *response, struct http_header header)
{
    return header.name == NULL ||
           MHD_add_response_header(response, header.name, header.value) == MHD_YES;
}

static enum MHD_Result respond(struct http_server *server, struct MHD_Connection *connection,
                               struct http_response answer)
{
    struct bytes body = blob_view(answer.body);
    struct unsent_body *unsent = mem_alloc(sizeof(*unsent));
    *unsent = (struct unsent_body){answer.body,
                                   {.budget = &server->unsent, .account = address_of(connection)}};
    charge_force(&unsent->charge, body.size);
    struct MHD_Response *response = MHD_create_response_from_buffer_with_free_callback_cls(
        body.size, (void *)body.data, release_body, unsent);
    if (response == NULL) {
        release_body(unsent);
        return MHD_NO;
    }
    bool ok = add_header(response, (struct http_header){"Content-Type", answer.content_type}) &&
              add_header(response, answer.header);
    /* A client can present a renewed certificate only on a new connection. */
    if (answer.status == HTTP_UNAUTHORIZED && server->tls != NULL) {
        ok = ok && add_header(response, (struct http_header){"Connection", "close"});
    }
    for (const struct http_header *at = server->options.headers; at && at->name != NULL; at++) {
        ok = ok && add_header(response, *at);
    }
    enum MHD_Result result = ok ? MHD_queue_response(connection, answer.status, response) : MHD_NO;
    MHD_destroy_response(response); /* the connection has its own reference */
    return result;
}

/* ---- requests ---- */

/* gives; see http_request.token */
static char *read_token(struct MHD_Connection *connection)
{
    static const char BEARER[] = "Bearer ";
    const char *header = MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Authorization");
    if (header == NULL) {
        return NULL;
    }
    if (strncasecmp(header, BEARER, strlen(BEARER)) == 0) {
        return mem_strdup(header + strlen(BEARER));
    }
    char *password = NULL;
    char *user = MHD_basic_auth_get_username_password(connection, &password);
    char *token = mem_strdup(password != NULL ? password : "");
    if (password != NULL) {
        explicit_bzero(password, strlen(password));
        MHD_free(password);
    }
    MHD_free(user);
    return token;
}

static gnutls_session_t session_of(struct MHD_Connection *connection)
{
    return MHD_get_connection_info(connection, MHD_CONNECTION_INFO_GNUTLS_SESSION)->tls_session;
}

static struct http_response call_handler(const struct http_server *server,
                                         struct MHD_Connection *connection, const char *path)
{
    char *token = read_token(connection);
    struct http_request request = {
        .path = path,
        .host = MHD_lookup_connection_value(connection, MHD_HEADER_KIND, "Host"),
        .token = token,
        .listens_on_loopback = server->listens_on_loopback,
    };
    if (server->tls != NULL) {
        http_tls_identify(session_of(connection), &request.certificate);
    }
    struct http_response response = server->options.handle(server->options.context, &request);
    http_tls_forget(&request.certificate);
    if (token != NULL) {
        explicit_bzero(token, strlen(token));
        free(token);
    }
    return response;
}

static struct http_response serve(struct http_server *server, struct MHD_Connection *connection,
                                  const char *path)
{
    int socket = socket_of(connection);
    uint64_t address = address_of(connection);
    if (server->options.unsent_bytes_max > 0) {
        uint64_t share = budget_limit(budget_client_memory()) / UNSENT_DIVISOR;
        budget_set_limit(&server->unsent, min_of(server->options.unsent_bytes_max, share));
    }
    if (budget_available(&server->unsent, address) == 0) {
        return http_text(HTTP_UNAVAILABLE, "Too many responses are unread. Try again.\n");
    }
    struct http_response response = call_handler(server, connection, path);
    if (response.account != 0 && port_gate_admit(server->gate, socket, response.account)) {
        return response;
    }
    if (response.status == HTTP_OK) {
        port_gate_add(server->gate, socket); /* a scraper may keep its connection */
    } else if (response.status == HTTP_UNAUTHORIZED && server->tls != NULL &&
               server->options.is_concurrent &&
               !attempts_allow(address, 1, clock_now_ns(clock_system()))) {
        /* Unlike a sleep, this ends when the socket is shut down. */
        (void)poll(&(struct pollfd){.fd = socket}, 1, FAILURE_DELAY_MS);
    }
    return response;
}

/* Called after the request's headers, for each chunk of its body, and at its end. */
static enum MHD_Result on_request(void *context, struct MHD_Connection *connection, const char *url,
                                  const char *method, const char *version, const char *body,
                                  size_t *body_size, void **state)
{
    (void)version;
    (void)body;
    struct http_server *server = context;
    (void)scope_enter(server->scope);
    static char seen;
    if (*state == NULL) {
        *state = &seen;
        return MHD_YES;
    }
    if (*body_size > 0) { /* discards it */
        *body_size = 0;
        return MHD_YES;
    }
    if (strcmp(method, MHD_HTTP_METHOD_GET) != 0 && strcmp(method, MHD_HTTP_METHOD_HEAD) != 0) {
        struct http_response refusal = http_text(HTTP_METHOD_NOT_ALLOWED, server->options.usage);
        refusal.header = (struct http_header){"Allow", "GET, HEAD"};
        return respond(server, connection, refusal);
    }
    if (server->options.is_concurrent) {
        return respond(server, connection, serve(server, connection, url));
    }
    pthread_mutex_lock(&server->serving);
    enum MHD_Result result = respond(server, connection, serve(server, connection, url));
    pthread_mutex_unlock(&server->serving);
    return result;
}

/* A new connection is announced on the accepting thread, before its handshake. */
static void on_connection(void *context, struct MHD_Connection *connection, void **state,
                          enum MHD_ConnectionNotificationCode event)
{
    (void)state;
    struct http_server *server = context;
    (void)scope_enter(server->scope);
    if (event != MHD_CONNECTION_NOTIFY_STARTED) {
        port_gate_remove(server->gate, socket_of(connection));
        return;
    }
    port_gate_add(server->gate, socket_of(connection));
    if (server->tls != NULL) {
        http_tls_prepare(server->tls, session_of(connection));
    }
}

/* libmicrohttpd needs a certificate or this callback to start. The callback has no context, so
 * on_connection replaces the credentials of each session instead. */
static int no_certificate(gnutls_session_t session, const gnutls_datum_t *authorities,
                          int authority_count, const gnutls_pk_algorithm_t *algorithms,
                          int algorithm_count, gnutls_pcert_st **chain, unsigned *chain_count,
                          gnutls_privkey_t *key)
{
    (void)session;
    (void)authorities;
    (void)authority_count;
    (void)algorithms;
    (void)algorithm_count;
    *chain = NULL;
    *chain_count = 0;
    *key = NULL;
    return -1;
}

/* ---- lifecycle ---- */

static int error_of_listening(int number)
{
    return number == EADDRINUSE ? ERR_EXISTS : number == EADDRNOTAVAIL ? ERR_INVALID : ERR_IO;
}

static int listen_on(const struct addrinfo *at, int *out)
{
    const int one = 1;
    int listener = socket(at->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (listener < 0) {
        return ERR_IO;
    }
    if (setsockopt(listener, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) != 0 ||
        bind(listener, at->ai_addr, at->ai_addrlen) != 0 || listen(listener, SOMAXCONN) != 0) {
        int error = error_of_listening(errno);
        (void)close(listener);
        return error;
    }
    *out = listener;
    return 0;
}

/* gives *out */
static int listen_at(const char *address, int *out)
{
    char host[HOST_BYTES_MAX];
    const char *colon = strrchr(address, ':');
    if (colon == NULL || (size_t)(colon - address) >= sizeof(host)) {
        return ERR_INVALID;
    }
    bool bracketed = address[0] == '[';
    (void)snprintf(host, sizeof(host), "%.*s", (int)(colon - address) - (bracketed ? 2 : 0),
                   address + (bracketed ? 1 : 0));
    const struct addrinfo hints = {.ai_flags = AI_PASSIVE | AI_NUMERICSERV,
                                   .ai_socktype = SOCK_STREAM};
    struct addrinfo *found = NULL;
    if (getaddrinfo(host, colon + 1, &hints, &found) != 0) {
        return ERR_INVALID;
    }
    host_warn_of_loopback_name(address);
    int error = listen_on(found, out);
    freeaddrinfo(found);
    return error;
}

static bool is_loopback(int listener)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } address = {.v6 = {0}};
    socklen_t size = sizeof(address);
    if (getsockname(listener, &address.any, &size) != 0) {
        return false;
    }
    return address.any.sa_family == AF_INET6
               ? IN6_IS_ADDR_LOOPBACK(&address.v6.sin6_addr)
               : ntohl(address.v4.sin_addr.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
}

/* Whether each connection has a thread. A TLS handshake needs one to wait for its rate limit. */
static bool has_threads(const struct http_options *options)
{
    return options->is_concurrent || options->tls != NULL;
}

/* takes `listener` */
static struct MHD_Daemon *start(struct http_server *server, int listener)
{
    const struct http_options *options = &server->options;
    const union {
        gnutls_certificate_retrieve_function2 *function;
        void *pointer;
    } callback = {no_certificate};
    static char priorities[] = "NORMAL:-VERS-TLS1.0:-VERS-TLS1.1"; /* RFC 8996 */
    const struct MHD_OptionItem tls[] = {
        {server->tls != NULL ? MHD_OPTION_HTTPS_CERT_CALLBACK : MHD_OPTION_END, 0,
         callback.pointer},
        {MHD_OPTION_HTTPS_PRIORITIES, 0, priorities},
        {MHD_OPTION_END, 0, NULL},
    };
    /* libmicrohttpd stops accepting at its limit, so the gate's limits must apply first. */
    unsigned connections_max =
        2 * options->pending_per_address_max + options->slot_count * 9 / 8 + CLOSING_MAX;
    unsigned flags = MHD_USE_AUTO | MHD_USE_INTERNAL_POLLING_THREAD;
    flags |= server->tls != NULL ? (unsigned)MHD_USE_TLS : 0;
    flags |= has_threads(options) ? (unsigned)MHD_USE_THREAD_PER_CONNECTION : 0;

    /* The new threads inherit the mask, and must leave signals to the main thread. */
    sigset_t all;
    sigset_t previous;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &previous);
    struct MHD_Daemon *daemon = MHD_start_daemon(
        flags, 0, NULL, NULL, on_request, server, MHD_OPTION_LISTEN_SOCKET, listener,
        MHD_OPTION_NOTIFY_CONNECTION, on_connection, server, MHD_OPTION_CONNECTION_LIMIT,
        connections_max, MHD_OPTION_CONNECTION_TIMEOUT, options->idle_timeout_s, MHD_OPTION_ARRAY,
        tls, MHD_OPTION_END);
    pthread_sigmask(SIG_SETMASK, &previous, NULL);
    return daemon;
}

int http_open(const struct http_options *options, struct http_server **out)
{
    int listener = -1;
    int error = listen_at(options->address, &listener);
    if (error != 0) {
        return error;
    }
    struct http_server *server = mem_calloc(1, sizeof(*server));
    server->options = *options;
    server->scope = scope_current();
    pthread_mutex_init(&server->serving, NULL);
    server->listens_on_loopback = is_loopback(listener);
    server->unsent = (struct budget)BUDGET_INITIALIZER(BUDGET_UNLIMITED);
    const struct port_gate_options gate = {
        .name = "http",
        .pending_per_address_max = options->pending_per_address_max,
        .connection_bytes = CONNECTION_BYTES + (options->tls != NULL ? TLS_SESSION_BYTES : 0U) +
                            (has_threads(options) ? THREAD_BYTES : 0U)};
    error = port_gate_create(&gate, &server->gate);
    if (options->tls != NULL &&
        (MHD_is_feature_supported(MHD_FEATURE_HTTPS_CERT_CALLBACK) != MHD_YES ||
         http_tls_open(options->tls, &server->tls) != 0)) {
        error = ERR_UNSUPPORTED;
    }
    if (error != 0) {
        (void)close(listener);
        http_close(server);
        return error;
    }
    port_gate_set_slots(server->gate, options->slot_count);
    server->daemon = start(server, listener);
    if (server->daemon == NULL) {
        http_close(server);
        return ERR_IO;
    }
    *out = server;
    return 0;
}

uint16_t http_port(const struct http_server *server)
{
    const union MHD_DaemonInfo *info =
        MHD_get_daemon_info(server->daemon, MHD_DAEMON_INFO_BIND_PORT);
    return info == NULL ? 0 : info->port;
}

void http_close(struct http_server *server)
{
    if (server == NULL) {
        return;
    }
    if (server->daemon != NULL) {
        MHD_stop_daemon(server->daemon);
    }
    port_gate_destroy(server->gate);
    http_tls_close(server->tls);
    pthread_mutex_destroy(&server->serving);
    free(server);
}
