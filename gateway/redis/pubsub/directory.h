/* Counts the subscribers of all gateways, for the replies of PUBLISH and PUBSUB. Delivery does not
 * depend on it.
 *
 * For each user, a gateway lists its topics in rows that expire unless it renews them, and keeps a
 * replica of the other gateways' rows. Topics are hashed into buckets, so that a change rewrites
 * only a few of them.
 *
 *   key     PREFIX "{channels}#" GATEWAY ":" DIRECTORY ":" BUCKET; see also space.h
 *   value   for each topic: u8 kind, sized name, u32 subscribers */
#ifndef REDIS_PUBSUB_DIRECTORY_H
#define REDIS_PUBSUB_DIRECTORY_H

#include "gateway/redis/pubsub/space.h"
#include "gateway/redis/pubsub/topic.h"
#include "gateway/redis/storage/tx.h"

/* Whether the user may subscribe. Its patterns are limited, because other users' PUBLISH commands
 * must match them. */
bool subscriber_directory_has_capacity(struct store *store, struct topic topic);
/* Records that one of the user's clients has subscribed (1) or unsubscribed (-1). */
void subscriber_directory_add(struct store *store, const struct channel_space *space,
                              struct topic topic, int64_t delta);
/* Suspends until those changes are written, but for at most PUBSUB_WAIT_MS. */
void subscriber_directory_flush(struct store *store);

/* These return tables of struct topic_tally, whose items are valid until the caller suspends. */
const struct topic_table *subscriber_directory_local(const struct store *store);
/* Suspends at the first use. The table lives until the run ends. NULL: the user may not read the
 * rows, or they are unavailable. The run fails unless they all fit in memory. */
const struct topic_table *subscriber_directory_require_remote(struct tx *tx);

/* Suspends. Counts a channel's receivers on all gateways, or only on this one if the rows are
 * unavailable. `receives` may suspend or abort. */
typedef bool (*topic_receives_fn)(struct tx *tx, struct topic subscription, struct topic channel);
int64_t subscriber_directory_count(struct tx *tx, struct topic channel, topic_receives_fn receives);

/* How many of the user's clients on this gateway subscribe to the topic. */
int64_t subscriber_directory_own_count(struct store *store, struct topic topic);

#endif
