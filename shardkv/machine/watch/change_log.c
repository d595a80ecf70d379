/* See change_log.h. An entry's place is its index in one ring for all shards; each shard has a ring of the places of
 * its own, in the order of their numbers. A number is found at once, or by binary search if a marker has skipped some.
 *
 *     entries  | d:7 | a:3 | d:8 | a:4 | d:9 |        places 40 .. 44
 *     shard a  first 3, places 41 43                  shard d  first 7, places 40 42 44
 *
 * The changes themselves lie one behind the other in chunks. Entries that follow each other and lie in one chunk have
 * one reference to it together. A chunk is large enough for the kernel's large pages: in small ones, to bring in new
 * memory would cost as much as all else here. A change that would waste much of a chunk has one for itself.
 *
 * A change in a chunk: its head, the key and the value, and then nothing up to the next multiple of HEAD_ALIGNMENT. */
#include "shardkv/machine/watch/change_log.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "proto/limits.h"
#include "proto/version_floor.h"
#include "shardkv/machine/watch/imported_changes.h"

#include <assert.h>
#include <pthread.h>
#include <stdalign.h>
#include <stdlib.h>
#include <string.h>

enum {
    /* what appends copy in one batch of commands must not pile up */
    WAITING_BYTES_MAX = 1024 * 1024,
    ENTRY_OVERHEAD_BYTES = 32, /* of an entry and its place */
    HEAD_ALIGNMENT = 8,
    RING_CAPACITY_MIN = 16,
    CHUNK_BYTES_MAX = 4 * 1024 * 1024,
    CHUNK_BYTES_MIN = 64 * 1024,
    CHUNKS = 16,     /* for all that is kept, if that is not too many or too few */
    CHUNK_SHARE = 8, /* no change takes more of a chunk */
};

struct head {
    uint64_t number;
    uint64_t time_ms;
    uint64_t ttl_ms;
    uint64_t txn;
    struct entry_stamp stamp;
    uint64_t unix_ms;
    uint32_t locked_ms;
    uint16_t shard;
    uint16_t kind;
    uint32_t key_size;
    uint32_t value_size;
};
static_assert(alignof(struct head) <= HEAD_ALIGNMENT, "heads are read where they lie");
static_assert(SHARD_COUNT_MAX <= UINT16_MAX, "a shard number fits in a head");

struct entry {
    const uint8_t *at;
    struct blob *owner; /* its chunk */
    uint32_t bytes;
    uint32_t shard;
};

/* Of `count` items from `first` on, in `capacity` (a power of two) places. */
struct ring {
    uint32_t first;
    uint32_t count;
    uint32_t capacity;
};

struct shard_changes {
    struct ring ring;
    uint64_t *places;
    uint64_t last;    /* the newest number; meaningless while there are none */
    uint64_t gone;    /* the newest number that was here, or passed unseen, and is not any more */
    uint64_t gap_end; /* `gone` when the numbers last jumped */
};

struct change_log {
    uint64_t bytes_max;
    /* apply thread */
    struct blob *chunk; /* where the next change goes; NULL: there is none yet */
    uint8_t *chunk_data;
    size_t chunk_bytes;
    size_t used;
    size_t published; /* of `used` */
    bool any;         /* something was published since somebody asked */

    pthread_mutex_t mutex; /* guards the rest */
    struct ring ring;
    struct entry *entries;
    uint64_t first_place;
    uint64_t bytes;     /* of the entries */
    uint64_t bytes_all; /* ever published */
    uint64_t recent_place;  /* the last result of change_log_recent, */
    uint64_t recent_offset; /* and the bytes that were published before it */
    struct shard_changes *shards;
    uint32_t shard_count;
    struct imported_changes imported;
};

static uint32_t ring_slot(const struct ring *ring, uint32_t index)
{
    return (ring->first + index) & (ring->capacity - 1);
}

/* Returns the array that replaces `items` if that is full or three quarters empty, and otherwise `items`.
 * Without shrinking, each shard would keep an array for the most changes that it ever had. */
