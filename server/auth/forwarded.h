/* The identity that a server attaches to the calls that it forwards for a client.
 *
 * A forwarded call always has a token: the client's own, or FORWARDED_NO_TOKEN. No release gives a
 * call with a token the permissions of the connection's certificate, so a leader that ignores the
 * rest can never mistake the call for the server's own. The rest describes the client's certificate:
 *
 *     u8 has_certificate, then if 1: certificate ID, varint expires_ms, { name, NUL }...
 *
 * The leader resolves the names with its own rules, and only if the sender is a server. */
#ifndef AUTH_FORWARDED_H
#define AUTH_FORWARDED_H

#include "base/rpc/rpc.h"
#include "server/auth/certificate.h"

#define FORWARDED_NO_TOKEN "forwarded" /* no valid token has this form */

/* Appends. `certificate` is the caller's, or NULL for an anonymous caller. */
void forwarded_encode(const struct rpc_caller *caller, const struct certificate *certificate,
                      struct buf *out);
/* False: anonymous or malformed. `names` is a view of NUL-terminated names, in lookup order. */
bool forwarded_decode(struct bytes bytes, struct certificate *certificate, struct bytes *names);

#endif
