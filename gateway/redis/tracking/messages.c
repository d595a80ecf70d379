/* Sends invalidations. They wait while the replies that they may concern are unsent. Those of a
 * broadcaster also wait for the loop's other tasks, so that one message has many keys. */
#include "gateway/redis/tracking/internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/pubsub/pubsub.h"

enum {
    PENDING_BYTES_MAX = 4 * 1024 * 1024, /* beyond this, the whole cache is invalidated */
    PENDING_KEY_BYTES = 80,              /* without the name */
    BROADCAST_BYTES = 128 * 1024,        /* of pending keys, which then do not wait for more */
};

METRIC(redis_invalidation_count, COUNTER, "invalidation messages sent to caching clients")

static struct hash_table scheduled;

struct session *tracking_find_target(const struct session *session, uint64_t client_id)
{
    struct session *target = session->transport->find_client(client_id);
    return target != NULL && target->store != NULL && target->user == session->user ? target : NULL;
}

static void send_bytes(const struct session *session, struct bytes bytes)
{
    if (session->connection != NULL && bytes.size > 0) {
        session->transport->send(session->connection, bytes);
    }
}

static void encode(struct reply *message, const struct pending_key *keys, size_t count)
{
    reply_push(message, message->resp3 ? 2 : 3);
    if (!message->resp3) {
        reply_text(message, "message");
    }
    reply_text(message, message->resp3 ? "invalidate" : TRACKING_CHANNEL);
    if (count == 0) {
        reply_null(message);
    } else {
        reply_array(message, count);
    }
    for (size_t i = 0; i < count; i++) {
        reply_bulk(message, keys[i].name);
    }
}

/* No keys stand for all. RESP2 can deliver the message only to a subscriber. */
static void send_message(struct tracker *tracker, const struct pending_key *keys, size_t count)
{
    const struct session *session = tracker->session;
    struct reply message = {.resp3 = session->resp3};
    uint64_t redirect_id = tracker->settings.redirect_id;
    const struct session *target =
        redirect_id != 0 ? tracking_find_target(session, redirect_id) : session;
    message.resp3 = target != NULL ? target->resp3 : message.resp3;
    tracker->has_broken_redirect |= target == NULL;
    if (target == NULL && message.resp3) {
        reply_push(&message, 2);
        reply_text(&message, "tracking-redir-broken");
        reply_integer(&message, (int64_t)redirect_id);
        send_bytes(session, buf_view(&message.buf));
    } else if (target != NULL &&
               (message.resp3 || (redirect_id != 0 && pubsub_is_subscribed(target)))) {
        metric_add(&redis_invalidation_count, 1);
        encode(&message, keys, count);
        send_bytes(target, buf_view(&message.buf));
    }
    buf_deinit(&message.buf);
}

void tracker_discard_pending(struct tracker *tracker)
{
    for (size_t i = 0; i < tracker->pending.count; i++) {
        free((void *)tracker->pending.items[i].name.data);
    }
    ARRAY_DEINIT(&tracker->pending);
    charge_release(&tracker->pending_charge);
    if (tracker->is_scheduled) {
        hash_table_remove(&scheduled, tracker->id, tracker);
    }
    tracker->is_scheduled = false;
    tracker->pending_all = false;
}

static int compare_names(const void *a, const void *b)
{
    return bytes_compare(((const struct pending_key *)a)->name,
                         ((const struct pending_key *)b)->name);
}

/* As in Redis, each prefix gets one message, with sorted and distinct keys. */
static void send_broadcasts(struct tracker *tracker)
{
    struct pending_key *keys = tracker->pending.items;
    qsort(keys, tracker->pending.count, sizeof(*keys), compare_names);
    size_t count = 1;
    for (size_t i = 1; i < tracker->pending.count; i++) {
        if (bytes_equal(keys[i].name, keys[count - 1].name)) {
            free((void *)keys[i].name.data);
        } else {
            keys[count++] = keys[i];
        }
    }
    tracker->pending.count = count;
    for (size_t first = 0, end = 1; first < count; end++) {
        if (end == count || tracking_find_prefix(&tracker->settings, keys[end].name) !=
                                tracking_find_prefix(&tracker->settings, keys[first].name)) {
            send_message(tracker, keys + first, end - first);
            first = end;
        }
    }
    tracker_discard_pending(tracker);
}

static void send_scheduled(void *context)
{
    (void)context;
    for (size_t i = hash_table_count(&scheduled); i-- > 0;) {
        struct tracker *tracker = hash_table_at(&scheduled, i);
        if (!tracker->awaits_replies) {
            send_broadcasts(tracker);
        }
    }
}

void tracker_invalidate_all(struct tracker *tracker)
{
    tracker_discard_pending(tracker);
    tracker->pending_all = tracker->awaits_replies;
    if (!tracker->awaits_replies) {
        send_message(tracker, NULL, 0);
    }
}

void tracker_invalidate(struct tracker *tracker, const struct key_change *change)
{
    static struct loop_task task = {.run = send_scheduled};
    if (tracker->pending_all || (tracker->settings.no_loop && change->writer == tracker->session)) {
        return;
    }
    struct pending_key key = {.name = change->key};
    if (!tracker->awaits_replies && !tracker->settings.broadcasts) {
        send_message(tracker, &key, 1);
        return;
    }
    size_t size = tracker->pending_charge.amount + PENDING_KEY_BYTES + key.name.size;
    if (size > PENDING_BYTES_MAX || !charge_set(&tracker->pending_charge, size)) {
        tracker_invalidate_all(tracker);
        return;
    }
    key.reply_offset = tracking_reply_offset(tracker->session, change);
    key.name.data = mem_dup(key.name.data, key.name.size);
    ARRAY_PUSH(&tracker->pending, key);
    if (!tracker->awaits_replies && size > BROADCAST_BYTES) {
        send_broadcasts(tracker);
    } else if (!tracker->awaits_replies && !tracker->is_scheduled) {
        tracker->is_scheduled = true;
        hash_table_add(&scheduled, tracker->id, tracker);
        loop_defer(&task);
    }
}

/* Sends the replies up to `end`. A buffer that is sent as a whole is not copied. */
static void send_replies(const struct session *session, struct buf *replies, size_t *sent,
                         size_t end)
{
    end = min_of(end, replies->size);
    if (session->connection == NULL || end <= *sent) {
        return;
    }
    if (end - *sent == replies->size) {
        session->transport->send_buffer(session->connection, replies);
    } else {
        send_bytes(session, bytes_of(replies->data + *sent, end - *sent));
    }
    *sent = end;
}

void tracking_release(struct session *session, struct buf *replies)
{
    struct tracker *tracker = session->tracker;
    if (tracker == NULL || !tracker->awaits_replies) {
        return;
    }
    tracker->awaits_replies = false;
    if (tracker->pending.count == 0 && !tracker->pending_all) {
        return;
    }
    size_t sent = 0;
    for (size_t i = 0; !tracker->settings.broadcasts && i < tracker->pending.count; i++) {
        send_replies(session, replies, &sent, tracker->pending.items[i].reply_offset);
        send_message(tracker, &tracker->pending.items[i], 1);
    }
    send_replies(session, replies, &sent, SIZE_MAX);
    buf_clear(replies);
    if (tracker->pending_all) {
        send_message(tracker, NULL, 0);
    } else if (tracker->settings.broadcasts) {
        send_broadcasts(tracker);
    }
    tracker_discard_pending(tracker);
}
