#include "gateway/redis/pubsub/feed.h"

#include "base/clock.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/pubsub/subscriber.h"
#include "gateway/redis/storage/layout.h"

enum { LARGE_MESSAGE_BYTES = 16 * 1024, DRAIN_WAIT_MS = 2000, DRAIN_POLL_MS = 5 };

/* A feed's subscriptions to one topic. */
struct audience {
    struct topic topic;
    LIST_HEAD(, feed_member) subscriptions;
};

static struct hash_table feeds; /* those that have not failed */

enum event_interest event_interest_of(struct topic topic)
{
    static const char *const starts[] = {"__keyspace@", "__keyevent@"};
    bool is_pattern = topic.kind == TOPIC_PATTERN;
    struct bytes literal = is_pattern ? pattern_literal_prefix(topic.name) : topic.name;
    for (size_t i = 0; i < 2 && topic.kind != TOPIC_SHARD_CHANNEL; i++) {
        struct bytes start = bytes_of_string(starts[i]);
        if (bytes_has_prefix(literal, start) ||
            (literal.size < topic.name.size && bytes_has_prefix(start, literal))) {
            return literal.size >= strlen("__key") ? EVENTS_WANTED : EVENTS_POSSIBLE;
        }
    }
    return EVENTS_UNWANTED;
}

static uint64_t hash_of(const struct channel_feed *feed)
{
    return layout_hash(feed->scope.kind, feed->scope.name) ^ (uintptr_t)feed->store;
}

static bool is_same_feed(const void *item, const void *key)
{
    const struct channel_feed *a = item;
    const struct channel_feed *b = key;
    return a->store == b->store && a->space == b->space && a->is_for_events == b->is_for_events &&
           a->scope.kind == b->scope.kind && bytes_equal(a->scope.name, b->scope.name);
}

static void remove_if_unused(struct channel_feed *feed, struct audience *audience)
{
    if (LIST_EMPTY(&audience->subscriptions) && audience != feed->current) {
        topic_table_remove(&feed->audiences, &audience->topic);
    }
}

/* Whether subscribers should read before feed->cursor gets the message. Each of them gets a copy, and
 * held messages are released faster than any client reads. */
static bool is_congested(const struct channel_feed *feed, size_t size, enum reorder_timing timing)
{
    return (timing != REORDER_DIRECT &&
            subscriber_is_full(feed->cursor->subscription->subscriber)) ||
           (size > LARGE_MESSAGE_BYTES &&
            budget_available(budget_client_memory(), store_account(feed->store)) < size);
}

/* Whether the subscriber relies on the order between this feed's channels. */
static bool needs_order(const struct subscription *subscription)
{
    return subscription->topic.kind == TOPIC_PATTERN ||
           (subscription->feed->scope.kind == TOPIC_PATTERN &&
            topic_table_count(&subscription->subscriber->subscriptions) > 1);
}

/* Suspends. */
static void deliver_to(struct channel_feed *feed, struct audience *audience,
                       const struct channel_message *message, enum reorder_timing timing)
{
    feed->current = audience;
    fiber_yield_if_due();
    if (audience->topic.kind != TOPIC_PATTERN ||
        pattern_matches(audience->topic.name, message->channel.name)) {
        feed->cursor = LIST_FIRST(&audience->subscriptions);
    }
    while (feed->cursor != NULL) {
        if (feed->waited_ms < DRAIN_WAIT_MS && is_congested(feed, message->payload.size, timing)) {
            fiber_sleep_ms(DRAIN_POLL_MS);
            feed->waited_ms += DRAIN_POLL_MS;
            continue;
        }
        const struct subscription *subscription = feed->cursor->subscription;
        feed->cursor = LIST_NEXT(feed->cursor, link);
        if (timing == REORDER_EARLY && needs_order(subscription)) {
            subscriber_disconnect(subscription->subscriber, "no_memory");
        }
        subscription_deliver(subscription, message);
        fiber_yield_if_due();
    }
    feed->current = NULL;
    remove_if_unused(feed, audience);
}

static void deliver(void *context, const struct channel_message *message,
                    enum reorder_timing timing)
{
    struct channel_feed *feed = context;
    feed->waited_ms = 0;
    struct audience *audience = topic_table_find(&feed->audiences, message->channel);
    if (audience != NULL) {
        deliver_to(feed, audience, message, timing);
    }
    if (message->channel.kind != TOPIC_CHANNEL) {
        return;
    }
    struct pattern_search search;
    pattern_search_init(&search, &feed->audiences, message->channel.name);
    while ((audience = pattern_search_next(&search)) != NULL) {
        deliver_to(feed, audience, message, timing);
    }
    pattern_search_deinit(&search);
}

/* SUBSCRIBE reports its own failure, and "*" does not depend on a feature that is not in use. */
static bool relies_on_events(const struct subscription *subscription)
{
    return subscription->confirmed &&
           (event_interest_of(subscription->topic) == EVENTS_WANTED || events_are_in_use());
}

