/* The receiving side of a lane: delivers its messages in the sender's order. See lane.h. */
#include "base/rpc/bundle/lane.h"

#include <string.h>

enum {
    CREDIT_STEP_BYTES = RPC__LANE_CREDIT_BYTES / 8,
    CHARGE_STEP_BYTES = 4096, /* so that a short wait does not lock the budget */
};
static_assert((RPC__LANE_CREDIT_BYTES / 2) + CREDIT_STEP_BYTES + RPC__BUNDLED_BYTES_MAX +
                      RPC__LANE_OVERHEAD_BYTES <=
                  RPC__LANE_CREDIT_BYTES,
              "credit that waits for a bundle must leave enough for any message");

static uint64_t cost_of(const struct blob *message)
{
    return blob_view(message).size + RPC__LANE_OVERHEAD_BYTES;
}

/* --- what is next --- */

static bool has_bundled(const struct rpc__lane *lane)
{
    return lane->inbox_head < lane->inbox.count;
}

static bool is_direct_next_locked(const struct rpc_stream *stream)
{
    const struct rpc__lane *lane = stream->lane;
    return stream->direct_received_count <
           (has_bundled(lane) ? lane->inbox.items[lane->inbox_head].direct_count : lane->marker);
}

bool rpc__lane_is_complete_locked(const struct rpc_stream *stream)
{
    return stream->lane->has_end && !has_bundled(stream->lane) && !is_direct_next_locked(stream);
}

/* Only a client whose server has finished in order is owed messages after the end. */
static bool is_abandoned_locked(const struct rpc_stream *stream)
{
    return stream->released || stream->cancelled_here || stream->lane->has_lost_trunk ||
           (stream->ended && (stream->server != NULL || stream->status != GRPC_STATUS_OK));
}

bool rpc__lane_may_read_locked(const struct rpc_stream *stream)
{
    return stream->lane->direct == NULL && !stream->is_paused &&
           (is_direct_next_locked(stream) || rpc__lane_is_complete_locked(stream));
}

bool rpc__lane_delays_close_locked(const struct rpc_stream *stream)
{
    const struct rpc__lane *lane = stream->lane;
    if (lane->is_delivering || lane->is_waking) {
        return true;
    }
    return rpc__lane_is_ordered_locked(stream) && !is_abandoned_locked(stream) &&
           !rpc__lane_is_complete_locked(stream) &&
           (lane->direct != NULL || !is_direct_next_locked(stream));
}

/* --- the inbox --- */

void rpc__lane_add_direct_locked(struct rpc_stream *stream, struct blob *message)
{
    ASSERT(stream->lane->direct == NULL);
    stream->lane->direct = message;
    stream->lane->held_bytes += cost_of(message);
}

void rpc__lane_add_bundled_locked(struct rpc_stream *stream, struct blob *message)
{
    struct rpc__lane *lane = stream->lane;
    if (lane->inbox_head > 0 && 2 * lane->inbox_head >= lane->inbox.count) {
        lane->inbox.count -= lane->inbox_head;
        memmove(lane->inbox.items, lane->inbox.items + lane->inbox_head,
                lane->inbox.count * sizeof(*lane->inbox.items));
        lane->inbox_head = 0;
    }
    const struct rpc__arrival arrival = {.message = message, .direct_count = lane->marker};
    ARRAY_PUSH(&lane->inbox, arrival);
    lane->held_bytes += cost_of(message);
}

/* gives the next message, or NULL if it has not arrived. */
static struct blob *take_next_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    struct blob *message = NULL;
    if (is_direct_next_locked(stream)) {
        message = lane->direct;
        lane->direct = NULL;
        stream->direct_received_count += message != NULL;
    } else if (has_bundled(lane)) {
        message = lane->inbox.items[lane->inbox_head++].message;
        lane->consumed_bytes += cost_of(message);
    }
    lane->held_bytes -= message != NULL ? cost_of(message) : 0;
    return message;
}

