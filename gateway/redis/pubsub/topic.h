/* A topic is what a client subscribes to: a channel, a pattern or a shard channel. */
#ifndef REDIS_PUBSUB_TOPIC_H
#define REDIS_PUBSUB_TOPIC_H

#include "base/bytes.h"
#include "base/containers/hash_table.h"

#include <sys/queue.h>

enum { TOPIC_NAME_BYTES_MAX = 4000 };

/* These numbers are stored. */
enum topic_kind { TOPIC_CHANNEL = 0, TOPIC_PATTERN = 1, TOPIC_SHARD_CHANNEL = 2 };
enum { TOPIC_KINDS = 3 };

struct topic {
    enum topic_kind kind;
    struct bytes name;
};

/* A table's patterns by their literal prefix. A zeroed index is empty. */
struct pattern_index {
    struct hash_table prefixes;
    size_t prefix_size_max;
    LIST_HEAD(, pattern_search) searches;
};

/* Owns items whose first member is a struct topic. A zeroed table is empty. */
struct topic_table {
    struct hash_table of[TOPIC_KINDS];
    struct pattern_index *index; /* borrowed; NULL: none. Set it while the table is empty. */
};

void *topic_table_find(const struct topic_table *table, struct topic topic);
/* Returns a new item of `item_bytes`, which is zeroed except for a copy of the topic. */
void *topic_table_add(struct topic_table *table, struct topic topic, size_t item_bytes);
void topic_table_remove(struct topic_table *table, struct topic *item);
void topic_table_clear(struct topic_table *table);
size_t topic_table_count(const struct topic_table *table);

/* Finds the patterns whose literal prefix starts a channel's name. Other patterns cost nothing. The
 * table may change between two steps: a pattern that stays is returned exactly once. */
struct pattern_search {
    LIST_ENTRY(pattern_search) link;
    struct pattern_index *index;
    struct bytes channel;
    size_t prefix_size; /* the next one to look up */
    uint64_t hash;      /* of that prefix */
    struct pattern_link *next;
};
/* The table needs an index, which must outlive the search. */
void pattern_search_init(struct pattern_search *search, const struct topic_table *table,
                         struct bytes channel);
void pattern_search_deinit(struct pattern_search *search);
void *pattern_search_next(struct pattern_search *search); /* an item, or NULL */

/* An item of a table that counts subscribers. It exists while the count is not 0. */
struct topic_tally {
    struct topic topic;
    int64_t count;
};
void topic_tally_add(struct topic_table *table, struct topic topic, int64_t delta);
int64_t topic_tally_get(const struct topic_table *table, struct topic topic);

#endif
