/* See recent_rows.h. Slots hold half of the hash beside the row's place, so that a key that is not
 * here is told without a look at its bytes; rows keep the first bytes of their keys as a number,
 * so that most comparisons of a sort or a range are of two words.
 *
 * Rows whose keys begin with the same three bytes, which are a space and a shard (keys.h), are chained:
 * whoever reads one shard of many need not look at all rows. Whoever reads it piece by piece has the
 * chain put into order (row_keys.h). That order stays right whatever is written, since rows are
 * added and changed, but never taken away; those that came later are found along the chain. */
#include "shardkv/store/recent_rows.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "shardkv/store/row_keys.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

enum {
    SLOTS_MIN = 1024, /* a power of two */
    ROWS_MIN = 256,
    CHUNK_BYTES_MIN = 16 * 1024, /* an idle replica's table stays small */
    CHUNK_BYTES_MAX = 1024 * 1024,
    CHAIN_BYTES = STORE_PREFIX_BYTES, /* of the key: what the rows of a chain have in common */
    CHAIN_SHIFT = 8 * (ROW_KEY_PART_BYTES - CHAIN_BYTES),
    CHAINS = 1024,      /* several of these may be one chain */
    CHAIN_COST = 16,    /* rows in a row are read that much faster than those of a chain */
    UNORDERED_MIN = 64, /* so few rows of a chain are never worth an order */
    EXPECTED_AHEAD = 8,
    COPY_ROWS_MAX = 4096, /* about a millisecond */
    COPY_BYTES_MAX = 2 * 1024 * 1024,
};

struct recent_row {
    struct store_row row;
    uint64_t prefix; /* the first part of the key, see row_key_part */
    uint64_t hash;
    uint32_t room;  /* where the value is; it may have been longer */
    uint32_t chain; /* the next row of its chain + 1; 0: none */
};
static_assert(sizeof(struct recent_row) == 64, "one line of the processor's cache");

struct chunk {
    struct chunk *next;
    size_t used;
    size_t capacity;
    uint8_t data[];
};

/* The rows that a chain had when somebody wanted them in order. */
struct chain_order {
    struct row_key *keys; /* NULL: nobody did */
    uint32_t count;
    uint32_t first;  /* the chain's, then */
    uint64_t looked; /* at so many rows that came later, one by one, since then */
    bool renewed;    /* somebody makes a newer one */
    /* With or without an order: no row of the chain from `highest_from` on is above `highest`. Each is a row + 1, 0: none. */
    uint32_t highest, highest_from;
};

struct recent_rows {
    _Atomic uint32_t references;
    struct recent_row *rows;
    uint32_t count;
    uint32_t capacity;
    uint64_t *slots; /* upper half of the hash, row + 1; 0: free; open addressing */
    uint32_t slot_count;
    struct chunk *chunks; /* the newest first; only that one has room */
    size_t chunk_bytes;
    struct buf *given; /* values that came with their memory */
    size_t given_count;
    size_t given_capacity;
    size_t given_bytes;
    size_t large_bytes;
    struct {
        uint32_t first; /* row + 1 */
        uint32_t count;
    } chains[CHAINS];
    pthread_mutex_t order_mutex; /* guards what follows; the writer does not need it */
    struct chain_order *orders;  /* of each chain; NULL: none has any */
};

struct recent_rows *recent_rows_create(size_t expected)
{
    struct recent_rows *rows = mem_calloc(1, sizeof(*rows));
    atomic_init(&rows->references, 1);
    rows->slot_count = SLOTS_MIN;
    while (rows->slot_count / 2 < expected) {
        rows->slot_count *= 2;
    }
    rows->slots = mem_calloc(rows->slot_count, sizeof(rows->slots[0]));
    ASSERT(pthread_mutex_init(&rows->order_mutex, NULL) == 0);
    return rows;
}

struct recent_rows *recent_rows_ref(struct recent_rows *rows)
{
    atomic_fetch_add_explicit(&rows->references, 1, memory_order_relaxed);
    return rows;
}

