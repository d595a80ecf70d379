/* The TLS side of server/monitor/http/http.h. The files are read again for each connection, so renewed ones
 * apply at once. While they are unusable, or the key does not match the certificate, the previous
 * ones stay in use. */
#ifndef MONITOR_HTTP_TLS_H
#define MONITOR_HTTP_TLS_H

#include "server/monitor/http/http.h"

#include <gnutls/gnutls.h>

struct http_tls;

/* gives *out. Returns the error of reading a file, or ERR_INVALID if the contents are unusable.
 * The paths must outlive it. */
int http_tls_open(const struct rpc_tls_files *files, struct http_tls **out) MUST_USE;
/* After the last session has closed. NULL is fine. */
void http_tls_close(struct http_tls *tls);

/* Supplies the current credentials before a session's handshake, which may then block for its rate
 * limit (base/limits/attempts.h). One thread at a time. */
void http_tls_prepare(struct http_tls *tls, gnutls_session_t session);
/* Verifies the client's certificate, if it sent one. Release *out with http_tls_forget. */
void http_tls_identify(gnutls_session_t session, struct http_certificate *out);
void http_tls_forget(struct http_certificate *certificate);

#endif
