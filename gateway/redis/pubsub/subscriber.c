#include "gateway/redis/pubsub/subscriber.h"

#include "base/metrics.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/pubsub/directory.h"

enum {
    BACKLOG_BYTES_MAX = 32 * 1024 * 1024,
    SUBSCRIBER_BYTES_MAX = 128 * 1024 * 1024,
    IMMEDIATE_REMOVALS_MAX = 1024,
    REUSED_BUFFER_BYTES_MAX = 1024 * 1024,
};

METRIC(redis_subscriber_disconnect_count, COUNTER,
       "subscribers disconnected because they would have missed messages")

struct subscriber *subscriber_of(struct session *session)
{
    if (session->subscriber == NULL) {
        session->subscriber = mem_calloc(1, sizeof(*session->subscriber));
        session->subscriber->session = session;
        session->subscriber->charge = accounting_charge_of(session->store);
    }
    return session->subscriber;
}

void subscriber_disconnect(struct subscriber *subscriber, const char *reason)
{
    struct session *session = subscriber->session;
    if (!subscriber->disconnected && session->connection != NULL) {
        metric_add(&redis_subscriber_disconnect_count, 1);
        LOG_WARN_LIMITED("redis.subscriber_disconnected", "reason=%s", reason);
        session->transport->close(session->connection, false);
    }
    subscriber->disconnected = true;
}

/* An estimate. The subscriber, the feed and the directory's two tables each have an item. */
static size_t memory_bytes_of(struct topic topic)
{
    return 4 * (sizeof(struct subscription) + topic.name.size);
}

/* Writes of the directory copy the names, and held messages are copied when they are released. */
static size_t cost_of(const struct subscriber *subscriber)
{
    return subscriber->memory_bytes / 2 * 3 + 2 * subscriber->held_bytes.size +
           subscriber->held.capacity * sizeof(struct held_message);
}

struct subscription *subscription_add(struct subscriber *subscriber, struct topic topic)
{
    if (subscriber->memory_bytes > SUBSCRIBER_BYTES_MAX ||
        !accounting_set(&subscriber->charge, cost_of(subscriber) + 2 * memory_bytes_of(topic) +
                                                 row_watch_cost(topic.name.size))) {
        return NULL;
    }
    subscriber->memory_bytes += memory_bytes_of(topic);
    charge_force(&subscriber->charge, cost_of(subscriber));
    struct topic all_channels = {TOPIC_PATTERN, bytes_of_string("*")};
    struct subscription *subscription =
        topic_table_add(&subscriber->subscriptions, topic, sizeof(*subscription));
    subscription->subscriber = subscriber;
    subscription->start.unix_ns = clock_wall_ns(clock_system());
    subscription->feed = channel_feed_acquire(subscriber->session->store,
                                              subscriber->restricted ? topic : all_channels);
    subscription->member.subscription = subscription;
    channel_feed_attach(subscription->feed, &subscription->member);
    if (event_interest_of(topic) != EVENTS_UNWANTED) {
        subscription->event_feed = channel_feed_acquire_events(subscriber->session->store);
        subscription->event_member.subscription = subscription;
        channel_feed_attach(subscription->event_feed, &subscription->event_member);
    }
    return subscription;
}

void subscription_remove(struct subscription *subscription)
{
    struct subscriber *subscriber = subscription->subscriber;
    subscriber->memory_bytes -= memory_bytes_of(subscription->topic);
    charge_force(&subscriber->charge, cost_of(subscriber));
    subscription_set_counted(subscription, false);
    if (subscription->event_feed != NULL) {
        channel_feed_detach(subscription->event_feed, &subscription->event_member);
        channel_feed_release(subscription->event_feed);
    }
    channel_feed_detach(subscription->feed, &subscription->member);
    channel_feed_release(subscription->feed);
    topic_table_remove(&subscriber->subscriptions, &subscription->topic);
}

void subscription_set_counted(struct subscription *subscription, bool counted)
{
    if (subscription->counted != counted) {
        subscription->counted = counted;
        subscriber_directory_add(subscription->feed->store, subscription->feed->space,
                                 subscription->topic, counted ? 1 : -1);
    }
}

/* ---- delivery ---- */

static bool includes(const struct subscription *subscription, struct message_position position)
{
    return position.version > subscription->start.version ||
           position.unix_ns > subscription->start.unix_ns;
}

static void encode(struct reply *reply, struct topic topic, const struct channel_message *message)
{
    static const char *const words[TOPIC_KINDS] = {"message", "pmessage", "smessage"};
    reply_push(reply, topic.kind == TOPIC_PATTERN ? 4 : 3);
    reply_text(reply, words[topic.kind]);
    if (topic.kind == TOPIC_PATTERN) {
        reply_bulk(reply, topic.name);
    }
    reply_bulk(reply, message->channel.name);
    reply_bulk(reply, message->payload);
}

