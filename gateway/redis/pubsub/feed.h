/* A feed is one user's watch of message rows. It passes each message to the matching subscriptions.
 * Normally one feed covers all channels, which preserves the order between them. Another one
 * takes its messages from the keyspace events. */
#ifndef REDIS_PUBSUB_FEED_H
#define REDIS_PUBSUB_FEED_H

#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/events/source.h"
#include "gateway/redis/pubsub/reorder.h"
#include "gateway/redis/pubsub/space.h"

/* Whether a topic can match the channels of keyspace events. */
enum event_interest {
    EVENTS_UNWANTED,
    EVENTS_POSSIBLE, /* a general pattern, such as "*" */
    EVENTS_WANTED,   /* it starts with "__key" */
};
enum event_interest event_interest_of(struct topic topic);

/* A subscription's membership in a feed. */
struct feed_member {
    struct subscription *subscription;
    LIST_ENTRY(feed_member) link;
};

/* Read-only outside feed.c. */
struct channel_feed {
    struct topic scope;
    struct store *store;
    const struct channel_space *space;
    size_t references;
    struct row_listener *listener;
    bool is_for_events; /* then it has a source instead of a scope and a listener */
    struct event_source *source;
    bool open;
    char *error; /* a Redis error, once it has failed */
    int code;
    uint64_t version;   /* of the last change that was delivered */
    size_t prefix_size; /* of its rows' keys; SIZE_MAX: it has one row */
    struct reorder reorder;
    struct wait_queue waiters;
    struct topic_table audiences;
    struct pattern_index patterns;
    /* A delivery can suspend, and subscriptions can end meanwhile. */
    struct audience *current;   /* it is not freed, even if it is empty */
    struct feed_member *cursor; /* its next subscription */
    uint64_t waited_ms;         /* for readers, during this message */
};

/* Gives a reference to the feed of the rows that `scope` can match. It may still be opening. */
struct channel_feed *channel_feed_acquire(struct store *store, struct topic scope);
struct channel_feed *channel_feed_acquire_events(struct store *store);
void channel_feed_release(struct channel_feed *feed);
/* Suspends. False: the feed has failed. */
bool channel_feed_wait_open(struct channel_feed *feed);
/* Suspends until the feed has delivered the change with this version, or until the deadline. */
void channel_feed_wait_version(struct channel_feed *feed, uint64_t version, uint64_t deadline_ms);

/* These start and stop the delivery. */
void channel_feed_attach(struct channel_feed *feed, struct feed_member *member);
void channel_feed_detach(struct channel_feed *feed, struct feed_member *member);

#endif
