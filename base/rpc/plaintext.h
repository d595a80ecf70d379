/* Plaintext connections in a process that has TLS, while its cluster switches to TLS.
 *
 * Only servers use this. By default, a process with TLS neither opens nor accepts a plaintext
 * connection. All functions are thread-safe, and need an `rpc` with TLS and without a token. */
#ifndef RPC_PLAINTEXT_H
#define RPC_PLAINTEXT_H

#include "base/rpc/rpc.h"

/* From now on, when a channel cannot connect to an address, later calls to that address use the
 * other protocol. TLS is tried first. The call that could not connect fails as not sent. */
void rpc_plaintext_allow(struct rpc *rpc);
/* Undoes one rpc_plaintext_allow, if there is any. After the last, later calls use TLS only, no
 * server of `rpc` accepts plaintext, and outgoing plaintext streams end with ERR_UNAVAILABLE. The
 * caller must shut down the sockets that it passed to rpc_plaintext_serve. */
void rpc_plaintext_forbid(struct rpc *rpc);
/* While set, this server accepts no plaintext, even if another of its `rpc` does. */
void rpc_server_refuse_plaintext(struct rpc_server *server, bool refuses);
/* takes `socket`, which is connected and non-blocking, and serves it without TLS. Its callers have
 * no identity. The server must have started, and must not shut down before this returns. */
void rpc_plaintext_serve(struct rpc_server *server, int socket);

enum rpc_protocol {
    RPC_PROTOCOL_UNKNOWN,   /* the server did not answer */
    RPC_PROTOCOL_TLS,       /* it answered over TLS, and may accept plaintext too */
    RPC_PROTOCOL_PLAINTEXT, /* it answered only in plaintext */
};
/* Sets protocols[i] for the server at addresses[i]. While plaintext is allowed, channels use the
 * protocol that was found. A probe is an empty health check, so it also runs while plaintext is
 * forbidden. Waits for up to twice `timeout_ns`; do not call it from a callback. */
void rpc_plaintext_probe(struct rpc *rpc, const char *const *addresses, size_t count,
                         uint64_t timeout_ns, enum rpc_protocol *protocols);

#endif