void recent_rows_unref(struct recent_rows *rows)
{
    if (rows == NULL || atomic_fetch_sub_explicit(&rows->references, 1, memory_order_acq_rel) > 1) {
        return;
    }
    while (rows->chunks != NULL) {
        struct chunk *chunk = rows->chunks;
        rows->chunks = chunk->next;
        free(chunk);
    }
    for (size_t i = 0; i < rows->given_count; i++) {
        buf_deinit(&rows->given[i]);
    }
    for (size_t i = 0; rows->orders != NULL && i < CHAINS; i++) {
        free(rows->orders[i].keys);
    }
    free(rows->orders);
    (void)pthread_mutex_destroy(&rows->order_mutex);
    free(rows->given);
    free(rows->rows);
    free(rows->slots);
    free(rows);
}

/* ---- the table ---- */

static uint64_t slot_of(uint64_t hash, uint32_t row)
{
    return (hash & 0xffffffff00000000u) | (row + 1);
}

static void place(struct recent_rows *rows, uint32_t row)
{
    uint32_t mask = rows->slot_count - 1;
    uint32_t at = (uint32_t)rows->rows[row].hash & mask;
    while (rows->slots[at] != 0) {
        at = (at + 1) & mask;
    }
    rows->slots[at] = slot_of(rows->rows[row].hash, row);
}

static void grow(struct recent_rows *rows)
{
    if (rows->count == rows->capacity) {
        rows->capacity = rows->capacity == 0 ? ROWS_MIN : rows->capacity * 2;
        rows->rows = mem_realloc(rows->rows, rows->capacity * sizeof(rows->rows[0]));
    }
    if ((rows->count + 1) * 2 > rows->slot_count) {
        free(rows->slots);
        rows->slot_count *= 2;
        rows->slots = mem_calloc(rows->slot_count, sizeof(rows->slots[0]));
        for (uint32_t i = 0; i < rows->count; i++) {
            place(rows, i);
        }
    }
}

static struct recent_row *find(const struct recent_rows *rows, struct bytes key, uint64_t hash)
{
    uint32_t mask = rows->slot_count - 1;
    uint32_t at = (uint32_t)hash & mask;
    while (rows->slots[at] != 0) {
        uint64_t slot = rows->slots[at];
        if ((slot ^ hash) >> 32 == 0) {
            struct recent_row *row = &rows->rows[(uint32_t)slot - 1];
            if (bytes_equal(row->row.key, key) || MUTANT(buffer_compares_only_hashes)) {
                return row;
            }
        }
        at = (at + 1) & mask;
    }
    return NULL;
}

const struct store_row *recent_rows_find(const struct recent_rows *rows, struct bytes key)
{
    const struct recent_row *row = find(rows, key, XXH3_64bits(key.data, key.size));
    return row == NULL ? NULL : &row->row;
}

void recent_rows_expect(const struct recent_rows *rows, const struct bytes *keys, size_t count)
{
    if (count < 2 || rows->count == 0) {
        return;
    }
    uint32_t mask = rows->slot_count - 1;
    uint32_t places[STORE_EXPECTED_MAX];
    const struct recent_row *found[STORE_EXPECTED_MAX];
    size_t found_count = 0;
    ASSERT_CMP(count, <=, STORE_EXPECTED_MAX);
    for (size_t i = 0; i < count; i++) {
        places[i] = (uint32_t)XXH3_64bits(keys[i].data, keys[i].size) & mask;
        __builtin_prefetch(&rows->slots[places[i]]);
    }
    for (size_t i = 0; i < count; i++) {
        uint64_t slot = rows->slots[places[i]]; /* nearly always the one */
        if (slot != 0) {
            found[found_count] = &rows->rows[(uint32_t)slot - 1];
            __builtin_prefetch(found[found_count]);
            found_count++;
        }
    }
    for (size_t i = 0; i < found_count; i++) {
        store_row_expect(found[i]->row.key.data);
    }
}

