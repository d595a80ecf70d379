#include "shardkv/machine/count/key_index.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/min_max.h"

#include <xxhash.h>

enum {
    EXPIRY_INTERVAL_MS = 10 * 1000,
    WARNING_INTERVAL_MS = 10 * 60 * 1000,
    HALVED_KEYS_MIN = 64,
    SAMPLE_KEYS_MIN = 8,
    BYTES_PER_KEY_MAX = 32,
};

METRIC(key_index_bytes, GAUGE, "memory of the index that counts Redis keys")

/* ---- memory ---- */

static size_t shard_bytes(const struct indexed_shard *shard)
{
    return sizeof(*shard) + key_set_bytes(&shard->keys) + key_set_bytes(&shard->deleted) +
           shard->cursor.capacity;
}

/* A reduction wraps around. */
static void add_bytes(struct key_index *index, struct indexed_database *database, size_t bytes)
{
    if (bytes != 0) {
        database->bytes += bytes;
        index->bytes += bytes;
        metric_set(&key_index_bytes, index->bytes);
    }
}

static struct indexed_shard *find_shard(const struct indexed_database *database, uint32_t number)
{
    return number < database->shards.count ? database->shards.items[number] : NULL;
}

static struct indexed_shard *add_shard(struct key_index *index, struct indexed_database *database,
                                       uint32_t number)
{
    size_t capacity = database->shards.capacity;
    ARRAY_RESIZE(&database->shards, max_of(database->shards.count, (size_t)number + 1));
    struct indexed_shard *shard = mem_calloc(1, sizeof(*shard));
    database->shards.items[number] = shard;
    add_bytes(index, database,
              shard_bytes(shard) + (database->shards.capacity - capacity) * sizeof(void *));
    return shard;
}

static void drop_shard(struct key_index *index, struct indexed_database *database, uint32_t number)
{
    struct indexed_shard *shard = find_shard(database, number);
    if (shard == NULL) {
        return;
    }
    database->shards.items[number] = NULL;
    if (shard != &index->empty) {
        add_bytes(index, database, -shard_bytes(shard));
        key_set_deinit(&shard->keys);
        key_set_deinit(&shard->deleted);
        buf_deinit(&shard->cursor);
        free(shard);
    }
}

static void drop_database(struct key_index *index, struct indexed_database *database)
{
    for (uint32_t i = 0; i < database->shards.count; i++) {
        drop_shard(index, database, i);
    }
    ASSERT_CMP(database->bytes, ==, database->shards.capacity * sizeof(void *));
    add_bytes(index, database, -database->bytes);
    ARRAY_DEINIT(&database->shards);
}

static void drop_prefix(struct key_index *index, size_t at)
{
    struct indexed_prefix *prefix = index->prefixes.items[at];
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        drop_database(index, &prefix->databases[db]);
    }
    buf_deinit(&prefix->prefix);
    free(prefix);
    ARRAY_REMOVE(&index->prefixes, at);
}

/* Halves the largest shard's sample. False: all are too small for that. */
static bool shrink_database(struct key_index *index, struct indexed_database *database)
{
    struct indexed_shard *largest = &index->empty;
    for (uint32_t i = 0; i < database->shards.count; i++) {
        struct indexed_shard *shard = find_shard(database, i);
        if (shard != NULL && shard->keys.totals.count > largest->keys.totals.count) {
            largest = shard;
        }
    }
    if (largest->keys.totals.count < HALVED_KEYS_MIN) {
        return false;
    }
    size_t old_bytes = shard_bytes(largest);
    key_set_halve_sample(&largest->keys);
    if (largest->build_step != 0) {
        key_set_halve_sample(&largest->deleted);
    }
    add_bytes(index, database, shard_bytes(largest) - old_bytes);
    return true;
}

/* The largest database goes first, so that it cannot displace those of other applications. */
static void enforce_limit(struct key_index *index)
{
    while (index->bytes > index->bytes_max) {
        struct indexed_database *largest = index->prefixes.items[0]->databases;
        size_t db = 0;
        for (size_t i = 0; i < index->prefixes.count * REDIS_DATABASES; i++) {
            struct indexed_prefix *prefix = index->prefixes.items[i / REDIS_DATABASES];
            if (prefix->databases[i % REDIS_DATABASES].bytes > largest->bytes) {
                db = i % REDIS_DATABASES;
                largest = &prefix->databases[db];
            }
        }
        if (index->now_ms >= largest->next_warning_ms) {
            largest->next_warning_ms = index->now_ms + WARNING_INTERVAL_MS;
            log_event(LOG_WARN, "key_index.full", "database=%zu bytes=%zu limit_bytes=%zu", db,
                      largest->bytes, index->bytes_max);
        }
        if (!shrink_database(index, largest)) {
            drop_database(index, largest);
            largest->retry_ms = index->now_ms + KEY_INDEX_RETRY_MS;
        }
    }
}

void key_index_clear(struct key_index *index)
{
    while (index->prefixes.count > 0) {
        drop_prefix(index, index->prefixes.count - 1);
    }
    ARRAY_DEINIT(&index->prefixes);
    index->arrival_ms = 0;
}

void key_index_advance(struct key_index *index, uint64_t now_ms)
{
    index->now_ms = max_of(index->now_ms, now_ms);
    if (now_ms < index->next_expiry_ms) {
        return;
    }
    index->next_expiry_ms = now_ms + EXPIRY_INTERVAL_MS;
    for (size_t i = index->prefixes.count; i-- > 0;) {
        struct indexed_prefix *prefix = index->prefixes.items[i];
        for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
            if (prefix->databases[db].used_ms + KEY_INDEX_UNUSED_MS < now_ms) {
                drop_database(index, &prefix->databases[db]);
            }
        }
        if (prefix->used_ms + KEY_INDEX_UNUSED_MS < now_ms) {
            drop_prefix(index, i);
        }
    }
}

