/* The credentials for TLS connections from clients. Changed files apply to the next
 * connection. While they are unusable, the previous ones stay in use. */
#ifndef GATEWAY_NET_TLS_H
#define GATEWAY_NET_TLS_H

#include "base/rpc/rpc.h"

#include <openssl/types.h>

/* The ALPN protocols, best first, each after its length. Call it before listen_tls_load. */
void listen_tls_offer(const char *protocols);
/* Also accepts clients without a certificate, because the protocol authenticates them. Call it before
 * listen_tls_load. */
void listen_tls_waive_certificates(void);
/* `files` must stay valid. With a CA, clients need a certificate unless that was waived. */
bool listen_tls_load(const struct rpc_tls_files *files, char *why, size_t why_size);
/* Loads the files if they have changed, as each new connection does. */
void listen_tls_poll(void);
/* Every second. Polls, and reports unusable files or an expired certificate to the node. */
void listen_tls_tick(void);
/* How many reloads have removed a CA. A connection from before one may have an untrusted certificate. */
uint32_t listen_tls_ca_removals(void);
/* Gives the server's side of a new connection, or NULL if OpenSSL fails. */
SSL *listen_tls_accept(int fd);
/* Describes OpenSSL's oldest queued error, and clears the queue. */
const char *listen_tls_take_error(void);

#endif