static struct bytes keep(struct recent_rows *rows, struct bytes bytes)
{
    struct chunk *chunk = rows->chunks;
    if (chunk == NULL || chunk->capacity - chunk->used < bytes.size) {
        size_t capacity = chunk == NULL ? CHUNK_BYTES_MIN : chunk->capacity * 2;
        capacity = capacity > CHUNK_BYTES_MAX ? CHUNK_BYTES_MAX : capacity;
        capacity = capacity < bytes.size ? bytes.size : capacity;
        chunk = mem_alloc(sizeof(*chunk) + capacity);
        *chunk = (struct chunk){.next = rows->chunks, .capacity = capacity};
        rows->chunks = chunk;
        rows->chunk_bytes += capacity;
    }
    uint8_t *at = chunk->data + chunk->used;
    if (bytes.size > 0) {
        memcpy(at, bytes.data, bytes.size);
    }
    chunk->used += bytes.size;
    return bytes_of(at, bytes.size);
}

static uint32_t chain_of(uint64_t part)
{
    return (uint32_t)(part >> CHAIN_SHIFT) * 2654435761u >> 22;
}
static_assert(CHAINS == 1 << (32 - 22), "what the shift leaves");

static struct recent_row *row_of(struct recent_rows *rows, struct bytes key)
{
    uint64_t hash = XXH3_64bits(key.data, key.size);
    struct recent_row *row = find(rows, key, hash);
    if (row != NULL) {
        return row;
    }
    grow(rows);
    row = &rows->rows[rows->count];
    *row = (struct recent_row){.row = {.key = keep(rows, key)},
                               .prefix = row_key_part(key.data, key.size, 0),
                               .hash = hash};
    place(rows, rows->count);
    rows->count++;
    uint32_t chain = chain_of(row->prefix);
    row->chain = rows->chains[chain].first;
    rows->chains[chain].first = rows->count;
    rows->chains[chain].count++;
    return row;
}

void recent_rows_put(struct recent_rows *rows, struct bytes key, struct bytes value)
{
    struct recent_row *row = row_of(rows, key);
    if (value.size > 0 && value.size <= row->room &&
        (atomic_load_explicit(&rows->references, memory_order_acquire) == 1 ||
         MUTANT(value_overwritten_while_read))) {
        memcpy((uint8_t *)row->row.value.data, value.data, value.size); /* it is this table's */
        row->row.value.size = value.size;
    } else {
        row->row.value = keep(rows, value);
        row->room = (uint32_t)value.size;
        rows->large_bytes += value.size >= STORE_LARGE_VALUE_BYTES ? value.size : 0;
    }
    row->row.deleted = false;
}

void recent_rows_give(struct recent_rows *rows, struct bytes key, struct buf *value)
{
    struct recent_row *row = row_of(rows, key);
    row->row.value = buf_view(value);
    row->row.deleted = false;
    row->room = (uint32_t)value->size;
    if (rows->given_count == rows->given_capacity) {
        rows->given_capacity = rows->given_capacity == 0 ? 16 : rows->given_capacity * 2;
        rows->given = mem_realloc(rows->given, rows->given_capacity * sizeof(rows->given[0]));
    }
    rows->given[rows->given_count] = *value;
    rows->given_count++;
    rows->given_bytes += value->capacity;
    rows->large_bytes += value->size >= STORE_LARGE_VALUE_BYTES ? value->size : 0;
    buf_init(value);
}

void recent_rows_delete(struct recent_rows *rows, struct bytes key)
{
    if (MUTANT(buffer_omits_tombstone) &&
        find(rows, key, XXH3_64bits(key.data, key.size)) == NULL) {
        return;
    }
    struct recent_row *row = row_of(rows, key);
    row->row.value.size = 0;
    row->row.deleted = true;
}

/* False if that would exceed COPY_BYTES_MAX. */
static bool copy_row(const struct store_row *row, struct recent_rows *copy)
{
    if (copy->chunk_bytes + row->value.size > COPY_BYTES_MAX) {
        return false;
    }
    if (row->deleted) {
        recent_rows_delete(copy, row->key);
    } else {
        recent_rows_put(copy, row->key, row->value);
    }
    return true;
}

static bool copy_prefix(const struct recent_rows *rows, struct bytes prefix,
                        struct recent_rows *copy)
{
    uint32_t chain = chain_of(row_key_part(prefix.data, prefix.size, 0));
    for (uint32_t at = rows->chains[chain].first; at != 0; at = rows->rows[at - 1].chain) {
        const struct store_row *row = &rows->rows[at - 1].row;
        if (bytes_has_prefix(row->key, prefix) && !copy_row(row, copy)) {
            return false;
        }
    }
    return true;
}

