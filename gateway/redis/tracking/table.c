/* The lifetime and the limits of tables. Each has a fiber, which expires its keys, checks its scopes
 * and finally frees it. */
#include "gateway/redis/tracking/internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/storage/expiry_watch.h"

enum {
    UNUSED_MS = 5000,
    KEY_LIMIT_DEFAULT = 1000 * 1000,
    MEMORY_DIVISOR = 4, /* the keys of all tables get this part of the clients' memory */
};

METRIC(redis_tracking_reset_count, COUNTER,
       "times that all keys tracked for a user were invalidated")

struct key_limit {
    uint64_t user;
    int64_t count; /* 0: unlimited */
};

static struct hash_table tables;
static struct hash_table key_limits;

uint64_t tracking__now(void)
{
    static uint64_t last;
    return ++last;
}

bool tracking__is_used(void)
{
    return hash_table_count(&tables) > 0;
}

void tracking_table_reset(struct tracking_table *table, bool notifies_all)
{
    metric_add(&redis_tracking_reset_count, 1);
    table->reset_at = tracking__now();
    table->skipped_age = 0;
    tracked_keys_destroy(table->keys);
    table->keys = tracked_keys_create(table->store);
    for (size_t i = 0; i < hash_table_count(&table->trackers); i++) {
        struct tracker *tracker = hash_table_at(&table->trackers, i);
        if (notifies_all || tracker->has_keys || tracker->settings.broadcasts) {
            tracker_invalidate_all(tracker);
        }
        tracker->has_keys = false;
    }
}

static void broadcast_expiry(const struct store *store, uint32_t db, struct bytes key)
{
    struct tracking_table *table = tracking_table_find(store);
    if (table != NULL) {
        tracking_table_broadcast(table, &(struct key_change){.db = db, .key = key});
    }
}

/* A broadcaster may have read through another gateway, so the table lacks those deadlines. */
static void watch_expiry(struct tracking_table *table)
{
    if (hash_table_count(&table->broadcasters) == 0) {
        expiry_watch_close(table->expiry_watch);
        table->expiry_watch = NULL;
    } else if (table->expiry_watch == NULL) {
        table->expiry_watch = expiry_watch_open(table->store, broadcast_expiry);
    }
}

static void check(struct tracking_table *table)
{
    watch_expiry(table);
    table->skipped_age += table->skipped_age > 0;
    if (!tracking_scopes_check(table) || table->skipped_age > TRACKING_LATE_CHECKS_MAX) {
        tracking_table_reset(table, false);
    }
}

static bool is_wanted(const struct tracking_table *table)
{
    return hash_table_count(&table->trackers) > 0 ||
           loop_monotonic_ms() - table->used_ms < UNUSED_MS;
}

static void maintain(void *context)
{
    struct tracking_table *table = context;
    for (uint64_t check_ms = 0; is_wanted(table) || table->run_count > 0;) {
        uint64_t delay_ms = tracked_keys_expire(table);
        uint64_t now_ms = loop_monotonic_ms();
        if (now_ms >= check_ms) {
            check_ms = now_ms + TRACKING_CHECK_MS;
            check(table);
        }
        (void)wait_queue_wait(&table->maintainer, now_ms + min_of(delay_ms, check_ms - now_ms));
    }
    hash_table_remove(&tables, (uintptr_t)table->store, table);
    expiry_watch_close(table->expiry_watch);
    tracking_scopes_close(table);
    tracked_keys_destroy(table->keys);
    hash_table_deinit(&table->trackers);
    hash_table_deinit(&table->broadcasters);
    topic_table_clear(&table->prefixes);
    store_unref(table->store);
    free(table);
}

static bool has_store(const void *table, const void *store)
{
    return ((const struct tracking_table *)table)->store == store;
}

/* New runs must not keep an unwanted table alive. */
struct tracking_table *tracking_table_find(const struct store *store)
{
    struct tracking_table *table = hash_table_find(&tables, (uintptr_t)store, has_store, store);
    return table != NULL && is_wanted(table) ? table : NULL;
}

struct tracking_table *tracking_table_of(const struct session *session)
{
    struct store *store = session->store;
    struct tracking_table *table = hash_table_find(&tables, (uintptr_t)store, has_store, store);
    if (table == NULL) {
        table = mem_alloc(sizeof(*table));
        *table =
            (struct tracking_table){.store = store_ref(store), .keys = tracked_keys_create(store)};
        hash_table_add(&tables, (uintptr_t)store, table);
        fiber_start_for(store_account(store), maintain, table);
    }
    table->user = session->user;
    table->used_ms = loop_monotonic_ms();
    return table;
}

struct tracking_counts tracking_gateway_counts(void)
{
    struct tracking_counts counts = {0};
    for (size_t i = 0; i < hash_table_count(&tables); i++) {
        const struct tracking_table *table = hash_table_at(&tables, i);
        counts.clients += hash_table_count(&table->trackers);
        counts.keys += tracked_keys_counts(table->keys).keys;
        counts.items += tracked_keys_counts(table->keys).items;
        counts.prefixes += topic_table_count(&table->prefixes);
    }
    return counts;
}

/* ---- limits ---- */

static bool has_user(const void *limit, const void *user)
{
    return ((const struct key_limit *)limit)->user == *(const uint64_t *)user;
}

static int64_t key_limit_of(uint64_t user)
{
    const struct key_limit *limit = hash_table_find(&key_limits, user, has_user, &user);
    return limit != NULL ? limit->count : KEY_LIMIT_DEFAULT;
}

static bool evict_excess_key(struct tracking_table *table)
{
    size_t limit = (size_t)key_limit_of(table->user);
    return limit != 0 && tracked_keys_counts(table->keys).keys > limit &&
           tracked_keys_evict_oldest(table);
}

static struct tracking_table *find_largest(void)
{
    struct tracking_table *largest = hash_table_at(&tables, 0);
    for (size_t i = 1; i < hash_table_count(&tables); i++) {
        struct tracking_table *table = hash_table_at(&tables, i);
        if (tracked_keys_bytes(table->keys) > tracked_keys_bytes(largest->keys)) {
            largest = table;
        }
    }
    return largest;
}

void tracking_table_enforce_limits(struct tracking_table *table)
{
    (void)evict_excess_key(table);
    uint64_t bytes_max = budget_limit(budget_client_memory()) / MEMORY_DIVISOR;
    while (tracked_keys_total_bytes() > bytes_max && tracked_keys_evict_oldest(find_largest())) {
    }
}

struct bytes tracking_get_key_limit(struct call *call)
{
    return text_of_integer(call->tx, key_limit_of(call->session->user));
}

void tracking_set_key_limit(struct call *call, struct bytes value)
{
    uint64_t user = call->session->user;
    struct key_limit *limit = hash_table_find(&key_limits, user, has_user, &user);
    if (limit == NULL) {
        limit = mem_dup(&(struct key_limit){.user = user}, sizeof(*limit));
        hash_table_add(&key_limits, user, limit);
    }
    (void)text_to_integer(value, &limit->count);
    const struct tracking_turn *turn = call->session->tracking_turn;
    while (turn != NULL && evict_excess_key(turn->table)) {
        fiber_yield_if_due();
    }
}
