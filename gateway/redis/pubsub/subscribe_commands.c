/* SUBSCRIBE, UNSUBSCRIBE, and their variants for patterns and shard channels.
 *
 * They use no object, so they run once, and their reply is sent before any further message. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/protocol/request.h"
#include "gateway/redis/pubsub/directory.h"
#include "gateway/redis/pubsub/groups.h"
#include "gateway/redis/pubsub/subscriber.h"

enum {
    FLUSHED_COMMANDS_MAX = 16, /* in a burst */
    BURST_PAUSE_MS = 1000,
    EVENTS_WAIT_MS = 2000,   /* a pattern such as "*" also works while some shards are down */
    CONFIRMATION_BYTES = 64, /* at most, without the name */
};

/* The subscriptions that a command adds or removes. The arrays are parallel. */
struct subscription_change {
    struct subscriber *subscriber;
    enum topic_kind kind;
    uint64_t started_ms;
    bool backlogged; /* further requests are waiting behind the command */
    size_t count;
    struct subscription **subscriptions;
    struct bytes *names;
    uint64_t *versions;
};

static bool is_backlogged(const struct call *call)
{
    size_t request_bytes = sizeof(struct request);
    for (size_t i = 0; i < call->argc; i++) {
        request_bytes += sizeof(call->argv[i]) + call->argv[i].size;
    }
    return call->session->queued_bytes > request_bytes + sizeof(struct request);
}

/* Applies the memory limits to the confirmations in advance, so that writing them cannot abort. */
static void reserve_reply(struct call *call, enum topic_kind kind)
{
    const struct hash_table *all = &subscriber_of(call->session)->subscriptions.of[kind];
    size_t reply_bytes = 0;
    for (size_t i = 0; call->argc == 1 && i < hash_table_count(all); i++) {
        const struct topic *topic = hash_table_at(all, i);
        reply_bytes += CONFIRMATION_BYTES + topic->name.size;
    }
    for (size_t i = 1; i < call->argc; i++) {
        reply_bytes += CONFIRMATION_BYTES + call->argv[i].size;
    }
    if (reply_bytes > REPLY_BYTES_MAX / 2) {
        tx_abort(call->tx, "ERR too many channels in one command; split it");
    }
    tx_charge(call->tx, reply_bytes);
    call->reply->grows = NULL;
}

/* After this, nothing in the command can abort, so a change is never left half done. */
static struct subscription_change begin_change(struct call *call, size_t capacity,
                                               enum topic_kind kind)
{
    reserve_reply(call, kind);
    (void)fiber_swap_guard((struct fiber_guard){0});
    return (struct subscription_change){
        .subscriber = subscriber_of(call->session),
        .kind = kind,
        .started_ms = loop_monotonic_ms(),
        .backlogged = is_backlogged(call),
        .subscriptions = (struct subscription **)tx_scratch(call->tx, capacity + 1, sizeof(void *)),
        .names = tx_scratch(call->tx, capacity + 1, sizeof(struct bytes)),
        .versions = tx_scratch(call->tx, capacity + 1, sizeof(uint64_t))};
}

static void add_to_change(struct subscription_change *change, struct subscription *subscription)
{
    change->subscriptions[change->count] = subscription;
    change->versions[change->count] = 0;
    change->names[change->count++] = subscription->topic.name;
}

static struct subscription *find(const struct subscription_change *change, struct bytes name)
{
    return topic_table_find(&change->subscriber->subscriptions, (struct topic){change->kind, name});
}

/* Suspends. Reads the versions, and lets other gateways see the change before the client does.
 * A client that keeps changing its subscriptions does not wait for that write. If its requests pile
 * up, it does not wait for the read either, because a queued SUBSCRIBE misses other gateways'
 * messages. */
static void synchronize(struct subscription_change *change)
{
    struct subscriber *subscriber = change->subscriber;
    struct store *store = subscriber->session->store;
    if (change->started_ms - subscriber->changed_ms > BURST_PAUSE_MS) {
        subscriber->burst_count = 0;
    }
    if (!change->backlogged || subscriber->burst_count < FLUSHED_COMMANDS_MAX) {
        channel_read_versions(store, change->kind, change->names, change->count, change->versions);
    }
    if (change->count > 0 && subscriber->burst_count++ < FLUSHED_COMMANDS_MAX &&
        loop_monotonic_ms() - change->started_ms < PUBSUB_WAIT_MS) {
        subscriber_directory_flush(store);
    }
    subscriber->changed_ms = loop_monotonic_ms();
    if (subscriber->changed_ms - change->started_ms >= PUBSUB_WAIT_MS) {
        subscriber->burst_count = FLUSHED_COMMANDS_MAX;
    }
}