struct recent_rows *recent_rows_copy(struct recent_rows *rows,
                                     const struct store_prefixes *prefixes)
{
    struct store_row_list bounded = {0};
    if (bytes_compare(prefixes->from, prefixes->to) < 0) {
        recent_rows_gather(rows, prefixes->from, prefixes->to, &bounded);
    }
    struct bytes whole[STORE_PREFIXES_MAX];
    size_t whole_count = 0;
    size_t count = bounded.count;
    for (size_t i = 0; i < prefixes->count; i++) {
        struct bytes prefix = bytes_of(prefixes->items[i], CHAIN_BYTES);
        if (!bytes_has_prefix(prefixes->from, prefix)) {
            whole[whole_count++] = prefix;
            count += rows->chains[chain_of(row_key_part(prefix.data, prefix.size, 0))].count;
        }
    }
    bool fits = count <= COPY_ROWS_MAX;
    struct recent_rows *copy = fits ? recent_rows_create(count) : NULL;
    for (size_t i = 0; i < whole_count && fits; i++) {
        fits = copy_prefix(rows, whole[i], copy);
    }
    for (size_t i = 0; i < bounded.count && fits; i++) {
        fits = copy_row(&bounded.rows[i], copy);
    }
    store_row_list_deinit(&bounded);
    if (!fits) {
        recent_rows_unref(copy);
        return NULL;
    }
    return copy;
}

size_t recent_rows_count(const struct recent_rows *rows)
{
    return rows->count;
}

const struct store_row *recent_rows_at(const struct recent_rows *rows, size_t index)
{
    ASSERT_CMP(index, <, rows->count);
    return &rows->rows[index].row;
}

size_t recent_rows_large_bytes(const struct recent_rows *rows)
{
    return rows->large_bytes;
}

size_t recent_rows_bytes(const struct recent_rows *rows)
{
    /* Of the rows' array only what was touched is there. */
    return sizeof(*rows) + rows->chunk_bytes + rows->given_bytes +
           rows->count * sizeof(rows->rows[0]) + rows->slot_count * sizeof(rows->slots[0]);
}

/* ---- in order ---- */

struct row_bounds {
    struct bytes from, to;
    uint64_t low, high; /* their first parts */
};

static struct row_bounds bounds_of(struct bytes from, struct bytes to)
{
    return (struct row_bounds){.from = from,
                               .to = to,
                               .low = row_key_part(from.data, from.size, 0),
                               .high =
                                   to.size == 0 ? UINT64_MAX : row_key_part(to.data, to.size, 0)};
}

static void list_reserve(struct store_row_list *out, size_t more)
{
    if (more > out->capacity - out->count) {
        size_t capacity = out->capacity == 0 ? 16 : out->capacity * 2;
        out->capacity = capacity < out->count + more ? out->count + more : capacity;
        out->rows = mem_realloc(out->rows, out->capacity * sizeof(out->rows[0]));
    }
}

static void take_within(const struct recent_row *row, const struct row_bounds *bounds,
                        struct store_row_list *out)
{
    if (row->prefix < bounds->low || row->prefix > bounds->high ||
        (bytes_compare(row->row.key, bounds->from) < 0 && !MUTANT(buffer_scan_starts_early)) ||
        (bounds->to.size > 0 && bytes_compare(row->row.key, bounds->to) >= 0)) {
        return;
    }
    list_reserve(out, 1);
    out->rows[out->count] = row->row;
    out->count++;
}

/* True when all keys between the bounds begin with the same CHAIN_BYTES. */
static bool is_one_chain(const struct row_bounds *bounds)
{
    uint64_t next = ((bounds->low >> CHAIN_SHIFT) + 1) << CHAIN_SHIFT;
    return bounds->from.size >= CHAIN_BYTES && bounds->to.size > 0 &&
           (bounds->high < next ||
            (bounds->high == next &&
             (bounds->to.size <= CHAIN_BYTES || MUTANT(buffer_scan_omits_next_shard))));
}

/* The chain's newest rows, down to the one that `until` is for; 0: to the end. */
static void take_chained(const struct recent_rows *rows, uint32_t chain, uint32_t until,
                         const struct row_bounds *bounds, struct store_row_list *out)
{
    for (uint32_t at = rows->chains[chain].first; at != until; at = rows->rows[at - 1].chain) {
        take_within(&rows->rows[at - 1], bounds, out);
    }
    out->unordered = out->count;
}

