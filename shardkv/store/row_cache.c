/* Parts with a lock each; a key's hash says which. A part is a hash table over a ring of rows:
 *
 *      0            tail             head            end        ring_bytes
 *      | free ...   | oldest ...  newest | free ...                  |       before it wraps
 *      | ... newest | free ...    | oldest ...         | unused      |       after
 *                   head          tail                 end
 *
 * A new row goes to `head`. When there is no room, the oldest rows are dropped; but those that were
 * read since they were written there slide over to `head` once more. A row that nobody can find any
 * more (deleted, or written again) keeps its place until its turn.
 *
 * Each slot has half of the key's hash beside the row's place: a key that is not here is told
 * without a look at any row, and slots are moved without one. */
#include "shardkv/store/row_cache.h"

#include "base/assert.h"
#include "base/mutant.h"

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <xxhash.h>

enum {
    PARTS = 16,
    PART_BYTES_MIN = 4096,
    SLOTS_MIN = 256,
    SLOTS_SHARE = 8,            /* slots get an eighth of a part at most, the ring the rest */
    ROW_SHARE = 8,              /* nor is a row kept that takes more of the ring, */
    ROW_BYTES_MAX = 256 * 1024, /* or for which a search costs little beside its bytes */
    SLIDES_MAX = 32,            /* for one new row; then even a row that was read is dropped */
    ALIGNMENT = 8,
    EXPECTED_ROWS = 8, /* whose slots are on their way from memory while others are looked at */
};

/* In the ring, at multiples of ALIGNMENT; key and value follow. */
struct cached_row {
    uint32_t hash; /* as in its slot */
    uint32_t key_size;
    uint32_t value_size;
    uint32_t read; /* since it came to its place */
};

struct part {
    pthread_mutex_t mutex;
    uint8_t *ring;
    size_t head;
    size_t tail;
    size_t end;   /* of the rows from `tail` on when the ring has wrapped */
    bool wrapped; /* head is before tail */
    bool full;    /* a row has made room for another */
    /* Hash in the upper half, place / ALIGNMENT + 1 in the lower; 0: free. (Atomic for `expect`.) */
    uint64_t *_Atomic slots;
    _Atomic uint32_t slot_count;
    uint32_t row_count;
};

struct row_cache {
    _Atomic uint64_t epoch;
    size_t ring_bytes; /* of each part */
    size_t row_bytes_max;
    uint32_t slot_count_max;
    struct part parts[PARTS];
};

/* ---- slots ---- */

static uint64_t hash_of(struct bytes key)
{
    return XXH3_64bits(key.data, key.size);
}

static struct part *part_of(struct row_cache *cache, uint64_t hash)
{
    return &cache->parts[hash >> 60]; /* neither the slot nor what it keeps of the hash */
}

static_assert(PARTS == 1 << 4, "four bits of the hash choose the part");

static struct cached_row *row_at(const struct part *part, uint64_t slot)
{
    return (struct cached_row *)(part->ring + ((slot & UINT32_MAX) - 1) * ALIGNMENT);
}

static uint32_t slot_hash(uint64_t slot)
{
    return (uint32_t)(slot >> 32);
}

/* The slot of `key`, or the free one where it would be. */
static uint32_t slot_of(const struct part *part, uint32_t hash, struct bytes key)
{
    uint32_t mask = part->slot_count - 1;
    uint32_t at = hash & mask;
    for (; part->slots[at] != 0; at = (at + 1) & mask) {
        if (slot_hash(part->slots[at]) == hash) {
            const struct cached_row *row = row_at(part, part->slots[at]);
            if (bytes_equal(bytes_of(row + 1, row->key_size), key)) {
                break;
            }
        }
    }
    return at;
}

