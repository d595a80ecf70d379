/* A renewal reads the lease's row, syncs, and then rewrites the row if its version is the same. So it
 * cannot give the TTL of a revoked lease to a later lease with the same ID.
 *
 * Only the log says whether a lease exists. If the row has expired, the renewal creates it again, which
 * makes a later expiry fail. Another sync then shows whether a revocation came first. */
#include "gateway/etcd/lease/lease.h"
#include "gateway/etcd/lease/row.h"

enum { RENEWALS_MAX = 256 };

struct renewal {
    struct stream *stream;
    struct lease_row row;
    STAILQ_ENTRY(renewal) link;
    uint64_t epoch, position; /* of the grant */
    int64_t ttl_s;            /* 0: there is no such lease */
    bool had_row, is_done;
};

struct stream {
    struct etcd_call *call;
    struct charge charge;
    STAILQ_HEAD(, renewal) renewals;
    size_t renewal_count;
    enum etcd_error error;
    bool is_half_closed;
};

/* Replies in the order of the requests. It may free the stream. */
static void advance(struct stream *stream)
{
    struct etcd_keyspace *keyspace = etcd_call_keyspace(stream->call);
    for (struct renewal *first;
         (first = STAILQ_FIRST(&stream->renewals)) != NULL && first->is_done;) {
        if (stream->error == ETCD_OK) {
            struct etcd_response_header header =
                etcd_keyspace_header(keyspace, etcd_keyspace_head(keyspace)->revision);
            etcd_call_send(stream->call,
                           &(struct etcd_lease_keep_alive_response){
                               .header = &header, .id = first->row.id, .ttl = first->ttl_s});
        }
        STAILQ_REMOVE_HEAD(&stream->renewals, link);
        stream->renewal_count--;
        free(first);
    }
    charge_force(&stream->charge, stream->renewal_count * sizeof(struct renewal));
    if (stream->renewal_count == 0 && (stream->error != ETCD_OK || stream->is_half_closed)) {
        etcd_call_end(stream->call, stream->error);
        free(stream);
    } else {
        etcd_call_pause(stream->call,
                        stream->renewal_count >= RENEWALS_MAX || etcd_call_is_full(stream->call));
    }
}

static void finish(struct renewal *renewal, enum etcd_error error)
{
    struct stream *stream = renewal->stream;
    if (error == ETCD_OK && renewal->ttl_s == 0) { /* the index is empty during a restore */
        error = etcd_keyspace_health(renewal->row.keyspace);
    }
    if (stream->error == ETCD_OK) {
        stream->error = error;
    }
    renewal->is_done = true;
    advance(stream);
}

static bool find_grant(struct renewal *renewal)
{
    struct etcd_keyspace *keyspace = renewal->row.keyspace;
    struct etcd_record grant;
    if (!etcd_index_lease(etcd_keyspace_index(keyspace), ETCD_COMMITTED, renewal->row.id, &grant)) {
        renewal->ttl_s = 0;
        return false;
    }
    renewal->epoch = etcd_keyspace_head(keyspace)->epoch;
    renewal->position = grant.position;
    renewal->ttl_s = grant.ttl_s;
    return true;
}

static void start(struct renewal *renewal);

/* After a conflict, a present row was written since this request arrived, which is as good. */
static void on_verified(void *context, enum etcd_error error)
{
    struct renewal *renewal = context;
    uint64_t epoch = renewal->epoch;
    uint64_t position = renewal->position;
    if (error == ETCD_OK && renewal->stream->error == ETCD_OK && find_grant(renewal) &&
        (renewal->row.version == 0 || renewal->epoch != epoch || renewal->position != position)) {
        start(renewal);
    } else {
        finish(renewal, error);
    }
}

static void on_written(void *context)
{
    struct renewal *renewal = context;
    if (renewal->row.error != ETCD_OK || (renewal->had_row && !renewal->row.has_conflict)) {
        finish(renewal, renewal->row.error);
    } else {
        etcd_keyspace_sync(renewal->row.keyspace, on_verified, renewal);
    }
}

static void on_synced(void *context, enum etcd_error error)
{
    struct renewal *renewal = context;
    if (error != ETCD_OK || !find_grant(renewal)) {
        finish(renewal, error);
        return;
    }
    renewal->had_row = renewal->row.version != 0;
    renewal->row.done = on_written;
    lease_row_renew(&renewal->row, renewal->ttl_s);
}

static void on_read(void *context)
{
    struct renewal *renewal = context;
    if (renewal->row.error != ETCD_OK) {
        finish(renewal, renewal->row.error);
    } else {
        etcd_keyspace_sync(renewal->row.keyspace, on_synced, renewal);
    }
}

static void start(struct renewal *renewal)
{
    renewal->row.done = on_read;
    lease_row_read(&renewal->row);
}

static void on_call_event(void *context, enum etcd_call_event event)
{
    struct stream *stream = context;
    stream->is_half_closed |= event == ETCD_CALL_HALF_CLOSED;
    if (event == ETCD_CALL_CANCELED) {
        stream->error = ETCD_STOPPED;
    }
    advance(stream);
}

static enum etcd_error add_renewal(struct stream *stream, int64_t id)
{
    if (!etcd_call_may_write(stream->call)) {
        return ETCD_PERMISSION_DENIED;
    }
    /* A full budget must not cost a client its lease, and RENEWALS_MAX bounds the memory. */
    struct renewal *renewal = mem_calloc(1, sizeof(*renewal));
    renewal->stream = stream;
    renewal->row = (struct lease_row){
        .keyspace = etcd_call_keyspace(stream->call), .id = id, .context = renewal};
    STAILQ_INSERT_TAIL(&stream->renewals, renewal, link);
    stream->renewal_count++;
    start(renewal);
    return ETCD_OK;
}

void etcd_lease_handle_keep_alive(struct etcd_call *call, const void *request)
{
    const struct etcd_lease_keep_alive_request *message = request;
    struct stream *stream = etcd_call_context(call);
    if (stream == NULL) {
        stream = mem_calloc(1, sizeof(*stream));
        stream->call = call;
        stream->charge = (struct charge){budget_client_memory(), etcd_call_account(call), 0};
        STAILQ_INIT(&stream->renewals);
        etcd_call_listen(call, on_call_event, stream);
    }
    if (stream->error == ETCD_OK) {
        stream->error = add_renewal(stream, message->id);
    }
    advance(stream);
}