/* With the mutex held. */
static void take_ordered(const struct recent_rows *rows, const struct chain_order *order,
                         const struct row_bounds *bounds, struct store_row_list *out)
{
    uint32_t at = row_keys_find(order->keys, order->count, bounds->from);
    uint32_t end = at + row_keys_find_near(&order->keys[at], order->count - at, bounds->to);
    if (at >= end) {
        return;
    }
    list_reserve(out, end - at);
    for (; at < end; at++) {
        if (end - at > 2 * EXPECTED_AHEAD) {
            __builtin_prefetch(&rows->rows[order->keys[at + 2 * EXPECTED_AHEAD].row]);
            store_row_expect(rows->rows[order->keys[at + EXPECTED_AHEAD].row].row.key.data);
        }
        out->rows[out->count] = rows->rows[order->keys[at].row].row;
        out->count++;
    }
}

/* False: the chain has no order. */
static bool gather_ordered(struct recent_rows *rows, uint32_t chain,
                           const struct row_bounds *bounds, struct store_row_list *out)
{
    pthread_mutex_lock(&rows->order_mutex);
    const struct chain_order *order = rows->orders != NULL ? &rows->orders[chain] : NULL;
    bool ordered = order != NULL && order->keys != NULL;
    if (ordered) {
        take_chained(rows, chain, order->first, bounds, out);
        take_ordered(rows, order, bounds, out);
    }
    pthread_mutex_unlock(&rows->order_mutex);
    return ordered;
}

/* With order_mutex held. */
static struct chain_order *order_of(struct recent_rows *rows, uint32_t chain)
{
    if (rows->orders == NULL) {
        rows->orders = mem_calloc(CHAINS, sizeof(rows->orders[0]));
    }
    return &rows->orders[chain];
}

/* Whether all rows of the chain lie before `key`. Who deletes a shard step by step has all his deletes behind him, and
 * so looks at each of them once, not with every step. */
static bool ends_before(struct recent_rows *rows, uint32_t chain, struct bytes key)
{
    pthread_mutex_lock(&rows->order_mutex);
    struct chain_order *order = order_of(rows, chain);
    uint32_t highest = order->highest;
    bool before = highest == 0 || bytes_compare(rows->rows[highest - 1].row.key, key) < 0;
    for (uint32_t at = rows->chains[chain].first; before && at != order->highest_from;
         at = rows->rows[at - 1].chain) {
        struct bytes other = rows->rows[at - 1].row.key;
        if (highest == 0 || bytes_compare(other, rows->rows[highest - 1].row.key) > 0) {
            highest = at;
            before = bytes_compare(other, key) < 0;
        }
    }
    order->highest = highest;
    order->highest_from = before ? rows->chains[chain].first : order->highest_from;
    pthread_mutex_unlock(&rows->order_mutex);
    return before;
}

void recent_rows_gather(struct recent_rows *rows, struct bytes from, struct bytes to,
                        struct store_row_list *out)
{
    const struct row_bounds bounds = bounds_of(from, to);
    uint32_t chain = chain_of(bounds.low);
    if (is_one_chain(&bounds) && gather_ordered(rows, chain, &bounds, out)) {
        return;
    }
    if (is_one_chain(&bounds) && rows->chains[chain].count > UNORDERED_MIN &&
        ends_before(rows, chain, from)) {
        return;
    }
    if (is_one_chain(&bounds) && rows->chains[chain].count < rows->count / CHAIN_COST) {
        take_chained(rows, chain, 0, &bounds, out);
        return;
    }
    for (uint32_t i = 0; i < rows->count; i++) {
        take_within(&rows->rows[i], &bounds, out);
    }
    out->unordered = out->count;
}

void store_row_list_deinit(struct store_row_list *list)
{
    free(list->rows);
    *list = (struct store_row_list){0};
}

/* ---- pieces ---- */

/* True: the caller is to put the chain's newest `more` rows, down to `until`, into order. That is so once all
 * pieces since the last time have looked at as many rows as an order would: then it costs half of it all at most. */
