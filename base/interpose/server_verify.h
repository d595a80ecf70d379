/* Overrides OpenSSL's X509_verify_cert, so that the processes of a node check the dates of
 * certificates as base/node/link.h says. It changes nothing in a server that is run by hand.
 * docs/internals/library-overrides.md has the reasons. */
#ifndef BASE_INTERPOSE_SERVER_VERIFY_H
#define BASE_INTERPOSE_SERVER_VERIFY_H

/* Attaches to the node, if there is one. Call it before the first TLS handshake. */
void server_verify_install(void);

#endif
