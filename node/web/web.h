/* A node's read-only status page. It serves the static files of this directory, which are compiled
 * into the program, and the cluster report at /report.json. It has its own threads.
 *
 * With TLS, it uses HTTPS and admits callers by server/monitor/http_access.h.
 *
 * Without TLS the cluster has no authorization, and neither has the page. On a loopback address it
 * then refuses requests for foreign host names, which prevents DNS rebinding. */
#ifndef AGENT_WEB_WEB_H
#define AGENT_WEB_WEB_H

#include "server/auth/auth.h"

struct web;

struct web_options {
    const char *address;             /* "host:port" */
    const struct rpc_tls_files *tls; /* NULL: plaintext. Renewed files apply to new connections */
    struct auth *auth;
    /* Appends the report (docs/reference/cluster-report.md). It may block for two seconds. If the
     * controllers do not answer, the report has only `health` and `reasons`. Calls never overlap,
     * and all viewers share each result for a second. */
    void (*report)(void *context, struct buf *json);
    void *context;
};

/* gives *out. Everything in `options` must outlive it. ERR_EXISTS: the address is in use;
 * ERR_INVALID: it is not an address of this machine; ERR_UNSUPPORTED: the TLS files are unusable. */
int web_open(const struct web_options *options, struct web **out) MUST_USE;
/* Waits for requests in progress. NULL is fine. */
void web_close(struct web *web);

#endif
