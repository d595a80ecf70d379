/* The states of a lane, and its sending side. See lane.h. */
#include "base/rpc/bundle/lane.h"

#include "base/metrics.h"
#include "base/rpc/bundle/bundle.h"

METRIC(rpc_streams_attached_count, COUNTER, "streams that began to send their messages in bundles")

struct rpc__lane *rpc__lane_create(struct rpc_stream *stream)
{
    struct rpc__lane *lane = mem_calloc(1, sizeof(*lane));
    lane->announcement.value = grpc_empty_slice();
    lane->entry.stream = stream;
    lane->wake.scope = stream->scope;
    if (stream->server != NULL) {
        lane->memory =
            (struct charge){.budget = budget_client_memory(), .account = stream->account};
    }
    return lane;
}

void rpc__lane_destroy(struct rpc__lane *lane)
{
    if (lane != NULL) {
        ASSERT(lane->trunk == NULL);
        free(lane);
    }
}

static void leave_trunk_locked(struct rpc__lane *lane)
{
    if (lane->trunk != NULL) {
        rpc__trunk_remove(lane->trunk, &lane->entry);
        rpc__trunk_unref(lane->trunk);
        lane->trunk = NULL;
    }
}

bool rpc__lane_close(struct rpc_stream *stream)
{
    if (stream->server != NULL) {
        rpc__listener_forget(stream);
    } else {
        rpc__dialer_forget(stream);
    }
    pthread_mutex_lock(&stream->lock);
    bool is_incomplete =
        rpc__lane_is_ordered_locked(stream) && !rpc__lane_is_complete_locked(stream);
    leave_trunk_locked(stream->lane);
    rpc__lane_discard_locked(stream);
    grpc_slice_unref(stream->lane->announcement.value);
    pthread_mutex_unlock(&stream->lock);
    return is_incomplete;
}

void rpc__lane_lose_trunk(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    leave_trunk_locked(stream->lane);
    if (rpc__lane_is_ordered_locked(stream) && stream->call != NULL) {
        stream->lane->has_lost_trunk = true;
        stream->send_broken = true;
        grpc_call_cancel_with_status(stream->call, GRPC_STATUS_UNAVAILABLE,
                                     "the connection for bundled messages has closed", NULL);
        rpc__lane_wake_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
}

/* --- attaching --- */

static void put_locked(const struct rpc__lane *lane, enum rpc__record_kind kind, uint64_t value,
                       struct bytes bytes)
{
    rpc__trunk_put(lane->trunk,
                   &(struct rpc__record){
                       .kind = kind, .lane_id = lane->entry.id, .value = value, .bytes = bytes});
}

static void begin_ordering_locked(struct rpc_stream *stream)
{
    stream->lane->state = RPC__LANE_ORDERED;
    stream->lane->marker = stream->direct_received_count;
}

static void begin_bundling_locked(struct rpc_stream *stream)
{
    stream->lane->state = RPC__LANE_BUNDLING;
    put_locked(stream->lane, RPC__RECORD_DIRECT, stream->direct_sent_count, BYTES_EMPTY);
    metric_add(&rpc_streams_attached_count, 1);
}

bool rpc__lane_attach(struct rpc_stream *stream, struct rpc__trunk *trunk, uint64_t id)
{
    pthread_mutex_lock(&stream->lock);
    struct rpc__lane *lane = stream->lane;
    ASSERT_CMP(lane->state, ==, RPC__LANE_DIRECT);
    lane->entry.id = id;
    bool joins = !stream->ended && !stream->finishing && stream->read != RPC__READ_DONE &&
                 rpc__trunk_add(trunk, &lane->entry);
    if (joins) {
        lane->trunk = rpc__trunk_ref(trunk);
        if (stream->server != NULL) {
            begin_ordering_locked(stream);
            put_locked(lane, RPC__RECORD_ATTACHED, 0, BYTES_EMPTY);
        } else {
            lane->state = RPC__LANE_ASKING;
            put_locked(lane, RPC__RECORD_ATTACH, sizeof(lane->key),
                       bytes_of(lane->key, sizeof(lane->key)));
        }
    }
    pthread_mutex_unlock(&stream->lock);
    return joins;
}

uint64_t rpc_stream_trunk_id(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    const struct rpc__trunk *trunk =
        rpc__lane_is_ordered_locked(stream) ? stream->lane->trunk : NULL;
    pthread_mutex_unlock(&stream->lock);
    return (uintptr_t)trunk;
}

/* --- records --- */

static bool handle_answer_locked(struct rpc_stream *stream, const struct rpc__record *record)
{
    if (record->kind == RPC__RECORD_REFUSED) {
        stream->lane->state = RPC__LANE_DIRECT;
        leave_trunk_locked(stream->lane);
    } else if (record->kind == RPC__RECORD_ATTACHED) {
        begin_ordering_locked(stream);
        begin_bundling_locked(stream);
        if (stream->finish_started) {
            rpc__lane_finish_locked(stream);
        }
    } else {
        return false;
    }
    return true;
}

static bool handle_ordered_locked(struct rpc_stream *stream, const struct rpc__record *record)
{
    struct rpc__lane *lane = stream->lane;
    bool is_marker = record->kind == RPC__RECORD_DIRECT || record->kind == RPC__RECORD_END;
    if (lane->has_end) {
        return false;
    }
    if (record->kind == RPC__RECORD_MESSAGE && lane->has_marker) {
        rpc__lane_add_bundled_locked(stream, blob_copy(record->bytes));
    } else if (is_marker && record->value >= lane->marker) {
        lane->marker = record->value;
        lane->has_marker = true;
        lane->has_end = record->kind == RPC__RECORD_END;
        if (lane->state == RPC__LANE_ORDERED && !stream->finish_started) {
            begin_bundling_locked(stream);
        }
    } else {
        return false;
    }
    rpc__lane_deliver_locked(stream);
    if (stream->ended) {
        rpc__lane_wake_locked(stream);
    }
    return true;
}

bool rpc__lane_handle_record(struct rpc_stream *stream, const struct rpc__record *record)
{
    struct scope *outer = scope_enter(stream->scope);
    pthread_mutex_lock(&stream->lock);
    bool is_valid = true;
    if (!stream->released) {
        is_valid = stream->lane->state == RPC__LANE_ASKING ? handle_answer_locked(stream, record)
                                                           : handle_ordered_locked(stream, record);
    }
    pthread_mutex_unlock(&stream->lock);
    (void)scope_enter(outer);
    return is_valid;
}

/* --- sending --- */

bool rpc__lane_send_locked(struct rpc_stream *stream, struct buf *message)
{
    struct rpc__lane *lane = stream->lane;
    if (lane->state != RPC__LANE_BUNDLING) {
        return false;
    }
    /* answers.c must see whether a client reads its large replies. */
    bool is_reply = stream->server != NULL && stream->account != ACCOUNT_CLUSTER;
    bool is_small =
        is_reply ? message->size < RPC_REPLY_BYTES_MIN : message->size <= RPC__BUNDLED_BYTES_MAX;
    stream->resting = false;
    if (!rpc__trunk_put_message(lane->trunk, &lane->entry, is_small ? message : NULL,
                                stream->direct_sent_count + 1)) {
        return false;
    }
    buf_deinit(message);
    return true;
}

void rpc__lane_finish_locked(struct rpc_stream *stream)
{
    if (rpc__lane_is_ordered_locked(stream)) {
        rpc__trunk_put_end(stream->lane->trunk, &stream->lane->entry, stream->direct_sent_count);
    }
}
