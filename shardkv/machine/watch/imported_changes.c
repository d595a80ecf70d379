/* See imported_changes.h. */
#include "shardkv/machine/watch/imported_changes.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

enum {
    /* No more than change_log.c charges, so that a whole history of the same size fits. */
    CHANGE_OVERHEAD_BYTES = 72,
};

struct imported_change {
    struct blob *data; /* the key, then the value */
    uint64_t time_ms;
    uint64_t unix_ms;
    uint64_t ttl_ms;
    uint64_t txn;
    uint32_t locked_ms;
    uint32_t key_size;
    enum key_change_kind kind;
};

struct imported_shard {
    struct kept_range range;
    struct imported_change *changes; /* change range.gone + 1 is at `first` */
    size_t first;
    size_t capacity;
};

static size_t count_of(const struct imported_shard *shard)
{
    return (size_t)(shard->range.last - shard->range.gone);
}

static void drop_first(struct imported_changes *imported, struct imported_shard *shard)
{
    ASSERT(shard->changes != NULL);
    struct blob *data = shard->changes[shard->first].data;
    imported->bytes -= blob_view(data).size + CHANGE_OVERHEAD_BYTES;
    blob_unref(data);
    shard->first++;
    shard->range.gone++;
    if (count_of(shard) == 0) {
        free(shard->changes);
        *shard = (struct imported_shard){.range = shard->range};
    }
}

void imported_changes_forget(struct imported_changes *imported, uint32_t shard)
{
    if (shard >= imported->shards.count) {
        return;
    }
    while (count_of(&imported->shards.items[shard]) > 0) {
        drop_first(imported, &imported->shards.items[shard]);
    }
    imported->shards.items[shard].range = (struct kept_range){0};
}

void imported_changes_clear(struct imported_changes *imported)
{
    for (uint32_t i = 0; i < imported->shards.count; i++) {
        imported_changes_forget(imported, i);
    }
    ASSERT_CMP(imported->bytes, ==, 0);
    ARRAY_DEINIT(&imported->shards);
    *imported = (struct imported_changes){.bytes_max = imported->bytes_max};
}

static void evict_oldest(struct imported_changes *imported)
{
    struct imported_shard *oldest = NULL;
    uint64_t oldest_ms = 0;
    for (uint32_t i = 0; i < imported->shards.count; i++) {
        struct imported_shard *shard = &imported->shards.items[i];
        if (count_of(shard) == 0) {
            continue;
        }
        ASSERT(shard->changes != NULL);
        uint64_t time_ms = shard->changes[shard->first].time_ms; /* modulo 2^64 */
        if (oldest == NULL || (int64_t)(time_ms - oldest_ms) < 0) {
            oldest = shard;
            oldest_ms = time_ms;
        }
    }
    ASSERT(oldest != NULL);
    drop_first(imported, oldest);
}

/* The slot after the shard's last change. */
static struct imported_change *next_slot(struct imported_shard *shard)
{
    size_t count = count_of(shard);
    if (shard->first + count == shard->capacity) {
        if (shard->first > 0) {
            memmove(shard->changes, shard->changes + shard->first, count * sizeof(*shard->changes));
            shard->first = 0;
        }
        shard->capacity = count + count / 2 + 16;
        shard->changes = mem_realloc(shard->changes, shard->capacity * sizeof(*shard->changes));
    }
    return &shard->changes[shard->first + count];
}

void imported_changes_add(struct imported_changes *imported, const struct kept_change *change)
{
    if (change->shard >= imported->shards.count) {
        ARRAY_RESIZE(&imported->shards, (size_t)change->shard + 1);
    }
    struct imported_shard *shard = &imported->shards.items[change->shard];
    if (change->number <= shard->range.last) {
        return;
    }
    if (change->number != shard->range.last + 1) {
        imported_changes_forget(imported, change->shard);
        shard->range = (struct kept_range){change->number - 1, change->number - 1};
    }
    uint8_t *at = NULL;
    struct blob *data = blob_alloc(change->key.size + change->value.size, &at);
    memcpy(at, change->key.data, change->key.size);
    if (change->value.size > 0) {
        memcpy(at + change->key.size, change->value.data, change->value.size);
    }
    *next_slot(shard) = (struct imported_change){.data = data,
                                                 .time_ms = change->time_ms,
                                                 .unix_ms = change->unix_ms,
                                                 .ttl_ms = change->ttl_ms,
                                                 .txn = change->txn,
                                                 .locked_ms = change->locked_ms,
                                                 .key_size = (uint32_t)change->key.size,
                                                 .kind = change->kind};
    shard->range.last++;
    uint64_t bytes = blob_view(data).size + CHANGE_OVERHEAD_BYTES;
    imported->bytes += bytes;
    /* One change that is larger than the budget is kept, as in change_log.c. */
    while (imported->bytes > imported->bytes_max && imported->bytes > bytes) {
        evict_oldest(imported);
    }
}

struct kept_range imported_changes_range(const struct imported_changes *imported, uint32_t shard)
{
    return shard < imported->shards.count ? imported->shards.items[shard].range
                                          : (struct kept_range){0};
}

void imported_changes_read(const struct imported_changes *imported, uint32_t shard, uint64_t after,
                           struct change_piece *out)
{
    const struct imported_shard *from = &imported->shards.items[shard];
    ASSERT_CMP(after, >=, from->range.gone);
    ASSERT_CMP(out->count, ==, 0);
    size_t bytes = 0;
    for (; after < from->range.last && out->count < CHANGE_PIECE_MAX && bytes < CHANGE_PIECE_BYTES;
         after++) {
        const struct imported_change *change =
            &from->changes[from->first + (after - from->range.gone)];
        struct bytes data = blob_view(change->data);
        out->owners[out->owner_count++] = blob_ref(change->data);
        out->changes[out->count++] = (struct kept_change){
            .shard = shard,
            .kind = change->kind,
            .number = after + 1,
            .key = bytes_of(data.data, change->key_size),
            .value = bytes_of(data.data + change->key_size, data.size - change->key_size),
            .time_ms = change->time_ms,
            .unix_ms = change->unix_ms,
            .ttl_ms = change->ttl_ms,
            .txn = change->txn,
            .locked_ms = change->locked_ms};
        bytes += data.size;
    }
}