static size_t reported_count(const struct call *call, enum topic_kind kind)
{
    struct pubsub_counts counts = pubsub_session_counts(call->session);
    return kind == TOPIC_SHARD_CHANNEL ? counts.shard_channels : counts.channels + counts.patterns;
}

static void confirm(struct call *call, const struct bytes *name, size_t count)
{
    reply_push(call->reply, 3);
    reply_text(call->reply, call->command->name);
    if (name != NULL) {
        reply_bulk(call->reply, *name);
    } else {
        reply_null(call->reply);
    }
    reply_integer(call->reply, (int64_t)count);
}

/* Suspends. Keyspace events need no permission for their channel. */
static const char *await_feeds(const struct subscription_change *change,
                               const struct subscription *subscription)
{
    bool wants_events = event_interest_of(subscription->topic) == EVENTS_WANTED;
    if (!channel_feed_wait_open(subscription->feed)) {
        bool is_denied = subscription->feed->code == SKV_DENIED;
        if (!is_denied || !wants_events || !change->subscriber->restricted) {
            change->subscriber->restricted |= is_denied;
            return subscription->feed->error;
        }
    }
    if (wants_events) {
        return event_source_await(subscription->event_feed->source, UINT64_MAX);
    }
    if (subscription->event_feed != NULL) {
        (void)event_source_await(subscription->event_feed->source,
                                 change->started_ms + EVENTS_WAIT_MS);
    }
    return NULL;
}

/* Suspends. Returns NULL, or an error that is valid until roll_back. */
static const char *open_subscriptions(struct call *call, struct subscription_change *change)
{
    for (size_t i = 1; i < call->argc; i++) {
        fiber_yield_if_due();
        if (call->argv[i].size > TOPIC_NAME_BYTES_MAX) {
            return ERROR_TOPIC_TOO_LONG;
        }
        if (find(change, call->argv[i]) != NULL) {
            continue;
        }
        struct subscription *added =
            subscription_add(change->subscriber, (struct topic){change->kind, call->argv[i]});
        if (added == NULL) {
            return "OOM too many subscriptions; unsubscribe from some, or use a pattern";
        }
        add_to_change(change, added);
        const char *error = await_feeds(change, added);
        if (error != NULL) {
            return error;
        }
    }
    return NULL;
}

static const char *count_subscriptions(const struct subscription_change *change)
{
    for (size_t i = 0; i < change->count; i++) {
        fiber_yield_if_due();
        struct subscription *subscription = change->subscriptions[i];
        if (!subscriber_directory_has_capacity(subscription->feed->store, subscription->topic)) {
            return "ERR this user's patterns would take too long to match; use fewer patterns, or "
                   "shorten the text after their first wildcard";
        }
        subscription_set_counted(subscription, true);
    }
    return NULL;
}

static void roll_back(struct call *call, struct subscription_change *change)
{
    struct session *session = call->session;
    struct buf messages = {0};
    subscriber_release_held(change->subscriber, &messages);
    if (messages.size > 0 && session->connection != NULL) {
        session->transport->send(session->connection, buf_view(&messages));
    }
    buf_deinit(&messages);
    for (size_t i = 0; i < change->count; i++) { /* so that no further message is held for them */
        change->subscriptions[i]->start = (struct message_position){UINT64_MAX, UINT64_MAX};
    }
    while (change->count > 0) {
        fiber_yield_if_due();
        subscription_remove(change->subscriptions[--change->count]);
    }
}

static void subscribe(struct call *call, enum topic_kind kind)
{
    channel_space_select(call);
    struct subscription_change change = begin_change(call, call->argc, kind);
    size_t count = reported_count(call, kind);
    bool was_restricted = change.subscriber->restricted;
    const char *error = open_subscriptions(call, &change);
    if (change.subscriber->restricted && !was_restricted) {
        roll_back(call, &change);
        error = open_subscriptions(call, &change);
    }
    error = error != NULL ? error : count_subscriptions(&change);
    if (error != NULL) {
        if (change.subscriber->restricted) {
            channel_space_note_denial(call->session->store);
        }
        reply_error(call->reply, "%s", error);
        roll_back(call, &change);
        return;
    }
    synchronize(&change);
    for (size_t i = 0; i < change.count; i++) {
        change.subscriptions[i]->start.version = change.versions[i];
        change.subscriptions[i]->confirmed_ms = change.subscriber->changed_ms;
    }
    change.subscriber->confirming = true;
    for (size_t i = 1; i < call->argc; i++) {
        fiber_yield_if_due();
        struct subscription *subscription = find(&change, call->argv[i]);
        count += !subscription->confirmed;
        subscription->confirmed = true;
        confirm(call, &call->argv[i], count);
    }
    subscriber_release_held(change.subscriber, &call->reply->buf);
}

