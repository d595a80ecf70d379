/* Ends the connections that a CA authenticated, once the CA has been removed from --tls-ca. */
#ifndef SERVER_TLS_TRUST_H
#define SERVER_TLS_TRUST_H

#include <stdbool.h>

/* For rpc_options.ca_reloaded. If the PEM bundle `before` has a public key that `after` lacks,
 * disconnects all accepted TLS connections and returns true. Clients and peers then authenticate
 * again. Adding, renewing or reordering CAs disconnects nothing. */
bool tls_trust_reloaded(const char *before, const char *after);

#endif
