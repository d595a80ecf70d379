/* See kv_count.h. All databases of a shard are counted at one instant, under the apply lock.
 *
 * A count skips the shards that it does not serve, and the databases that the user may not read.
 * It also skips a shard in which a transaction on those heads was prepared before the count
 * began. That transaction may already be acknowledged. The count subtracts the keys whose
 * deadline has passed by the gateway's time. */
#include "shardkv/machine/count/kv_count.h"

#include "base/codec.h"
#include "base/min_max.h"
#include "proto/messages/messages.h"
#include "shardkv/machine/count/key_page.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/tombstones.h"
#include "shardkv/machine/transaction/txn_chunks.h"

#include <xxhash.h>

enum {
    /* The unit of work is about a nanosecond. */
    STEP_WORK = 250 * 1000,
    ITEM_WORK = 32,
    READ_WORK = 4000,
    SHARD_READS_MAX = 1024, /* of excluded keys; they block writes */
};

struct excluded_key {
    uint32_t shard;
    uint32_t db;
    struct bytes row_key;
};

struct kv_count {
    struct kv_machine *machine;
    struct kv_count_options options;
    const struct key_count_query *query;
    ARRAY(struct excluded_key) excluded; /* by shard */
    size_t next_excluded;
    uint64_t map_version;     /* by which they were sorted */
    struct key_interval keys; /* of the gateway */
    struct buf keys_end;
    uint32_t shard_count;
    uint32_t shard; /* the next to count */
    size_t work;
    uint64_t started_ms;
    struct key_counts counts;
    uint8_t counted[SHARD_COUNT_MAX / 8];

    struct key_index_page page; /* with a `build_step`, the next step reads it */
    bool is_refresher;          /* it has set key_index.is_refreshing */
    uint32_t refreshed_count;   /* of shards */
    int error;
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
    count->query = &count->options.query;
    count->started_ms = options->started_ms;
    count->counts.readable = count->counts.known = options->readable;
    struct kv_table *table = kv_machine_table(machine);
    count->shard_count = table->shard_count;
    count->keys = key_interval_of_prefix(count->query->prefix, &count->keys_end);
    struct reader reader = reader_of(count->query->excluded);
    while (count->shard_count > 0 && !reader.failed && reader_left(&reader) > 0) {
        struct bytes row_key = get_sized(&reader, KEY_BYTES_MAX);
        struct excluded_key key = {0};
        if (key_counting_find(options->counting, count->query->prefix, row_key, &key.db)) {
            key.shard = shard_map_find(table->map, row_key);
            key.row_key = row_key;
            ARRAY_PUSH(&count->excluded, key);
        }
    }
    count->map_version = table->map != NULL ? table->map->version : 0;
    kv_table_unref(table);
    if (count->excluded.count > 0) {
        qsort(count->excluded.items, count->excluded.count, sizeof(struct excluded_key),
              compare_shards);
    }
    return count;
}

void kv_count_destroy(struct kv_count *count)
{
    if (count != NULL) {
        if (count->is_refresher) {
            kv__apply_lock(count->machine);
            count->machine->key_index.is_refreshing = false;
            kv__apply_unlock(count->machine);
        }
        ARRAY_DEINIT(&count->excluded);
        buf_deinit(&count->keys_end);
        buf_deinit(&count->page.cursor);
        free(count);
    }
}

static bool is_wanted(const struct kv_count *count, uint32_t db)
{
    return (count->counts.known >> db & 1) != 0;
}

/* ---- with the apply lock ---- */

static void plan_page(struct kv_count *count, uint32_t number, uint32_t db,
                      const struct indexed_shard *shard)
{
    count->page =
        (struct key_index_page){.shard = number, .db = db, .build_step = shard->build_step};
    buf_append_bytes(&count->page.cursor, buf_view(&shard->cursor));
}

