/* Who may read the status page and the metrics over HTTPS: the callers that may run
 * `shardctl status`. They present a client certificate, or a user's token as the password of HTTP
 * basic authentication or as a bearer token. While authorization is disabled, a certificate is
 * required. Until the rules are confirmed (auth_confirm), every request gets 503. Thread-safe. */
#ifndef MONITOR_HTTP_ACCESS_H
#define MONITOR_HTTP_ACCESS_H

#include "server/monitor/http/http.h"

/* An http_admit_fn. `auth` is the struct auth, or NULL if there are no rules. */
struct http_response http_access_admit(void *auth, const struct http_request *request);

#endif
