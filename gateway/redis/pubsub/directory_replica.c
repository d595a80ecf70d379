#include "gateway/redis/pubsub/directory_replica.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"

#include <string.h>

enum { LOAD_WAIT_MS = 2000, RETRY_MS = 1000, DENIED_RETRY_MS = 60 * 1000 };
enum {
    ROW_BYTES = 256,
    TOPIC_BYTES = 96,
    INDEXED_PATTERN_BYTES = 64,
    SHARED_PREFIX_BYTES_MAX = 64,
    NO_MEMORY_RETRY_MS = 10 * 1000,
    SCAN_BUFFER_BYTES = 256 * 1024,
    SCAN_BYTES =
        3 * SCAN_BUFFER_BYTES, /* the library's buffer, and a copy that grows by doubling */
    LOG_INTERVAL_MS = 10 * 1000
};

struct replica_row {
    struct buf key;
    struct buf value; /* empty if it is uncached */
    uint64_t version;
    size_t value_cost;
    bool is_uncached;
    bool has_patterns;
    size_t bucket;
    size_t prefix_size;
    uint8_t
        prefix[SHARED_PREFIX_BYTES_MAX]; /* every channel that its patterns match starts with it */
};

struct replica_scan {
    struct store *store;
    const struct channel_space *space;
    struct buf rows; /* for each: sized key, sized value, u64 version */
    struct skv_scan *scan;
    int code;
};

static size_t cached_bytes; /* of all replicas' values */
static size_t listed_bytes; /* of their rows without the values */

size_t directory_bucket_index(struct bytes name)
{
    return layout_hash(0, name) % DIRECTORY_BUCKETS;
}

static bool has_key(const void *row, const void *key)
{
    return bytes_equal(buf_view(&((const struct replica_row *)row)->key),
                       *(const struct bytes *)key);
}

static bool read_tally(struct reader *reader, struct topic_tally *tally)
{
    tally->topic.kind = (enum topic_kind)get_u8(reader);
    tally->topic.name = get_sized(reader, TOPIC_NAME_BYTES_MAX);
    tally->count = get_u32(reader);
    return !reader->failed;
}

static void count_topics(struct directory_replica *replica, struct bytes value, int64_t sign)
{
    struct topic_tally tally;
    for (struct reader reader = reader_of(value); read_tally(&reader, &tally);) {
        if ((unsigned)tally.topic.kind < TOPIC_KINDS) {
            topic_tally_add(&replica->tallies, tally.topic, sign * tally.count);
        }
    }
}

static void note_pattern(struct replica_row *row, struct bytes pattern)
{
    struct bytes prefix =
        pattern_literal_prefix(bytes_of(pattern.data, min_of(pattern.size, sizeof(row->prefix))));
    if (!row->has_patterns) {
        row->has_patterns = true;
        row->prefix_size = prefix.size;
        if (prefix.size > 0) {
            memcpy(row->prefix, prefix.data, prefix.size);
        }
    }
    while (!bytes_has_prefix(prefix, bytes_of(row->prefix, row->prefix_size))) {
        row->prefix_size--;
    }
}

static void warn_not_cached(void)
{
    static uint64_t logged_ms;
    if (log_rate_limit(&logged_ms, loop_monotonic_ms(), LOG_INTERVAL_MS)) {
        log_event(LOG_WARN, "redis.subscribers_not_cached", "reason=no_memory");
    }
}

/* Other users' subscriptions determine a replica's size, so the values of all replicas together get only a
 * quarter of the budget, and never evict a client. */
