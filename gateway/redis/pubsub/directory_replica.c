#include "gateway/redis/pubsub/directory_replica.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/rng.h"
#include "gateway/redis/memory/accounting.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/runtime/loop.h"
#include "gateway/redis/storage/layout.h"

#include <inttypes.h>
#include <stdatomic.h>

enum { GATEWAY_DIGITS = 16, LOAD_WAIT_MS = 2000, RETRY_MS = 1000, DENIED_RETRY_MS = 60 * 1000 };
enum {
    ROW_BYTES = 256,
    TOPIC_BYTES = 96,
    SCAN_BUFFER_BYTES = 256 * 1024,
    NO_MEMORY_RETRY_MS = 10 * 1000
};

struct replica_row {
    struct buf key;
    struct buf value;
    uint64_t version;
    size_t cost;
};

struct replica_scan {
    struct store *store;
    struct bytes prefix;
    struct buf rows; /* for each: sized key, sized value, u64 version */
    struct charge charge;
    int code;
};

struct bytes directory_gateway_prefix(void)
{
    static struct buf prefix;
    if (prefix.size == 0) {
        buf_printf(&prefix, "%s" CHANNELS_TAG "#%0*" PRIx64, layout_prefix(), GATEWAY_DIGITS,
                   rng_seed_from_system());
    }
    return buf_view(&prefix);
}

static struct bytes common_prefix(void)
{
    struct bytes own = directory_gateway_prefix();
    return bytes_of(own.data, own.size - GATEWAY_DIGITS);
}

static bool has_key(const void *row, const void *key)
{
    return bytes_equal(buf_view(&((const struct replica_row *)row)->key),
                       *(const struct bytes *)key);
}

/* Any thread. Other users' subscriptions determine a replica's size, so all replicas together get only a
 * quarter of the budget, and never evict a client. */
static bool set_charge(struct charge *charge, size_t bytes)
{
    static atomic_size_t total_bytes;
    size_t previous = charge->amount;
    if ((bytes > previous && total_bytes + (bytes - previous) > budget_limit(charge->budget) / 4) ||
        !charge_set(charge, bytes)) {
        return false;
    }
    total_bytes += bytes - previous;
    return true;
}

static bool read_tally(struct reader *reader, struct topic_tally *tally)
{
    tally->topic.kind = (enum topic_kind)get_u8(reader);
    tally->topic.name = get_sized(reader, TOPIC_NAME_BYTES_MAX);
    tally->count = get_u32(reader);
    return !reader->failed;
}

static size_t row_cost(struct bytes key, struct bytes value)
{
    size_t cost = ROW_BYTES + key.size + value.size;
    struct topic_tally tally;
    for (struct reader reader = reader_of(value); read_tally(&reader, &tally);) {
        cost += TOPIC_BYTES + tally.topic.name.size;
    }
    return cost;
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

static void remove_row(struct directory_replica *replica, struct replica_row *row)
{
    hash_table_remove(&replica->rows, layout_hash(0, buf_view(&row->key)), row);
    (void)set_charge(&replica->charge, replica->charge.amount - row->cost);
    buf_deinit(&row->key);
    buf_deinit(&row->value);
    free(row);
}

static void fail(struct directory_replica *replica, int code)
{
    uint64_t delay_ms = code == SKV_DENIED ? DENIED_RETRY_MS : RETRY_MS;
    if (code == STORE_NO_MEMORY) {
        static uint64_t logged_ms;
        delay_ms = NO_MEMORY_RETRY_MS;
        if (log_rate_limit(&logged_ms, loop_monotonic_ms(), delay_ms)) {
            log_event(LOG_WARN, "redis.subscribers_not_counted", "reason=no_memory");
        }
    }
    replica->code = code;
    replica->retry_at_ms = loop_monotonic_ms() + delay_ms;
    directory_replica_reset(replica);
}

/* An empty value is a deletion. During the scan it is kept, to override the scan's older row. */
static void apply(struct directory_replica *replica, struct bytes key, struct bytes value,
                  uint64_t version)
{
    if (bytes_has_prefix(key, directory_gateway_prefix())) {
        return;
    }
    struct replica_row *row = hash_table_find(&replica->rows, layout_hash(0, key), has_key, &key);
    if (row == NULL) {
        row = mem_calloc(1, sizeof(*row));
        buf_append_bytes(&row->key, key);
        hash_table_add(&replica->rows, layout_hash(0, key), row);
    } else if (version < row->version) {
        return;
    }
    size_t cost = row_cost(key, value);
    if (!set_charge(&replica->charge, replica->charge.amount - row->cost + cost)) {
        fail(replica, STORE_NO_MEMORY);
        return;
    }
    row->cost = cost;
    row->version = version;
    if (!bytes_equal(value, buf_view(&row->value))) {
        count_topics(replica, value, 1);
        count_topics(replica, buf_view(&row->value), -1);
        buf_deinit(&row->value);
        buf_append_bytes(&row->value, value);
    }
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

/* Pool thread. */
static void scan_rows(void *context)
{
    struct replica_scan *job = context;
    struct skv_scan_options options = {.size = sizeof(options),
                                       .prefix = job->prefix.data,
                                       .prefix_size = job->prefix.size,
                                       .bytes_max = SCAN_BUFFER_BYTES};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    job->code = skv_scan_open(store_client(job->store), &options, &scan, why, sizeof(why));
    while (job->code == SKV_OK) {
        const struct skv_row *row = skv_scan_next(scan, store_timeout_ms(job->store));
        job->code = row->code;
        if (row->code == SKV_OK &&
            !set_charge(&job->charge, job->rows.size + row->key_size + row->value_size)) {
            job->code = STORE_NO_MEMORY;
        } else if (row->code == SKV_OK) {
            put_sized(&job->rows, bytes_of(row->key, row->key_size));
            put_sized(&job->rows, bytes_of(row->value, row->value_size));
            put_u64(&job->rows, row->version);
        }
    }
    skv_scan_close(scan);
}

static void load(void *context)
{
    struct directory_replica *replica = context;
    struct replica_scan job = {.store = replica->store,
                               .prefix = common_prefix(),
                               .charge = accounting_charge_of(replica->store)};
    fiber_offload(scan_rows, &job);
    if (job.code != SKV_NOT_FOUND) {
        fail(replica, job.code);
    }
    struct reader rows = reader_of(buf_view(&job.rows));
    while (replica->listener != NULL && reader_left(&rows) > 0) {
        struct bytes key = get_sized(&rows, SIZE_MAX);
        struct bytes value = get_sized(&rows, SIZE_MAX);
        apply(replica, key, value, get_u64(&rows));
        fiber_yield_if_due();
    }
    replica->scanning = false;
    replica->loaded = replica->listener != NULL;
    replica->code = replica->loaded ? SKV_OK : replica->code;
    wait_queue_wake_all(&replica->waiters);
    buf_deinit(&job.rows);
    (void)set_charge(&job.charge, 0);
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct directory_replica *replica = context;
    const struct skv_change *change = event->change;
    if (event->kind == ROW_WATCH_OPEN) {
        replica->scanning = true;
        fiber_start_for(store_account(replica->store), load, replica);
    } else if (event->kind == ROW_WATCH_FAILED) {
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
        replica->listener =
            row_watch_add(replica->store, common_prefix(), true, on_row_event, replica);
        replica->wait_until_ms = loop_monotonic_ms() + LOAD_WAIT_MS;
    }
    while (!replica->loaded && replica->listener != NULL &&
           wait_queue_wait(&replica->waiters, replica->wait_until_ms)) {
    }
    return replica->loaded ? &replica->tallies : NULL;
}
