/* Bidirectional streams, the part both sides share: sending, receiving, ending.
 *
 * At most one send and one receive are out at a time; the core allows no more. Sends wait in a
 * queue bounded by bytes; while more wait behind the one being started it leaves with a buffer
 * hint, so a burst becomes few packets.
 *
 * Reading:  IDLE --resume--> ACTIVE --message--> CALLBACK --true--> ACTIVE
 *                                                   |--false--> IDLE (ACTIVE if resumed)
 *                              |--no more--> DONE
 * One that rests stays IDLE behind the callback; the next send makes it ACTIVE.
 *
 * End. `end` is the core's last word (the status on the client, the close on the server); it can
 * come before the send or receive that are out come back. `closed` is called when all three are
 * back, so nothing follows it. All of this happens on the stream's queue thread; other threads only
 * put into the queue, resume, finish and cancel, under the lock, while `call` is not NULL.
 *
 * A stream that is attached to a trunk leaves the order of its messages to bundle/lane.h. */
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"
#include "base/rpc/rpc_internal.h"

METRIC(rpc_stream_sent_count, COUNTER, "stream messages sent")
METRIC(rpc_stream_received_count, COUNTER, "stream messages received")
METRIC(rpc_stream_busy_count, COUNTER, "stream messages refused because the send queue was full")

enum {
    MESSAGE_MEMORY_BYTES = 384, /* of a grpc_byte_buffer and its slice */
    /* Queues are charged in these steps, so that small replies do not lock the budgets. */
    CHARGE_STEP_BYTES = 4096,
};

/* --- life --- */

struct rpc_stream *rpc__stream_new(struct rpc__queue *queue, struct scope *scope)
{
    struct rpc_stream *stream = mem_calloc(1, sizeof(*stream));
    atomic_init(&stream->refs, 1);
    stream->queue = queue;
    stream->scope = scope;
    stream->begin.scope = stream->send.scope = stream->receive.scope = stream->end.scope = scope;
    stream->details = grpc_empty_slice();
    grpc_metadata_array_init(&stream->initial);
    grpc_metadata_array_init(&stream->trailing);
    pthread_mutex_init(&stream->lock, NULL);
    return stream;
}

struct rpc_stream *rpc_stream_ref(struct rpc_stream *stream)
{
    atomic_fetch_add_explicit(&stream->refs, 1, memory_order_relaxed);
    return stream;
}