bool subscriber_is_full(const struct subscriber *subscriber)
{
    const struct session *session = subscriber->session;
    return !subscriber->disconnected && session->connection != NULL &&
           session->transport->unsent_bytes(session->connection) + subscriber->held_bytes.size >
               BACKLOG_BYTES_MAX;
}

void subscription_deliver(const struct subscription *subscription,
                          const struct channel_message *message)
{
    static struct reply encoded;
    struct subscriber *subscriber = subscription->subscriber;
    struct session *session = subscriber->session;
    struct message_position position = message->position;
    if (subscription->confirmed && message->event_arrived_ms >= subscription->confirmed_ms) {
        position.version = UINT64_MAX; /* no wrong clock may lose this event */
    }
    if (subscriber->disconnected || session->connection == NULL ||
        !includes(subscription, position)) {
        return;
    }
    if (subscriber_is_full(subscriber)) {
        subscriber_disconnect(subscriber, "slow_reader");
        return;
    }
    buf_clear(&encoded.buf);
    encoded.resp3 = session->resp3;
    encode(&encoded, subscription->topic, message);
    if (subscription->confirmed && subscriber->held.count == 0 && !subscriber->confirming) {
        session->transport->send_buffer(session->connection, &encoded.buf);
    } else if (!accounting_set(&subscriber->charge, cost_of(subscriber) + 2 * encoded.buf.size)) {
        subscriber_disconnect(subscriber, "slow_reader");
    } else {
        ARRAY_PUSH(&subscriber->held,
                   (struct held_message){subscription, position, encoded.buf.size});
        buf_append_bytes(&subscriber->held_bytes, buf_view(&encoded.buf));
    }
    if (encoded.buf.capacity > REUSED_BUFFER_BYTES_MAX) {
        buf_deinit(&encoded.buf);
    }
}

void subscriber_release_held(struct subscriber *subscriber, struct buf *out)
{
    for (size_t i = 0, offset = 0; i < subscriber->held.count; i++) {
        const struct held_message *held = &subscriber->held.items[i];
        if (held->subscription->confirmed && includes(held->subscription, held->position)) {
            buf_append(out, subscriber->held_bytes.data + offset, held->size);
        }
        offset += held->size;
    }
    ARRAY_DEINIT(&subscriber->held);
    buf_deinit(&subscriber->held_bytes);
    subscriber->confirming = false;
    charge_force(&subscriber->charge, cost_of(subscriber));
}

/* ---- pubsub.h ---- */

static struct pubsub_counts counts_of(const struct topic_table *table)
{
    return (struct pubsub_counts){.channels = hash_table_count(&table->of[TOPIC_CHANNEL]),
                                  .patterns = hash_table_count(&table->of[TOPIC_PATTERN]),
                                  .shard_channels =
                                      hash_table_count(&table->of[TOPIC_SHARD_CHANNEL])};
}

struct pubsub_counts pubsub_session_counts(const struct session *session)
{
    return session->subscriber != NULL ? counts_of(&session->subscriber->subscriptions)
                                       : (struct pubsub_counts){0};
}

struct pubsub_counts pubsub_gateway_counts(void)
{
    return (struct pubsub_counts){.channels = channel_spaces_topic_count(TOPIC_CHANNEL),
                                  .patterns = channel_spaces_topic_count(TOPIC_PATTERN),
                                  .shard_channels =
                                      channel_spaces_topic_count(TOPIC_SHARD_CHANNEL)};
}

bool pubsub_is_subscribed(const struct session *session)
{
    return session->subscriber != NULL &&
           topic_table_count(&session->subscriber->subscriptions) > 0;
}

size_t pubsub_session_bytes(const struct session *session)
{
    return session->subscriber != NULL ? session->subscriber->charge.amount : 0;
}

static bool has_many(const struct subscriber *subscriber)
{
    return topic_table_count(&subscriber->subscriptions) > IMMEDIATE_REMOVALS_MAX;
}

static void destroy(void *context)
{
    struct subscriber *subscriber = context;
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        const struct hash_table *subscriptions = &subscriber->subscriptions.of[kind];
        for (size_t i = hash_table_count(subscriptions); i-- > 0;) {
            subscription_remove(hash_table_at(subscriptions, i));
            if (has_many(subscriber)) {
                fiber_yield_if_due();
            }
        }
    }
    topic_table_clear(&subscriber->subscriptions);
    charge_release(&subscriber->charge);
    free(subscriber);
}

void pubsub_session_reset(struct session *session)
{
    struct subscriber *subscriber = session->subscriber;
    if (subscriber == NULL) {
        return;
    }
    session->subscriber = NULL;
    subscriber->disconnected = true; /* nothing uses its session from here on */
    if (has_many(subscriber)) {
        fiber_start_for(subscriber->charge.account, destroy, subscriber);
    } else {
        destroy(subscriber);
    }
}
