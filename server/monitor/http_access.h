/* Who may read the status page and the metrics over HTTPS: the callers that may run
 * `shardctl status`. They present a client certificate, or a user's token as the password of HTTP
 * basic authentication or as a bearer token. While authorization is disabled, a certificate is
 * required. Until the rules are confirmed (auth_confirm), every request gets 503. Thread-safe. */
#ifndef MONITOR_HTTP_ACCESS_H
#define MONITOR_HTTP_ACCESS_H

#include "cluster/policy/roles.h"
#include "server/monitor/http/http.h"

struct auth;

struct http_viewer {
    uint64_t account;
    bool is_restricted; /* neither an administrator nor a server */
    char user[ROLES_NAME_BYTES_MAX];
};

/* Returns the refusal, or HTTP_OK and fills *viewer. `auth` is NULL if there are no rules. */
struct http_response http_access_identify(struct auth *auth, const struct http_request *request,
                                          struct http_viewer *viewer);
/* The same as an http_admit_fn, whose context is `auth`. */
struct http_response http_access_admit(void *auth, const struct http_request *request);

#endif
