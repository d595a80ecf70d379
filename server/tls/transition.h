/* Switching a running cluster to TLS (docs/operations/tls.md).
 *
 * A server with TLS also accepts and opens plaintext connections if base/exposure.h permits that,
 * authorization is off, and
 *   - it has --tls-mode=optional, or
 *   - it has no --tls-mode, its data directory has the marker file, and policy.h allows it.
 * A server without TLS creates the marker if it knows that authorization is off. A server removes it
 * when it starts with --tls-mode, or when it begins to require TLS.
 *
 * Call the functions on the main thread, unless they say otherwise.
 *
 * Without --tls-mode, a controller, a member of the group or a replica of a joined group must
 * answer only in plaintext within a minute of the start. So an empty server, or a cluster that was
 * stopped completely, refuses plaintext. The server probes every second, which causes `Handshake
 * failed` warnings. It requires TLS once all servers answer over TLS, or no plaintext server has
 * answered for ten minutes. The marker file is `ran-without-tls`. */
#ifndef SERVER_TLS_TRANSITION_H
#define SERVER_TLS_TRANSITION_H

#include "base/error.h"

struct config;
struct node;
struct server;
struct tls_transition;

/* gives. Needs the server's rpc and auth. If plaintext may be allowed, it probes --peers and
 * --controllers, which takes a few seconds if one of them hangs. */
struct tls_transition *tls_transition_create(const struct server *server);
/* Call it before the server listens. ERR_BUSY or ERR_IO: out of threads or file descriptors. */
int tls_transition_start(struct tls_transition *transition, struct node *node) MUST_USE;
/* Call it before the rpc server shuts down, also after a failed start. */
void tls_transition_stop(struct tls_transition *transition);
void tls_transition_destroy(struct tls_transition *transition); /* takes; accepts NULL */

/* Reports the newest shard map. `context` is the transition. Any thread; does not block. */
void tls_transition_set_config(void *context, const struct config *config);

#endif