static void set_value(struct directory_replica *replica, struct replica_row *row,
                      struct bytes value)
{
    size_t cost = value.size;
    struct topic_tally tally;
    row->has_patterns = false;
    for (struct reader reader = reader_of(value); read_tally(&reader, &tally);) {
        cost += TOPIC_BYTES + tally.topic.name.size;
        if (tally.topic.kind == TOPIC_PATTERN) {
            cost += INDEXED_PATTERN_BYTES;
            note_pattern(row, tally.topic.name);
        }
        row->bucket = directory_bucket_index(tally.topic.name);
    }
    size_t other_bytes = replica->charge.amount - row->value_cost;
    cached_bytes -= row->value_cost;
    replica->uncached_count -= row->is_uncached;
    bool fits = cached_bytes + cost <= budget_limit(replica->charge.budget) / 4 &&
                charge_set(&replica->charge, other_bytes + cost);
    replica->move_count += row->is_uncached == fits;
    row->is_uncached = !fits;
    if (row->is_uncached) {
        warn_not_cached();
        charge_force(&replica->charge, other_bytes);
        replica->uncached_count++;
        value = BYTES_EMPTY;
        cost = 0;
    }
    row->value_cost = cost;
    cached_bytes += cost;
    if (!bytes_equal(value, buf_view(&row->value))) {
        count_topics(replica, value, 1);
        count_topics(replica, buf_view(&row->value), -1);
        buf_deinit(&row->value);
        buf_append_bytes(&row->value, value);
    }
}

static void remove_row(struct directory_replica *replica, struct replica_row *row)
{
    hash_table_remove(&replica->rows, layout_hash(0, buf_view(&row->key)), row);
    charge_force(&replica->charge,
                 replica->charge.amount - ROW_BYTES - row->key.size - row->value_cost);
    cached_bytes -= row->value_cost;
    replica->uncached_count -= row->is_uncached;
    listed_bytes -= ROW_BYTES + row->key.size;
    buf_deinit(&row->key);
    buf_deinit(&row->value);
    free(row);
}

static void fail(struct directory_replica *replica, int code)
{
    uint64_t delay_ms = code == SKV_DENIED ? DENIED_RETRY_MS : RETRY_MS;
    if (code == STORE_NO_MEMORY) {
        delay_ms = NO_MEMORY_RETRY_MS;
        warn_not_cached();
    }
    replica->code = code;
    replica->retry_at_ms = loop_monotonic_ms() + delay_ms;
    directory_replica_reset(replica);
}

/* An empty value is a deletion. During the scan it is kept, to override the scan's older row. */
static void apply(struct directory_replica *replica, struct bytes key, struct bytes value,
                  uint64_t version)
{
    if (bytes_has_prefix(key, buf_view(&replica->space->own_directory))) {
        return;
    }
    struct replica_row *row = hash_table_find(&replica->rows, layout_hash(0, key), has_key, &key);
    if (row == NULL) {
        /* Each user's replica lists every user's rows, so the keys need a limit too. */
        if (listed_bytes > budget_limit(replica->charge.budget) / 8 ||
            !charge_set(&replica->charge, replica->charge.amount + ROW_BYTES + key.size)) {
            fail(replica, STORE_NO_MEMORY);
            return;
        }
        listed_bytes += ROW_BYTES + key.size;
        row = mem_calloc(1, sizeof(*row));
        buf_append_bytes(&row->key, key);
        hash_table_add(&replica->rows, layout_hash(0, key), row);
    } else if (version < row->version) {
        return;
    }
    row->version = version;
    set_value(replica, row, value);
    if (value.size == 0 && replica->loaded) {
        remove_row(replica, row);
    }
}

void directory_replica_reset(struct directory_replica *replica)
{
    if (replica->listener != NULL) {
        row_watch_remove(replica->listener);
    }
    replica->listener = NULL;
    replica->loaded = false;
    for (size_t i = hash_table_count(&replica->rows); i-- > 0;) {
        remove_row(replica, hash_table_at(&replica->rows, i));
    }
    hash_table_deinit(&replica->rows);
    topic_table_clear(&replica->tallies);
    wait_queue_wake_all(&replica->waiters);
}

