/* Support for a service whose clients are generated gRPC stubs: it chooses its own status codes and
 * trailers, and accepts compressed requests. The threading rules of rpc.h apply. */
#ifndef RPC_SERVICE_H
#define RPC_SERVICE_H

#include "base/rpc/rpc.h"

/* gRPC's status codes. */
enum rpc_status_code {
    RPC_STATUS_OK = 0,
    RPC_STATUS_UNKNOWN = 2,
    RPC_STATUS_INVALID_ARGUMENT = 3,
    RPC_STATUS_DEADLINE_EXCEEDED = 4,
    RPC_STATUS_NOT_FOUND = 5,
    RPC_STATUS_PERMISSION_DENIED = 7,
    RPC_STATUS_RESOURCE_EXHAUSTED = 8,
    RPC_STATUS_FAILED_PRECONDITION = 9,
    RPC_STATUS_ABORTED = 10,
    RPC_STATUS_OUT_OF_RANGE = 11,
    RPC_STATUS_UNIMPLEMENTED = 12,
    RPC_STATUS_UNAVAILABLE = 14,
    RPC_STATUS_UNAUTHENTICATED = 16,
};

enum { RPC_TRAILERS_MAX = 3, RPC_TRAILER_BYTES_MAX = 24 };

struct rpc_status {
    enum rpc_status_code code;
    int error; /* for metrics and the audit log; not 0 */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    uint32_t trailer_count;
    struct rpc_trailer {
        const char *key; /* static storage */
        char value[RPC_TRAILER_BYTES_MAX];
    } trailers[RPC_TRAILERS_MAX];
};

struct rpc_service {
    /* Translates the errors of rpc_call_fail, of the guard and of the server itself (overload,
     * shutdown). `text` may be NULL or empty. */
    void (*status_of_error)(int error, const char *text, struct rpc_status *out);
    /* Appends a stream's decompressed message to `out`, or returns an error that ends the stream.
     * Unary handlers decompress their own requests, which may be too large for a queue's thread. */
    int (*decompress)(struct bytes message, struct buf *out);
};
/* Applies `service`, which must outlive the server, to the methods added so far whose names start
 * with `prefix`. The filter and the guard do not see their request messages. Before start. */
void rpc_server_set_service(struct rpc_server *server, const char *prefix,
                            const struct rpc_service *service);

/* As rpc_call_fail. */
void rpc_call_fail_status(struct rpc_call *call, const struct rpc_status *status);
/* Server side. Ends the stream after its queued messages. No effect if it is already ending. */
void rpc_stream_fail_status(struct rpc_stream *stream, const struct rpc_status *status);
/* Server side. A stream is *in doubt* while a write that it has requested may take effect. If the
 * server then ends it, for example over revoked credentials, the error is ERR_UNAVAILABLE.
 * False: the stream is already ending, perhaps as not executed, so the write must not start. */
bool rpc_stream_set_in_doubt(struct rpc_stream *stream, bool is_in_doubt);
bool rpc_stream_is_in_doubt(struct rpc_stream *stream);

enum rpc_encoding { RPC_ENCODING_IDENTITY, RPC_ENCODING_DEFLATE, RPC_ENCODING_GZIP };
/* The encoding of the bytes that the handler received. */
enum rpc_encoding rpc_call_encoding(const struct rpc_call *call);
/* As rpc_call_reply, for a reply that the caller has compressed with gzip. */
void rpc_call_reply_gzip(struct rpc_call *call, struct buf *reply);
bool rpc_call_has_metadata(const struct rpc_call *call, const char *key, const char *value);
/* The first value that the client sent for `key`, or an empty one. Valid during the handler. */
struct bytes rpc_call_metadata(const struct rpc_call *call, const char *key);
struct bytes rpc_stream_metadata(const struct rpc_stream *stream, const char *key);

/* If this thread is in a turn (rpc.h), schedules `run` for the end of that turn and returns true.
 * Returns false otherwise, or if too many functions are scheduled already. */
bool rpc_defer(rpc_turn_fn run, void *context) MUST_USE;

#endif
