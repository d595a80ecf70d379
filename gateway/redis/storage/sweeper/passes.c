/* Periodic passes over all keys, with the permissions of whichever users are logged in. A scope is a
 * database's number, or WHOLE_PREFIX. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/codec.h"
#include "base/containers/hash_table.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

enum {
    WHOLE_PREFIX = LAYOUT_DATABASES,
    /* Permissions can change, but the cluster logs and counts each denial. */
    DENIAL_MEMORY_PASSES = 16,
    FLUSH_POLL_MS = 10,
};

METRIC(redis_sweep_passes_count, COUNTER, "passes that the sweeper has finished")
METRIC(redis_sweep_skipped_databases, GAUGE, "databases that the latest pass could not scan")

struct offer {
    struct store *store;
    uint32_t denied_scopes; /* a bit for each */
};

static struct hash_table offers; /* by store */
static uint64_t pass_interval_ms;
static sweeper_visit_fn visit_database;

void sweeper_visit_with(sweeper_visit_fn visit)
{
    visit_database = visit;
}

static bool offers_store(const void *offer, const void *store)
{
    return ((const struct offer *)offer)->store == store;
}

static struct offer *find_offer(const struct store *store)
{
    return hash_table_find(&offers, (uintptr_t)store, offers_store, store);
}

bool sweeper__is_offered(const struct store *store)
{
    return find_offer(store) != NULL;
}

void sweeper_add_store(struct store *store)
{
    const struct offer offer = {.store = store};
    hash_table_add(&offers, (uintptr_t)store, mem_dup(&offer, sizeof(offer)));
}

void sweeper_remove_store(struct store *store)
{
    struct offer *offer = find_offer(store);
    if (offer != NULL) {
        hash_table_remove(&offers, (uintptr_t)store, offer);
        free(offer);
        sweeper__forget_keys(store);
    }
}

struct store *sweeper__find_writer(struct bytes row_key)
{
    static size_t last_found;
    for (size_t i = 0, first = last_found; i < hash_table_count(&offers); i++) {
        size_t index = (first + i) % hash_table_count(&offers);
        struct store *store = store_ref(((struct offer *)hash_table_at(&offers, index))->store);
        if (store_check_permission(store, row_key, true) == SKV_OK &&
            store_check_permission(store, row_key, false) == SKV_OK) {
            last_found = index;
            return store;
        }
        store_unref(store);
    }
    return NULL;
}

/* Tests the permission on a row that never exists: no head or auxiliary row ends with 00. */
static int probe_deletion(struct store *store, struct bytes prefix)
{
    struct buf row = {0};
    buf_append_bytes(&row, prefix);
    put_u8(&row, 0);
    struct skv_command command = {.op = SKV_DELETE, .key = row.data, .key_size = row.size};
    struct skv_result result;
    int code = store_run(store, &command, 1, &result);
    skv_result_free(&result);
    buf_deinit(&row);
    return code;
}

/* Returns SKV_OK if it has listed all rows of the scope. */
static int sweep_scope_as(struct store *store, struct bytes prefix)
{
    struct sweep sweep = {.store = store, .throttled = true, .code = probe_deletion(store, prefix)};
    if (sweep.code != SKV_OK) {
        return sweep.code;
    }
    bool complete = sweeper__sweep(&sweep, prefix);
    if (sweep.garbage_count > 0) {
        fiber_sleep_ms(SWEEPER_GRACE_MS); /* or the next pass could queue the same rows again */
    }
    return complete ? SKV_OK : sweep.code;
}

static int sweep_scope(uint32_t scope)
{
    struct buf prefix = {0};
    if (scope == WHOLE_PREFIX) {
        buf_append_bytes(&prefix, bytes_of_string(layout_prefix()));
    } else {
        layout_head(&prefix, scope, BYTES_EMPTY);
    }
    int code = SKV_DENIED;
    for (size_t i = 0; i < hash_table_count(&offers) && code != SKV_OK && !store_is_outage(code);
         i++) {
        struct offer *offer = hash_table_at(&offers, i);
        if ((offer->denied_scopes & 1U << scope) != 0) {
            continue;
        }
        struct store *store = store_ref(offer->store);
        code = sweep_scope_as(store, buf_view(&prefix));
        for (uint32_t db = 0; db < LAYOUT_DATABASES && code == SKV_OK; db++) {
            if (visit_database != NULL && (scope == WHOLE_PREFIX || scope == db)) {
                visit_database(store, db);
            }
        }
        offer = find_offer(store); /* it may have been removed meanwhile */
        if (offer != NULL && code == SKV_DENIED) {
            offer->denied_scopes |= 1U << scope;
        }
        store_unref(store);
    }
    buf_deinit(&prefix);
    return code;
}

static void run_pass(void)
{
    int code = sweep_scope(WHOLE_PREFIX);
    uint32_t swept_databases = 0;
    uint64_t skipped_count = 0;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        if (code == SKV_OK || (!store_is_outage(code) && sweep_scope(db) == SKV_OK)) {
            swept_databases |= 1U << db;
        } else {
            skipped_count++;
        }
    }
    if (skipped_count > 0 && !store_is_outage(code)) {
        sweeper__check_tracked_keys(swept_databases);
    }
    metric_set(&redis_sweep_skipped_databases, skipped_count);
    metric_add(&redis_sweep_passes_count, 1);
}

static void run_passes(void *context)
{
    (void)context;
    for (;;) {
        for (size_t i = 0; i < DENIAL_MEMORY_PASSES; i++) {
            fiber_sleep_ms(pass_interval_ms);
            run_pass();
        }
        for (size_t i = 0; i < hash_table_count(&offers); i++) {
            ((struct offer *)hash_table_at(&offers, i))->denied_scopes = 0;
        }
    }
}

void sweeper_start(uint64_t interval_ms)
{
    pass_interval_ms = interval_ms;
    if (interval_ms > 0) {
        fiber_start(run_passes, NULL);
    }
}

static void await_idle(uint64_t deadline_ms)
{
    while ((sweeper__has_deletions() || sweeper__is_sweeping_keys()) &&
           loop_monotonic_ms() < deadline_ms) {
        fiber_sleep_ms(FLUSH_POLL_MS);
    }
}

void sweeper_flush(uint64_t deadline_ms)
{
    sweeper__skip_grace_period();
    sweeper__hasten_keys();
    await_idle(deadline_ms);
}
