/* See kv_count.h. All databases of a shard are counted at one instant, under the apply lock. */
#include "shardkv/machine/count/kv_count.h"

#include "base/codec.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "proto/shard_hash.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/transaction/txn_chunks.h"

#include <xxhash.h>

enum {
    /* The unit of work is about a nanosecond. */
    STEP_WORK = 250 * 1000,
    ITEM_WORK = 32,
    PAGE_ROWS = 2048,
    SKIPPED_ROWS_MAX = 128, /* after so many auxiliary rows of one key, a seek is cheaper */
};

METRIC(key_index_scanned_count, COUNTER, "rows read to build the index that counts Redis keys")

struct excluded_key {
    uint32_t shard;
    uint32_t db;
    uint64_t hash;
};

struct kv_count {
    struct kv_machine *machine;
    struct kv_count_options options;
    const struct key_count_query *query;
    ARRAY(struct excluded_key) excluded; /* by shard */
    size_t next_excluded;
    uint32_t shard_count;
    uint32_t shard; /* the next to count */
    size_t work;
    uint64_t started_ms;
    struct key_counts counts;
    uint8_t counted[SHARD_COUNT_MAX / 8];

    struct key_index_page page; /* with a `build_step`, it is being read for this database: */
    uint32_t page_db;
    size_t page_rows;
    size_t skipped_rows;
};

static int compare_shards(const void *a, const void *b)
{
    return (int)((const struct excluded_key *)a)->shard -
           (int)((const struct excluded_key *)b)->shard;
}

struct kv_count *kv_count_create(struct kv_machine *machine, const struct kv_count_options *options)
{
    struct kv_count *count = mem_calloc(1, sizeof(*count));
    count->machine = machine;
    count->options = *options;
    count->query = &options->request->query;
    count->started_ms = options->request->started_ms;
    count->counts.readable = count->counts.known = options->readable;
    struct kv_table *table = kv_machine_table(machine);
    count->shard_count = table->shard_count;
    kv_table_unref(table);
    struct reader reader = reader_of(count->query->excluded);
    while (count->shard_count > 0 && !reader.failed && reader_left(&reader) > 0) {
        struct bytes row_key = get_sized(&reader, KEY_BYTES_MAX);
        struct excluded_key key = {0};
        if (redis_head_database(row_key, count->query->prefix, &key.db)) {
            key.shard = shard_of_key(row_key, count->shard_count);
            key.hash = key_index_hash(&machine->key_index, row_key);
            ARRAY_PUSH(&count->excluded, key);
        }
    }
    if (count->excluded.count > 0) {
        qsort(count->excluded.items, count->excluded.count, sizeof(struct excluded_key),
              compare_shards);
    }
    return count;
}

void kv_count_destroy(struct kv_count *count)
{
    if (count != NULL) {
        ARRAY_DEINIT(&count->excluded);
        ARRAY_DEINIT(&count->page.keys);
        buf_deinit(&count->page.cursor);
        free(count);
    }
}

static bool is_wanted(const struct kv_count *count, uint32_t db)
{
    return (count->counts.known >> db & 1) != 0;
}

/* ---- building, without the apply lock ---- */

/* kv_row_fn */
static bool take_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                     uint64_t end_ms)
{
    struct kv_count *count = context;
    (void)version;
    (void)end_ms;
    if (count->page_rows == PAGE_ROWS || count->skipped_rows == SKIPPED_ROWS_MAX) {
        return false;
    }
    count->page_rows++;
    count->skipped_rows++;
    buf_clear(&count->page.cursor);
    buf_append_bytes(&count->page.cursor, key);
    uint32_t db = 0;
    if (redis_head_database(key, count->query->prefix, &db)) {
        uint64_t hash = key_index_hash(&count->machine->key_index, key);
        ARRAY_PUSH(&count->page.keys, (struct key_slot){hash, redis_head_deadline(value)});
        count->skipped_rows = 0;
    }
    return true;
}

static int read_page(struct kv_count *count)
{
    struct key_index_page *page = &count->page;
    struct buf prefix = {0};
    struct buf after = {0};
    redis_database_prefix(&prefix, count->query->prefix, count->page_db);
    buf_append_bytes(&after, buf_view(&page->cursor));
    const struct kv_range range = {.prefix = buf_view(&prefix),
                                   .after_key = buf_view(&after),
                                   .ignores_locks = true,
                                   .rows = PAGE_ROWS};
    page->keys.count = count->page_rows = count->skipped_rows = 0;
    uint64_t until_ms = 0;
    int error = kv_machine_scan(count->machine, page->shard, &range, take_row, count,
                                &page->is_last, &until_ms);
    redis_skip_auxiliary_rows(&page->cursor);
    metric_add(&key_index_scanned_count, count->page_rows);
    buf_deinit(&after);
    buf_deinit(&prefix);
    return error;
}

/* ---- counting, with the apply lock ---- */

/* False: the shard's index is complete. */
static bool plan_page(struct kv_count *count, struct indexed_prefix *prefix)
{
    struct key_index *index = &count->machine->key_index;
    for (uint32_t db = 0; db < REDIS_DATABASES && !count->query->positions_only; db++) {
        if (!is_wanted(count, db)) {
            continue;
        }
        key_index_review_sample(index, &prefix->databases[db], count->shard);
        const struct indexed_shard *shard =
            key_index_shard(index, &prefix->databases[db], count->shard);
        if (shard != NULL && shard->build_step != 0) {
            count->page_db = db;
            count->page.shard = count->shard;
            count->page.build_step = shard->build_step;
            buf_clear(&count->page.cursor);
            buf_append_bytes(&count->page.cursor, buf_view(&shard->cursor));
            return true;
        }
    }
    return false;
}