/* Slots behind the one that becomes free move up if they can: a search ends at a free one. */
static void free_slot(struct part *part, uint32_t at)
{
    uint32_t mask = part->slot_count - 1;
    uint32_t next = (at + 1) & mask;
    for (; part->slots[next] != 0; next = (next + 1) & mask) {
        uint32_t wanted = slot_hash(part->slots[next]) & mask;
        if (((next - wanted) & mask) >= ((next - at) & mask)) {
            part->slots[at] = part->slots[next];
            at = next;
        }
    }
    part->slots[at] = 0;
    ASSERT_CMP(part->row_count, >, 0);
    part->row_count--;
}

static void resize_slots(struct part *part, uint32_t slot_count)
{
    uint64_t *old = part->slots;
    uint32_t old_count = part->slot_count;
    part->slots = mem_calloc(slot_count, sizeof(part->slots[0]));
    part->slot_count = slot_count;
    for (uint32_t i = 0; i < old_count; i++) {
        if (old[i] != 0) {
            uint32_t at = slot_hash(old[i]) & (slot_count - 1);
            while (part->slots[at] != 0) {
                at = (at + 1) & (slot_count - 1);
            }
            part->slots[at] = old[i];
        }
    }
    free(old);
}

/* ---- the ring ---- */

static size_t row_bytes(size_t key_size, size_t value_size)
{
    size_t bytes = sizeof(struct cached_row) + key_size + value_size;
    return (bytes + ALIGNMENT - 1) / ALIGNMENT * ALIGNMENT;
}

static uint64_t slot_value(uint32_t hash, size_t place)
{
    return (uint64_t)hash << 32 | (place / ALIGNMENT + 1);
}

/* The slot of the row that is at `place`; NULL: nobody can find it any more. */
static uint64_t *slot_of_place(const struct part *part, size_t place)
{
    uint32_t hash = ((const struct cached_row *)(part->ring + place))->hash;
    uint32_t mask = part->slot_count - 1;
    uint32_t at = hash & mask;
    while (part->slots[at] != 0 && part->slots[at] != slot_value(hash, place)) {
        at = (at + 1) & mask;
    }
    return part->slots[at] != 0 ? &part->slots[at] : NULL;
}

/* The oldest row makes room, or when it `may_slide` and was read, comes to `head`. */
static bool drop_oldest(struct part *part, bool may_slide)
{
    struct cached_row *row = (struct cached_row *)(part->ring + part->tail);
    size_t bytes = row_bytes(row->key_size, row->value_size);
    uint64_t *slot = slot_of_place(part, part->tail);
    bool slides = slot != NULL && may_slide && row->read != 0 && part->wrapped;
    if (slides) {
        row->read = 0;
        *slot = slot_value(row->hash, part->head);
        memmove(part->ring + part->head, row, bytes);
        part->head += bytes;
    } else if (slot != NULL) {
        free_slot(part, (uint32_t)(slot - part->slots));
    }
    part->tail += bytes;
    if (part->wrapped && part->tail == part->end) {
        part->tail = 0;
        part->wrapped = false;
    }
    part->full = true;
    return slides;
}

static bool has_room(const struct part *part, size_t ring_bytes, size_t bytes)
{
    return (part->wrapped ? part->tail : ring_bytes) - part->head >= bytes;
}

/* Moves `head` to where `bytes` fit. */
static void make_room(struct part *part, size_t ring_bytes, size_t bytes)
{
    uint32_t slides = 0;
    ASSERT_CMP(bytes, <=, ring_bytes);
    while (!has_room(part, ring_bytes, bytes)) {
        if (part->wrapped) {
            slides += drop_oldest(part, slides < SLIDES_MAX);
        } else {
            part->end = part->head;
            part->head = 0;
            part->wrapped = part->end > part->tail; /* else there is no row */
            part->tail = part->wrapped ? part->tail : 0;
        }
    }
}

