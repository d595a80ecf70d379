/* The next count rebuilds the index after a restart or a Raft snapshot, and a shard's tallies
 * after a migration or bulk load. A full index shrinks the largest database's largest tally,
 * which becomes compact. It returns to hashes when a count finds at most 1,024 keys in it, and
 * half of the index's memory is free. A tally with deadlines needs at least 2 KiB. If even that
 * does not fit, the replica drops the database's index for 10 minutes. */
#include "shardkv/machine/count/key_index.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "shardkv/machine/data_row.h"
#include "shardkv/machine/keys.h"

#include <xxhash.h>

enum {
    EXPIRY_INTERVAL_MS = 10 * 1000,
    WARNING_INTERVAL_MS = 10 * 60 * 1000,
    CLOCK_STEP_MS = 5000, /* the times of concurrent counts differ by less */
    JOURNAL_BYTES_MAX = 4 * 1024 * 1024,
    REHASHED_KEYS_MAX = 1024,
    BYTES_PER_KEY_MAX = 32,
};

METRIC(key_index_bytes, GAUGE, "memory of the index that counts a gateway's keys")

/* ---- memory ---- */

static size_t shard_bytes(const struct indexed_shard *shard)
{
    return sizeof(*shard) + key_tally_bytes(&shard->tally) + key_tally_bytes(&shard->next) +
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
        key_tally_deinit(&shard->tally);
        key_tally_deinit(&shard->next);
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
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        drop_database(index, &prefix->databases[db]);
    }
    buf_deinit(&prefix->prefix);
    free(prefix);
    ARRAY_REMOVE(&index->prefixes, at);
}

static struct key_tally *larger_tally(struct indexed_shard *shard)
{
    return key_tally_bytes(&shard->next) > key_tally_bytes(&shard->tally) ? &shard->next
                                                                          : &shard->tally;
}

/* Shrinks the largest tally. False: it is minimal. */
static bool shrink_database(struct key_index *index, struct indexed_database *database)
{
    struct indexed_shard *largest = NULL;
    size_t old_bytes = 0;
    for (uint32_t i = 0; i < database->shards.count; i++) {
        struct indexed_shard *shard = find_shard(database, i);
        if (shard != NULL && key_tally_bytes(larger_tally(shard)) > old_bytes) {
            largest = shard;
            old_bytes = key_tally_bytes(larger_tally(shard));
        }
    }
    if (largest == NULL) {
        return false;
    }
    struct key_tally *tally = larger_tally(largest);
    if (largest->is_new && !tally->is_compact) { /* open journals lack the old deadlines */
        largest->build_step = ++index->last_build_step;
    }
    bool has_shrunk = key_tally_shrink(tally, database->unix_ms);
    add_bytes(index, database, key_tally_bytes(tally) - old_bytes);
    return has_shrunk;
}

