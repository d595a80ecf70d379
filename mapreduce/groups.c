/* See groups.h. Memory is given out from the beginning of one reserved piece: entries, each with its key, and chunks of
 * values, which hang on their entry as a list. A value is a size (one byte; 255 and u32 for larger ones) and its bytes.
 *
 * Behind bytes_max there is room that only combined values may take: to combine can need a little more for a moment,
 * and must not fail for that.
 *
 * Most of the time would go into waiting for memory: a key's slot, its entry and its newest chunk are all somewhere
 * else. So small rows wait in a queue, while the processor fetches one after the other.
 * They are added in their order. */
#include "mapreduce/groups.h"

#include "base/assert.h"
#include "base/codec.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#define XXH_INLINE_ALL
#include <xxhash.h>

enum {
    COMBINE_BYTES = 512, /* of a key's values, when they are combined for the first time */
    CHUNK_BYTES_MIN = 16,
    CHUNK_BYTES_MAX = 4096,
    SLACK_BYTES = 2 * GROUPS_ROW_BYTES_MAX + 4096,
    LONG_SIZE = 255,
    SLOTS_MIN = 4096, /* a small table stays in the processor's cache */
    WAITING_MAX = 32,
    FETCH_ENTRY_AT = 12, /* this many rows after the slot was asked for */
    FETCH_CHUNK_AT = 22,
    WAITING_BYTES = 48, /* of key and value */
    /* What all waiting rows can take up. */
    RESERVED_BYTES = WAITING_MAX * (CHUNK_BYTES_MAX + 256),
};

struct chunk {
    struct chunk *next;
    uint32_t used, capacity;
    uint8_t data[];
};

struct entry {
    uint64_t hash;
    struct chunk *first, *last;
    uint32_t value_bytes, combine_at, value_count;
    uint32_t key_size;
    uint32_t older; /* place of the entry that was added before; 0: none */
    uint8_t key[];
};

struct slot {
    uint32_t place; /* of an entry: its offset in 8 bytes, from 1; 0: free */
    uint32_t tag;   /* of its hash, so that hardly any other entry is looked at */
};

struct waiting_row {
    uint64_t hash;
    uint32_t key_size, value_size;
    uint8_t bytes[WAITING_BYTES];
};

struct groups {
    uint8_t *memory;
    size_t bytes_max, used;
    struct slot *slots;
    size_t slot_count;
    size_t count;
    uint32_t newest;
    struct waiting_row waiting[WAITING_MAX];
    uint32_t put, taken; /* rows so far; their difference waits */
    struct group *sorted;
    void (*combine)(struct mr_bytes, struct mr_values *, struct mr_emit *);
    const char *error;
};

struct groups *groups_create(size_t bytes_max, const struct mr_application *application)
{
    ASSERT_CMP(bytes_max, >=, GROUPS_BYTES_MIN);
    ASSERT_CMP(bytes_max / 8, <, UINT32_MAX);
    struct groups *groups = mem_calloc(1, sizeof(*groups));
    groups->bytes_max = bytes_max;
    groups->memory = mem_reserve(bytes_max + SLACK_BYTES);
    /* In large pages, as rows are all over it. Without them it is slower, and that is all. */
    (void)madvise(groups->memory, bytes_max + SLACK_BYTES, MADV_HUGEPAGE);
    groups->slot_count = SLOTS_MIN;
    groups->slots = mem_calloc(SLOTS_MIN, sizeof(struct slot));
    groups->combine = application->combine;
    return groups;
}

void groups_destroy(struct groups *groups)
{
    if (groups != NULL) {
        (void)munmap(groups->memory, groups->bytes_max + SLACK_BYTES);
        free(groups->slots);
        free(groups->sorted);
        free(groups);
    }
}

void groups_clear(struct groups *groups)
{
    memset(groups->slots, 0, groups->slot_count * sizeof(struct slot));
    groups->used = 0;
    groups->count = 0;
    groups->newest = 0;
    groups->taken = groups->put;
}

const char *groups_error(const struct groups *groups)
{
    return groups->error;
}

static uint32_t part_of_hash(uint64_t hash, uint32_t parts)
{
    return (uint32_t)(((hash >> 32) * parts) >> 32); /* the table uses the lower bits */
}

