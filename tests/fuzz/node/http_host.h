/* Runs server/monitor/http/http.c without libmicrohttpd's daemon, and without binding its socket. The
 * linker substitutes these for the real functions (--wrap). One server without TLS, and one thread. */
#ifndef TESTS_FUZZ_NODE_HTTP_HOST_H
#define TESTS_FUZZ_NODE_HTTP_HOST_H

#include "base/bytes.h"

/* A request as libmicrohttpd has parsed it. */
struct http_host_request {
    const char *method;
    const char *path;
    const char *host;          /* NULL: no such header */
    const char *authorization; /* likewise */
    const char *password;      /* of basic authentication; NULL: none could be decoded */
    struct bytes body;
};

/* Returns the status. The host checks that the body is consumed, and that one response follows it. */
unsigned http_host_send(const struct http_host_request *request);

#endif