static void *ring_fit(struct ring *ring, void *items, size_t item_bytes)
{
    if (ring->count < ring->capacity &&
        (ring->count > ring->capacity / 4 || ring->capacity == RING_CAPACITY_MIN)) {
        return items;
    }
    uint32_t capacity = RING_CAPACITY_MIN;
    while (capacity < ring->count * 2) {
        capacity *= 2;
    }
    uint8_t *resized = mem_alloc(capacity * item_bytes);
    for (uint32_t i = 0; i < ring->count; i++) {
        const uint8_t *from = (const uint8_t *)items + ring_slot(ring, i) * item_bytes;
        memcpy(resized + i * item_bytes, from, item_bytes);
    }
    free(items);
    ring->first = 0;
    ring->capacity = capacity;
    return resized;
}

static void ring_drop_first(struct ring *ring)
{
    ASSERT(ring->count > 0);
    ring->first = ring_slot(ring, 1);
    ring->count--;
}

struct change_log *change_log_create(uint64_t bytes_max)
{
    struct change_log *log = mem_calloc(1, sizeof(*log));
    log->bytes_max = bytes_max;
    log->imported.bytes_max = bytes_max;
    log->chunk_bytes = bytes_max / CHUNKS < CHUNK_BYTES_MIN   ? CHUNK_BYTES_MIN
                       : bytes_max / CHUNKS > CHUNK_BYTES_MAX ? CHUNK_BYTES_MAX
                                                              : bytes_max / CHUNKS;
    log->first_place = 1;
    pthread_mutex_init(&log->mutex, NULL);
    return log;
}

/* ---- out ------------------------------------------------------------------------------------- */

struct change_marker kept_change_marker(const struct kept_change *change)
{
    struct change_marker marker;
    bool is_valid = change_marker_decode(change->number, change->key, change->value, &marker);
    ASSERT(is_valid);
    return marker;
}

static const struct head *head_at(const uint8_t *at)
{
    return (const struct head *)(const void *)at;
}

static bool is_consecutive(const struct shard_changes *shard)
{
    return shard->last - shard->gone == shard->ring.count;
}

static uint64_t number_at(const struct change_log *log, const struct shard_changes *shard,
                          uint32_t index)
{
    if (is_consecutive(shard)) {
        return shard->gone + 1 + index;
    }
    uint64_t offset = shard->places[ring_slot(&shard->ring, index)] - log->first_place;
    return head_at(log->entries[ring_slot(&log->ring, (uint32_t)offset)].at)->number;
}