uint64_t groups_hash(struct bytes key)
{
    return XXH3_64bits(key.data, key.size);
}

/* NULL: there is no room below `end`. */
static void *take(struct groups *groups, size_t size, size_t end)
{
    size = (size + 7) & ~(size_t)7;
    if (size > end - groups->used) {
        return NULL;
    }
    void *taken = groups->memory + groups->used;
    groups->used += size;
    return taken;
}

static size_t stored_bytes(size_t value_size)
{
    return value_size + (value_size < LONG_SIZE ? 1 : 5);
}

static bool add_value(struct groups *groups, struct entry *entry, struct bytes value, size_t end)
{
    size_t size = stored_bytes(value.size);
    struct chunk *chunk = entry->last;
    while (chunk != NULL && size > chunk->capacity - chunk->used && chunk->next != NULL) {
        chunk = chunk->next; /* emptied by combining */
    }
    if (chunk == NULL || size > chunk->capacity - chunk->used) {
        size_t capacity = chunk == NULL ? CHUNK_BYTES_MIN : 2 * (size_t)chunk->capacity;
        capacity = capacity > CHUNK_BYTES_MAX ? CHUNK_BYTES_MAX : capacity;
        capacity = capacity < size ? (size + 7) & ~(size_t)7 : capacity;
        struct chunk *more = take(groups, sizeof(*more) + capacity, end);
        if (more == NULL) {
            return false;
        }
        *more = (struct chunk){.capacity = (uint32_t)capacity};
        *(chunk == NULL ? &entry->first : &chunk->next) = more;
        chunk = more;
    }
    uint8_t *at = chunk->data + chunk->used;
    if (value.size < LONG_SIZE) {
        *at++ = (uint8_t)value.size;
    } else {
        *at++ = LONG_SIZE;
        store_u32(at, (uint32_t)value.size);
        at += 4;
    }
    if (value.size > 0) {
        memcpy(at, value.data, value.size);
    }
    chunk->used += (uint32_t)size;
    entry->last = chunk;
    entry->value_bytes += (uint32_t)size;
    entry->value_count++;
    return true;
}

bool groups_next_value(const struct group *group, struct groups_cursor *at, struct bytes *value)
{
    const struct entry *entry = group->entry;
    const struct chunk *chunk = at->chunk;
    if (chunk == NULL) {
        chunk = entry->first;
        at->used = 0;
    }
    while (chunk != NULL && at->used == chunk->used) {
        chunk = chunk->next;
        at->used = 0;
    }
    if (chunk == NULL) {
        return false;
    }
    const uint8_t *from = chunk->data + at->used;
    size_t size = *from++;
    if (size == LONG_SIZE) {
        size = load_u32(from);
        from += 4;
    }
    *value = bytes_of(from, size);
    at->used += stored_bytes(size);
    at->chunk = chunk;
    return true;
}

/* ---- combining ---- */

struct entry_values {
    struct mr_values values;
    struct group group;
    struct groups_cursor at;
    bool ended;
};

static int next_of_entry(struct mr_values *values, struct mr_bytes *value)
{
    struct entry_values *own = (struct entry_values *)values;
    struct bytes found;
    own->ended = own->ended || !groups_next_value(&own->group, &own->at, &found);
    if (own->ended) {
        return 0;
    }
    *value = (struct mr_bytes){found.data, found.size};
    return 1;
}

struct combined {
    struct mr_emit emit;
    struct groups *groups;
    const struct entry *entry;
    struct buf values;
};

static void emit_combined(struct mr_emit *emit, struct mr_bytes key, struct mr_bytes value)
{
    struct combined *combined = (struct combined *)emit;
    const struct entry *entry = combined->entry;
    if (!bytes_equal(bytes_of(key.data, key.size), bytes_of(entry->key, entry->key_size))) {
        combined->groups->error = "the combine function emitted a key other than its input key";
    } else if (value.size > GROUPS_ROW_BYTES_MAX - combined->values.size) {
        combined->groups->error = "the combine function emitted more than 16 MiB for a key";
    } else {
        put_sized(&combined->values, bytes_of(value.data, value.size));
    }
}

