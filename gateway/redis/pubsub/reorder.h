/* Restores the order of the messages that one large commit publishes to several channels.
 *
 * A large transaction writes a shard's rows in chunks, by ascending key. So the commit encloses each
 * channel's messages in two markers (message.h). A feed holds all messages from a commit's first opening
 * marker to the last closing marker that it can see, and then delivers that commit's by their times. */
#ifndef REDIS_PUBSUB_REORDER_H
#define REDIS_PUBSUB_REORDER_H

#include "base/containers/array.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/storage/accounting.h"

struct open_commit {
    uint64_t txn;
    uint64_t version; /* of its first marker */
};

struct waiting_message {
    uint64_t rank; /* its version, or that of its commit's first marker */
    struct channel_message message;
    uint8_t *data; /* of the channel's name and the payload */
};

/* Zero it, and set the account of `charge`. */
struct reorder {
    ARRAY(struct open_commit) commits;
    ARRAY(struct waiting_message) messages;
    struct charge charge;
};

enum reorder_timing {
    REORDER_DIRECT,
    REORDER_HELD,  /* in a burst of any size */
    REORDER_EARLY, /* memory ran out, so older messages of other channels may still follow */
};
typedef void (*reorder_deliver_fn)(void *context, const struct channel_message *message,
                                   enum reorder_timing timing);

/* Takes the next change of a watch of the rows that begin with `prefix_size` given bytes, and delivers
 * the messages that are due. Returns whether none is left waiting. */
bool reorder_take(struct reorder *reorder, const struct row_event *event, size_t prefix_size,
                  reorder_deliver_fn deliver, void *context);
/* Discards what is waiting. It can be used again. */
void reorder_clear(struct reorder *reorder);

#endif
