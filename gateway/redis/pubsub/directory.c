/* See directory.h. Each user's directory has a fiber, which writes the rows, and frees the directory
 * once it is unused. */
#include "gateway/redis/pubsub/directory.h"

#include "base/codec.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/pattern.h"
#include "gateway/redis/pubsub/directory_replica.h"
#include "gateway/redis/pubsub/message.h"
#include "gateway/redis/storage/accounting.h"

#include <inttypes.h>
#include <string.h>

enum {
    ROW_TTL_MS = 10 * 1000,
    RENEW_MS = 3000,
    COALESCE_MS = 100,
    UNUSED_MS = 60 * 1000,
    DENIED_RETRY_MS = 60 * 1000,
    PATTERN_COST_MAX = 128 * 1024,
    LONG_PATTERN_BYTES = 128,
    COUNT_ATTEMPTS_MAX = 3,
};

struct directory_bucket {
    struct topic_table tallies;
    bool dirty;
};

struct subscriber_directory {
    struct store *store;
    uint64_t number;
    int64_t subscription_count;
    size_t pattern_cost; /* of its distinct patterns */
    size_t reader_count;
    uint64_t used_ms;
    uint64_t change_count;
    uint64_t written_change_count; /* a failed write counts too; the next renewal repairs it */
    uint64_t write_at_ms;
    uint64_t denied_until_ms;
    struct wait_queue writer;
    struct wait_queue flushers;
    struct directory_replica replica;
    struct directory_bucket buckets[DIRECTORY_BUCKETS];
};

static struct hash_table directories;

/* The command points into `memory`. */
static struct skv_command bucket_command(const struct subscriber_directory *directory, size_t index,
                                         struct buf *memory)
{
    buf_append_bytes(memory, buf_view(&directory->replica.space->own_directory));
    buf_printf(memory, ":%" PRIu64 ":%zu", directory->number, index);
    size_t key_size = memory->size;
    for (size_t kind = 0; kind < TOPIC_KINDS; kind++) {
        const struct hash_table *tallies = &directory->buckets[index].tallies.of[kind];
        for (size_t i = 0; i < hash_table_count(tallies); i++) {
            const struct topic_tally *tally = hash_table_at(tallies, i);
            put_u8(memory, (uint8_t)kind);
            put_sized(memory, tally->topic.name);
            put_u32(memory, (uint32_t)tally->count);
        }
    }
    struct skv_command command = {.op = SKV_DELETE, .key = memory->data, .key_size = key_size};
    if (memory->size > key_size) {
        command.op = SKV_PUT_TTL;
        command.value = memory->data + key_size;
        command.value_size = memory->size - key_size;
        command.expected = ROW_TTL_MS;
    }
    return command;
}

static void write_buckets(struct subscriber_directory *directory, bool renew)
{
    struct buf memory[DIRECTORY_BUCKETS] = {0};
    struct skv_command commands[DIRECTORY_BUCKETS] = {0};
    struct skv_result results[DIRECTORY_BUCKETS];
    size_t count = 0;
    for (size_t i = 0; i < DIRECTORY_BUCKETS; i++) {
        struct directory_bucket *bucket = &directory->buckets[i];
        if (bucket->dirty || (renew && topic_table_count(&bucket->tallies) > 0)) {
            commands[count] = bucket_command(directory, i, &memory[count]);
            count++;
        }
        bucket->dirty = false;
        fiber_yield_if_due();
    }
    if (store_run(directory->store, commands, count, results) == SKV_DENIED) {
        directory->denied_until_ms = loop_monotonic_ms() + DENIED_RETRY_MS;
    }
    /* PUBLISH works at a full quota or disk, so its count needs the same overdraft. */
    bool may_overdraw = true;
    for (size_t i = 0; i < count; i++) {
        if (may_overdraw && store_is_full(results[i].code)) {
            skv_result_free(&results[i]);
            commands[i].timeout_ms = RENEW_MS;
            results[i] = store_run_removal(directory->store, commands[i],
                                           (struct request_id){{0, 0}}, LOCK_WAIT_FULL);
            may_overdraw = results[i].code == SKV_OK;
        }
        skv_result_free(&results[i]);
        buf_deinit(&memory[i]);
    }
}

