/* Compares the target with the source. `changed` lists the keys that may differ.
 *
 * A run without --follow compares at its end: all keys, or only the listed ones if it has resumed from a
 * verified target.
 *
 * With --follow, an *audit* compares between the batches, so that little is left for the cut-over. It
 * scans all keys once, and lists those that differ, which the lag may explain. A key leaves the list
 * when it is equal. The cut-over requires an empty list. Its work must not grow with the data, so the list
 * is limited, and a large value that has been written since the scan is not read to its end. */
#include "gateway/redis/import/replica/follower.h"

#include "base/clock.h"
#include "base/log.h"

#include <inttypes.h>

#define SLICE_NS  (100 * NS_PER_MS)
#define ROUND_NS  (200 * NS_PER_MS) /* longer than a source takes to delete what has expired */
#define RESCAN_NS (2 * NS_PER_S)
#define REPEAT_NS (30 * NS_PER_S)

enum {
    CHANGED_BYTES_MAX = 64 * 1024 * 1024,
    AUDITED_BYTES_MAX = 4 * 1024 * 1024, /* of the list; the scan may add as much again */
    BRIEF_VALUE_BYTES = 1024 * 1024,
    RESCANNED_KEYS_MAX = 10 * 1000,
    REST_FACTOR = 4,
    ROUNDS_MAX = 5,
    NAMED_KEYS_MAX = 20,
};

static uint64_t now_ns(void)
{
    return clock_now_ns(clock_system());
}

static void note_key(void *context, uint32_t db, struct bytes key)
{
    struct follower *follower = context;
    struct key_set *changed = &follower->changed;
    if (db >= LAYOUT_DATABASES || !layout_key_fits(key)) {
        return;
    }
    if (!follower->import->follows) {
        follower->lists_all_changes &= changed->size <= CHANGED_BYTES_MAX;
        if (follower->lists_all_changes) {
            (void)key_set_add(changed, db, key);
        }
    } else if (changed->size < AUDITED_BYTES_MAX || key_set_find(changed, db, key) != NULL) {
        struct key_entry *entry = key_set_add(changed, db, key);
        entry->is_written = true;
        entry->difference = NULL;
    } else {
        follower->audit.unlisted_count++;
    }
}

void follower_forget_comparisons(struct follower *follower)
{
    follower->lists_all_changes = false;
    follower->audit = (struct audit){0};
    key_set_clear(&follower->changed);
}

void upstream_note_keys(struct upstream *upstream)
{
    const struct request *request = upstream->request;
    if (request_has(request, 0, " flushdb flushall swapdb ")) {
        upstream->follower->lists_all_changes = false;
        /* Keys that have been compared stay equal, but the others may move behind the scan. */
        if (!upstream->follower->audit.has_scanned) {
            upstream->follower->audit.position = (struct scan_position){0};
        }
    } else {
        batch_visit_keys(upstream->parsed_db, request->argc, request->argv, note_key,
                         upstream->follower);
    }
}

static void reopen_target(struct import *import)
{
    remote_close(import->target); /* it may have been idle for long */
    import->target = NULL;
    import->target = remote_open(import->to, "target", import->timeout_ms);
}

void follower_verify(struct follower *follower)
{
    struct import *import = follower->import;
    const bool is_listed = follower->lists_all_changes;
    reopen_target(import);
    uint64_t count = 0;
    if (!import__verify(import, is_listed ? follower->changed.tables : NULL, &count)) {
        remote_throw("the comparison has found a difference");
    }
    printf("keys verified: %" PRIu64 "%s\n", count,
           is_listed ? "; the others are unchanged since their verification" : "");
}

/* ---- the audit ---- */

static void note_difference(void *context, struct bytes key, const char *text)
{
    struct follower *follower = context;
    key_set_add(&follower->changed, follower->import->db, key)->difference = text;
}

static void scan_next(struct follower *follower)
{
    struct audit *audit = &follower->audit;
    audit->scanned_count += import__compare_page(
        follower->import, (struct comparison){SIZE_MAX, note_difference, follower},
        &audit->position);
    audit->has_scanned = audit->position.db == LAYOUT_DATABASES;
}