static void count_nothing(struct mr_emit *emit, const char *name, uint64_t more)
{
    (void)emit;
    (void)name;
    (void)more; /* how often values are combined depends on memory, so a count would mean nothing */
}

static void combine(struct groups *groups, struct entry *entry)
{
    struct combined out = {
        .emit = {.row = emit_combined, .count = count_nothing}, .groups = groups, .entry = entry};
    struct entry_values in = {.values = {.next = next_of_entry}, .group = {.entry = entry}};
    groups->combine((struct mr_bytes){entry->key, entry->key_size}, &in.values, &out.emit);
    for (struct chunk *chunk = entry->first; chunk != NULL; chunk = chunk->next) {
        chunk->used = 0;
    }
    entry->last = entry->first;
    entry->value_bytes = 0;
    entry->value_count = 0;
    struct reader reader = reader_of(buf_view(&out.values));
    while (reader_left(&reader) > 0) {
        struct bytes value = get_sized(&reader, GROUPS_ROW_BYTES_MAX);
        if (!add_value(groups, entry, value, groups->bytes_max + SLACK_BYTES)) {
            groups->error = "the combine function emitted more data than it received";
            break;
        }
    }
    /* Values that do not get fewer, such as lists, are combined more and more rarely. */
    while (entry->combine_at / 2 < entry->value_bytes) {
        entry->combine_at *= 2;
    }
    buf_deinit(&out.values);
}

/* ---- keys ---- */

static struct entry *entry_at(const struct groups *groups, uint32_t place)
{
    return (void *)(groups->memory + 8 * ((size_t)place - 1));
}

static uint32_t tag_of(uint64_t hash)
{
    return (uint32_t)(hash >> 32);
}

/* The first free slot for the hash, or the first one from there on that may have its entry. */
static struct slot *find_slot(const struct groups *groups, uint64_t hash, bool free_only)
{
    size_t at = hash & (groups->slot_count - 1);
    while (groups->slots[at].place != 0 && (free_only || groups->slots[at].tag != tag_of(hash))) {
        at = (at + 1) & (groups->slot_count - 1);
    }
    return &groups->slots[at];
}

static void grow_table(struct groups *groups)
{
    free(groups->slots);
    groups->slot_count *= 2;
    groups->slots = mem_calloc(groups->slot_count, sizeof(struct slot));
    for (uint32_t place = groups->newest; place != 0; place = entry_at(groups, place)->older) {
        uint64_t hash = entry_at(groups, place)->hash;
        *find_slot(groups, hash, true) = (struct slot){place, tag_of(hash)};
    }
}

/* There is room for another one. */
static struct entry *find_or_add(struct groups *groups, uint64_t hash, struct bytes key)
{
    if (groups->count >= groups->slot_count / 2) {
        grow_table(groups);
    }
    struct slot *slot = find_slot(groups, hash, false);
    for (; slot->place != 0;
         slot = slot + 1 < groups->slots + groups->slot_count ? slot + 1 : groups->slots) {
        struct entry *entry = entry_at(groups, slot->place);
        if (slot->tag == tag_of(hash) && entry->hash == hash && entry->key_size == key.size &&
            (key.size == 0 || memcmp(entry->key, key.data, key.size) == 0)) {
            return entry;
        }
    }
    uint32_t place = (uint32_t)(groups->used / 8 + 1);
    struct entry *entry = take(groups, sizeof(*entry) + key.size, groups->bytes_max);
    ASSERT(entry != NULL);
    *entry = (struct entry){.hash = hash,
                            .key_size = (uint32_t)key.size,
                            .combine_at = COMBINE_BYTES,
                            .older = groups->newest};
    if (key.size > 0) {
        memcpy(entry->key, key.data, key.size);
    }
    *slot = (struct slot){place, tag_of(hash)};
    groups->newest = place;
    groups->count++;
    return entry;
}

static void add_row(struct groups *groups, uint64_t hash, struct bytes key, struct bytes value)
{
    struct entry *entry = find_or_add(groups, hash, key);
    bool added = add_value(groups, entry, value, groups->bytes_max);
    ASSERT(added);
    if (groups->combine != NULL && entry->value_bytes >= entry->combine_at) {
        combine(groups, entry);
    }
}