static void disconnect_all(void *context, const char *reason)
{
    const struct channel_feed *feed = context;
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        for (size_t i = 0; i < hash_table_count(&feed->audiences.of[kind]); i++) {
            const struct audience *audience = hash_table_at(&feed->audiences.of[kind], i);
            for (struct feed_member *at = LIST_FIRST(&audience->subscriptions); at != NULL;
                 at = LIST_NEXT(at, link)) {
                if (!feed->is_for_events || relies_on_events(at->subscription)) {
                    subscriber_disconnect(at->subscription->subscriber, reason);
                }
            }
        }
    }
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct channel_feed *feed = context;
    feed->references++;
    /* Invalidations do not come from the channel's row, so they need no permission. */
    if (event->kind == ROW_WATCH_OPEN ||
        (event->code == SKV_DENIED &&
         bytes_equal(feed->scope.name, bytes_of_string(TRACKING_CHANNEL)))) {
        feed->open = true;
    } else if (event->kind == ROW_WATCH_FAILED) {
        feed->error = mem_strdup(event->error);
        feed->code = event->code;
        hash_table_remove(&feeds, hash_of(feed), feed);
        if (feed->open) {
            channel_space_note_denial(feed->store);
            disconnect_all(feed, "access_ended");
        }
    } else if (event->change->kind == SKV_CHANGE_LOST) {
        reorder_clear(&feed->reorder);
        disconnect_all(feed, "messages_lost");
    } else if (reorder_take(&feed->reorder, event, feed->prefix_size, deliver, feed)) {
        feed->version = event->change->version;
    }
    wait_queue_wake_all(&feed->waiters);
    channel_feed_release(feed);
}

struct channel_feed *channel_feed_acquire(struct store *store, struct topic scope)
{
    struct channel_feed wanted = {.scope = scope, .store = store, .space = channel_space_of(store)};
    struct channel_feed *feed = hash_table_find(&feeds, hash_of(&wanted), is_same_feed, &wanted);
    if (feed == NULL) {
        feed = mem_alloc(sizeof(*feed) + scope.name.size);
        *feed = wanted;
        feed->audiences.index = &feed->patterns;
        feed->reorder.charge = accounting_charge_of(store);
        feed->scope.name.data =
            scope.name.size > 0 ? memcpy(feed + 1, scope.name.data, scope.name.size) : NULL;
        struct buf key = {0};
        channel_row_key(&key, store, scope);
        feed->prefix_size = scope.kind == TOPIC_PATTERN ? key.size : SIZE_MAX;
        feed->listener = row_watch_add(store_ref(store), buf_view(&key),
                                       scope.kind == TOPIC_PATTERN, on_row_event, feed);
        buf_deinit(&key);
        hash_table_add(&feeds, hash_of(feed), feed);
    }
    feed->references++;
    return feed;
}

static void deliver_event(void *context, const struct event_message *event)
{
    const struct channel_message message = {.channel = {TOPIC_CHANNEL, event->channel},
                                            .payload = event->payload,
                                            .position.unix_ns = (event->unix_ms + 1) * NS_PER_MS,
                                            .event_arrived_ms = event->arrived_ms};
    struct channel_feed *feed = context;
    feed->references++;
    deliver(feed, &message, REORDER_HELD);
    channel_feed_release(feed);
}

struct channel_feed *channel_feed_acquire_events(struct store *store)
{
    struct channel_feed wanted = {.store = store, .is_for_events = true};
    struct channel_feed *feed = hash_table_find(&feeds, hash_of(&wanted), is_same_feed, &wanted);
    if (feed == NULL) {
        feed = mem_dup(&wanted, sizeof(wanted));
        feed->audiences.index = &feed->patterns;
        feed->source = event_source_open(store_ref(store),
                                         (struct event_sink){deliver_event, disconnect_all, feed});
        hash_table_add(&feeds, hash_of(feed), feed);
    }
    feed->references++;
    return feed;
}

void channel_feed_release(struct channel_feed *feed)
{
    if (--feed->references > 0) {
        return;
    }
    if (feed->error == NULL) {
        hash_table_remove(&feeds, hash_of(feed), feed);
    }
    if (feed->is_for_events) {
        event_source_close(feed->source);
    } else {
        row_watch_remove(feed->listener);
        reorder_clear(&feed->reorder);
    }
    topic_table_clear(&feed->audiences);
    store_unref(feed->store);
    free(feed->error);
    free(feed);
}

bool channel_feed_wait_open(struct channel_feed *feed)
{
    while (!feed->open && feed->error == NULL) {
        wait_queue_wait(&feed->waiters, UINT64_MAX);
    }
    return feed->error == NULL;
}

void channel_feed_wait_version(struct channel_feed *feed, uint64_t version, uint64_t deadline_ms)
{
    while (feed->version < version && feed->error == NULL &&
           wait_queue_wait(&feed->waiters, deadline_ms)) {
    }
}

void channel_feed_attach(struct channel_feed *feed, struct feed_member *member)
{
    struct audience *audience = topic_table_find(&feed->audiences, member->subscription->topic);
    if (audience == NULL) {
        audience =
            topic_table_add(&feed->audiences, member->subscription->topic, sizeof(*audience));
    }
    LIST_INSERT_HEAD(&audience->subscriptions, member, link);
}

void channel_feed_detach(struct channel_feed *feed, struct feed_member *member)
{
    if (feed->cursor == member) {
        feed->cursor = LIST_NEXT(member, link);
    }
    LIST_REMOVE(member, link);
    remove_if_unused(feed, topic_table_find(&feed->audiences, member->subscription->topic));
}
