/* Turns the keyspace events of all keys that one user may read into pub/sub messages. */
#ifndef REDIS_EVENTS_SOURCE_H
#define REDIS_EVENTS_SOURCE_H

#include "gateway/redis/pubsub/message.h"

enum event_interest {
    EVENTS_UNWANTED,
    EVENTS_POSSIBLE, /* a general pattern, such as "*" */
    EVENTS_WANTED,   /* it starts with "__key" */
};
enum event_interest event_interest_of(struct topic topic);
/* Whether this gateway has seen that any database has notifications enabled. */
bool events_are_in_use(void);

struct event_sink {
    /* May suspend, and may close the source. */
    void (*deliver)(void *context, const struct channel_message *message);
    /* Events are missing. The source recovers by itself. */
    void (*lose)(void *context, const char *reason);
    void *context;
};

struct event_source;

/* Gives. Neither function suspends or calls the sink. */
struct event_source *event_source_open(struct store *store, struct event_sink sink);
void event_source_close(struct event_source *source); /* takes */
/* Suspends until the source covers all further writes, or until the deadline. Returns NULL, or a Redis
 * error that is valid until the caller suspends. */
const char *event_source_await(struct event_source *source, uint64_t deadline_ms);

#endif
