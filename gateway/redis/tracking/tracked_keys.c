/* The keys that a table's trackers have read. A key leaves with its first invalidation. */
#include "gateway/redis/tracking/internal.h"

#include "base/containers/heap.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/layout.h"

enum { INDEX_BYTES = 96 }; /* for a key in the hash table, the heap and the allocator */

METRIC(redis_tracking_eviction_count, COUNTER,
       "tracked keys that were invalidated to stay in a limit")

struct tracked_key {
    TAILQ_ENTRY(tracked_key) link;
    struct key_state state; /* the oldest that a reader has seen */
    size_t heap_index;
    uint64_t *readers; /* sorted IDs of trackers */
    uint32_t reader_count;
    uint32_t reader_capacity;
    uint32_t db;
    uint16_t size;
    bool is_broadcast;
    uint8_t name[];
};

struct tracked_keys {
    struct hash_table by_name;
    struct heap by_expiry;
    TAILQ_HEAD(, tracked_key) by_use; /* least recent first */
    size_t reader_count;
    struct charge charge;
};

static size_t total_bytes; /* without those that are being destroyed */

static bool expires_earlier(const void *a, const void *b)
{
    return ((const struct tracked_key *)a)->state.expires_ms <
           ((const struct tracked_key *)b)->state.expires_ms;
}

static void set_heap_index(void *key, size_t index)
{
    ((struct tracked_key *)key)->heap_index = index;
}

struct tracked_keys *tracked_keys_create(const struct store *store)
{
    struct tracked_keys *keys = mem_calloc(1, sizeof(*keys));
    heap_init(&keys->by_expiry, expires_earlier, set_heap_index);
    TAILQ_INIT(&keys->by_use);
    keys->charge = accounting_charge_of(store);
    return keys;
}

static void free_all(void *context)
{
    struct tracked_keys *keys = context;
    for (size_t i = 0; i < hash_table_count(&keys->by_name); i++) {
        struct tracked_key *key = hash_table_at(&keys->by_name, i);
        free(key->readers);
        free(key);
        fiber_work(FIBER_ITEM_WORK);
    }
    hash_table_deinit(&keys->by_name);
    heap_deinit(&keys->by_expiry);
    charge_release(&keys->charge);
    free(keys);
}

void tracked_keys_destroy(struct tracked_keys *keys)
{
    total_bytes -= keys->charge.amount;
    fiber_start_for(keys->charge.account, free_all, keys);
}

struct tracking_counts tracked_keys_counts(const struct tracked_keys *keys)
{
    return (struct tracking_counts){.keys = hash_table_count(&keys->by_name),
                                    .items = keys->reader_count};
}

size_t tracked_keys_bytes(const struct tracked_keys *keys)
{
    return keys->charge.amount;
}

size_t tracked_keys_total_bytes(void)
{
    return total_bytes;
}

static bool has_name(const void *item, const void *name)
{
    const struct tracked_key *key = item;
    const struct key_change *wanted = name;
    return key->db == wanted->db && bytes_equal(bytes_of(key->name, key->size), wanted->key);
}

static struct tracked_key *find(const struct tracked_keys *keys, uint32_t db, struct bytes name)
{
    return hash_table_find(&keys->by_name, layout_hash(db, name), has_name,
                           &(struct key_change){.db = db, .key = name});
}

/* ---- adding ---- */

static bool reserve(struct tracked_keys *keys, size_t size)
{
    bool fits = charge_set(&keys->charge, keys->charge.amount + size);
    total_bytes += fits ? size : 0;
    return fits;
}

/* Drops the trackers that are gone, and grows the array unless that has freed half of it. */
static bool reserve_reader(const struct tracking_table *table, struct tracked_key *key)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < key->reader_count; i++) {
        if (tracker_find(table, key->readers[i]) != NULL) {
            key->readers[kept++] = key->readers[i];
        }
    }
    table->keys->reader_count -= key->reader_count - kept;
    key->reader_count = kept;
    uint32_t capacity = 2 * kept + 1;
    if (capacity > key->reader_capacity &&
        reserve(table->keys, (capacity - key->reader_capacity) * sizeof(*key->readers))) {
        key->readers = mem_realloc(key->readers, capacity * sizeof(*key->readers));
        key->reader_capacity = capacity;
    }
    return kept < key->reader_capacity;
}

static int compare_ids(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a;
    uint64_t right = *(const uint64_t *)b;
    return (left > right) - (left < right);
}