/* The index of the shard's first change above `after`, which must exist. */
static uint32_t index_after(const struct change_log *log, const struct shard_changes *shard,
                            uint64_t after)
{
    if (is_consecutive(shard)) {
        return after > shard->gone ? (uint32_t)(after - shard->gone) : 0;
    }
    uint32_t low = 0;
    uint32_t high = shard->ring.count;
    while (low < high) {
        uint32_t middle = low + (high - low) / 2;
        if (number_at(log, shard, middle) <= after) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void drop_oldest(struct change_log *log)
{
    struct entry *entry = &log->entries[ring_slot(&log->ring, 0)];
    struct shard_changes *shard = &log->shards[entry->shard];
    /* A shard that began anew has forgotten its older ones. */
    if (shard->ring.count > 0 && shard->places[ring_slot(&shard->ring, 0)] == log->first_place) {
        shard->gone = number_at(log, shard, 0);
        ring_drop_first(&shard->ring);
        shard->places = ring_fit(&shard->ring, shard->places, sizeof(*shard->places));
    }
    log->bytes -= entry->bytes;
    if (log->ring.count == 1 || log->entries[ring_slot(&log->ring, 1)].owner != entry->owner) {
        blob_unref(entry->owner);
    }
    ring_drop_first(&log->ring);
    log->first_place++;
}

void change_log_clear(struct change_log *log)
{
    blob_unref(log->chunk);
    log->chunk = NULL;
    log->used = 0;
    log->published = 0;
    log->any = false;
    pthread_mutex_lock(&log->mutex);
    while (log->ring.count > 0) {
        drop_oldest(log);
    }
    imported_changes_clear(&log->imported);
    free(log->entries);
    log->entries = NULL;
    log->ring = (struct ring){0};
    for (uint32_t i = 0; i < log->shard_count; i++) {
        free(log->shards[i].places);
        log->shards[i].places = NULL;
        log->shards[i].ring = (struct ring){0};
    }
    pthread_mutex_unlock(&log->mutex);
}

void change_log_destroy(struct change_log *log)
{
    if (log == NULL) {
        return;
    }
    change_log_clear(log);
    free(log->shards);
    pthread_mutex_destroy(&log->mutex);
    free(log);
}

/* ---- in -------------------------------------------------------------------------------------- */

/* Of a change, with what follows it up to the next one. */
static uint32_t size_of(const struct head *head)
{
    uint32_t bytes = (uint32_t)sizeof(*head) + head->key_size + head->value_size;
    return (bytes + HEAD_ALIGNMENT - 1) / HEAD_ALIGNMENT * HEAD_ALIGNMENT;
}

static struct kept_change change_at(const uint8_t *at)
{
    const struct head *head = head_at(at);
    const uint8_t *key = at + sizeof(*head);
    return (struct kept_change){.shard = head->shard,
                                .kind = (enum key_change_kind)head->kind,
                                .number = head->number,
                                .time_ms = head->time_ms,
                                .ttl_ms = head->ttl_ms,
                                .txn = head->txn,
                                .stamp = head->stamp,
                                .unix_ms = head->unix_ms,
                                .locked_ms = head->locked_ms,
                                .key = bytes_of(key, head->key_size),
                                .value = bytes_of(key + head->key_size, head->value_size)};
}

static struct shard_changes *shard_of(struct change_log *log, uint32_t shard)
{
    if (shard >= log->shard_count) {
        uint32_t count = shard + 1 > 64 ? SHARD_COUNT_MAX : 64;
        log->shards = mem_realloc(log->shards, count * sizeof(*log->shards));
        memset(log->shards + log->shard_count, 0,
               (count - log->shard_count) * sizeof(*log->shards));
        log->shard_count = count;
    }
    return &log->shards[shard];
}

static void append_to_shard(struct change_log *log, const struct head *change, uint64_t place)
{
    struct shard_changes *shard = shard_of(log, change->shard);
    struct kept_change whole = change_at((const uint8_t *)change);
    uint64_t previous = kept_change_previous(&whole);
    if (shard->ring.count == 0 || previous != shard->last) {
        shard->ring.first = 0;
        shard->ring.count = 0;
        shard->gone = previous;
        shard->gap_end = shard->gone;
    }
    shard->places = ring_fit(&shard->ring, shard->places, sizeof(*shard->places));
    shard->places[ring_slot(&shard->ring, shard->ring.count)] = place;
    shard->ring.count++;
    shard->last = change->number;
}

static void append(struct change_log *log, const uint8_t *at, struct blob *owner)
{
    const struct head *head = head_at(at);
    struct ring *ring = &log->ring;
    log->entries = ring_fit(ring, log->entries, sizeof(*log->entries));
    if (ring->count == 0 || log->entries[ring_slot(ring, ring->count - 1)].owner != owner) {
        (void)blob_ref(owner);
    }
    uint32_t bytes = size_of(head) + ENTRY_OVERHEAD_BYTES;
    append_to_shard(log, head, log->first_place + ring->count);
    log->entries[ring_slot(ring, ring->count)] =
        (struct entry){.at = at, .owner = owner, .bytes = bytes, .shard = head->shard};
    ring->count++;
    log->bytes += bytes;
    log->bytes_all += bytes;
}

static void publish(struct change_log *log, struct blob *owner, const uint8_t *from,
                    const uint8_t *to)
{
    pthread_mutex_lock(&log->mutex);
    for (const uint8_t *at = from; at < to; at += size_of(head_at(at))) {
        append(log, at, owner);
    }
    while (log->bytes > log->bytes_max && log->ring.count > 1) {
        drop_oldest(log);
    }
    pthread_mutex_unlock(&log->mutex);
    log->any = true;
}

static void publish_waiting(struct change_log *log)
{
    if (log->used > log->published) {
        publish(log, log->chunk, log->chunk_data + log->published, log->chunk_data + log->used);
        log->published = log->used;
    }
}

bool change_log_publish(struct change_log *log)
{
    publish_waiting(log);
    bool any = log->any;
    log->any = false;
    return any;
}

static void write_change(uint8_t *at, const struct head *head, const struct kept_change *change)
{
    memcpy(at, head, sizeof(*head));
    memcpy(at + sizeof(*head), change->key.data, change->key.size);
    if (change->value.size > 0) {
        memcpy(at + sizeof(*head) + change->key.size, change->value.data, change->value.size);
    }
}

static void add_alone(struct change_log *log, const struct head *head,
                      const struct kept_change *change)
{
    uint8_t *at = NULL;
    struct blob *chunk = blob_alloc(size_of(head), &at);
    write_change(at, head, change);
    publish_waiting(log); /* they keep their order */
    publish(log, chunk, at, at + size_of(head));
    blob_unref(chunk);
}

/* Each replica does this for each change while anybody watches: it is one copy, and little else. */
void change_log_add(struct change_log *log, const struct kept_change *change)
{
    ASSERT(change->shard < SHARD_COUNT_MAX);
    const struct head head = {.number = change->number,
                              .time_ms = change->time_ms,
                              .ttl_ms = change->ttl_ms,
                              .txn = change->txn,
                              .stamp = change->stamp,
                              .unix_ms = change->unix_ms,
                              .locked_ms = change->locked_ms,
                              .shard = (uint16_t)change->shard,
                              .kind = (uint16_t)change->kind,
                              .key_size = (uint32_t)change->key.size,
                              .value_size = (uint32_t)change->value.size};
    uint32_t size = size_of(&head);
    if (size > log->chunk_bytes / CHUNK_SHARE) {
        add_alone(log, &head, change);
        return;
    }
    if (log->chunk == NULL || size > log->chunk_bytes - log->used) {
        publish_waiting(log);
        blob_unref(log->chunk);
        log->chunk = blob_alloc(log->chunk_bytes, &log->chunk_data);
        log->used = 0;
        log->published = 0;
    }
    write_change(log->chunk_data + log->used, &head, change);
    log->used += size;
    if (log->used - log->published >= WAITING_BYTES_MAX) {
        publish_waiting(log);
    }
}

void change_log_import(struct change_log *log, const struct kept_change *change)
{
    pthread_mutex_lock(&log->mutex);
    imported_changes_add(&log->imported, change);
    pthread_mutex_unlock(&log->mutex);
}

void change_log_forget_shard(struct change_log *log, uint32_t shard)
{
    publish_waiting(log);
    pthread_mutex_lock(&log->mutex);
    if (shard < log->shard_count) {
        struct shard_changes *changes = &log->shards[shard];
        changes->ring.count = 0;
        changes->gone = 0;
        changes->places = ring_fit(&changes->ring, changes->places, sizeof(*changes->places));
    }
    imported_changes_forget(&log->imported, shard);
    pthread_mutex_unlock(&log->mutex);
}

/* ---- reading --------------------------------------------------------------------------------- */

void change_piece_release(struct change_piece *piece)
{
    for (uint32_t i = 0; i < piece->owner_count; i++) {
        blob_unref(piece->owners[i]);
    }
    piece->owner_count = 0;
    piece->count = 0;
}

/* False: enough. */
static bool take(const struct change_log *log, uint64_t place, size_t *bytes,
                 struct change_piece *out)
{
    uint32_t index = (uint32_t)(place - log->first_place);
    const struct entry *entry = &log->entries[ring_slot(&log->ring, index)];
    out->changes[out->count] = change_at(entry->at);
    if (out->owner_count == 0 || out->owners[out->owner_count - 1] != entry->owner) {
        out->owners[out->owner_count++] = blob_ref(entry->owner);
    }
    out->count++;
    *bytes += entry->bytes;
    return out->count < CHANGE_PIECE_MAX && *bytes < CHANGE_PIECE_BYTES;
}

uint64_t change_log_end(struct change_log *log)
{
    pthread_mutex_lock(&log->mutex);
    uint64_t end = log->first_place + log->ring.count;
    pthread_mutex_unlock(&log->mutex);
    return end;
}

uint64_t change_log_bytes(struct change_log *log)
{
    pthread_mutex_lock(&log->mutex);
    uint64_t bytes = log->bytes_all;
    pthread_mutex_unlock(&log->mutex);
    return bytes;
}

uint64_t change_log_recent(struct change_log *log)
{
    pthread_mutex_lock(&log->mutex);
    if (log->recent_place < log->first_place) {
        log->recent_place = log->first_place;
        log->recent_offset = log->bytes_all - log->bytes;
    }
    while (log->bytes_all - log->recent_offset > log->bytes_max / 4) {
        uint32_t index = (uint32_t)(log->recent_place++ - log->first_place);
        log->recent_offset += log->entries[ring_slot(&log->ring, index)].bytes;
    }
    uint64_t place = log->recent_place;
    pthread_mutex_unlock(&log->mutex);
    return place;
}

uint64_t change_log_place_after(struct change_log *log, uint32_t shard, uint64_t after)
{
    uint64_t place = UINT64_MAX;
    pthread_mutex_lock(&log->mutex);
    const struct shard_changes *changes = shard < log->shard_count ? &log->shards[shard] : NULL;
    if (changes != NULL && changes->ring.count > 0 && after < changes->last) {
        place = changes->places[ring_slot(&changes->ring, index_after(log, changes, after))];
    }
    pthread_mutex_unlock(&log->mutex);
    return place;
}

bool change_log_read(struct change_log *log, uint64_t *at, struct change_piece *out)
{
    change_piece_release(out);
    pthread_mutex_lock(&log->mutex);
    bool there = *at >= log->first_place;
    if (there) {
        size_t bytes = 0;
        bool more = true;
        while (more && *at < log->first_place + log->ring.count) {
            more = take(log, *at, &bytes, out);
            (*at)++;
        }
    } else {
        *at = log->first_place;
    }
    pthread_mutex_unlock(&log->mutex);
    return there;
}

/* ---- one shard's history, own and imported ---- */

static struct kept_range range_of(const struct change_log *log, uint32_t shard)
{
    if (shard >= log->shard_count) {
        return (struct kept_range){0};
    }
    const struct shard_changes *changes = &log->shards[shard];
    return (struct kept_range){changes->gone,
                               changes->ring.count > 0 ? changes->last : changes->gone};
}

static bool has_next(struct kept_range range, uint64_t after)
{
    return range.gone <= after && after < range.last;
}

/* The log has the change after `after`. */
static void take_shard(const struct change_log *log, uint32_t shard, uint64_t after,
                       uint64_t before, struct change_piece *out)
{
    const struct shard_changes *changes = &log->shards[shard];
    size_t bytes = 0;
    bool more = true;
    for (uint32_t i = index_after(log, changes, after); more && i < changes->ring.count; i++) {
        uint64_t place = changes->places[ring_slot(&changes->ring, i)];
        more = place < before && take(log, place, &bytes, out);
    }
}

/* With the mutex held; as change_log_read_shard. */
static bool read_shard(const struct change_log *log, uint32_t shard, uint64_t after,
                       uint64_t before, struct change_piece *out)
{
    struct kept_range own = range_of(log, shard);
    struct kept_range imported = imported_changes_range(&log->imported, shard);
    if (has_next(own, after)) {
        take_shard(log, shard, after, before, out);
    } else if (has_next(imported, after)) {
        imported_changes_read(&log->imported, shard, after, out);
    } else {
        return own.gone <= after && imported.gone <= after;
    }
    return true;
}

/* A position that a marker skipped is from a history that `recover` discarded. */
static bool was_skipped(const struct change_log *log, uint32_t shard, uint64_t number)
{
    if (has_next(range_of(log, shard), number)) {
        const struct shard_changes *changes = &log->shards[shard];
        uint32_t next = index_after(log, changes, number);
        return number != (next > 0 ? number_at(log, changes, next - 1) : changes->gone);
    }
    return has_next(imported_changes_range(&log->imported, shard), number) &&
           imported_changes_skipped(&log->imported, shard, number);
}

bool change_log_covers(struct change_log *log, uint32_t shard, uint64_t after, uint64_t newest)
{
    pthread_mutex_lock(&log->mutex);
    struct kept_range own = range_of(log, shard);
    struct kept_range imported = imported_changes_range(&log->imported, shard);
    bool exists = after <= newest && !was_skipped(log, shard, after);
    pthread_mutex_unlock(&log->mutex);
    uint64_t reached = after;
    while (has_next(own, reached) || has_next(imported, reached)) {
        reached = has_next(own, reached) ? own.last : imported.last;
    }
    return exists && (MUTANT(watch_gap_not_reported) ? own.last : reached) >= newest;
}

bool change_log_read_shard(struct change_log *log, uint32_t shard, uint64_t after, uint64_t before,
                           struct change_piece *out)
{
    change_piece_release(out);
    pthread_mutex_lock(&log->mutex);
    bool whole = read_shard(log, shard, after, before, out);
    pthread_mutex_unlock(&log->mutex);
    return whole;
}

void change_log_export(struct change_log *log, uint32_t shard, uint64_t after,
                       struct change_piece *out)
{
    change_piece_release(out);
    pthread_mutex_lock(&log->mutex);
    uint64_t own_gone = range_of(log, shard).gone;
    uint64_t imported_gone = imported_changes_range(&log->imported, shard).gone;
    while (!read_shard(log, shard, after, UINT64_MAX, out)) { /* skips to the next range */
        bool own_first = own_gone > after && (imported_gone <= after || own_gone < imported_gone);
        after = own_first ? own_gone : imported_gone;
    }
    pthread_mutex_unlock(&log->mutex);
}

uint64_t change_log_floor(struct change_log *log, uint32_t shard)
{
    pthread_mutex_lock(&log->mutex);
    const struct shard_changes *changes = shard < log->shard_count ? &log->shards[shard] : NULL;
    bool whole = changes != NULL && changes->ring.count > 0 && changes->gone == changes->gap_end;
    uint64_t floor = whole && changes->gone > VERSION_CLOCK_MIN_US ? changes->gone : 0;
    pthread_mutex_unlock(&log->mutex);
    return floor;
}

uint64_t change_log_newest(struct change_log *log, uint32_t shard)
{
    pthread_mutex_lock(&log->mutex);
    struct kept_range own = range_of(log, shard);
    struct kept_range imported = imported_changes_range(&log->imported, shard);
    pthread_mutex_unlock(&log->mutex);
    uint64_t newest = own.last > own.gone ? own.last : 0;
    return imported.last > imported.gone && imported.last > newest ? imported.last : newest;
}

uint64_t change_log_imported(struct change_log *log, uint32_t shard)
{
    pthread_mutex_lock(&log->mutex);
    uint64_t last = imported_changes_range(&log->imported, shard).last;
    pthread_mutex_unlock(&log->mutex);
    return last;
}

uint64_t change_log_capacity(const struct change_log *log)
{
    return log->bytes_max;
}

uint64_t change_log_number_before(struct change_log *log, uint32_t shard, uint64_t place,
                                  uint64_t newest)
{
    uint64_t number = newest;
    pthread_mutex_lock(&log->mutex);
    const struct shard_changes *changes = shard < log->shard_count ? &log->shards[shard] : NULL;
    uint32_t low = 0;
    uint32_t high = changes != NULL ? changes->ring.count : 0;
    uint32_t count = high;
    while (low < high) { /* places ascend */
        uint32_t middle = low + (high - low) / 2;
        if (changes->places[ring_slot(&changes->ring, middle)] < place) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    if (low < count) {
        number = low > 0 ? number_at(log, changes, low - 1) : changes->gone;
    }
    pthread_mutex_unlock(&log->mutex);
    return number;
}