/* Pool thread. Replaces the job's rows with the next ones. Closes the scan unless the code stays SKV_OK. */
static void scan_rows(void *context)
{
    struct replica_scan *job = context;
    struct skv_scan_options options = {.size = sizeof(options),
                                       .prefix = job->space->directory.data,
                                       .prefix_size = job->space->directory.size,
                                       .bytes_max = SCAN_BUFFER_BYTES};
    char why[SKV_ERROR_TEXT_BYTES];
    if (job->scan == NULL) {
        job->code = skv_scan_open(store_client(job->store), &options, &job->scan, why, sizeof(why));
    }
    job->rows.size = 0;
    while (job->code == SKV_OK && job->rows.size < SCAN_BUFFER_BYTES) {
        const struct skv_row *row = skv_scan_next(job->scan, store_timeout_ms(job->store));
        job->code = row->code;
        if (row->code == SKV_OK) {
            put_sized(&job->rows, bytes_of(row->key, row->key_size));
            put_sized(&job->rows, bytes_of(row->value, row->value_size));
            put_u64(&job->rows, row->version);
        }
    }
    if (job->code != SKV_OK) {
        skv_scan_close(job->scan);
    }
}

static void load(void *context)
{
    struct directory_replica *replica = context;
    struct replica_scan job = {.store = replica->store, .space = replica->space};
    while (job.code == SKV_OK) {
        job.code = replica->listener != NULL ? SKV_OK : SKV_NOT_FOUND;
        fiber_offload(scan_rows, &job);
        replica->wait_until_ms = loop_monotonic_ms() + LOAD_WAIT_MS;
        struct reader rows = reader_of(buf_view(&job.rows));
        while (replica->listener != NULL && reader_left(&rows) > 0) {
            struct bytes key = get_sized(&rows, SIZE_MAX);
            struct bytes value = get_sized(&rows, SIZE_MAX);
            apply(replica, key, value, get_u64(&rows));
            fiber_yield_if_due();
        }
        wait_queue_wake_all(&replica->waiters); /* to extend their deadline */
    }
    if (job.code != SKV_NOT_FOUND) {
        fail(replica, job.code);
    }
    replica->scanning = false;
    replica->loaded = replica->listener != NULL;
    replica->code = replica->loaded ? SKV_OK : replica->code;
    wait_queue_wake_all(&replica->waiters);
    buf_deinit(&job.rows);
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct directory_replica *replica = context;
    const struct skv_change *change = event->change;
    if (event->kind == ROW_WATCH_OPEN) {
        replica->scanning = true;
        fiber_start_for(store_account(replica->store), load, replica);
    } else if (event->kind == ROW_WATCH_FAILED) {
        if (replica->loaded) {
            channel_space_note_denial(replica->store);
        }
        fail(replica, event->code);
    } else if (change->kind == SKV_CHANGE_LOST) {
        directory_replica_reset(replica);
    } else {
        apply(replica, bytes_of(change->key, change->key_size),
              bytes_of(change->value, change->kind == SKV_CHANGE_PUT ? change->value_size : 0),
              change->version);
    }
}

const struct topic_table *directory_replica_read(struct directory_replica *replica)
{
    if (replica->listener == NULL && !replica->scanning &&
        loop_monotonic_ms() >= replica->retry_at_ms) {
        replica->listener = row_watch_add(replica->store, buf_view(&replica->space->directory),
                                          true, on_row_event, replica);
        replica->wait_until_ms = loop_monotonic_ms() + LOAD_WAIT_MS;
    }
    while (!replica->loaded && replica->listener != NULL &&
           wait_queue_wait(&replica->waiters, replica->wait_until_ms)) {
    }
    return replica->loaded ? &replica->tallies : NULL;
}

/* The value belongs to `result`. It is empty if the row has gone, or the user may no longer read it. */
static struct bytes fetch_value(struct tx *tx, struct bytes key, struct skv_result *result)
{
    struct skv_command get = {.op = SKV_GET, .key = key.data, .key_size = key.size};
    int code = store_run(tx_store(tx), &get, 1, result);
    if (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, code);
    }
    return bytes_of(result->value, result->value_size);
}

