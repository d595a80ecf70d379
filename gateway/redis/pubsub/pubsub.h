/* Publish and subscribe across gateways. A message is a short-lived row, which subscribers watch. */
#ifndef REDIS_PUBSUB_PUBSUB_H
#define REDIS_PUBSUB_PUBSUB_H

#include "gateway/redis/commands/session.h"

/* RESP2 clients receive the redirected invalidations of CLIENT TRACKING on it. */
#define TRACKING_CHANNEL "__redis__:invalidate"

struct pubsub_counts {
    size_t channels;
    size_t patterns;
    size_t shard_channels;
};
struct pubsub_counts pubsub_session_counts(const struct session *session);
struct pubsub_counts pubsub_gateway_counts(void);
size_t pubsub_session_bytes(const struct session *session);
bool pubsub_is_subscribed(const struct session *session);
/* Removes all subscriptions without replies, and frees session->subscriber. Does not suspend. It is
 * never called while another command of the session runs. */
void pubsub_session_reset(struct session *session);

#endif