static bool is_in_use(const struct subscriber_directory *directory)
{
    return directory->subscription_count > 0 || directory->replica.scanning ||
           directory->reader_count > 0 || !LIST_EMPTY(&directory->flushers.fibers) ||
           loop_monotonic_ms() - directory->used_ms < UNUSED_MS;
}

static void maintain(void *context)
{
    struct subscriber_directory *directory = context;
    uint64_t renew_at_ms = 0;
    while (is_in_use(directory)) {
        if (wait_queue_wait(&directory->writer, directory->write_at_ms)) {
            continue;
        }
        uint64_t now_ms = loop_monotonic_ms();
        uint64_t change_count = directory->change_count;
        bool renew = now_ms >= renew_at_ms;
        renew_at_ms = renew ? now_ms + RENEW_MS : renew_at_ms;
        directory->write_at_ms = renew_at_ms;
        if (now_ms >= directory->denied_until_ms) {
            write_buckets(directory, renew);
        }
        directory->written_change_count = change_count;
        wait_queue_wake_all(&directory->flushers);
    }
    hash_table_remove(&directories, (uintptr_t)directory->store, directory);
    directory_replica_reset(&directory->replica);
    for (size_t i = 0; i < DIRECTORY_BUCKETS; i++) {
        topic_table_clear(&directory->buckets[i].tallies);
    }
    store_unref(directory->store);
    free(directory);
}

struct directory_key {
    const struct store *store;
    const struct channel_space *space;
};

static bool has_key(const void *item, const void *wanted)
{
    const struct subscriber_directory *directory = item;
    const struct directory_key *key = wanted;
    return directory->store == key->store && directory->replica.space == key->space;
}

static struct subscriber_directory *directory_in(struct store *store,
                                                 const struct channel_space *space)
{
    static uint64_t last_number;
    struct subscriber_directory *directory = hash_table_find(
        &directories, (uintptr_t)store, has_key, &(struct directory_key){store, space});
    if (directory == NULL) {
        directory = mem_calloc(1, sizeof(*directory));
        directory->store = store_ref(store);
        directory->number = ++last_number;
        directory->replica.store = store;
        directory->replica.space = space;
        directory->replica.tallies.index = &directory->replica.patterns;
        directory->replica.charge = accounting_charge_of(store);
        hash_table_add(&directories, (uintptr_t)store, directory);
        fiber_start_for(store_account(store), maintain, directory);
    }
    directory->used_ms = loop_monotonic_ms();
    return directory;
}

static struct subscriber_directory *directory_of(struct store *store)
{
    return directory_in(store, channel_space_of(store));
}

static struct directory_bucket *bucket_of(struct subscriber_directory *directory,
                                          struct topic topic)
{
    return &directory->buckets[directory_bucket_index(topic.name)];
}

static void write_by(struct subscriber_directory *directory, uint64_t deadline_ms)
{
    if (deadline_ms < directory->write_at_ms) {
        directory->write_at_ms = deadline_ms;
        wait_queue_wake_all(&directory->writer);
    }
}

/* What a first subscriber would add. Matching can repeat the part after the literal prefix for each
 * byte of a channel. Long parts are rare, so they cost more. */
static size_t added_cost(const struct directory_bucket *bucket, struct topic topic)
{
    if (topic.kind != TOPIC_PATTERN || topic_tally_get(&bucket->tallies, topic) > 0) {
        return 0;
    }
    size_t size = topic.name.size - pattern_literal_prefix(topic.name).size;
    return size > 0 ? size + size * size / LONG_PATTERN_BYTES : 1;
}

bool subscriber_directory_has_capacity(struct store *store, struct topic topic)
{
    struct subscriber_directory *directory = directory_of(store);
    return !gateway_has_users() ||
           directory->pattern_cost + added_cost(bucket_of(directory, topic), topic) <=
               PATTERN_COST_MAX;
}

