/* Messages as rows. Each one overwrites its channel's row, and subscribers receive the change.
 *
 *   key     PREFIX "{channels}:" CHANNEL, or the same in a private space (space.h)
 *   value   u8 topic kind, u64 Unix time in nanoseconds at the publishing gateway, payload
 *
 * The tag puts all channels in one shard, so row versions order all messages. A large commit also
 * writes markers to its channels' rows (reorder.h):
 *
 *   value   u8 0x80 before its messages or 0x81 after them, u64 shared_bytes */
#ifndef REDIS_PUBSUB_MESSAGE_H
#define REDIS_PUBSUB_MESSAGE_H

#include "gateway/redis/pubsub/topic.h"
#include "gateway/redis/storage/row_watch.h"
#include "gateway/redis/storage/tx.h"
#include "proto/redis/row_keys.h"

#define CHANNELS_TAG         REDIS_CHANNELS_TAG
#define ERROR_TOPIC_TOO_LONG "ERR a channel name or pattern must not exceed 4000 bytes"

/* The longest time for which a change of subscriptions waits for an optional step. Clients such as
 * Celery do not wait for the confirmation. If their SUBSCRIBE stayed queued for a whole failover, it
 * could miss a message that was published much later. */
enum { PUBSUB_WAIT_MS = 250 };

/* A point in the sequence of messages. */
struct message_position {
    uint64_t version;
    uint64_t unix_ns;
};

struct channel_message {
    struct topic channel;
    struct bytes payload;
    struct message_position position;
    uint64_t event_arrived_ms; /* for a keyspace event, which has no version; otherwise 0 */
};

struct channel_marker {
    bool opens;
    /* How many leading bytes the row's key shares with the commit's next higher one. 0: there is none. */
    uint64_t shared_bytes;
};

/* Appends the key of a channel's row, or the prefix of all rows that a pattern can match. */
void channel_row_key(struct buf *out, const struct store *store, struct topic topic);
void channel_publish(struct tx *tx, struct topic channel, struct bytes payload);
/* False: the change is not a newly published message. */
bool channel_message_parse(const struct row_event *event, struct channel_message *out);
bool channel_marker_parse(const struct row_event *event, struct channel_marker *out);

/* Suspends. For each name, finds a version that separates the messages published before the call
 * from those published after it. For a channel, that is the version of its last message. It is 0 if
 * there is no recent message, or if the cluster does not answer within PUBSUB_WAIT_MS. */
void channel_read_versions(struct store *store, enum topic_kind kind, const struct bytes *names,
                           size_t count, uint64_t *versions);

#endif
