/* Compressed requests (gzip, deflate) and replies (gzip). The RPC threads also carry Raft messages,
 * so all but small messages are processed by a worker thread, which starts on first use. It also
 * decodes large uncompressed requests. */
#ifndef API_COMPRESSION_H
#define API_COMPRESSION_H

#include "base/rpc/service.h"
#include "server/api/memory.h"

struct api_compression;

/* gives. Messages that wait for the worker count against `calls`. */
struct api_compression *api_compression_create(struct budget *calls);
/* takes; after the server has shut down. */
void api_compression_destroy(struct api_compression *compression);

struct api_handler {
    struct api_compression *compression;
    rpc_unary_fn run; /* may run on the worker thread */
    void *context;
};
/* An rpc_unary_fn whose context is an api_handler. Runs it with the decompressed request. */
void api_compression_dispatch(void *context, struct rpc_call *call, struct bytes request,
                              struct blob *owner);
/* As rpc_call_reply. Compresses a reply of 1 KiB or more if the request used gzip, or has the
 * metadata "shardkv-accept-encoding: gzip". */
void api_compression_reply(struct api_compression *compression, struct rpc_call *call,
                           struct buf *reply);
/* rpc_service.decompress */
int api_compression_stream_request(struct bytes message, struct buf *out) MUST_USE;

#endif