/* Into the free slot of its key, or where it was: then the old row can no longer be found. */
static void write_row(struct row_cache *cache, struct part *part, uint32_t hash, struct bytes key,
                      struct bytes value)
{
    size_t bytes = row_bytes(key.size, value.size);
    make_room(part, cache->ring_bytes, bytes);
    while (part->row_count > 0 && part->row_count >= cache->slot_count_max / 4 * 3) {
        (void)drop_oldest(part, false);
    }
    if ((part->row_count + 1) > part->slot_count / 4 * 3) {
        resize_slots(part, part->slot_count == 0 ? SLOTS_MIN : part->slot_count * 2);
    }
    struct cached_row *row = (struct cached_row *)(part->ring + part->head);
    *row = (struct cached_row){hash, (uint32_t)key.size, (uint32_t)value.size, 0};
    memcpy(row + 1, key.data, key.size);
    if (value.size > 0) {
        memcpy((uint8_t *)(row + 1) + key.size, value.data, value.size);
    }
    uint32_t at = slot_of(part, hash, key);
    part->row_count += part->slots[at] == 0;
    part->slots[at] = slot_value(hash, part->head);
    part->head += bytes;
}

/* ---- the cache ---- */

struct row_cache *row_cache_create(uint64_t bytes_max)
{
    size_t bytes = bytes_max / PARTS > PART_BYTES_MIN ? bytes_max / PARTS : PART_BYTES_MIN;
    struct row_cache *cache = mem_calloc(1, sizeof(*cache));
    cache->ring_bytes = (bytes - bytes / SLOTS_SHARE) / ALIGNMENT * ALIGNMENT;
    size_t share = cache->ring_bytes / ROW_SHARE;
    cache->row_bytes_max = share < ROW_BYTES_MAX ? share : ROW_BYTES_MAX;
    cache->slot_count_max = SLOTS_MIN;
    while (cache->slot_count_max * 2 * sizeof(uint64_t) <= bytes / SLOTS_SHARE) {
        cache->slot_count_max *= 2;
    }
    for (uint32_t i = 0; i < PARTS; i++) {
        struct part *part = &cache->parts[i];
        pthread_mutex_init(&part->mutex, NULL);
        part->ring = mem_reserve(cache->ring_bytes);
    }
    return cache;
}

void row_cache_destroy(struct row_cache *cache)
{
    for (uint32_t i = 0; cache != NULL && i < PARTS; i++) {
        munmap(cache->parts[i].ring, cache->ring_bytes);
        free(cache->parts[i].slots);
        pthread_mutex_destroy(&cache->parts[i].mutex);
    }
    free(cache);
}

bool row_cache_get(struct row_cache *cache, struct bytes key, struct bytes *value)
{
    uint64_t hash = hash_of(key);
    struct part *part = part_of(cache, hash);
    pthread_mutex_lock(&part->mutex);
    uint64_t slot = part->slot_count == 0 ? 0 : part->slots[slot_of(part, (uint32_t)hash, key)];
    if (slot != 0) {
        struct cached_row *row = row_at(part, slot);
        row->read = 1;
        *value = bytes_of(mem_dup((const uint8_t *)(row + 1) + row->key_size, row->value_size),
                          row->value_size);
    }
    pthread_mutex_unlock(&part->mutex);
    return slot != 0;
}

/* Its slot is about to be looked at: brings it nearer. Without the lock: what is read here may be
 * changing, and then the wrong place comes. */
static void expect(struct row_cache *cache, uint64_t hash)
{
    struct part *part = part_of(cache, hash);
    const uint64_t *slots = atomic_load_explicit(&part->slots, memory_order_relaxed);
    if (slots != NULL) {
        uint32_t mask = atomic_load_explicit(&part->slot_count, memory_order_relaxed) - 1;
        __builtin_prefetch(&slots[(uint32_t)hash & mask]);
    }
}

/* The row of its first slot, which is nearly always the one. */
static void expect_row(struct row_cache *cache, uint64_t hash)
{
    struct part *part = part_of(cache, hash);
    pthread_mutex_lock(&part->mutex);
    uint64_t slot =
        part->slot_count == 0 ? 0 : part->slots[(uint32_t)hash & (part->slot_count - 1)];
    if (slot != 0) {
        store_row_expect((const uint8_t *)row_at(part, slot));
    }
    pthread_mutex_unlock(&part->mutex);
}

