/* See watch_index.h. */
#include "shardkv/service/watch/watch_index.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "proto/shard_hash.h"

#include <stdlib.h>
#include <string.h>

enum {
    BUCKETS_INITIAL = 256,
    MARKS_A_BUCKET = 8, /* a power of two */
    MARK_MAX = UINT8_MAX,
};

void watch_index_init(struct watch_index *index)
{
    *index = (struct watch_index){.bucket_count = BUCKETS_INITIAL};
    index->buckets = mem_calloc(index->bucket_count, sizeof(*index->buckets));
    index->marks = mem_calloc(index->bucket_count, MARKS_A_BUCKET);
    index->by_shard = mem_calloc(SHARD_COUNT_MAX, sizeof(*index->by_shard));
    index->by_length = mem_calloc(KEY_BYTES_MAX + 1, sizeof(*index->by_length));
    index->lengths = mem_calloc(KEY_BYTES_MAX + 1, sizeof(*index->lengths));
}

void watch_index_deinit(struct watch_index *index)
{
    free(index->buckets);
    free(index->marks);
    free(index->by_shard);
    free(index->by_length);
    free(index->lengths);
}

static uint32_t hash_of(uint32_t shard, enum watch_what what, struct bytes name)
{
    uint32_t hash = crc32c_extend(shard * 3 + (uint32_t)what, name.data, name.size);
    return hash ^ (hash >> 15);
}

static struct bytes name_of(const struct watch *watch)
{
    return bytes_of(watch->name, watch->name_size);
}

static struct watch **bucket_of(const struct watch_index *index, uint32_t hash)
{
    return &index->buckets[hash & (index->bucket_count - 1)];
}

static uint8_t *mark_of(const struct watch_index *index, uint32_t hash)
{
    return &index->marks[hash & (index->bucket_count * MARKS_A_BUCKET - 1)];
}

static void mark(struct watch_index *index, uint32_t hash)
{
    uint8_t *at = mark_of(index, hash);
    *at = *at == MARK_MAX ? MARK_MAX : (uint8_t)(*at + 1);
}

static void grow(struct watch_index *index)
{
    struct watch **former = index->buckets;
    uint32_t former_count = index->bucket_count;
    index->bucket_count *= 2;
    index->buckets = mem_calloc(index->bucket_count, sizeof(*index->buckets));
    free(index->marks);
    index->marks = mem_calloc(index->bucket_count, MARKS_A_BUCKET);
    for (uint32_t i = 0; i < former_count; i++) {
        struct watch *watch = former[i];
        while (watch != NULL) {
            struct watch *next = watch->same;
            struct watch **bucket = bucket_of(index, watch->hash);
            watch->same = *bucket;
            *bucket = watch;
            mark(index, watch->hash);
            watch = next;
        }
    }
    free(former);
}

static void count_length(struct watch_index *index, size_t length, bool added)
{
    uint32_t before = index->by_length[length];
    index->by_length[length] = added ? before + 1 : before - 1;
    if (added && before == 0) {
        index->lengths[index->length_count++] = (uint16_t)length;
    } else if (!added && before == 1) {
        uint32_t at = 0;
        while (index->lengths[at] != length) {
            at++;
        }
        index->lengths[at] = index->lengths[--index->length_count];
    }
}

void watch_index_add(struct watch_index *index, struct watch *watch)
{
    if (index->count == index->bucket_count) {
        grow(index);
    }
    watch->hash = hash_of(watch->shard, watch->what, name_of(watch));
    struct watch **bucket = bucket_of(index, watch->hash);
    watch->same = *bucket;
    *bucket = watch;
    mark(index, watch->hash);
    index->count++;
    index->by_shard[watch->shard]++;
    if (watch->what == WATCH_PREFIX) {
        count_length(index, watch->name_size, true);
    }
}

void watch_index_remove(struct watch_index *index, struct watch *watch)
{
    struct watch **link = bucket_of(index, watch->hash);
    while (*link != watch) {
        link = &(*link)->same;
    }
    *link = watch->same;
    uint8_t *at = mark_of(index, watch->hash);
    *at = *at == MARK_MAX ? MARK_MAX : (uint8_t)(*at - 1);
    index->count--;
    index->by_shard[watch->shard]--;
    if (watch->what == WATCH_PREFIX) {
        count_length(index, watch->name_size, false);
    }
}

static void find(const struct watch_index *index, uint32_t shard, enum watch_what what,
                 struct bytes name, watch_found_fn found, void *context)
{
    uint32_t hash = hash_of(shard, what, name);
    if (*mark_of(index, hash) == 0) {
        return;
    }
    for (struct watch *watch = *bucket_of(index, hash); watch != NULL; watch = watch->same) {
        if (watch->hash == hash && watch->shard == shard && watch->what == what &&
            bytes_equal(name_of(watch), name)) {
            found(context, watch);
        }
    }
}

void watch_index_find(const struct watch_index *index, uint32_t shard, struct bytes key,
                      watch_found_fn found, void *context)
{
    if (index->by_shard[shard] == 0) {
        return;
    }
    find(index, shard, WATCH_KEY, key, found, context);
    struct bytes tag = shard_hash_tag(key);
    if (tag.size < key.size) {
        find(index, shard, WATCH_TAG, tag, found, context);
    }
    for (uint32_t i = 0; i < index->length_count; i++) {
        if (index->lengths[i] <= key.size) {
            find(index, shard, WATCH_PREFIX, bytes_of(key.data, index->lengths[i]), found, context);
        }
    }
}

bool watch_wants(const struct watch *watch, struct bytes key)
{
    struct bytes tag;
    switch (watch->what) {
    case WATCH_KEY:
        return bytes_equal(key, name_of(watch));
    case WATCH_PREFIX:
        return bytes_has_prefix(key, name_of(watch));
    case WATCH_TAG:
        tag = shard_hash_tag(key);
        return tag.size < key.size && bytes_equal(tag, name_of(watch));
    }
    UNREACHABLE();
}

/* ---- by id ----------------------------------------------------------------------------------- */

struct id_key {
    const struct watcher *watcher;
    uint64_t id;
};

static uint64_t id_hash(const struct watcher *watcher, uint64_t id)
{
    return id ^ (uint64_t)(uintptr_t)watcher;
}

static bool has_id(const void *item, const void *key)
{
    const struct watch *watch = item;
    const struct id_key *wanted = key;
    return watch->watcher == wanted->watcher && watch->id == wanted->id;
}

void watch_ids_add(struct hash_table *ids, struct watch *watch)
{
    hash_table_add(ids, id_hash(watch->watcher, watch->id), watch);
}

void watch_ids_remove(struct hash_table *ids, const struct watch *watch)
{
    hash_table_remove(ids, id_hash(watch->watcher, watch->id), watch);
}

struct watch *watch_ids_find(const struct hash_table *ids, const struct watcher *watcher,
                             uint64_t id)
{
    const struct id_key key = {watcher, id};
    return hash_table_find(ids, id_hash(watcher, id), has_id, &key);
}
