/* See imported_changes.h. */
#include "shardkv/machine/watch/imported_changes.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

enum {
    /* No more than change_log.c charges, so that a whole history of the same size fits. */
    CHANGE_OVERHEAD_BYTES = 72,
    SPARE_SLOTS = 16,
};

struct imported_change {
    struct blob *data; /* the key, then the value */
    uint64_t number;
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
    struct imported_change *changes; /* the oldest is at `first` */
    size_t first;
    size_t count;
    size_t capacity;
};

/* Moves the changes to the front of an array that has room for half as many again. */
static void resize(struct imported_shard *shard)
{
    if (shard->first > 0) {
        memmove(shard->changes, shard->changes + shard->first,
                shard->count * sizeof(*shard->changes));
        shard->first = 0;
    }
    shard->capacity = shard->count + shard->count / 2 + SPARE_SLOTS;
    shard->changes = mem_realloc(shard->changes, shard->capacity * sizeof(*shard->changes));
}

static void drop_first(struct imported_changes *imported, struct imported_shard *shard)
{
    ASSERT(shard->changes != NULL);
    struct blob *data = shard->changes[shard->first].data;
    imported->bytes -= blob_view(data).size + CHANGE_OVERHEAD_BYTES;
    blob_unref(data);
    shard->range.gone = shard->changes[shard->first++].number;
    shard->count--;
    if (shard->count == 0) {
        free(shard->changes);
        *shard = (struct imported_shard){.range = shard->range};
    } else if (shard->capacity > 2 * (shard->count + SPARE_SLOTS)) {
        resize(shard);
    }
}

void imported_changes_forget(struct imported_changes *imported, uint32_t shard)
{
    if (shard >= imported->shards.count) {
        return;
    }
    while (imported->shards.items[shard].count > 0) {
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
        if (shard->count == 0) {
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
    if (shard->first + shard->count == shard->capacity) {
        resize(shard);
    }
    return &shard->changes[shard->first + shard->count];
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
    uint64_t previous = kept_change_previous(change);
    if (previous != shard->range.last) {
        imported_changes_forget(imported, change->shard);
        shard->range = (struct kept_range){previous, previous};
    }
    uint8_t *at = NULL;
    struct blob *data = blob_alloc(change->key.size + change->value.size, &at);
    memcpy(at, change->key.data, change->key.size);
    if (change->value.size > 0) {
        memcpy(at + change->key.size, change->value.data, change->value.size);
    }
    *next_slot(shard) = (struct imported_change){.data = data,
                                                 .number = change->number,
                                                 .time_ms = change->time_ms,
                                                 .unix_ms = change->unix_ms,
                                                 .ttl_ms = change->ttl_ms,
                                                 .txn = change->txn,
                                                 .locked_ms = change->locked_ms,
                                                 .key_size = (uint32_t)change->key.size,
                                                 .kind = change->kind};
    shard->range.last = change->number;
    shard->count++;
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

static size_t index_after(const struct imported_shard *shard, uint64_t after)
{
    size_t low = 0;
    size_t high = shard->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (shard->changes[shard->first + middle].number <= after) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

bool imported_changes_skipped(const struct imported_changes *imported, uint32_t shard,
                              uint64_t number)
{
    const struct imported_shard *from = &imported->shards.items[shard];
    size_t next = index_after(from, number);
    return number != (next > 0 ? from->changes[from->first + next - 1].number : from->range.gone);
}

void imported_changes_read(const struct imported_changes *imported, uint32_t shard, uint64_t after,
                           struct change_piece *out)
{
    const struct imported_shard *from = &imported->shards.items[shard];
    ASSERT_CMP(after, >=, from->range.gone);
    ASSERT_CMP(out->count, ==, 0);
    size_t bytes = 0;
    for (size_t i = index_after(from, after);
         i < from->count && out->count < CHANGE_PIECE_MAX && bytes < CHANGE_PIECE_BYTES; i++) {
        const struct imported_change *change = &from->changes[from->first + i];
        struct bytes data = blob_view(change->data);
        out->owners[out->owner_count++] = blob_ref(change->data);
        out->changes[out->count++] = (struct kept_change){
            .shard = shard,
            .kind = change->kind,
            .number = change->number,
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
