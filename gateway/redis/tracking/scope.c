/* The watches of a table. They use the user's credentials, so the cluster decides what it may learn.
 *
 * The gateway finds a scope's prefix by a binary search with reads, so the audit log shows a few
 * denials. The first tracked read waits for its scope to open, and then runs again. If a watch
 * loses changes, ends or stays disconnected, the gateway empties the table and invalidates all
 * caches of that token. */
#include "gateway/redis/tracking/internal.h"

#include "gateway/common/process/log.h"
#include "gateway/common/process/options.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/expiry_watch.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/readable_prefix.h"
#include "gateway/redis/storage/row_watch.h"

enum { PROBE_PAUSE_MS = 10 * 1000 }; /* after a failure, so that few reads wait for a probe */

static LIST_HEAD(, tracking_scope) scopes[LAYOUT_DATABASES];

struct tracking_scope *tracking_scope_next(struct tracking_scope *previous, uint32_t db,
                                           struct bytes key)
{
    if (db >= LAYOUT_DATABASES) {
        return NULL;
    }
    struct tracking_scope *scope =
        previous != NULL ? LIST_NEXT(previous, link) : LIST_FIRST(&scopes[db]);
    while (scope != NULL && (scope->opened_at == 0 || !bytes_has_prefix(key, scope->prefix))) {
        scope = LIST_NEXT(scope, link);
    }
    return scope;
}

static struct tracking_scope *find(const struct tracking_table *table, uint32_t db,
                                   struct bytes key)
{
    struct tracking_scope *scope = LIST_FIRST(&scopes[db]);
    while (scope != NULL && (scope->table != table || !bytes_has_prefix(key, scope->prefix))) {
        scope = LIST_NEXT(scope, link);
    }
    return scope;
}

bool tracking_scope_covers(const struct tracking_table *table, const struct object *object,
                           uint64_t since_at)
{
    const struct tracking_scope *scope = find(table, object->db, object->key);
    return scope != NULL && scope->opened_at != 0 && scope->opened_at < since_at &&
           scope->late_checks <= TRACKING_LATE_CHECKS_MAX;
}

/* ---- events ---- */

static void destroy(struct tracking_scope *scope)
{
    echoes_forget(scope);
    row_watch_remove(scope->listener);
    LIST_REMOVE(scope, link);
    free(scope);
}

static void warn(const char *reason)
{
    LOG_WARN_LIMITED("redis.caches_invalidated", "reason=%s", reason);
}

/* Other trackers open a new scope with their next read, but a broadcaster need not read. */
static void end_access(struct tracking_scope *scope)
{
    struct tracking_table *table = scope->table;
    warn("access_ended");
    destroy(scope);
    table->scope_failed_at = tracking__now();
    tracking_table_reset(table, false);
    for (size_t i = 0; i < hash_table_count(&table->broadcasters); i++) {
        tracker_disconnect(hash_table_at(&table->broadcasters, i));
    }
}

static void take_change(const struct tracking_scope *scope, const struct skv_change *row)
{
    static struct buf key;
    struct row_name name;
    if (!layout_parse(bytes_of(row->key, row->key_size), &name) || name.kind != ROW_HEAD) {
        return;
    }
    buf_clear(&key);
    layout_key_of_head(&key, name.head);
    if (row->kind != SKV_CHANGE_EXPIRED && echo_absorb(scope, buf_view(&key))) {
        return;
    }
    struct tracking_table *table = scope->table;
    if (row->kind == SKV_CHANGE_DELETE && table->flush_count > 0) {
        table->skipped_age += table->skipped_age == 0;
        return;
    }
    tracking_table_apply(table, &(struct key_change){.db = scope->db,
                                                     .key = buf_view(&key),
                                                     .version = row->version,
                                                     .is_deletion = row->kind != SKV_CHANGE_PUT});
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct tracking_scope *scope = context;
    if (scope->opened_at == 0) {
        scope->opened_at = event->kind == ROW_WATCH_OPEN ? tracking__now() : 0;
        scope->code = event->code;
        wait_queue_wake_all(&scope->table->scope_waiters);
    } else if (event->kind == ROW_WATCH_FAILED) {
        end_access(scope);
    } else if (event->change->kind == SKV_CHANGE_LOST) {
        warn("changes_lost");
        echoes_forget(scope);
        tracking_table_reset(scope->table, false);
    } else {
        take_change(scope, event->change);
    }
}