/* The largest database goes first, so that it cannot displace those of other applications. */
static void enforce_limit(struct key_index *index)
{
    while (index->bytes > index->bytes_max) {
        struct indexed_database *largest = index->prefixes.items[0]->databases;
        size_t db = 0;
        for (size_t i = 0; i < index->prefixes.count * KEY_DATABASES; i++) {
            struct indexed_prefix *prefix = index->prefixes.items[i / KEY_DATABASES];
            if (prefix->databases[i % KEY_DATABASES].bytes > largest->bytes) {
                db = i % KEY_DATABASES;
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
        for (uint32_t db = 0; db < KEY_DATABASES; db++) {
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

int key_index_read_deadline(const struct key_counting *counting, const struct store *store,
                            uint32_t data_shard, struct bytes row_key, uint64_t *out)
{
    struct store_key key;
    key_of_data(data_shard, row_key, &key);
    struct store_value stored;
    struct data_row row;
    int error = store_get_head(store, store_key_view(&key), &stored);
    if (error == 0 && stored.omitted_bytes > 0 && data_row_decode(stored.bytes, &row) == 0 &&
        row.value.size < counting->deadline_bytes) {
        store->ops->value_release(store->store, &stored);
        stored = (struct store_value){0};
        error = store->ops->get(store->store, NULL, store_key_view(&key), &stored);
    }
    *out = KEY_ABSENT;
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    error = data_row_decode(stored.bytes, &row);
    if (error == 0) {
        *out = counting->deadline_of(row.value);
    }
    store->ops->value_release(store->store, &stored);
    return error;
}

static void write_to_build(struct key_index *index, struct indexed_shard *shard, struct bytes key,
                           struct head_change change)
{
    if (bytes_compare(key, buf_view(&shard->cursor)) < 0) {
        key_tally_apply(&shard->next, change);
        return;
    }
    for (struct key_index_page *page = index->open_pages; page != NULL; page = page->next) {
        if (page->journal.size > JOURNAL_BYTES_MAX) {
            page->build_step = 0;
        } else if (page->build_step == shard->build_step) {
            put_sized(&page->journal, key);
            put_u64(&page->journal, change.old_ms);
            put_u64(&page->journal, change.new_ms);
        }
    }
}

static int write_head(struct key_index *index, struct indexed_prefix *prefix, uint32_t db,
                      const struct store *store, uint32_t data_shard, const struct overlay_row *row)
{
    const struct key_counting *counting = prefix->counting;
    struct indexed_database *database = &prefix->databases[db];
    struct indexed_shard *shard = find_shard(database, row->shard);
    if (shard == NULL) {
        return 0;
    }
    if (shard == &index->empty) {
        shard = add_shard(index, database, row->shard);
    }
    struct head_change change = {.hash = key_index_hash(index, row->key),
                                 .new_ms =
                                     row->deleted ? KEY_ABSENT : counting->deadline_of(row->value)};
    if (shard->tally.is_compact || shard->next.is_compact) {
        int error = key_index_read_deadline(counting, store, data_shard, row->key, &change.old_ms);
        if (error != 0 || change.old_ms == change.new_ms) {
            return error;
        }
    }
    size_t old_bytes = shard_bytes(shard);
    if (!shard->is_new) {
        key_tally_apply(&shard->tally, change);
    }
    if (shard->build_step != 0) {
        write_to_build(index, shard, row->key, change);
    }
    add_bytes(index, database, shard_bytes(shard) - old_bytes);
    enforce_limit(index);
    return 0;
}

int key_index_write(struct key_index *index, const struct store *store, uint32_t data_shard,
                    const struct overlay_row *row)
{
    int error = 0;
    for (size_t i = 0; i < index->prefixes.count && error == 0; i++) {
        struct indexed_prefix *prefix = index->prefixes.items[i];
        uint32_t db = 0;
        if (key_counting_find(prefix->counting, buf_view(&prefix->prefix), row->key, &db)) {
            error = write_head(index, prefix, db, store, data_shard, row);
        }
    }
    return error;
}

void key_index_note(struct key_index *index, const struct overlay_row *row, bool has_expired)
{
    for (size_t i = 0; i < index->prefixes.count; i++) {
        struct indexed_prefix *prefix = index->prefixes.items[i];
        uint32_t db = 0;
        if (key_counting_find(prefix->counting, buf_view(&prefix->prefix), row->key, &db)) {
            prefix->databases[db].position +=
                !has_expired &&
                (row->deleted || prefix->counting->deadline_of(row->value) != KEY_ABSENT);
        }
    }
}

void key_index_reset_shard(struct key_index *index, uint32_t shard)
{
    index->arrival_ms = 0;
    for (size_t i = 0; i < index->prefixes.count; i++) {
        for (uint32_t db = 0; db < KEY_DATABASES; db++) {
            struct indexed_database *database = &index->prefixes.items[i]->databases[db];
            database->position++;
            drop_shard(index, database, shard);
        }
    }
}

/* ---- building ---- */

struct indexed_prefix *key_index_use(struct key_index *index, const struct key_counting *counting,
                                     struct bytes prefix, struct key_index_user user)
{
    size_t own_count = 0;
    for (size_t i = 0; i < index->prefixes.count; i++) {
        struct indexed_prefix *other = index->prefixes.items[i];
        if (other->counting == counting && bytes_equal(buf_view(&other->prefix), prefix)) {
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
    added->counting = counting;
    added->account = user.account;
    added->used_ms = index->now_ms;
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        added->databases[db].position = user.random;
    }
    ARRAY_PUSH(&index->prefixes, added);
    return added;
}

void key_index_review(struct key_index *index, struct indexed_database *database, uint32_t number)
{
    struct indexed_shard *shard = find_shard(database, number);
    if (shard == NULL || !shard->tally.is_compact) {
        return;
    }
    const struct key_tally *tally = &shard->tally;
    size_t count = tally->keys.totals.count + tally->overdue_count;
    /* The margin keeps a database near the limit from being rebuilt repeatedly. */
    bool is_small = count <= REHASHED_KEYS_MAX &&
                    index->bytes + count * BYTES_PER_KEY_MAX <= index->bytes_max / 2;
    if (is_small || tally->floor_ms > database->unix_ms + CLOCK_STEP_MS) {
        drop_shard(index, database, number);
    } else if (shard->build_step == 0 &&
               database->unix_ms > (tally->floor_ms + tally->horizon_ms) / 2) {
        shard->next = key_tally_compact(database->unix_ms);
        shard->build_step = ++index->last_build_step;
    }
}

struct indexed_shard *key_index_shard(struct key_index *index, struct indexed_database *database,
                                      uint32_t shard)
{
    database->used_ms = index->now_ms;
    if (find_shard(database, shard) == NULL && index->now_ms >= database->retry_ms) {
        struct indexed_shard *added = add_shard(index, database, shard);
        added->is_new = true;
        added->build_step = ++index->last_build_step;
        enforce_limit(index);
    }
    return find_shard(database, shard);
}

static void add_page(struct key_index *index, struct indexed_database *database,
                     const struct key_index_page *page)
{
    struct indexed_shard *shard = find_shard(database, page->shard);
    if (shard == NULL || shard->build_step != page->build_step) {
        return;
    }
    size_t old_bytes = shard_bytes(shard);
    for (size_t i = 0; i < page->keys.count; i++) {
        struct key_slot key = page->keys.items[i];
        key_tally_apply(&shard->next, (struct head_change){key.hash, KEY_ABSENT, key.deadline_ms});
    }
    for (struct reader reader = reader_of(buf_view(&page->journal)); reader_left(&reader) > 0;) {
        struct bytes key = get_sized(&reader, KEY_BYTES_MAX);
        struct head_change change = {.hash = key_index_hash(index, key)};
        change.old_ms = get_u64(&reader);
        change.new_ms = get_u64(&reader);
        if (bytes_compare(key, buf_view(&page->cursor)) < 0) {
            key_tally_apply(&shard->next, change);
        }
    }
    buf_deinit(&shard->cursor);
    if (page->is_last) {
        key_tally_deinit(&shard->tally);
        *shard = (struct indexed_shard){.tally = shard->next};
    } else {
        buf_append_bytes(&shard->cursor, buf_view(&page->cursor));
        shard->build_step = ++index->last_build_step;
    }
    add_bytes(index, database, shard_bytes(shard) - old_bytes);
    if (page->is_last && shard->tally.keys.totals.count == 0 && !shard->tally.is_compact) {
        drop_shard(index, database, page->shard);
        database->shards.items[page->shard] = &index->empty;
    }
    enforce_limit(index);
}

void key_index_open_page(struct key_index *index, struct key_index_page *page)
{
    page->next = index->open_pages;
    index->open_pages = page;
}

void key_index_close_page(struct key_index *index, struct key_index_page *page)
{
    struct key_index_page **link = &index->open_pages;
    while (*link != page) {
        link = &(*link)->next;
    }
    *link = page->next;
    /* The step is unique, so it matches under at most one prefix. */
    for (size_t i = 0; i < index->prefixes.count && page->build_step != 0; i++) {
        add_page(index, &index->prefixes.items[i]->databases[page->db], page);
    }
    ARRAY_DEINIT(&page->keys);
    buf_deinit(&page->cursor);
    buf_deinit(&page->journal);
    *page = (struct key_index_page){0};
}
