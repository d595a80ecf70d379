/* A small read-only HTTP server on libmicrohttpd, for the metrics and the status page. It has its
 * own threads, and answers methods other than GET and HEAD with 405. A process may run several. */
#ifndef MONITOR_HTTP_H
#define MONITOR_HTTP_H

#include "base/bytes.h"
#include "base/error.h"
#include "base/rpc/rpc.h"

struct http_server;

enum { HTTP_NAMES_MAX = 64 };

enum http_status {
    HTTP_OK = 200,
    HTTP_UNAUTHORIZED = 401,
    HTTP_FORBIDDEN = 403,
    HTTP_NOT_FOUND = 404,
    HTTP_METHOD_NOT_ALLOWED = 405,
    HTTP_UNAVAILABLE = 503,
};

enum http_certificate_state {
    HTTP_CERTIFICATE_NONE,
    HTTP_CERTIFICATE_INVALID,  /* expired, not for clients, or not signed by a trusted CA */
    HTTP_CERTIFICATE_VERIFIED, /* only then are the other fields set */
};

struct http_certificate {
    enum http_certificate_state state;
    char *pem;
    char *common_name; /* NULL: none */
    char *names[HTTP_NAMES_MAX];
    size_t name_count;
};

/* Lives until the handler returns. */
struct http_request {
    const char *path;
    const char *host; /* the Host header; NULL: none */
    /* The bearer token, or the password of basic authentication. NULL: no Authorization header.
     * "": a malformed one, or another scheme. */
    const char *token;
    struct http_certificate certificate;
    bool listens_on_loopback;
};

struct http_header {
    const char *name;
    const char *value;
};

struct http_response {
    enum http_status status;
    const char *content_type;
    struct blob *body;         /* the server takes this reference */
    struct http_header header; /* an additional one, unless `name` is NULL */
    uint64_t account;          /* account_of_user, if the request has authenticated one; or 0 */
};

/* Returns the refusal, or HTTP_OK without a body if the request may be answered. */
typedef struct http_response (*http_admit_fn)(void *context, const struct http_request *request);

struct http_options {
    const char *address; /* "host:port", checked by parse_listen_address; port 0 picks one */
    /* NULL: plaintext. With a `ca`, clients are asked for a certificate, but need not send one. The
     * paths must outlive the server. */
    const struct rpc_tls_files *tls;
    /* Lets the handler block without delaying other clients. Otherwise requests take turns. */
    bool is_concurrent;
    /* See base/limits/port_gate.h. */
    unsigned pending_per_address_max;
    unsigned slot_count;
    /* While responses of this size, or of an eighth of the client budget, are unsent, the
     * addresses with the most get 503. 0: no limit. */
    uint64_t unsent_bytes_max;
    unsigned idle_timeout_s;
    /* For every response; ends with a NULL name. NULL: none. It must outlive the server. */
    const struct http_header *headers;
    const char *usage; /* the body of a 405 response; it must outlive the server */
    struct http_response (*handle)(void *context, const struct http_request *request);
    void *context;
};

/* gives *out. ERR_EXISTS: the address is in use; ERR_INVALID: it is not an address of this machine;
 * ERR_UNSUPPORTED: the TLS files are unusable, or libmicrohttpd lacks TLS. */
int http_open(const struct http_options *options, struct http_server **out) MUST_USE;
uint16_t http_port(const struct http_server *server);
/* takes; waits for handlers in progress. NULL is fine. */
void http_close(struct http_server *server);

/* A plain-text response with a copy of `text`. */
struct http_response http_text(enum http_status status, const char *text);

#endif