/* Suspends until the messages that were published before the command have arrived. A pattern has no
 * last message to wait for, so its messages only get the time that `synchronize` takes. */
static void drain(struct subscription_change *change)
{
    synchronize(change);
    uint64_t deadline_ms = loop_monotonic_ms() + PUBSUB_WAIT_MS;
    for (size_t i = 0; change->kind != TOPIC_PATTERN && i < change->count; i++) {
        const struct subscription *subscription = change->subscriptions[i];
        if (change->versions[i] > subscription->start.version) {
            channel_feed_wait_version(subscription->feed, change->versions[i], deadline_ms);
        }
    }
}

static void unsubscribe(struct call *call, enum topic_kind kind)
{
    const struct hash_table *all = &subscriber_of(call->session)->subscriptions.of[kind];
    bool named = call->argc > 1;
    size_t name_count = named ? call->argc - 1 : hash_table_count(all);
    struct subscription_change change = begin_change(call, name_count, kind);
    for (size_t i = 0; i < name_count; i++) {
        fiber_yield_if_due();
        struct subscription *found =
            named ? find(&change, call->argv[i + 1]) : hash_table_at(all, i);
        if (found != NULL && found->counted) {
            subscription_set_counted(found, false);
            add_to_change(&change, found);
        }
    }
    drain(&change);
    const struct bytes *names = named ? call->argv + 1 : change.names;
    for (size_t i = 0; i < name_count; i++) {
        fiber_yield_if_due();
        struct subscription *found = find(&change, names[i]);
        confirm(call, &names[i], reported_count(call, kind) - (found != NULL));
        if (found != NULL) {
            subscription_remove(found);
        }
    }
    if (name_count == 0) {
        confirm(call, NULL, reported_count(call, kind));
    }
}

static void run_subscribe(struct call *call)
{
    subscribe(call, TOPIC_CHANNEL);
}

static void run_psubscribe(struct call *call)
{
    subscribe(call, TOPIC_PATTERN);
}

static void run_ssubscribe(struct call *call)
{
    subscribe(call, TOPIC_SHARD_CHANNEL);
}

static void run_unsubscribe(struct call *call)
{
    unsubscribe(call, TOPIC_CHANNEL);
}

static void run_punsubscribe(struct call *call)
{
    unsubscribe(call, TOPIC_PATTERN);
}

static void run_sunsubscribe(struct call *call)
{
    unsubscribe(call, TOPIC_SHARD_CHANNEL);
}

enum { FLAGS = COMMAND_ALONE | COMMAND_NO_SCRIPT | COMMAND_NO_MULTI | COMMAND_SUBSCRIBED };
#define NOT_IN_MULTI "Not allowed in MULTI."

const struct command subscribe_commands[] = {
    {"subscribe", run_subscribe, -2, FLAGS,
     .difference = NOT_IN_MULTI
     " A channel name has at most 4,000 bytes. A user who may "
     "read only some channels receives messages in order only within each subscription. During a "
     "failover or a long pipeline of subscriptions, a message published shortly before the command "
     "may arrive."},
    {"psubscribe", run_psubscribe, -2, FLAGS,
     .difference = "As SUBSCRIBE. The user needs permission to read every channel that starts with "
                   "the text before the first wildcard. In a secure cluster, a user's distinct "
                   "patterns may cost 131,072 on each gateway. A pattern with N bytes from its "
                   "first wildcard on costs `N + N * N / 128`, and at least 1."},
    {"ssubscribe", run_ssubscribe, -2, FLAGS, .difference = "As SUBSCRIBE."},
    {"unsubscribe", run_unsubscribe, -1, FLAGS,
     .difference = NOT_IN_MULTI
     " It waits at most 250 ms for earlier messages that have not reached the gateway."},
    {"punsubscribe", run_punsubscribe, -1, FLAGS,
     .difference =
         NOT_IN_MULTI " It does not wait for earlier messages that have not reached the gateway."},
    {"sunsubscribe", run_sunsubscribe, -1, FLAGS, .difference = "As UNSUBSCRIBE."},
    {0},
};
