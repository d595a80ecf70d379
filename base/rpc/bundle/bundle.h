/* Bundles: the small messages of all streams between two processes share gRPC messages.
 *
 * A **trunk** is one extra stream between two processes, and a **bundle** is one message on it. A
 * stream that both ends have allowed *attaches* to the trunk after a few messages, if another
 * stream leads to the same process. It stays a gRPC stream to its own port, which still decides its
 * identity, permissions, limits and end. If no trunk can be opened, it works as before.
 *
 * An attached stream behaves as rpc.h says, with these differences:
 *   - Its callbacks may run on different queue threads, but still one at a time.
 *   - If its trunk ends, it ends as if its connection had broken.
 *   - Messages in flight may be lost if it is cancelled or denied, or a connection breaks. Any
 *     other end, with or without an error, comes after all messages.
 *   - Up to 128 KiB of its messages may be in flight beyond the bound of its send queue. */
#ifndef RPC_BUNDLE_BUNDLE_H
#define RPC_BUNDLE_BUNDLE_H

#include "base/rpc/rpc.h"

/* gives a started server that accepts trunks and belongs to no scope. Call it once, before starting
 * the servers that allow bundles, and destroy *out after them. Clients must reach it at the same IP
 * address as those, and at the same distance between the ports. Errors: as rpc_server_start. */
int rpc_bundles_listen(struct rpc *rpc, const char *address, struct rpc_server **out) MUST_USE;
/* After the stream method was added, and before start. No effect without rpc_bundles_listen, or on
 * a method of an rpc_service. */
void rpc_server_allow_bundles(struct rpc_server *server, const char *method);
/* Client side, after opening. Any thread. */
void rpc_stream_allow_bundles(struct rpc_stream *stream);
/* Equal for streams that are attached to the same trunk; 0: it is not attached. Any thread. */
uint64_t rpc_stream_trunk_id(struct rpc_stream *stream);

/* What this thread sends on attached streams within a **section** leaves at the outermost end.
 * Outside one, it leaves at once. Sections nest, and a queue's thread runs each turn in one. Flush
 * before waiting for anything inside a section. Any thread, holding any lock of the caller's. */
void rpc_bundle_begin(void);
void rpc_bundle_end(void);
void rpc_bundle_flush(void);

/* True while this thread asks gRPC for a trunk's next bundle. gRPC then sends a window update that the
 * peer does not need yet, and that may wait for the next write (base/interpose/server_writes.h). */
bool rpc_bundle_is_reading_on(void);

#endif