void rpc_stream_unref(struct rpc_stream *stream)
{
    if (stream == NULL || atomic_fetch_sub_explicit(&stream->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    ASSERT(stream->call == NULL);
    ASSERT(stream->queue_head == NULL);
    pthread_mutex_destroy(&stream->lock);
    rpc__caller_destroy(stream->caller);
    rpc__lane_destroy(stream->lane);
    free(stream->peer);
    free(stream);
}

static void messages_free(struct rpc__message *head)
{
    while (head != NULL) {
        struct rpc__message *next = head->next;
        grpc_byte_buffer_destroy(head->buffer);
        free(head);
        head = next;
    }
}

static bool is_charged(const struct rpc_stream *stream)
{
    return stream->server != NULL && stream->account != ACCOUNT_CLUSTER;
}

static void charge_queue_locked(struct rpc_stream *stream, uint64_t bytes)
{
    atomic_store_explicit(&stream->held_bytes, bytes, memory_order_relaxed);
    charge_force(&stream->unread, bytes - bytes % CHARGE_STEP_BYTES);
    uint64_t largest = min_of(stream->largest_bytes, stream->unread.amount);
    stream->largest_bytes = largest;
    charge_overdraw(&stream->queue_memory,
                    stream->unread.amount + rpc__copy_bytes(stream->server, largest));
}

/* Returns what rpc__answers_add does. */
static bool queued_add(struct rpc_stream *stream, uint64_t bytes)
{
    atomic_fetch_add_explicit(&stream->queued_bytes, bytes, memory_order_relaxed);
    if (!is_charged(stream)) {
        return false;
    }
    stream->largest_bytes = max_of(stream->largest_bytes, bytes);
    charge_queue_locked(stream, stream->held_bytes + bytes + MESSAGE_MEMORY_BYTES);
    return rpc__answers_add(stream->server, stream->account, bytes + MESSAGE_MEMORY_BYTES);
}

static void queued_subtract(struct rpc_stream *stream, uint64_t bytes)
{
    uint64_t before = atomic_fetch_sub_explicit(&stream->queued_bytes, bytes, memory_order_relaxed);
    ASSERT_CMP(before, >=, bytes);
    if (is_charged(stream)) {
        charge_queue_locked(stream, stream->held_bytes - bytes - MESSAGE_MEMORY_BYTES);
        rpc__answers_subtract(stream->server, bytes + MESSAGE_MEMORY_BYTES);
    }
}

/* Takes all that waits out of the queue; the caller frees it without the lock. */
static struct rpc__message *queue_take_locked(struct rpc_stream *stream)
{
    struct rpc__message *head = stream->queue_head;
    for (struct rpc__message *at = head; at != NULL; at = at->next) {
        queued_subtract(stream, at->bytes);
    }
    stream->queue_head = NULL;
    stream->queue_tail = NULL;
    return head;
}

/* What the core lent or wrote; the last user of it is gone. */
static void core_parts_free(struct rpc_stream *stream)
{
    if (stream->vouched != NULL) {
        grpc_slice_unref(stream->vouched[0].value);
        free(stream->vouched);
        stream->vouched = NULL;
    }
    grpc_metadata_array_destroy(&stream->initial);
    grpc_metadata_array_destroy(&stream->trailing);
    grpc_byte_buffer_destroy(stream->received); /* NULL is fine */
    stream->received = NULL;
    grpc_slice_unref(stream->details);
    stream->details = grpc_empty_slice();
    if (stream->failure_set) {
        rpc__failure_deinit(&stream->failure);
        stream->failure_set = false;
    }
}

void rpc__stream_free_unstarted(struct rpc_stream *stream)
{
    core_parts_free(stream);
    rpc_stream_unref(stream);
}

static int closed_error(struct rpc_stream *stream, bool has_lost_messages,
                        char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    text[0] = '\0';
    if (stream->channel != NULL && has_lost_messages && stream->status == GRPC_STATUS_OK) {
        /* The server's own error could claim that a request without a reply was not executed. */
        return stream->cancelled_here ? ERR_CANCELED : ERR_UNAVAILABLE;
    }
    if (stream->channel != NULL) {
        rpc__text_of_slice(rpc__status_details(&stream->trailing, stream->details), text);
        return rpc__error_of_status(stream->status, &stream->trailing, stream->details,
                                    stream->cancelled_here);
    }
    if (stream->cancelled != 0 || stream->cancelled_here) {
        return ERR_CANCELED; /* by whom, or by a broken connection, the core does not say */
    }
    return stream->finish_error;
}

static void unlink_from_owner(struct rpc_stream *stream)
{
    if (stream->channel != NULL) {
        pthread_mutex_lock(&stream->channel->lock);
        rpc__list_remove(&stream->link);
        pthread_mutex_unlock(&stream->channel->lock);
    } else if (stream->counted) {
        pthread_mutex_lock(&stream->server->lock);
        rpc__list_remove(&stream->link);
        stream->server->stream_count--;
        stream->method->stream_count--;
        pthread_mutex_unlock(&stream->server->lock);
        rpc__count_client_stream(stream->server->rpc, -(int)is_charged(stream));
    }
}

void rpc__stream_close_if_over(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    bool over = stream->ended && !stream->send_active && stream->read != RPC__READ_ACTIVE &&
                !stream->awaits_headers &&
                (stream->lane == NULL || !rpc__lane_delays_close_locked(stream));
    grpc_call *call = stream->call;
    struct rpc__message *unsent = NULL;
    if (over) {
        ASSERT(!stream->released);
        stream->released = true;
        stream->call = NULL;
        stream->send_broken = true;
        unsent = queue_take_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
    if (!over) {
        return;
    }
    bool has_lost_messages = stream->lane != NULL && rpc__lane_close(stream);
    unlink_from_owner(stream);
    messages_free(unsent);
    if (stream->server != NULL) {
        (void)rpc__intake_leave(&stream->receiver, 0);
        (void)rpc__seat_leave(&stream->server->stream_seats, &stream->seat);
        charge_release(&stream->slot);
        charge_release(&stream->fixed_memory);
        atomic_store(&stream->over, true);
        rpc__room_changed(stream->server);
    }
    if (!stream->refused) {
        char text[RPC_ERROR_TEXT_BYTES_MAX];
        int error = closed_error(stream, has_lost_messages, text);
        stream->not_sent = stream->channel != NULL && error != 0 && stream->trailing.count == 0 &&
                           rpc__channel_call_not_sent(stream->connection, call, text);
        stream->events.closed(stream->context, stream, error, text);
    }
    core_parts_free(stream);
    grpc_call_unref(call);
    rpc__refusal_finish(&stream->refusal);
    struct rpc_channel *channel = stream->channel;
    struct rpc__connection *connection = stream->connection;
    struct rpc_server *server = stream->server;
    rpc_stream_unref(stream);
    if (channel != NULL) {
        rpc__connection_unref(connection);
        rpc__channel_unref(channel);
    } else {
        rpc__server_release(server);
    }
}

void rpc__stream_end_run(struct rpc__tag *tag, bool ok)
{
    (void)ok; /* always succeeds; the status or the cancelled flag tells */
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc_stream, end);
    pthread_mutex_lock(&stream->lock);
    stream->ended = true;
    if (stream->lane != NULL) {
        rpc__lane_update_locked(stream); /* the last messages may be on a trunk that rests */
    }
    pthread_mutex_unlock(&stream->lock);
    rpc__stream_close_if_over(stream);
}

/* --- sending --- */

static void send_run(struct rpc__tag *tag, bool ok);

static void finish_locked(struct rpc_stream *stream)
{
    grpc_op op = {0};
    rpc__lane_finish_locked(stream);
    stream->finish_started = true;
    stream->send_active = true;
    if (stream->channel != NULL) {
        op.op = GRPC_OP_SEND_CLOSE_FROM_CLIENT;
    } else {
        /* OK: with any other status the client's core drops the messages it has not yet delivered.
         * What is wrong, if anything, travels beside it. Who has no right is owed none, and is to
         * see why, whatever his language. */
        rpc__status_op(&op,
                       stream->finish_error == ERR_DENIED ? GRPC_STATUS_PERMISSION_DENIED
                                                          : GRPC_STATUS_OK,
                       stream->failure_set ? &stream->failure : NULL);
    }
    rpc__batch(stream->call, &op, 1, &stream->send, send_run);
}

void rpc__stream_send_next_locked(struct rpc_stream *stream)
{
    if (!stream->started || stream->ended || stream->send_active || stream->send_broken ||
        rpc__cancel_if_failed(stream->call, stream->scope)) {
        return;
    }
    struct rpc__message *message = stream->queue_head;
    if (message == NULL) {
        if (stream->finishing && !stream->finish_started) {
            finish_locked(stream);
        }
        return;
    }
    stream->queue_head = message->next;
    if (stream->queue_head == NULL) {
        stream->queue_tail = NULL;
    }
    message->next = NULL;
    stream->sending = message;
    stream->send_active = true;
    grpc_op op = {0};
    op.op = GRPC_OP_SEND_MESSAGE;
    op.flags = stream->queue_head != NULL ? GRPC_WRITE_BUFFER_HINT : 0;
    op.data.send_message.send_message = message->buffer;
    rpc__batch(stream->call, &op, 1, &stream->send, send_run);
}

static void report_writable(struct rpc_stream *stream)
{
    if (stream->lane == NULL) {
        stream->events.writable(stream->context, stream);
        return;
    }
    pthread_mutex_lock(&stream->lock);
    stream->lane->is_writable_due = true;
    rpc__lane_deliver_locked(stream);
    pthread_mutex_unlock(&stream->lock);
}

static void send_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc_stream, send);
    struct rpc__message *unsent = NULL;
    pthread_mutex_lock(&stream->lock);
    stream->send_active = false;
    struct rpc__message *sent = stream->sending;
    stream->sending = NULL;
    if (sent != NULL) {
        queued_subtract(stream, sent->bytes);
    }
    if (ok) {
        rpc__stream_send_next_locked(stream);
    } else {
        stream->send_broken = true; /* the end follows */
        unsent = queue_take_locked(stream);
    }
    bool writable = (stream->writable_owed || stream->is_trunk) && !stream->send_broken &&
                    !stream->finishing && !stream->ended &&
                    atomic_load_explicit(&stream->queued_bytes, memory_order_relaxed) <=
                        stream->send_bytes_max / 2;
    if (writable) {
        stream->writable_owed = false;
    }
    pthread_mutex_unlock(&stream->lock);
    if (stream->server != NULL && sent != NULL) {
        if (ok) {
            rpc__stream_was_read(stream, sent->bytes);
            rpc__intake_deliver(&stream->receiver, 0); /* the client's window update */
        }
        rpc__room_changed(stream->server);
    }
    messages_free(sent);
    messages_free(unsent);
    if (writable && stream->events.writable != NULL) {
        report_writable(stream);
    }
    if (stream->wants_bundles) {
        rpc__dialer_consider(stream);
    }
    rpc__stream_close_if_over(stream);
}