static bool add_reader(const struct tracking_table *table, struct tracked_key *key, uint64_t id)
{
    if (key->reader_count > 0 &&
        bsearch(&id, key->readers, key->reader_count, sizeof(id), compare_ids) != NULL) {
        return true;
    }
    if (key->reader_count == key->reader_capacity && !reserve_reader(table, key)) {
        return false;
    }
    uint32_t at = key->reader_count++;
    for (; at > 0 && key->readers[at - 1] > id; at--) {
        key->readers[at] = key->readers[at - 1];
    }
    key->readers[at] = id;
    table->keys->reader_count++;
    return true;
}

static void merge_state(struct tracking_table *table, struct tracked_key *key,
                        struct key_state state)
{
    struct heap *by_expiry = &table->keys->by_expiry;
    key->state.version = min_of(key->state.version, state.version);
    key->state.exists |= state.exists;
    bool had_expiry = key->state.expires_ms != 0;
    if (state.expires_ms == 0 || (had_expiry && key->state.expires_ms <= state.expires_ms)) {
        return;
    }
    key->state.expires_ms = state.expires_ms;
    if (had_expiry) {
        heap_update(by_expiry, key->heap_index);
    } else {
        heap_push(by_expiry, key);
    }
    if (key->heap_index == HEAP_FIRST) {
        wait_queue_wake_all(&table->maintainer);
    }
}

static struct tracked_key *insert(struct tracked_keys *keys, const struct object *object)
{
    struct tracked_key *key = mem_calloc(1, sizeof(*key) + object->key.size);
    key->state.version = UINT64_MAX;
    key->db = object->db;
    key->size = (uint16_t)object->key.size;
    if (key->size > 0) {
        memcpy(key->name, object->key.data, key->size);
    }
    hash_table_add(&keys->by_name, layout_hash(object->db, object->key), key);
    TAILQ_INSERT_TAIL(&keys->by_use, key, link);
    return key;
}

bool tracked_keys_add(struct tracking_table *table, const struct object *object,
                      struct key_state state, struct tracker *reader)
{
    struct tracked_keys *keys = table->keys;
    struct tracked_key *key = find(keys, object->db, object->key);
    if (key == NULL) {
        if (!reserve(keys, sizeof(*key) + INDEX_BYTES + object->key.size)) {
            return false;
        }
        key = insert(keys, object);
    } else if (reader == NULL || !reader->session->no_touch) {
        TAILQ_REMOVE(&keys->by_use, key, link);
        TAILQ_INSERT_TAIL(&keys->by_use, key, link);
    }
    merge_state(table, key, state);
    if (reader == NULL) {
        key->is_broadcast = true;
        return true;
    }
    reader->has_keys = true;
    return add_reader(table, key, reader->id);
}

/* ---- removing ---- */

static void invalidate(struct tracking_table *table, struct tracked_key *key,
                       const struct key_change *change)
{
    for (uint32_t i = 0; i < key->reader_count; i++) {
        struct tracker *tracker = tracker_find(table, key->readers[i]);
        if (tracker != NULL) {
            tracker_invalidate(tracker, change);
        }
    }
    struct tracked_keys *keys = table->keys;
    hash_table_remove(&keys->by_name, layout_hash(change->db, change->key), key);
    TAILQ_REMOVE(&keys->by_use, key, link);
    if (key->state.expires_ms != 0) {
        heap_remove(&keys->by_expiry, key->heap_index);
    }
    size_t size =
        sizeof(*key) + INDEX_BYTES + key->size + key->reader_capacity * sizeof(*key->readers);
    charge_force(&keys->charge, keys->charge.amount - size);
    total_bytes -= size;
    keys->reader_count -= key->reader_count;
    free(key->readers);
    free(key);
}

void tracked_keys_invalidate(struct tracking_table *table, const struct key_change *change)
{
    struct tracked_key *key = find(table->keys, change->db, change->key);
    if (key != NULL && key_change_outdates(change, key->state)) {
        invalidate(table, key, change);
    }
}

static void drop(struct tracking_table *table, struct tracked_key *key)
{
    const struct key_change change = {.db = key->db, .key = bytes_of(key->name, key->size)};
    if (key->is_broadcast) {
        tracking_table_broadcast(table, &change);
    }
    invalidate(table, key, &change);
}

bool tracked_keys_evict_oldest(struct tracking_table *table)
{
    struct tracked_key *oldest = TAILQ_FIRST(&table->keys->by_use);
    if (oldest == NULL) {
        return false;
    }
    metric_add(&redis_tracking_eviction_count, 1);
    drop(table, oldest);
    return true;
}

uint64_t tracked_keys_expire(struct tracking_table *table)
{
    struct tracked_key *first = NULL;
    while ((first = heap_first(&table->keys->by_expiry)) != NULL) {
        int64_t left_ms = first->state.expires_ms - cluster_time_ms();
        if (left_ms > 0) {
            return (uint64_t)left_ms;
        }
        drop(table, first);
        fiber_yield_if_due();
    }
    return UINT64_MAX;
}