/* ---- rows that wait ---- */

static void take_waiting(struct groups *groups, uint32_t keep)
{
    while (groups->put - groups->taken > keep) {
        const struct waiting_row *row = &groups->waiting[groups->taken++ % WAITING_MAX];
        add_row(groups, row->hash, bytes_of(row->bytes, row->key_size),
                bytes_of(row->bytes + row->key_size, row->value_size));
    }
}

/* What is fetched may be another entry than the row's: then adding it takes longer, and that is all. */
static void fetch_for(const struct groups *groups, uint32_t number, bool chunk)
{
    if (groups->put - groups->taken < groups->put - number) {
        return; /* it does not wait any more */
    }
    const struct slot *slot = find_slot(groups, groups->waiting[number % WAITING_MAX].hash, false);
    const struct entry *entry = slot->place != 0 ? entry_at(groups, slot->place) : NULL;
    if (entry != NULL && chunk) {
        __builtin_prefetch(entry->last, 1);
    } else if (entry != NULL) {
        __builtin_prefetch(entry, 1);
        __builtin_prefetch((const uint8_t *)entry + 64, 1);
    }
}

static void let_wait(struct groups *groups, struct bytes key, struct bytes value)
{
    take_waiting(groups, WAITING_MAX - 1);
    struct waiting_row *row = &groups->waiting[groups->put++ % WAITING_MAX];
    row->hash = groups_hash(key);
    row->key_size = (uint32_t)key.size;
    row->value_size = (uint32_t)value.size;
    if (key.size > 0) {
        memcpy(row->bytes, key.data, key.size);
    }
    if (value.size > 0) {
        memcpy(row->bytes + key.size, value.data, value.size);
    }
    __builtin_prefetch(&groups->slots[row->hash & (groups->slot_count - 1)]);
    fetch_for(groups, groups->put - FETCH_ENTRY_AT, false);
    fetch_for(groups, groups->put - FETCH_CHUNK_AT, true);
}

bool groups_add(struct groups *groups, struct bytes key, struct bytes value)
{
    ASSERT_CMP(key.size + value.size, <=, GROUPS_ROW_BYTES_MAX);
    size_t needed = RESERVED_BYTES + sizeof(struct entry) + key.size + sizeof(struct chunk) +
                    CHUNK_BYTES_MAX + value.size + 32;
    if (groups->used >= groups->bytes_max || needed > groups->bytes_max - groups->used) {
        return false; /* said before anything is changed */
    }
    if (key.size + value.size <= WAITING_BYTES) {
        let_wait(groups, key, value);
    } else {
        take_waiting(groups, 0);
        add_row(groups, groups_hash(key), key, value);
    }
    return true;
}

static int compare_groups(const void *left, const void *right)
{
    const struct group *a = left, *b = right;
    if (a->part != b->part) {
        return a->part < b->part ? -1 : 1;
    }
    if (a->head != b->head) {
        return a->head < b->head ? -1 : 1;
    }
    return bytes_compare(a->key, b->key);
}

const struct group *groups_sort(struct groups *groups, uint32_t parts, size_t *count)
{
    take_waiting(groups, 0);
    free(groups->sorted);
    groups->sorted = mem_alloc((groups->count + 1) * sizeof(struct group));
    size_t found = 0;
    for (uint32_t place = groups->newest; place != 0; place = entry_at(groups, place)->older) {
        struct entry *entry = entry_at(groups, place);
        if (groups->combine != NULL && entry->value_count > 1) {
            combine(groups, entry);
        }
        uint8_t head[8] = {0};
        memcpy(head, entry->key, entry->key_size < 8 ? entry->key_size : 8);
        groups->sorted[found++] = (struct group){.part = part_of_hash(entry->hash, parts),
                                                 .head = load_u64_be(head),
                                                 .key = bytes_of(entry->key, entry->key_size),
                                                 .entry = entry};
    }
    ASSERT_CMP(found, ==, groups->count);
    qsort(groups->sorted, found, sizeof(struct group), compare_groups);
    *count = found;
    return groups->sorted;
}
