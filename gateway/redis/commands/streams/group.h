/* A stream's consumer groups, which are records in its object_index.
 *
 * An entry is *pending* from its delivery until XACK, even if it is deleted meanwhile. Its *owner* is
 * the consumer that got it last. Groups and consumers have numbers, G and C, so that the size of a
 * pending entry does not depend on their names. All numbers are varints.
 *
 *   key          value
 *   0 0 name     a group: G, the last delivered ID, entries read + 1, [its epoch]
 *   G 0 name     a consumer: C, when it was last seen
 *   G 1 C        that consumer's name
 *   G 2 ID       a pending entry: the owner's C, the time of its last delivery, deliveries
 *   G 3 C ID     empty; lists the pending entries by owner
 *
 * Each list is a range of ranks in the index, so finding or counting it costs O(log n). A change of
 * the index invalidates the ranks. After changes, call redis_stream_save. */
#ifndef REDIS_COMMANDS_STREAMS_GROUP_H
#define REDIS_COMMANDS_STREAMS_GROUP_H

#include "gateway/redis/commands/streams/stream.h"

enum { READ_COUNT_UNKNOWN = -1, NO_CONSUMER = 0 };

struct stream_group {
    struct redis_stream *stream;
    struct bytes name;
    uint64_t number;
    struct stream_id last_id; /* the last one delivered */
    int64_t read_count;       /* "entries-read", or READ_COUNT_UNKNOWN */
    uint64_t epoch;           /* random; changes when it is created or repositioned */
};

struct stream_consumer {
    struct bytes name;
    uint64_t number;
    int64_t seen_ms;
};

struct pending_entry {
    struct stream_id id;
    uint64_t owner; /* a loader may store NO_CONSUMER, but must replace it before the commit */
    int64_t delivered_ms;
    uint64_t delivery_count;
};

/* ---- groups, in the order of their names ---- */

uint64_t stream_group_count(const struct redis_stream *stream); /* their ranks start at 0 */
struct stream_group stream_group_at(struct redis_stream *stream, uint64_t rank);
bool stream_group_find(struct redis_stream *stream, struct bytes name, struct stream_group *out);
/* Sets its number and epoch; the caller sets the rest. Creates a missing key. False: the name is in use. */
bool stream_group_create(struct stream_group *group);
void stream_group_update(const struct stream_group *group);
void stream_group_reposition(struct stream_group *group); /* the same, with a new epoch */
void stream_group_destroy(const struct stream_group *group);

/* ---- consumers, in the order of their names ---- */

struct rank_range stream_consumers(const struct stream_group *group);
/* The same. It also prefetches them, and what counting their pending entries needs. */
struct rank_range stream_consumers_load(const struct stream_group *group);
struct stream_consumer stream_consumer_at(const struct stream_group *group, uint64_t rank);
bool stream_consumer_find(const struct stream_group *group, struct bytes name,
                          struct stream_consumer *out);
struct bytes stream_consumer_name(const struct stream_group *group, uint64_t number);
/* If its number is NO_CONSUMER, its name must be unused, and it gets a number. */
void stream_consumer_put(const struct stream_group *group, struct stream_consumer *consumer);
/* Also removes its pending entries, and returns their number. */
uint64_t stream_consumer_remove(const struct stream_group *group,
                                const struct stream_consumer *consumer);

/* ---- pending entries, in the order of their IDs ---- */

/* Iterates over those of an owner, or with NO_CONSUMER over the group's. It reads ahead. */
struct pending_cursor {
    const struct stream_group *group;
    uint64_t owner;
    struct rank_range left; /* the caller may lower its count */
    uint64_t loaded_count;  /* of those */
    uint64_t window_count;
};
struct pending_cursor pending_all(const struct stream_group *group, uint64_t owner);
struct pending_cursor pending_between(const struct stream_group *group, uint64_t owner,
                                      struct stream_id first, struct stream_id last);
bool pending_next(struct pending_cursor *cursor, struct pending_entry *out);
struct stream_id pending_id_at(const struct stream_group *group, uint64_t rank);

/* Loads what finding, changing and removing these entries needs. */
void pending_prefetch(const struct stream_group *group, const struct stream_id *ids, size_t count);
bool pending_find(const struct stream_group *group, struct stream_id id, struct pending_entry *out);
/* Adds or replaces it. Ranks stay valid if it was pending with the same owner. */
void pending_put(const struct stream_group *group, const struct pending_entry *entry);
bool pending_remove(const struct stream_group *group, struct stream_id id); /* true: it existed */

#endif
