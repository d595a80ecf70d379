/* A session's subscriptions, and the delivery of messages to its connection. */
#ifndef REDIS_PUBSUB_SUBSCRIBER_H
#define REDIS_PUBSUB_SUBSCRIBER_H

#include "gateway/redis/protocol/reply.h"
#include "gateway/redis/pubsub/feed.h"
#include "gateway/redis/pubsub/pubsub.h"

struct subscription {
    struct topic topic;
    struct subscriber *subscriber;
    struct channel_feed *feed;
    struct feed_member member;
    struct channel_feed *event_feed; /* NULL: the topic matches no keyspace event */
    struct feed_member event_member;
    uint64_t confirmed_ms;
    /* A message is skipped only if it is older by both measures. The version is read some time after
     * SUBSCRIBE has arrived, and the clocks of gateways differ, so either alone could lose one. */
    struct message_position start;
    bool confirmed;
    bool counted; /* in the directory */
};

struct held_message {
    const struct subscription *subscription;
    struct message_position position;
    size_t size;
};

struct subscriber {
    struct session *session;
    struct topic_table subscriptions;
    size_t memory_bytes;
    struct charge charge;
    bool confirming; /* SUBSCRIBE is writing its reply, so all messages wait */
    bool restricted; /* it may not read all channels, so each topic needs its own feed */
    bool disconnected;
    uint64_t changed_ms;  /* when a command last changed the subscriptions */
    uint64_t burst_count; /* of such commands without a pause */
    /* From the first message for an unconfirmed subscription, all messages wait here. */
    ARRAY(struct held_message) held;
    struct buf held_bytes;
};

struct subscriber *subscriber_of(struct session *session); /* creates it if needed */
/* RESP cannot report missing messages, so the connection is closed instead. */
void subscriber_disconnect(struct subscriber *subscriber, const char *reason);
/* Whether it has so many unread messages that the next one would disconnect it. */
bool subscriber_is_full(const struct subscriber *subscriber);
/* Appends the held messages of confirmed subscriptions, and discards the others. */
void subscriber_release_held(struct subscriber *subscriber, struct buf *out);

/* Returns an unconfirmed subscription. NULL: a memory limit has been reached. */
struct subscription *subscription_add(struct subscriber *subscriber, struct topic topic);
/* No message of it may be held. */
void subscription_remove(struct subscription *subscription);
void subscription_set_counted(struct subscription *subscription, bool counted);
void subscription_deliver(const struct subscription *subscription,
                          const struct channel_message *message);

#endif
