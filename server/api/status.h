/* The status table of proto/shardkv_api.proto: translates a result of libshardkv into a gRPC status
 * with trailers. No state; any thread. */
#ifndef API_STATUS_H
#define API_STATUS_H

#include "base/rpc/service.h"
#include "client/shardkv.h"

/* `code` is an skv_code other than SKV_OK. Every outcome but SKV_UNKNOWN is reported as not
 * executed. If `text` is NULL or empty, the code's own text is used. */
void api_status_of(int code, enum skv_outcome outcome, const char *text, struct rpc_status *out);
/* The same for an error of base/error.h, whose table gives the outcome. */
void api_status_of_error(int error, const char *text, struct rpc_status *out);
/* Adds a trailer. `key` has static storage. */
void api_status_add_number(struct rpc_status *status, const char *key, uint64_t number);

/* These end a call or a stream with the status of api_status_of. The outcome trailer of a stream
 * that is in doubt is always "unknown". */
void api_call_fail(struct rpc_call *call, int code, enum skv_outcome outcome, const char *text);
void api_stream_fail(struct rpc_stream *stream, int code, enum skv_outcome outcome,
                     const char *text);

/* How long the server may work on a call with this deadline (UINT64_MAX: none), so that its reply
 * still arrives in time. 0: too little time is left to start. */
uint32_t api_timeout_ms(uint64_t deadline_ns, uint64_t now_ns);

#endif