/* True: it has planned a page that the count of the current shard must wait for. */
static bool awaits_build(struct kv_count *count, struct indexed_prefix *prefix)
{
    struct key_index *index = &count->machine->key_index;
    for (uint32_t db = 0; db < KEY_DATABASES && !count->query->positions_only; db++) {
        if (!is_wanted(count, db)) {
            continue;
        }
        /* One wrong clock must not make keys overdue for other clients. */
        struct indexed_database *database = &prefix->databases[db];
        database->unix_ms =
            min_of(max_of(database->unix_ms, count->query->unix_ms), count->options.unix_ms);
        key_index_review(index, database, count->shard);
        const struct indexed_shard *shard = key_index_shard(index, database, count->shard);
        if (shard == NULL || shard->build_step == 0) {
            continue;
        }
        if (shard->is_new || !key_tally_reaches(&shard->tally, count->query->unix_ms)) {
            plan_page(count, count->shard, db, shard);
            return true;
        }
        if (!index->is_refreshing) {
            index->is_refreshing = count->is_refresher = true;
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
        if (txn_step_writes(step) &&
            key_counting_find(count->options.counting, prefix, step->key, &db) &&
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
    size_t read_count = 0;
    for (; count->error == 0 && count->next_excluded < count->excluded.count;
         count->next_excluded++) {
        const struct excluded_key *key = &count->excluded.items[count->next_excluded];
        if (key->shard > count->shard) {
            break;
        }
        if (key->shard < count->shard || !is_wanted(count, key->db)) {
            continue;
        }
        const struct key_tally *tally = &prefix->databases[key->db].shards.items[key->shard]->tally;
        uint64_t deadline_ms = KEY_ABSENT;
        if (!tally->is_compact) {
            uint64_t hash = key_index_hash(&count->machine->key_index, key->row_key);
            const struct key_slot *slot = key_set_find(&tally->keys, hash);
            deadline_ms = slot != NULL ? slot->deadline_ms : KEY_ABSENT;
        } else if (read_count++ < SHARD_READS_MAX) {
            count->error = key_index_read_deadline(prefix->counting, &count->machine->store,
                                                   kv__data_shard(count->machine, key->shard),
                                                   key->row_key, &deadline_ms);
        } else {
            count->counts.known &= ~(1U << key->db);
        }
        count->counts.databases[key->db].keys -=
            deadline_ms > max_of(count->query->unix_ms, tally->floor_ms);
        count->work += tally->is_compact ? READ_WORK : ITEM_WORK;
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
    if (shard == NULL || !key_tally_reaches(&shard->tally, count->query->unix_ms)) {
        count->counts.known &= ~(1U << db);
        return;
    }
    ASSERT(!shard->is_new);
    count->work += key_tally_count(&shard->tally, count->query->unix_ms, sum);
}

static void add_shard(struct kv_count *count, struct indexed_prefix *prefix)
{
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        if (is_wanted(count, db)) {
            add_database(count, &prefix->databases[db], db);
        }
    }
    if (!count->query->positions_only) {
        subtract_excluded(count, prefix);
    }
    count->counted[count->shard / 8] |= (uint8_t)(1U << count->shard % 8);
}

/* Whether the current shard has the keys that the client expects. ERR_SHARD_RANGE: the client must start
 * again. With another error, it asks for this shard later. */
static int check_map(const struct kv_count *count)
{
    const struct shard_map *map = count->machine->map;
    uint64_t known = count->options.map_version;
    if (!shard_map_is_range(map, count->shard)) {
        return shard_map_check(map, count->shard, count->keys, known);
    }
    if (map->ranges[count->shard - map->hash_count].version > known) {
        return ERR_SHARD_RANGE;
    }
    return count->map_version < known ? ERR_CONFIG_BEHIND : 0;
}

/* Stops at a page to read, or after a step's work. */
static void count_shards(struct kv_count *count, struct indexed_prefix *prefix)
{
    struct kv_machine *machine = count->machine;
    for (count->work = 0; count->shard < count->shard_count && count->work < STEP_WORK;
         count->shard++) {
        const struct shard_record *record = kv__shard(machine, count->shard);
        if (!msg_scan_has_shard(count->options.shards, count->shard) || record == NULL ||
            kv__serves(machine, record) != 0) {
            continue;
        }
        int error = check_map(count);
        if (error == ERR_SHARD_RANGE || error == ERR_UNSUPPORTED) {
            count->error = error;
            return;
        }
        if (error != 0) {
            continue;
        }
        if (awaits_build(count, prefix)) {
            return;
        }
        /* The index includes hidden rows until they are swept. */
        const struct blob *tombstones = count->machine->shards[count->shard].tombstones;
        if (!awaits_transaction(count) && !tombstones_overlap(tombstones, count->keys)) {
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
    struct indexed_prefix *prefix =
        key_index_use(index, options->counting, count->query->prefix, user);
    if (prefix == NULL) {
        count->counts.known = 0;
        return;
    }
    count_shards(count, prefix);
}

/* Plans the next page of any rebuild in the count's databases. */
static void advance_refresh(struct kv_count *count)
{
    const struct key_index_user user = {.account = count->options.account,
                                        .random = count->options.random};
    struct indexed_prefix *prefix = key_index_use(
        &count->machine->key_index, count->options.counting, count->query->prefix, user);
    for (; prefix != NULL && count->refreshed_count < count->shard_count;
         count->refreshed_count++) {
        uint32_t number = count->refreshed_count;
        for (uint32_t db = 0; db < KEY_DATABASES; db++) {
            const struct indexed_database *database = &prefix->databases[db];
            const struct indexed_shard *shard =
                number < database->shards.count ? database->shards.items[number] : NULL;
            if (is_wanted(count, db) && shard != NULL && shard->build_step != 0 && !shard->is_new) {
                plan_page(count, number, db, shard);
                return;
            }
        }
    }
}

/* ---- steps ---- */

static int run_step(struct kv_count *count, void (*locked_part)(struct kv_count *count))
{
    int error = kv__gate_enter(count->machine);
    if (error != 0) {
        return error;
    }
    if (count->page.build_step != 0) {
        count->error = key_page_build(count->machine, count->options.counting, count->query->prefix,
                                      &count->page);
    }
    if (count->error == 0 && count->counts.known != 0) {
        kv__apply_lock(count->machine);
        locked_part(count);
        kv__apply_unlock(count->machine);
    }
    kv__gate_leave(count->machine);
    return count->error;
}

int kv_count_refresh(struct kv_count *count, bool *is_done)
{
    int error = count->is_refresher ? run_step(count, advance_refresh) : 0;
    *is_done = !count->is_refresher || count->page.build_step == 0;
    return error;
}

int kv_count_step(struct kv_count *count, struct kv_count_progress *out)
{
    int error = run_step(count, advance);
    out->counts = count->counts;
    out->shards = bytes_of(count->counted, ((size_t)count->shard_count + 7) / 8);
    out->started_ms = count->started_ms;
    out->is_building = count->shard < count->shard_count && count->counts.known != 0;
    return error;
}