void row_cache_expect(struct row_cache *cache, const struct bytes *keys, size_t count)
{
    uint64_t hashes[STORE_EXPECTED_MAX];
    ASSERT_CMP(count, <=, STORE_EXPECTED_MAX);
    for (size_t i = 0; i < count; i++) {
        hashes[i] = hash_of(keys[i]);
        expect(cache, hashes[i]);
    }
    for (size_t i = 0; i < count; i++) {
        expect_row(cache, hashes[i]);
    }
}

uint64_t row_cache_epoch(const struct row_cache *cache)
{
    return atomic_load(&cache->epoch);
}

void row_cache_add(struct row_cache *cache, uint64_t epoch, struct bytes key, struct bytes value)
{
    if (row_bytes(key.size, value.size) > cache->row_bytes_max) {
        return;
    }
    uint64_t hash = hash_of(key);
    struct part *part = part_of(cache, hash);
    pthread_mutex_lock(&part->mutex);
    /* Asked under the lock: a writer who is later will find this row and put it right. */
    if (atomic_load(&cache->epoch) == epoch || MUTANT(row_cache_accepts_stale_read)) {
        write_row(cache, part, (uint32_t)hash, key, value);
    }
    pthread_mutex_unlock(&part->mutex);
}

static void learn(struct row_cache *cache, uint64_t hash, const struct store_row *row)
{
    struct part *part = part_of(cache, hash);
    pthread_mutex_lock(&part->mutex);
    uint32_t at = part->slot_count == 0 ? 0 : slot_of(part, (uint32_t)hash, row->key);
    bool known = part->slot_count > 0 && part->slots[at] != 0;
    size_t bytes = row_bytes(row->key.size, row->value.size);
    bool keep = !row->deleted && bytes <= cache->row_bytes_max;
    if (keep && known && row_at(part, part->slots[at])->value_size == row->value.size) {
        struct cached_row *old = row_at(part, part->slots[at]);
        if (row->value.size > 0) {
            memcpy((uint8_t *)(old + 1) + old->key_size, row->value.data, row->value.size);
        }
    } else if (keep && (known || !part->full)) { /* what is only written pushes nothing out */
        write_row(cache, part, (uint32_t)hash, row->key, row->value);
    } else if (known && !(MUTANT(row_cache_keeps_deleted_row) && row->deleted)) {
        free_slot(part, at);
    }
    pthread_mutex_unlock(&part->mutex);
}

void row_cache_written(struct row_cache *cache, const struct store_row *const *rows, size_t count)
{
    atomic_fetch_add(&cache->epoch, 1);
    uint64_t hashes[EXPECTED_ROWS];
    for (size_t i = 0; i < count + EXPECTED_ROWS; i++) {
        uint64_t *hash = &hashes[i % EXPECTED_ROWS];
        if (i >= EXPECTED_ROWS) {
            learn(cache, *hash, rows[i - EXPECTED_ROWS]);
        }
        if (i < count) {
            store_rows_expect(rows, count, i);
            *hash = hash_of(rows[i]->key);
            expect(cache, *hash);
        }
    }
}

void row_cache_clear(struct row_cache *cache)
{
    atomic_fetch_add(&cache->epoch, 1);
    for (uint32_t i = 0; i < PARTS; i++) {
        struct part *part = &cache->parts[i];
        pthread_mutex_lock(&part->mutex);
        free(part->slots);
        part->slots = NULL;
        part->slot_count = 0;
        part->row_count = 0;
        part->head = 0;
        part->tail = 0;
        part->wrapped = false;
        part->full = false;
        (void)madvise(part->ring, cache->ring_bytes, MADV_DONTNEED); /* gives the pages back */
        pthread_mutex_unlock(&part->mutex);
    }
}