static bool writes_head(struct kv_count *count, const struct txn_entry *entry)
{
    struct bytes prefix = count->query->prefix;
    bool is_sorted = entry->chunks != NULL;
    for (uint32_t i = is_sorted ? txn_chunks_seek(entry->chunks, prefix) : 0; i < entry->step_count;
         i++) {
        const struct txn_step *step = &entry->steps[i];
        uint32_t db = 0;
        count->work += ITEM_WORK;
        if (txn_step_writes(step) && redis_head_database(step->key, prefix, &db) &&
            is_wanted(count, db)) {
            return true;
        }
        if (is_sorted && !bytes_has_prefix(step->key, prefix)) {
            break;
        }
    }
    return false;
}

/* A transaction is acknowledged before its participants apply it. Waiting for those that were prepared
 * after the count began is unnecessary, and might never end. */
static bool awaits_transaction(struct kv_count *count)
{
    const struct txn_table *txns = &count->machine->txns;
    const struct txn_entry *entry =
        count->shard < txns->shard_count ? txns->shards[count->shard].prepared : NULL;
    for (; entry != NULL; entry = entry->next) {
        if (entry->since_ms <= count->started_ms && writes_head(count, entry)) {
            return true;
        }
    }
    return false;
}

static void subtract_excluded(struct kv_count *count, const struct indexed_prefix *prefix)
{
    for (; count->next_excluded < count->excluded.count; count->next_excluded++) {
        const struct excluded_key *key = &count->excluded.items[count->next_excluded];
        if (key->shard > count->shard) {
            break;
        }
        if (key->shard == count->shard && is_wanted(count, key->db)) {
            const struct indexed_shard *shard = prefix->databases[key->db].shards.items[key->shard];
            const struct key_slot *slot = key_set_find(&shard->keys, key->hash);
            count->counts.databases[key->db].keys -=
                slot != NULL && slot->deadline_ms > count->query->unix_ms;
            count->work += ITEM_WORK;
        }
    }
}

static void add_database(struct kv_count *count, struct indexed_database *database, uint32_t db)
{
    struct key_count *sum = &count->counts.databases[db];
    const uint64_t position[] = {database->position, count->shard, db};
    sum->position += XXH64(position, sizeof(position), 0);
    count->work += ITEM_WORK;
    if (count->query->positions_only) {
        return;
    }
    struct indexed_shard *shard =
        key_index_shard(&count->machine->key_index, database, count->shard);
    if (shard == NULL) {
        count->counts.known &= ~(1U << db);
        return;
    }
    ASSERT(shard->build_step == 0);
    count->work += key_set_count(&shard->keys, count->query->unix_ms, sum);
}

static void add_shard(struct kv_count *count, struct indexed_prefix *prefix)
{
    for (uint32_t db = 0; db < REDIS_DATABASES; db++) {
        if (is_wanted(count, db)) {
            add_database(count, &prefix->databases[db], db);
        }
    }
    if (!count->query->positions_only) {
        subtract_excluded(count, prefix);
    }
    count->counted[count->shard / 8] |= (uint8_t)(1U << count->shard % 8);
}

/* Stops at a page to read, or after a step's work. */
static void count_shards(struct kv_count *count, struct indexed_prefix *prefix)
{
    struct kv_machine *machine = count->machine;
    for (count->work = 0; count->shard < count->shard_count && count->work < STEP_WORK;
         count->shard++) {
        const struct shard_record *record = kv__shard(machine, count->shard);
        if (!msg_scan_has_shard(count->options.request->shards, count->shard) || record == NULL ||
            kv__serves(machine, record) != 0) {
            continue;
        }
        if (plan_page(count, prefix)) {
            return;
        }
        if (!awaits_transaction(count)) {
            add_shard(count, prefix);
        }
    }
}

static void advance(struct kv_count *count)
{
    const struct kv_count_options *options = &count->options;
    struct key_index *index = &count->machine->key_index;
    index->bytes_max = options->index_bytes_max;
    key_index_advance(index, max_of(options->log_time_ms, count->machine->time_ms));
    /* A migration gives the shard's transactions the time of their arrival. */
    index->arrival_ms = index->arrival_ms != 0 ? index->arrival_ms : index->now_ms;
    count->started_ms =
        count->started_ms != 0 ? max_of(count->started_ms, index->arrival_ms) : index->now_ms;
    const struct key_index_user user = {.account = options->account, .random = options->random};
    struct indexed_prefix *prefix = key_index_use(index, count->query->prefix, user);
    if (prefix == NULL) {
        count->counts.known = 0;
        return;
    }
    if (count->page.build_step != 0) {
        key_index_add_page(index, &prefix->databases[count->page_db], &count->page);
        count->page.build_step = 0;
    }
    count_shards(count, prefix);
}

int kv_count_step(struct kv_count *count, struct msg_count_response *out)
{
    int error = count->page.build_step != 0 ? read_page(count) : 0;
    if (error == 0 && count->counts.known != 0) {
        kv__apply_lock(count->machine);
        advance(count);
        kv__apply_unlock(count->machine);
    }
    out->counts = count->counts;
    out->shards = bytes_of(count->counted, ((size_t)count->shard_count + 7) / 8);
    out->started_ms = count->started_ms;
    out->is_building = count->shard < count->shard_count && count->counts.known != 0;
    return error;
}