/* Compares the keys before `index` in a table, at most a batch, and returns the index of the first. */
static size_t compare_listed(struct follower *follower, uint32_t db, size_t index)
{
    struct import *import = follower->import;
    struct key_entry *entries[IMPORT_BATCH_KEYS];
    struct key_batch batches[2] = {0}; /* by `is_written` */
    size_t count = 0;
    import->db = db;
    for (; index > 0 && count < IMPORT_BATCH_KEYS; count++) {
        struct key_entry *entry = hash_table_at(&follower->changed.tables[db], --index);
        struct key_batch *batch = &batches[entry->is_written];
        entries[count] = entry;
        entry->difference = NULL;
        if (!import__is_uncopyable(import, entry->key)) {
            batch->keys[batch->count++] = entry->key;
        }
    }
    for (size_t i = 0; i < 2; i++) {
        struct comparison how = {i == 0 ? SIZE_MAX : BRIEF_VALUE_BYTES, note_difference, follower};
        if (batches[i].count > 0) {
            import__compare_keys(import, how, db, &batches[i]);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (entries[i]->difference == NULL) {
            key_set_remove(&follower->changed, db, entries[i]);
        }
    }
    return index;
}

/* Continues a round through the list. False: it has ended. */
static bool compare_next_listed(struct follower *follower)
{
    struct audit *audit = &follower->audit;
    while (audit->listed_left == 0) {
        if (audit->started_db_count == LAYOUT_DATABASES) {
            audit->started_db_count = 0;
            return false;
        }
        audit->listed_left = hash_table_count(&follower->changed.tables[audit->started_db_count++]);
    }
    audit->listed_left = compare_listed(follower, audit->started_db_count - 1, audit->listed_left);
    return true;
}

static void connect_all(struct import *import)
{
    if (import->target == NULL) {
        reopen_target(import);
    }
    for (size_t i = 0; i < import->sources.count; i++) {
        struct source *source = &import->sources.items[i];
        if (source->remote == NULL) {
            source->remote = remote_open(&source->endpoint, "source", import->timeout_ms);
        }
    }
}

static bool may_scan(const struct follower *follower)
{
    return !follower->audit.has_scanned && follower->changed.size < 2 * (size_t)AUDITED_BYTES_MAX;
}

static void run_slice(void *context)
{
    struct follower *follower = context;
    const uint64_t started_ns = now_ns();
    const bool scans = may_scan(follower);
    bool has_more = true;
    connect_all(follower->import);
    while (has_more && now_ns() - started_ns < SLICE_NS) {
        if (scans) {
            scan_next(follower);
        }
        has_more = scans ? may_scan(follower) : compare_next_listed(follower);
    }
    uint64_t rest_ns = (now_ns() - started_ns) * (scans ? 1 : REST_FACTOR);
    follower->audit.next_ns = now_ns() + rest_ns + (has_more ? 0 : ROUND_NS);
}

bool follower_audit(struct follower *follower, bool is_replaying)
{
    struct import *import = follower->import;
    struct audit *audit = &follower->audit;
    char error[REMOTE_ERROR_BYTES];
    bool skips_rest = may_scan(follower) && !is_replaying && import->target != NULL;
    if ((now_ns() < audit->next_ns && !skips_rest) ||
        (audit->has_scanned && follower->changed.count == 0)) {
        return false;
    }
    if (remote_try(run_slice, follower, error)) {
        return true;
    }
    /* The replay goes on, because a new attempt would discard the spools. */
    if (log_rate_limit(&audit->warned_ns, now_ns(), REPEAT_NS)) {
        fprintf(stderr, IMPORT_PROGRAM ": the comparison has failed, and will continue: %s\n",
                error);
    }
    remote_close(import->target);
    import->target = NULL;
    for (size_t i = 0; i < import->sources.count; i++) {
        remote_close(import->sources.items[i].remote);
        import->sources.items[i].remote = NULL;
    }
    audit->position.cursor = 0;
    audit->next_ns = now_ns() + NS_PER_S;
    return false;
}

/* ---- the cut-over ---- */

/* Replays for a moment, and drops the keys that change meanwhile. Either expiry has changed them, which
 * the two sides do at different times, or a client, which prevents this cut-over anyway. */
static void drop_changing_keys(struct follower *follower)
{
    for (uint64_t end_ns = now_ns() + ROUND_NS; now_ns() < end_ns;) {
        follower_step(follower);
    }
    follower_catch_up(follower);
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        const struct hash_table *table = &follower->changed.tables[db];
        for (size_t i = hash_table_count(table); i > 0; i--) {
            struct key_entry *entry = hash_table_at(table, i - 1);
            if (entry->difference == NULL) {
                key_set_remove(&follower->changed, db, entry);
            }
        }
    }
}

static void name_differences(const struct follower *follower)
{
    size_t left = NAMED_KEYS_MAX;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        const struct hash_table *table = &follower->changed.tables[db];
        follower->import->db = db;
        for (size_t i = 0; i < hash_table_count(table) && left > 0; i++, left--) {
            const struct key_entry *entry = hash_table_at(table, i);
            import__report_key(follower->import, entry->key, entry->difference);
        }
    }
}

static bool empty_list(struct follower *follower)
{
    for (unsigned round = 0; round < ROUNDS_MAX && follower->changed.count > 0; round++) {
        follower->audit.started_db_count = 0;
        follower->audit.listed_left = 0;
        while (compare_next_listed(follower)) {
        }
        if (follower->changed.count > 0) {
            drop_changing_keys(follower);
        }
    }
    name_differences(follower);
    return follower->changed.count == 0;
}

bool follower_finish_audit(struct follower *follower)
{
    struct import *import = follower->import;
    struct audit *audit = &follower->audit;
    reopen_target(import);
    while (may_scan(follower)) {
        scan_next(follower);
    }
    if (audit->has_scanned && audit->scanned_count <= RESCANNED_KEYS_MAX) {
        /* It costs little to notice that something else has changed a small target since the scan. */
        struct comparison how = {BRIEF_VALUE_BYTES, note_difference, follower};
        struct scan_position position = {0};
        for (uint64_t end_ns = now_ns() + RESCAN_NS;
             position.db < LAYOUT_DATABASES && now_ns() < end_ns;) {
            (void)import__compare_page(import, how, &position);
        }
    }
    do {
        while (may_scan(follower)) {
            scan_next(follower);
        }
        if (!empty_list(follower)) {
            return false;
        }
    } while (!audit->has_scanned);
    if (audit->unlisted_count > 0) {
        printf("writes that were replayed faster than their keys could be compared again: %" PRIu64
               "\n",
               audit->unlisted_count);
    }
    return true;
}