void rpc__lane_discard_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    while (has_bundled(lane)) {
        blob_unref(lane->inbox.items[lane->inbox_head++].message);
    }
    ARRAY_DEINIT(&lane->inbox);
    blob_unref(lane->direct);
    lane->direct = NULL;
    charge_release(&lane->memory);
}

/* As in limits/intake.c, a stream whose waiting messages exceed its account's share is cancelled. */
static void charge_held_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    uint64_t bytes = lane->held_bytes - (lane->held_bytes % CHARGE_STEP_BYTES);
    if (lane->memory.budget != NULL && bytes != lane->memory.amount &&
        !charge_request(&lane->memory, bytes)) {
        rpc__stream_cancel_locked(stream);
    }
}

/* --- callbacks --- */

static bool deliver_message_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    struct blob *message = stream->is_paused ? NULL : take_next_locked(stream);
    if (message == NULL) {
        return false;
    }
    if (lane->consumed_bytes >= CREDIT_STEP_BYTES) {
        rpc__trunk_return_credit(lane->trunk, &lane->entry, lane->consumed_bytes);
        lane->consumed_bytes = 0;
    }
    lane->was_resumed = false;
    stream->resting = false;
    pthread_mutex_unlock(&stream->lock);
    bool wants_more = rpc__stream_deliver(stream, message);
    pthread_mutex_lock(&stream->lock);
    stream->is_paused = !wants_more && !lane->was_resumed;
    stream->resting = stream->resting && !stream->is_paused;
    return true;
}

/* Runs one callback. False: none is due. */
static bool deliver_one_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    if (is_abandoned_locked(stream)) {
        return false;
    }
    if (lane->is_writable_due) {
        lane->is_writable_due = false;
        pthread_mutex_unlock(&stream->lock);
        stream->events.writable(stream->context, stream);
        pthread_mutex_lock(&stream->lock);
        return true;
    }
    if (lane->is_finish_due && !stream->is_paused && rpc__lane_is_complete_locked(stream)) {
        lane->is_finish_due = false;
        pthread_mutex_unlock(&stream->lock);
        rpc__stream_report_finish(stream);
        pthread_mutex_lock(&stream->lock);
        return true;
    }
    return deliver_message_locked(stream);
}

static void update_trunk_locked(struct rpc_stream *stream)
{
    struct rpc__lane *lane = stream->lane;
    bool is_awake = !stream->resting || !lane->has_marker || stream->ended;
    if (lane->trunk != NULL && is_awake != lane->entry.is_awake) {
        rpc__trunk_set_awake(lane->trunk, &lane->entry, is_awake);
    }
}

static bool is_in_callback_locked(const struct rpc_stream *stream)
{
    return stream->lane->is_delivering || stream->read == RPC__READ_CALLBACK ||
           stream->read == RPC__READ_CALLBACK_RESUMED;
}

void rpc__lane_deliver_locked(struct rpc_stream *stream)
{
    if (is_in_callback_locked(stream)) {
        return;
    }
    stream->lane->is_delivering = true;
    while (deliver_one_locked(stream)) {
    }
    stream->lane->is_delivering = false;
    if (rpc__lane_is_ordered_locked(stream)) {
        charge_held_locked(stream);
        update_trunk_locked(stream);
        if (stream->read == RPC__READ_IDLE) {
            rpc__stream_receive_locked(stream);
        }
    }
}

static void wake_run(struct rpc__tag *tag, bool ok)
{
    (void)ok;
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc__lane, wake)->entry.stream;
    pthread_mutex_lock(&stream->lock);
    stream->lane->is_waking = false;
    rpc__lane_deliver_locked(stream);
    pthread_mutex_unlock(&stream->lock);
    rpc__stream_close_if_over(stream);
}

void rpc__lane_wake_locked(struct rpc_stream *stream)
{
    if (!stream->lane->is_waking && stream->call != NULL) {
        stream->lane->is_waking = true;
        rpc__batch(stream->call, NULL, 0, &stream->lane->wake, wake_run); /* completes at once */
    }
}

void rpc__lane_update_locked(struct rpc_stream *stream)
{
    if (!is_in_callback_locked(stream)) {
        update_trunk_locked(stream);
    }
}