static bool begin_order(struct recent_rows *rows, uint32_t chain, uint32_t *more, uint32_t *until)
{
    bool wanted = false;
    pthread_mutex_lock(&rows->order_mutex);
    *more = rows->chains[chain].count - (rows->orders != NULL ? rows->orders[chain].count : 0);
    if (*more > UNORDERED_MIN) {
        struct chain_order *order = order_of(rows, chain);
        order->looked += *more;
        wanted = !order->renewed && order->looked >= rows->chains[chain].count;
        order->renewed |= wanted;
        *until = order->first;
    }
    pthread_mutex_unlock(&rows->order_mutex);
    return wanted;
}

void recent_rows_order_begin(struct recent_rows *rows, struct bytes from, struct bytes to,
                             struct row_ordering *out)
{
    const struct row_bounds bounds = bounds_of(from, to);
    uint32_t chain = chain_of(bounds.low), more, until;
    *out = (struct row_ordering){.chain = chain, .first = rows->chains[chain].first};
    if (!is_one_chain(&bounds) || !begin_order(rows, chain, &more, &until)) {
        return;
    }
    out->keys = mem_alloc(more * sizeof(out->keys[0]));
    for (uint32_t at = out->first; at != until; at = rows->rows[at - 1].chain) {
        const struct store_row *row = &rows->rows[at - 1].row;
        out->keys[out->count++] = (struct row_key){row->key.data, (uint32_t)row->key.size, at - 1};
    }
    ASSERT_CMP(out->count, ==, more);
}

void recent_rows_order_end(struct recent_rows *rows, struct row_ordering *ordering)
{
    struct chain_order *order = &rows->orders[ordering->chain];
    struct row_key *old = order->keys; /* nobody else changes it before it is renewed */
    struct row_key *keys = ordering->keys;
    row_keys_sort(keys, ordering->count);
    if (old != NULL) {
        keys = row_keys_merge(old, order->count, ordering->keys, ordering->count);
        free(ordering->keys);
    }
    pthread_mutex_lock(&rows->order_mutex);
    *order = (struct chain_order){
        .keys = keys, .count = order->count + ordering->count, .first = ordering->first};
    pthread_mutex_unlock(&rows->order_mutex);
    free(old);
    *ordering = (struct row_ordering){0};
}

static bool find_cut(const struct chain_order *order, struct bytes from, struct bytes to,
                     struct row_cut cut, struct bytes *key)
{
    uint32_t low = row_keys_find(order->keys, order->count, from);
    uint32_t count = order->count - low;
    if (!cut.backward && count > cut.count) {
        count = (uint32_t)cut.count + 1; /* enough to tell whether the range has more */
    }
    uint32_t high = low + row_keys_find_near(&order->keys[low], count, to);
    if (low >= high || high - low <= cut.count) {
        return false;
    }
    const struct row_key *at = &order->keys[cut.backward ? high - cut.count : low + cut.count];
    *key = bytes_of(at->data, at->size);
    return true;
}

bool recent_rows_cut(struct recent_rows *rows, struct bytes from, struct bytes to,
                     struct row_cut cut, struct bytes *key)
{
    const struct row_bounds bounds = bounds_of(from, to);
    pthread_mutex_lock(&rows->order_mutex);
    bool found = rows->orders != NULL && is_one_chain(&bounds) &&
                 find_cut(&rows->orders[chain_of(bounds.low)], from, to, cut, key);
    pthread_mutex_unlock(&rows->order_mutex);
    return found;
}

const struct store_row **recent_rows_sorted(const struct recent_rows *rows)
{
    struct row_key *keys = mem_alloc((rows->count + 1) * sizeof(keys[0]));
    for (uint32_t i = 0; i < rows->count; i++) {
        const struct bytes key = rows->rows[i].row.key;
        keys[i] = (struct row_key){key.data, (uint32_t)key.size, i};
    }
    row_keys_sort(keys, rows->count);
    const struct store_row **sorted = mem_alloc((rows->count + 1) * sizeof(sorted[0]));
    for (uint32_t i = 0; i < rows->count; i++) {
        sorted[i] = &rows->rows[keys[i].row].row;
    }
    free(keys);
    return sorted;
}