static void free_result(void *result, bool committed)
{
    (void)committed;
    skv_result_free(result);
}

static bool may_match(const struct replica_row *row, struct topic channel)
{
    return row->has_patterns && channel.kind == TOPIC_CHANNEL &&
           bytes_has_prefix(channel.name, bytes_of(row->prefix, row->prefix_size));
}

static int64_t count_in_value(struct tx *tx, struct bytes value, struct topic channel,
                              topic_receives_fn receives)
{
    int64_t count = 0;
    struct topic_tally tally;
    tx_charge(tx, value.size);
    for (struct reader reader = reader_of(value); read_tally(&reader, &tally);) {
        fiber_work(FIBER_ITEM_WORK);
        count += receives(tx, tally.topic, channel) ? tally.count : 0;
    }
    tx_refund(tx, value.size);
    return count;
}

struct scanned_count {
    struct replica_scan job;
    struct topic channel;
    topic_receives_fn receives;
    int64_t total;
};

static void count_scanned(struct tx *tx, void *context)
{
    struct scanned_count *count = context;
    while (count->job.code == SKV_OK) {
        fiber_offload(scan_rows, &count->job);
        for (struct reader rows = reader_of(buf_view(&count->job.rows)); reader_left(&rows) > 0;
             (void)get_u64(&rows)) {
            bool is_own = bytes_has_prefix(get_sized(&rows, SIZE_MAX),
                                           buf_view(&count->job.space->own_directory));
            struct bytes value = get_sized(&rows, SIZE_MAX);
            count->total += is_own ? 0 : count_in_value(tx, value, count->channel, count->receives);
        }
    }
    if (count->job.code != SKV_NOT_FOUND && count->job.code != SKV_DENIED) {
        tx_fail(tx, SKV_NOT_DONE, count->job.code);
    }
}

int64_t directory_count_by_scan(struct tx *tx, struct topic channel, topic_receives_fn receives)
{
    struct scanned_count count = {
        {.store = tx_store(tx), .space = channel_space_of(tx_store(tx))}, channel, receives, 0};
    tx_charge(tx, SCAN_BYTES);
    bool returned = tx_try(tx, count_scanned, &count);
    if (count.job.code == SKV_OK) {
        skv_scan_close(count.job.scan);
    }
    buf_deinit(&count.job.rows);
    if (!returned) {
        tx_rethrow(tx);
    }
    tx_refund(tx, SCAN_BYTES);
    return count.total;
}

int64_t directory_replica_count_uncached(const struct directory_replica *replica, struct tx *tx,
                                         struct topic channel, topic_receives_fn receives)
{
    if (replica->uncached_count == 0) {
        return 0;
    }
    struct skv_result *result = tx_alloc(tx, sizeof(*result));
    *result = (struct skv_result){0};
    tx_cleanup(tx, free_result, result);
    /* The rows can change while the fiber is suspended. */
    size_t key_count = 0;
    size_t key_count_max = replica->uncached_count;
    size_t bucket = directory_bucket_index(channel.name);
    struct bytes *keys = tx_scratch(tx, key_count_max, sizeof(*keys));
    for (size_t i = 0; i < hash_table_count(&replica->rows) && key_count < key_count_max; i++) {
        const struct replica_row *row = hash_table_at(&replica->rows, i);
        if (row->is_uncached && (row->bucket == bucket || may_match(row, channel))) {
            void *key = memcpy(tx_scratch(tx, row->key.size, 1), row->key.data, row->key.size);
            keys[key_count++] = bytes_of(key, row->key.size);
        }
    }
    int64_t count = 0;
    for (size_t i = 0; i < key_count; i++) {
        count += count_in_value(tx, fetch_value(tx, keys[i], result), channel, receives);
        skv_result_free(result);
    }
    return count;
}
