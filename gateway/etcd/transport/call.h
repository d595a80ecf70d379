/* One call of a client, over gRPC or JSON. No function here suspends or runs a callback. */
#ifndef GATEWAY_ETCD_TRANSPORT_CALL_H
#define GATEWAY_ETCD_TRANSPORT_CALL_H

#include "base/limits/budget.h"
#include "gateway/etcd/wire/codec.h"
#include "gateway/etcd/wire/errors.h"

struct etcd_call;
struct etcd_keyspace;

struct etcd_method {
    const char *path;      /* "/etcdserverpb.KV/Range"; NULL ends a table */
    const char *json_path; /* "kv/range" */
    const struct message_type *request, *response;
    bool streams_requests, streams_responses;
    /* Runs outside fibers for each request, once the caller may read its keyspace and that is loaded.
     * With `streams_requests`, the request lives until this returns; otherwise until etcd_call_end. From
     * the first request on, the handler owns the call, and must end it once, even if it is canceled. */
    void (*handle)(struct etcd_call *call, const void *request);
};
extern const struct etcd_method etcd_kv_methods[], etcd_watch_methods[], etcd_lease_methods[],
    etcd_lock_methods[], etcd_cluster_methods[], etcd_auth_methods[];

enum etcd_call_event {
    ETCD_CALL_WRITABLE,    /* etcd_call_is_full has become false */
    ETCD_CALL_HALF_CLOSED, /* no further request follows */
    /* The client has left, or has got an error: its deadline, the end of its access, a shutdown, or an
     * outage if it requires a leader. Further replies are dropped. */
    ETCD_CALL_CANCELED,
};
typedef void (*etcd_call_event_fn)(void *context, enum etcd_call_event event);
void etcd_call_listen(struct etcd_call *call, etcd_call_event_fn on_event, void *context);
void *etcd_call_context(const struct etcd_call *call); /* NULL before etcd_call_listen */

/* NULL only for MemberList, if the client has no credentials. */
struct etcd_keyspace *etcd_call_keyspace(const struct etcd_call *call);
bool etcd_call_may_write(const struct etcd_call *call);
uint64_t etcd_call_account(const struct etcd_call *call);
bool etcd_call_is_canceled(const struct etcd_call *call);
/* Stops or resumes the delivery of a stream's requests. */
void etcd_call_pause(struct etcd_call *call, bool is_paused);
/* Whether a stream should wait before it sends more. */
bool etcd_call_is_full(const struct etcd_call *call);

void etcd_call_send(struct etcd_call *call, const void *response);
/* The same for a response in protobuf, given as parts to concatenate. */
void etcd_call_send_encoded(struct etcd_call *call, const struct bytes *parts, size_t count);
/* The same, but it empties `response`, and does not copy a large one. */
void etcd_call_send_buffer(struct etcd_call *call, struct buf *response);
/* For a unary response that is too large for memory. Announce its size, and then send exactly that much
 * protobuf, or JSON if the call uses it. Wait while the call is full. If it ends with an error after the
 * client has got a part, its stream is reset. */
bool etcd_call_is_json(const struct etcd_call *call);
void etcd_call_begin_parts(struct etcd_call *call, size_t size);
void etcd_call_send_part(struct etcd_call *call, struct bytes part);
/* Both take the call. */
void etcd_call_end(struct etcd_call *call, enum etcd_error error);
void etcd_call_end_status(struct etcd_call *call, struct etcd_status status);

#endif