/* What was sent has taken along the news of our window, so that to ask for the next message costs
 * none of its own. */
static void end_rest_locked(struct rpc_stream *stream)
{
    bool rested = stream->resting;
    stream->resting = false;
    if (rested && stream->read == RPC__READ_IDLE) {
        stream->is_paused = false;
        rpc__stream_receive_locked(stream);
    }
}

void rpc_stream_limit_queue(struct rpc_stream *stream, uint64_t bytes_max)
{
    pthread_mutex_lock(&stream->lock);
    stream->send_bytes_max = bytes_max;
    pthread_mutex_unlock(&stream->lock);
}

int rpc_stream_send(struct rpc_stream *stream, struct buf *bytes)
{
    if (bytes->size > RPC_MESSAGE_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    uint64_t size = (uint64_t)bytes->size + RPC_MESSAGE_OVERHEAD_BYTES;
    struct rpc_server *crowded = NULL;
    int error = 0;
    pthread_mutex_lock(&stream->lock);
    uint64_t queued = atomic_load_explicit(&stream->queued_bytes, memory_order_relaxed);
    if (stream->call == NULL || stream->ended || stream->send_broken || stream->finishing ||
        stream->cancelled_here || rpc__cancel_if_failed(stream->call, stream->scope)) {
        error = ERR_UNAVAILABLE;
    } else if ((queued > 0 &&
                (queued >= stream->send_bytes_max || size > stream->send_bytes_max - queued)) ||
               (queued >= RPC_STREAM_BYTES_FREE && is_charged(stream) &&
                rpc__answers_are_many(stream->server, stream->account, size))) {
        error = ERR_BUSY; /* one larger than the bound still fits an empty queue */
        stream->writable_owed = true;
        metric_add(&rpc_stream_busy_count, 1);
    } else if (stream->lane != NULL && rpc__lane_send_locked(stream, bytes)) {
        metric_add(&rpc_stream_sent_count, 1);
    } else {
        struct rpc__message *message = mem_calloc(1, sizeof(*message));
        message->buffer = rpc__buffer_of_buf(bytes);
        message->bytes = size;
        if (queued_add(stream, size)) {
            crowded = stream->server;
            rpc__server_hold(crowded); /* without the lock this stream may end, and it with it */
        }
        if (stream->server != NULL && (queued > 0 || size >= RPC_REPLY_BYTES_MIN)) {
            rpc__look_soon(stream->server);
        }
        if (stream->queue_tail != NULL) {
            stream->queue_tail->next = message;
        } else {
            stream->queue_head = message;
        }
        stream->queue_tail = message;
        stream->direct_sent_count++;
        metric_add(&rpc_stream_sent_count, stream->is_trunk ? 0 : 1);
        rpc__stream_send_next_locked(stream);
        end_rest_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
    if (crowded != NULL) {
        rpc__answers_relieve(crowded);
        rpc__server_release(crowded);
    }
    return error;
}

void rpc_stream_finish(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    if (stream->call != NULL && !stream->finishing) {
        stream->finishing = true;
        rpc__stream_send_next_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
}

void rpc__stream_end_by_server(struct rpc_stream *stream, int error, const char *text)
{
    pthread_mutex_lock(&stream->lock);
    if (stream->call != NULL && !stream->finishing) {
        stream->finishing = true;
        stream->finish_error = stream->is_in_doubt ? ERR_UNAVAILABLE : error;
        rpc__failure_init(&stream->failure, stream->method->service, stream->finish_error, text);
        stream->failure_set = true;
        rpc__stream_send_next_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
}

bool rpc_stream_set_in_doubt(struct rpc_stream *stream, bool is_in_doubt)
{
    pthread_mutex_lock(&stream->lock);
    stream->is_in_doubt = is_in_doubt;
    bool is_open = !stream->finishing && !stream->ended;
    pthread_mutex_unlock(&stream->lock);
    return is_open;
}

bool rpc_stream_is_in_doubt(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    bool is_in_doubt = stream->is_in_doubt;
    pthread_mutex_unlock(&stream->lock);
    return is_in_doubt;
}

void rpc_stream_fail_status(struct rpc_stream *stream, const struct rpc_status *status)
{
    pthread_mutex_lock(&stream->lock);
    if (stream->call != NULL && !stream->finishing) {
        stream->finishing = true;
        stream->finish_error = status->error;
        rpc__failure_init_status(&stream->failure, status);
        stream->failure_set = true;
        rpc__stream_send_next_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
}

void rpc__stream_cancel_locked(struct rpc_stream *stream)
{
    if (stream->call != NULL && !stream->ended) {
        stream->cancelled_here = true;
        grpc_call_cancel(stream->call, NULL);
    } else if (stream->call != NULL && stream->channel != NULL &&
               rpc__lane_is_ordered_locked(stream)) {
        stream->cancelled_here = true; /* its last messages are no longer wanted */
        rpc__lane_wake_locked(stream);
    }
}

void rpc_stream_cancel(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    rpc__stream_cancel_locked(stream);
    pthread_mutex_unlock(&stream->lock);
}

bool rpc_stream_has_ended(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    bool ended = stream->ended;
    pthread_mutex_unlock(&stream->lock);
    return ended;
}

bool rpc_stream_was_not_sent(const struct rpc_stream *stream)
{
    return stream->not_sent;
}

uint64_t rpc_stream_queued_bytes(const struct rpc_stream *stream)
{
    return atomic_load_explicit(&stream->queued_bytes, memory_order_relaxed);
}

/* --- receiving --- */

void rpc__stream_report_finish(struct rpc_stream *stream)
{
    if (stream->events.finished != NULL) {
        stream->events.finished(stream->context, stream);
    } else {
        rpc_stream_finish(stream);
    }
}

static void receive_end(struct rpc_stream *stream, bool in_order)
{
    if (stream->server != NULL) {
        (void)rpc__intake_leave(&stream->receiver, 0);
    }
    pthread_mutex_lock(&stream->lock);
    stream->read = RPC__READ_DONE;
    bool tell = in_order && !stream->ended && stream->server != NULL && !stream->cancelled_here;
    if (tell && rpc__lane_is_ordered_locked(stream)) {
        tell = false;
        stream->resting = false;
        stream->lane->is_finish_due = true;
        rpc__lane_deliver_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
    if (tell) {
        rpc__stream_report_finish(stream);
    }
    rpc__stream_close_if_over(stream);
}

/* The rules are others than those by which it was let in. */
static bool judge_again(struct rpc_stream *stream)
{
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = rpc__stream_admit(stream, text);
    if (error != 0) {
        stream->turned_away = true;
        rpc__stream_end_by_server(stream, error, text);
    }
    return error == 0;
}

static inline bool may_go_on(struct rpc_stream *stream)
{
    if (stream->server == NULL) {
        return stream->is_trunk || rpc__stream_check_server(stream);
    }
    return !stream->turned_away &&
           (rpc__guard_rules(stream->server->guard) == stream->rules || judge_again(stream));
}

bool rpc__stream_deliver(struct rpc_stream *stream, struct blob *message)
{
    metric_add(&rpc_stream_received_count, stream->is_trunk ? 0 : 1);
    bool more = !may_go_on(stream) ||
                stream->events.message(stream->context, stream, blob_view(message), message);
    blob_unref(message);
    return more;
}

/* takes `compressed`; gives. NULL: the stream was ended with an error. */
static struct blob *decompress(struct rpc_stream *stream, struct blob *compressed)
{
    struct buf plain = {0};
    int error = stream->method->service->decompress(blob_view(compressed), &plain);
    blob_unref(compressed);
    if (error != 0) {
        buf_deinit(&plain);
        rpc__stream_end_by_server(stream, error, "the compressed request is corrupt or too large");
        return NULL;
    }
    return blob_take_buf(&plain);
}

/* takes `owner`. Releases the lock during the callback. */
static void deliver_direct_locked(struct rpc_stream *stream, struct blob *owner, bool is_plain)
{
    stream->read = RPC__READ_CALLBACK;
    stream->resting = false; /* that was for this message */
    stream->direct_received_count++;
    pthread_mutex_unlock(&stream->lock);

    owner = is_plain ? owner : decompress(stream, owner);
    bool more = owner == NULL || rpc__stream_deliver(stream, owner);

    pthread_mutex_lock(&stream->lock);
    more = more || stream->read == RPC__READ_CALLBACK_RESUMED;
    stream->read = RPC__READ_IDLE;
    stream->is_paused = !more;
    struct rpc__queue *queue = stream->queue;
    stream->resting = stream->resting && more; /* a pause is more than a rest */
    more = more && !stream->resting;
    if (more && queue->reads_wait) {
        queue->waiting[queue->waiting_count++] = rpc_stream_ref(stream);
    } else if (more) {
        rpc__stream_receive_locked(stream);
    }
}

static void receive_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc_stream, receive);
    grpc_byte_buffer *received = stream->received;
    stream->received = NULL;
    if (!ok || received == NULL) {
        grpc_byte_buffer_destroy(received);
        receive_end(stream, ok && grpc_call_failed_before_recv_message(stream->call) == 0);
        return;
    }
    if (stream->server != NULL) {
        rpc__intake_deliver(&stream->receiver, grpc_byte_buffer_length(received));
    }
    bool is_plain = rpc__buffer_is_plain(received);
    if (!is_plain && (stream->server == NULL || stream->method->service == NULL)) {
        grpc_byte_buffer_destroy(received);
        rpc_stream_cancel(stream);
        receive_end(stream, false);
        return;
    }
    struct blob *owner = rpc__blob_of_buffer(received);
    pthread_mutex_lock(&stream->lock);
    if (rpc__lane_is_ordered_locked(stream)) {
        stream->read = RPC__READ_IDLE;
        rpc__lane_add_direct_locked(stream, owner);
    } else {
        deliver_direct_locked(stream, owner, is_plain);
    }
    if (rpc__lane_is_ordered_locked(stream)) { /* perhaps only since the callback */
        rpc__lane_deliver_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
    if (stream->wants_bundles) {
        rpc__dialer_consider(stream);
    }
    rpc__stream_close_if_over(stream);
}

static thread_local bool is_reading_trunk;

bool rpc_bundle_is_reading_on(void)
{
    return is_reading_trunk;
}

void rpc__stream_receive_locked(struct rpc_stream *stream)
{
    ASSERT_CMP(stream->read, ==, RPC__READ_IDLE);
    if (!stream->started || stream->ended ||
        (rpc__lane_is_ordered_locked(stream) && !rpc__lane_may_read_locked(stream))) {
        return;
    }
    stream->read = RPC__READ_ACTIVE;
    grpc_op op = {0};
    op.op = GRPC_OP_RECV_MESSAGE;
    op.data.recv_message.recv_message = &stream->received;
    is_reading_trunk = stream->is_trunk;
    rpc__batch(stream->call, &op, 1, &stream->receive, receive_run);
    is_reading_trunk = false;
}

void rpc__stream_read_on(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    if (stream->read == RPC__READ_IDLE && !stream->resting) {
        rpc__stream_receive_locked(stream);
    }
    pthread_mutex_unlock(&stream->lock);
}

void rpc_stream_rest(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    if (rpc__lane_is_ordered_locked(stream)) {
        stream->resting = stream->read != RPC__READ_DONE && !stream->is_paused;
        rpc__lane_update_locked(stream);
    } else {
        stream->resting = stream->read != RPC__READ_ACTIVE && stream->read != RPC__READ_DONE;
    }
    pthread_mutex_unlock(&stream->lock);
}

void rpc_stream_resume(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    stream->resting = false;
    if (rpc__lane_is_ordered_locked(stream)) {
        stream->lane->was_resumed = true;
        rpc__lane_update_locked(stream);
        if (stream->is_paused) {
            rpc__lane_wake_locked(stream);
        }
    }
    stream->is_paused = false;
    if (stream->read == RPC__READ_IDLE) {
        rpc__stream_receive_locked(stream);
    } else if (stream->read == RPC__READ_CALLBACK) {
        stream->read = RPC__READ_CALLBACK_RESUMED;
    }
    pthread_mutex_unlock(&stream->lock);
}

/* --- small things --- */

void rpc_stream_set_user(struct rpc_stream *stream, void *user)
{
    atomic_store_explicit(&stream->user, user, memory_order_release);
}

void *rpc_stream_user(const struct rpc_stream *stream)
{
    return atomic_load_explicit(&stream->user, memory_order_acquire);
}

const char *rpc_stream_peer(const struct rpc_stream *stream)
{
    return stream->peer;
}
