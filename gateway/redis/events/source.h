/* Turns the keyspace events of all keys that one user may read into pub/sub messages. */
#ifndef REDIS_EVENTS_SOURCE_H
#define REDIS_EVENTS_SOURCE_H

#include "gateway/redis/storage/store.h"

/* Whether this gateway has seen that any database has notifications enabled. */
bool events_are_in_use(void);

struct event_message {
    struct bytes channel;
    struct bytes payload;
    uint64_t unix_ms;    /* of its commit */
    uint64_t arrived_ms; /* at this gateway */
};

struct event_sink {
    /* May suspend, and may close the source. */
    void (*deliver)(void *context, const struct event_message *message);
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
