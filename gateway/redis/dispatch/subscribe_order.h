/* Keeps a PUBLISH from overtaking a SUBSCRIBE that the gateway has read earlier. Redis runs commands
 * in that order, so clients such as redis-py publish without waiting for the confirmation. */
#ifndef REDIS_DISPATCH_SUBSCRIBE_ORDER_H
#define REDIS_DISPATCH_SUBSCRIBE_ORDER_H

#include "gateway/redis/dispatch/session.h"
#include "gateway/redis/pubsub/topic.h"

/* Suspends, for at most a second, until the earlier subscriptions that may match the channel have
 * completed. The publisher's channel space must have been selected. */
void subscribe_order_await(const struct session *publisher, struct topic channel);

#endif
