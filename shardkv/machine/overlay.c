/* A hash map of the rows one batch wrote. One thread: apply. */
#include "shardkv/machine/overlay.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

#include <xxhash.h>

enum {
    ROWS_INITIAL = 256,
    SLOTS_MIN = 32,
    ROWS_KEPT_MAX = 16384, /* memory of a larger batch is given back when it is cleared */
};

void overlay_init(struct overlay *overlay)
{
    memset(overlay, 0, sizeof(*overlay));
}

static void release(struct overlay *overlay)
{
    free(overlay->rows);
    free(overlay->slots);
    memset(overlay, 0, sizeof(*overlay));
}

void overlay_clear(struct overlay *overlay)
{
    for (uint32_t i = 0; i < overlay->count; i++) {
        buf_deinit(&overlay->rows[i].owned);
    }
    if (overlay->capacity > ROWS_KEPT_MAX) {
        release(overlay);
    } else if (overlay->count > 0) {
        memset(overlay->slots, 0, overlay->slot_count * sizeof(*overlay->slots));
        /* Or every small batch would clear the slots of the largest one so far. */
        while (overlay->slot_count > SLOTS_MIN && overlay->slot_count > 8 * overlay->count) {
            overlay->slot_count /= 2;
        }
    }
    overlay->count = 0;
    overlay->copied_bytes = 0;
}

void overlay_deinit(struct overlay *overlay)
{
    overlay_clear(overlay);
    release(overlay);
}

uint64_t overlay_key_hash(uint32_t shard, struct bytes key)
{
    return XXH3_64bits_withSeed(key.data, key.size, shard);
}

static uint32_t slot_of(const struct overlay *overlay, uint64_t hash, uint32_t shard,
                        struct bytes key)
{
    uint32_t mask = overlay->slot_count - 1;
    uint32_t slot = (uint32_t)hash & mask;
    while (overlay->slots[slot] != 0) {
        const struct overlay_row *row = &overlay->rows[overlay->slots[slot] - 1];
        if (row->hash == hash && row->shard == shard && bytes_equal(row->key, key)) {
            break;
        }
        slot = (slot + 1) & mask;
    }
    return slot;
}

static void grow(struct overlay *overlay)
{
    if (overlay->count == overlay->capacity) {
        overlay->capacity = overlay->capacity == 0 ? ROWS_INITIAL : overlay->capacity * 2;
        overlay->rows = mem_realloc(overlay->rows, overlay->capacity * sizeof(*overlay->rows));
        overlay->slots =
            mem_realloc(overlay->slots, (size_t)2 * overlay->capacity * sizeof(*overlay->slots));
    }
    overlay->slot_count = overlay->slot_count == 0 ? SLOTS_MIN : overlay->slot_count * 2;
    ASSERT_CMP(overlay->slot_count, <=, 2 * overlay->capacity);
    memset(overlay->slots, 0, overlay->slot_count * sizeof(*overlay->slots));
    for (uint32_t i = 0; i < overlay->count; i++) {
        const struct overlay_row *row = &overlay->rows[i];
        overlay->slots[slot_of(overlay, row->hash, row->shard, row->key)] = i + 1;
    }
}

struct overlay_row *overlay_find(const struct overlay *overlay, uint32_t shard, struct bytes key)
{
    if (overlay->count == 0) {
        return NULL;
    }
    uint32_t slot = slot_of(overlay, overlay_key_hash(shard, key), shard, key);
    return overlay->slots[slot] == 0 ? NULL : &overlay->rows[overlay->slots[slot] - 1];
}

struct overlay_row *overlay_row_of(struct overlay *overlay, uint32_t shard, struct bytes key)
{
    if (2 * overlay->count == overlay->slot_count) {
        grow(overlay);
    }
    uint64_t hash = overlay_key_hash(shard, key);
    uint32_t slot = slot_of(overlay, hash, shard, key);
    if (overlay->slots[slot] == 0) {
        overlay->rows[overlay->count] = (struct overlay_row){
            .shard = shard,
            .deleted = true,
            .key = key,
            .hash = hash,
        };
        overlay->count++;
        overlay->slots[slot] = overlay->count;
    }
    return &overlay->rows[overlay->slots[slot] - 1];
}

void overlay_row_set(struct overlay_row *row, struct bytes value, uint64_t version)
{
    buf_deinit(&row->owned);
    row->deleted = false;
    row->version = version;
    row->value = value;
}

void overlay_row_delete(struct overlay_row *row)
{
    buf_deinit(&row->owned);
    row->deleted = true;
    row->version = 0;
    row->value = BYTES_EMPTY;
}

void overlay_row_append(struct overlay *overlay, struct overlay_row *row, struct bytes base,
                        struct bytes tail, uint64_t version)
{
    bool own = row->owned.data != NULL && base.data == row->owned.data;
    if (!own) {
        buf_deinit(&row->owned); /* of a row that was appended to, and expired within the batch */
        (void)buf_reserve(&row->owned, base.size + tail.size);
        buf_append_bytes(&row->owned, base);
        overlay->copied_bytes += base.size;
    }
    buf_append_bytes(&row->owned, tail);
    overlay->copied_bytes += tail.size;
    row->deleted = false;
    row->version = version;
    row->value = buf_view(&row->owned);
}