void subscriber_directory_add(struct store *store, const struct channel_space *space,
                              struct topic topic, int64_t delta)
{
    struct subscriber_directory *directory = directory_in(store, space);
    struct directory_bucket *bucket = bucket_of(directory, topic);
    topic_tally_add(space->local, topic, delta);
    directory->pattern_cost += added_cost(bucket, topic);
    topic_tally_add(&bucket->tallies, topic, delta);
    directory->pattern_cost -= added_cost(bucket, topic);
    bucket->dirty = true;
    directory->subscription_count += delta;
    directory->change_count++;
    write_by(directory, directory->used_ms + COALESCE_MS);
}

void subscriber_directory_flush(struct store *store)
{
    struct subscriber_directory *directory = directory_of(store);
    uint64_t change_count = directory->change_count;
    uint64_t deadline_ms = directory->used_ms + PUBSUB_WAIT_MS;
    write_by(directory, 0);
    while (directory->written_change_count < change_count &&
           wait_queue_wait(&directory->flushers, deadline_ms)) {
    }
}

const struct topic_table *subscriber_directory_local(const struct store *store)
{
    return channel_space_of(store)->local;
}

static void remove_reader(void *directory, bool committed)
{
    (void)committed;
    ((struct subscriber_directory *)directory)->reader_count--;
}

/* It lives until the run ends. */
static struct directory_replica *replica_of(struct tx *tx)
{
    struct subscriber_directory *directory = directory_of(tx_store(tx));
    tx_cleanup(tx, remove_reader, directory);
    directory->reader_count++;
    return &directory->replica;
}

const struct topic_table *subscriber_directory_require_remote(struct tx *tx)
{
    struct directory_replica *replica = replica_of(tx);
    const struct topic_table *remote = directory_replica_read(replica);
    if (replica->code == STORE_NO_MEMORY || replica->uncached_count > 0) {
        tx_fail(tx, SKV_NOT_DONE, STORE_NO_MEMORY);
    }
    return remote;
}

struct receiver_count {
    struct topic channel;
    topic_receives_fn receives;
    struct pattern_search search;
    int64_t total;
};

/* A subscriber may read all channels with its pattern's literal prefix. Its patterns thus cost nothing
 * for other channels, and subscriber_directory_has_capacity limits their cost for these. */
static void count_patterns(struct tx *tx, void *context)
{
    struct receiver_count *count = context;
    const struct topic_tally *found = NULL;
    while ((found = pattern_search_next(&count->search)) != NULL) {
        uint8_t name[TOPIC_NAME_BYTES_MAX]; /* the item can be freed while the fiber yields */
        struct topic_tally tally = *found;
        tally.topic.name.data = memcpy(name, tally.topic.name.data, tally.topic.name.size);
        fiber_work(FIBER_ITEM_WORK + tally.topic.name.size);
        count->total += count->receives(tx, tally.topic, count->channel) ? tally.count : 0;
    }
}

static int64_t count_receivers(struct tx *tx, const struct topic_table *tallies,
                               struct topic channel, topic_receives_fn receives)
{
    struct receiver_count count = {channel, receives, .total = topic_tally_get(tallies, channel)};
    if (channel.kind == TOPIC_CHANNEL) {
        pattern_search_init(&count.search, tallies, channel.name);
        bool returned = tx_try(tx, count_patterns, &count);
        pattern_search_deinit(&count.search);
        if (!returned) {
            tx_rethrow(tx);
        }
    }
    return count.total;
}

int64_t subscriber_directory_count(struct tx *tx, struct topic channel, topic_receives_fn receives)
{
    struct directory_replica *replica = replica_of(tx);
    int64_t remote = 0;
    /* A row that enters or leaves the cache between the two counts would be in neither, or in both. */
    for (int attempt = 1; directory_replica_read(replica) != NULL; attempt++) {
        uint64_t move_count = replica->move_count;
        remote = count_receivers(tx, &replica->tallies, channel, receives);
        if (replica->move_count == move_count || attempt == COUNT_ATTEMPTS_MAX) {
            remote += directory_replica_count_uncached(replica, tx, channel, receives);
            break;
        }
    }
    if (replica->code == STORE_NO_MEMORY) {
        remote = directory_count_by_scan(tx, channel, receives);
    }
    return remote + count_receivers(tx, replica->space->local, channel, receives);
}

int64_t subscriber_directory_own_count(struct store *store, struct topic topic)
{
    return topic_tally_get(&bucket_of(directory_of(store), topic)->tallies, topic);
}