/* Calls `visit`, which may destroy the scope, for each of the table's. False: one call was. */
static bool visit_all(const struct tracking_table *table, bool (*visit)(struct tracking_scope *))
{
    bool result = true;
    for (size_t db = 0; db < LAYOUT_DATABASES; db++) {
        for (struct tracking_scope *next = LIST_FIRST(&scopes[db]); next != NULL;) {
            struct tracking_scope *scope = next;
            next = LIST_NEXT(scope, link);
            result &= scope->table != table || visit(scope);
        }
    }
    return result;
}

static bool close_scope(struct tracking_scope *scope)
{
    destroy(scope);
    return true;
}

static bool check_scope(struct tracking_scope *scope)
{
    if (scope->opened_at == 0) {
        return scope->code == SKV_OK || close_scope(scope);
    }
    if (scope->table->expiry_watch != NULL) {
        expiry_watch_hint(scope->table->expiry_watch, scope->db, scope->prefix);
    }
    scope->late_checks = row_watch_is_current(scope->listener) ? 0 : scope->late_checks + 1;
    if (scope->late_checks == TRACKING_LATE_CHECKS_MAX + 1) {
        warn("changes_late");
    }
    return scope->late_checks <= TRACKING_LATE_CHECKS_MAX;
}

bool tracking_scopes_check(struct tracking_table *table)
{
    return visit_all(table, check_scope);
}

void tracking_scopes_close(struct tracking_table *table)
{
    (void)visit_all(table, close_scope);
}

/* ---- opening ---- */

static int open_scope(struct tracking_table *table, uint32_t db, struct bytes prefix,
                      uint32_t timeout_ms)
{
    table->is_probing = true;
    int code = SKV_OK;
    if (gateway_has_users()) {
        code = readable_prefix_widen(table->store, db, &prefix, timeout_ms);
    } else {
        prefix.size = 0;
    }
    table->is_probing = false;
    wait_queue_wake_all(&table->scope_waiters);
    if (code != SKV_OK) {
        table->probe_again_ms = code == SKV_DENIED ? 0 : loop_monotonic_ms() + PROBE_PAUSE_MS;
        return code;
    }
    struct tracking_scope *scope = mem_alloc(sizeof(*scope) + prefix.size);
    prefix.data = prefix.size > 0 ? memcpy(scope + 1, prefix.data, prefix.size) : NULL;
    *scope = (struct tracking_scope){.table = table,
                                     .id = tracking__now(),
                                     .created_ms = loop_monotonic_ms(),
                                     .db = db,
                                     .prefix = prefix};
    struct buf head = {0};
    layout_head(&head, db, prefix);
    scope->listener = row_watch_add_filtered(table->store, buf_view(&head),
                                             WATCH_FILTER_REDIS_HEADS, on_row_event, scope);
    buf_deinit(&head);
    LIST_INSERT_HEAD(&scopes[db], scope, link);
    return SKV_OK;
}

int tracking_scope_require(struct tracking_table *table, uint32_t db, struct bytes prefix,
                           uint32_t timeout_ms)
{
    uint64_t since_ms = loop_monotonic_ms();
    int code = SKV_OK;
    while (code == SKV_OK) {
        const struct tracking_scope *scope = find(table, db, prefix);
        if (scope != NULL && (scope->opened_at != 0 || scope->code != SKV_OK)) {
            return scope->code;
        }
        if (scope != NULL || table->is_probing) {
            since_ms = scope != NULL && scope->created_ms < since_ms ? scope->created_ms : since_ms;
            bool has_time = wait_queue_wait(&table->scope_waiters, since_ms + timeout_ms);
            code = has_time ? SKV_OK : SKV_TIMEOUT;
        } else if (loop_monotonic_ms() < table->probe_again_ms) {
            code = SKV_UNAVAILABLE;
        } else {
            code = open_scope(table, db, prefix, timeout_ms);
        }
    }
    return code;
}