/* ---- changes ---- */

uint64_t key_index_hash(const struct key_index *index, struct bytes row_key)
{
    return max_of(XXH3_64bits_withSeed(row_key.data, row_key.size, index->seed), 1);
}

static void note_head(struct key_index *index, struct indexed_database *database,
                      const struct overlay_row *row)
{
    struct indexed_shard *shard = find_shard(database, row->shard);
    if (shard == NULL) {
        return;
    }
    if (shard == &index->empty) {
        shard = add_shard(index, database, row->shard);
    }
    size_t old_bytes = shard_bytes(shard);
    uint64_t hash = key_index_hash(index, row->key);
    if (!row->deleted) {
        key_set_put(&shard->keys, (struct key_slot){hash, redis_head_deadline(row->value)});
    } else {
        key_set_remove(&shard->keys, hash);
        if (shard->build_step != 0) {
            key_set_put(&shard->deleted, (struct key_slot){hash, REDIS_NO_DEADLINE});
        }
    }
    add_bytes(index, database, shard_bytes(shard) - old_bytes);
    enforce_limit(index);
}

void key_index_note(struct key_index *index, const struct overlay_row *row, bool has_expired)
{
    for (size_t i = 0; i < index->prefixes.count; i++) {
        struct indexed_prefix *prefix = index->prefixes.items[i];
        uint32_t db = 0;
        if (redis_head_database(row->key, buf_view(&prefix->prefix), &db)) {
            prefix->databases[db].position += !has_expired;
            note_head(index, &prefix->databases[db], row);
        }
    }
}

void key_index_reset_shard(struct key_index *index, uint32_t shard)
{
    index->arrival_ms = 0;
    for (size_t i = 0; i < index->prefixes.count; i++) {
        for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
            struct indexed_database *database = &index->prefixes.items[i]->databases[db];
            database->position++;
            drop_shard(index, database, shard);
        }
    }
}

/* ---- building ---- */

struct indexed_prefix *key_index_use(struct key_index *index, struct bytes prefix,
                                     struct key_index_user user)
{
    size_t own_count = 0;
    for (size_t i = 0; i < index->prefixes.count; i++) {
        struct indexed_prefix *other = index->prefixes.items[i];
        if (bytes_equal(buf_view(&other->prefix), prefix)) {
            other->used_ms = index->now_ms;
            return other;
        }
        own_count += other->account == user.account;
    }
    if (own_count == KEY_INDEX_ACCOUNT_PREFIXES_MAX ||
        index->prefixes.count == KEY_INDEX_PREFIXES_MAX) {
        return NULL;
    }
    struct indexed_prefix *added = mem_calloc(1, sizeof(*added));
    buf_append_bytes(&added->prefix, prefix);
    added->account = user.account;
    added->used_ms = index->now_ms;
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        added->databases[db].position = user.random;
    }
    ARRAY_PUSH(&index->prefixes, added);
    return added;
}

void key_index_review_sample(struct key_index *index, struct indexed_database *database,
                             uint32_t number)
{
    const struct indexed_shard *shard = find_shard(database, number);
    if (shard == NULL || shard->build_step != 0 || shard->keys.sample_bits == 0) {
        return;
    }
    size_t count = shard->keys.totals.count;
    size_t full_bytes = (count << shard->keys.sample_bits) * BYTES_PER_KEY_MAX;
    /* The margin keeps a database near the limit from being rebuilt repeatedly. */
    if (count < SAMPLE_KEYS_MIN || index->bytes + full_bytes <= index->bytes_max / 4 * 3) {
        drop_shard(index, database, number);
    }
}

struct indexed_shard *key_index_shard(struct key_index *index, struct indexed_database *database,
                                      uint32_t shard)
{
    database->used_ms = index->now_ms;
    if (find_shard(database, shard) == NULL && index->now_ms >= database->retry_ms) {
        add_shard(index, database, shard)->build_step = ++index->last_build_step;
        enforce_limit(index);
    }
    return find_shard(database, shard);
}

void key_index_add_page(struct key_index *index, struct indexed_database *database,
                        const struct key_index_page *page)
{
    ASSERT(page->build_step != 0);
    struct indexed_shard *shard = find_shard(database, page->shard);
    if (shard == NULL || shard->build_step != page->build_step) {
        return;
    }
    size_t old_bytes = shard_bytes(shard);
    for (size_t i = 0; i < page->keys.count; i++) {
        struct key_slot key = page->keys.items[i];
        if (key_set_find(&shard->keys, key.hash) == NULL &&
            key_set_find(&shard->deleted, key.hash) == NULL) {
            key_set_put(&shard->keys, key);
        }
    }
    buf_deinit(&shard->cursor);
    if (page->is_last) {
        key_set_deinit(&shard->deleted);
        shard->build_step = 0;
    } else {
        buf_append_bytes(&shard->cursor, buf_view(&page->cursor));
        shard->build_step = ++index->last_build_step;
    }
    add_bytes(index, database, shard_bytes(shard) - old_bytes);
    if (page->is_last && shard->keys.totals.count == 0 && shard->keys.sample_bits == 0) {
        drop_shard(index, database, page->shard);
        database->shards.items[page->shard] = &index->empty;
    }
    enforce_limit(index);
}
