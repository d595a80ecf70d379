/* Who is to be told of a change: the watches that are up to date, found by the change's key. One thread.
 *
 * One hash table holds the keys, prefixes and tags that are watched in each shard. A change asks for its key, for its
 * tag, and for its beginning in each length that some watched prefix has; so it costs the same whether ten are
 * watching or ten thousand. Most changes concern nobody, and that is seen in a small table of its own, which stays in
 * the processor's cache. */
#ifndef SHARDKV_SERVICE_WATCH_INDEX_H
#define SHARDKV_SERVICE_WATCH_INDEX_H

#include "base/bytes.h"
#include "base/containers/hash_table.h"
#include "proto/keys/key_conventions.h"
#include "proto/limits.h"
#include "proto/messages/messages.h"

struct watcher; /* key_watch_internal.h */

enum watch_state {
    WATCH_ASKED,  /* its request came */
    WATCH_BEHIND, /* is being told what was kept, behind `after` */
    WATCH_LIVE,   /* in the index */
};

/* What one client watches in one shard. */
struct watch {
    struct watch *same; /* the index's: next in its bucket */
    uint32_t hash;
    struct watch *next, **link; /* of the list that goes with the state; of live ones, none */
    struct watch *next_of_watcher, **link_of_watcher;
    struct watcher *watcher;
    enum watch_state state;
    uint64_t id;
    uint32_t shard;
    bool resume;
    bool follows_ranges;
    bool charged;   /* to its watcher */
    uint64_t after; /* BEHIND: all up to it was told; LIVE: where that began */
    uint64_t prefix_version; /* of the newest ordered prefix that was announced to it */
    uint64_t map_view;       /* as in WatchKeysResponse */
    enum watch_what what;
    const struct change_filter *filter; /* NULL: none */
    size_t name_size;
    uint8_t name[];
};

struct watch_index {
    struct watch **buckets;
    uint32_t bucket_count; /* a power of two */
    uint32_t count;
    /* [8 * bucket_count] by hash: how many have it; what reached MARK_MAX stays there. 0: surely none */
    uint8_t *marks;
    uint32_t *by_shard; /* [SHARD_COUNT_MAX] how many */
    /* Lengths that watched prefixes have, and how many have each */
    uint32_t *by_length; /* [KEY_BYTES_MAX + 1] */
    uint16_t *lengths;
    uint32_t length_count;
};

/* All watches, by client and id. */
void watch_ids_add(struct hash_table *ids, struct watch *watch);
void watch_ids_remove(struct hash_table *ids, const struct watch *watch);
/* NULL: none. */
struct watch *watch_ids_find(const struct hash_table *ids, const struct watcher *watcher,
                             uint64_t id);

void watch_index_init(struct watch_index *index);
void watch_index_deinit(struct watch_index *index);
void watch_index_add(struct watch_index *index, struct watch *watch);
void watch_index_remove(struct watch_index *index, struct watch *watch);
/* Calls `found` for each; it may not change the index. */
typedef void (*watch_found_fn)(void *context, struct watch *watch);
void watch_index_find(const struct watch_index *index, uint32_t shard, struct bytes key,
                      watch_found_fn found, void *context);
/* The same for one watch that need not be in an index. */
bool watch_wants(const struct watch *watch, struct bytes key);

#endif
