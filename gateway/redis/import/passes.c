/* A pass scans the target for keys that the source lacks, and then compares every key of the
 * source. It copies the keys that differ, so the first pass is the copy, and a pass that finds no
 * difference is the verification. No list of keys is kept between batches. */
#include "gateway/redis/import/internal.h"

#include "base/clock.h"

#include <inttypes.h>

#define PROGRESS_NS (10 * NS_PER_S)

struct pass {
    struct import *import;
    bool copies; /* otherwise it reports the differences */
    bool stops_at_difference;
    const struct comparison *steps; /* if set, it gets the differences */
    uint64_t equal_count;
    uint64_t different_count;
    uint64_t printed_ns;
};

typedef void (*batch_fn)(struct pass *pass, const struct key_batch *batch);

static void print_progress(struct pass *pass)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (pass->printed_ns == 0) {
        pass->printed_ns = now_ns;
    } else if (now_ns - pass->printed_ns >= PROGRESS_NS) {
        pass->printed_ns = now_ns;
        printf("  %" PRIu64 " keys so far, now in db %u\n",
               pass->equal_count + pass->different_count, pass->import->db);
    }
}

static void reconcile(struct pass *pass, const struct key_batch *batch)
{
    const char *differences[IMPORT_BATCH_KEYS];
    struct key_batch stale = {0};
    size_t size_max = pass->steps != NULL ? pass->steps->size_max : SIZE_MAX;
    pass->equal_count += import__compare(pass->import, batch, size_max, differences);
    for (size_t i = 0; i < batch->count; i++) {
        if (differences[i] == NULL) {
            continue;
        }
        pass->different_count++;
        if (pass->copies) {
            stale.keys[stale.count++] = batch->keys[i];
        } else if (pass->steps != NULL) {
            pass->steps->on_difference(pass->steps->context, batch->keys[i], differences[i]);
        } else {
            import__report_key(pass->import, batch->keys[i], differences[i]);
        }
    }
    if (stale.count > 0) {
        import__check_identity(pass->import);
    }
    import__copy(pass->import, &stale);
    print_progress(pass);
}

static void reconcile_surplus(struct pass *pass, const struct key_batch *batch)
{
    struct value_reader values[IMPORT_BATCH_KEYS];
    struct key_batch absent = {0};
    import__read_headers(pass->import, pass->import->source, batch, values);
    for (size_t i = 0; i < batch->count; i++) {
        if (values[i].kind == VALUE_ABSENT) {
            absent.keys[absent.count++] = batch->keys[i];
        }
    }
    if (absent.count > 0) {
        reconcile(pass, &absent);
    }
}

static void handle_by_source(struct pass *pass, const struct key_batch *batch, batch_fn handle)
{
    struct import *import = pass->import;
    const size_t count = batch->count;
    size_t owners[IMPORT_BATCH_KEYS];
    for (size_t i = 0; i < count; i++) {
        owners[i] = import__source_of(import, batch->keys[i]);
    }
    for (size_t source = 0; source < import->sources.count; source++) {
        struct key_batch part = {0};
        for (size_t i = 0; i < count; i++) {
            if (owners[i] == source) {
                part.keys[part.count++] = batch->keys[i];
            }
        }
        if (part.count > 0) {
            import->source = import->sources.items[source].remote;
            handle(pass, &part);
        }
    }
}

static bool has_stopped(const struct pass *pass)
{
    return pass->stops_at_difference && pass->different_count > 0;
}

static void reconcile_listed(struct pass *pass, const struct hash_table *keys)
{
    for (size_t i = 0; i < hash_table_count(keys) && !has_stopped(pass);) {
        struct key_batch batch = {0};
        for (; i < hash_table_count(keys) && batch.count < IMPORT_BATCH_KEYS; i++) {
            const struct bytes *key = hash_table_at(keys, i);
            if (import__admit_key(pass->import, *key)) {
                batch.keys[batch.count++] = *key;
            }
        }
        handle_by_source(pass, &batch, reconcile);
    }
}

/* Returns the next cursor. */
static unsigned long long scan_page(struct pass *pass, struct remote *remote,
                                    unsigned long long cursor, batch_fn handle)
{
    struct import *import = pass->import;
    remote_send(remote, "SCAN %llu COUNT %d", cursor, 4 * IMPORT_BATCH_KEYS);
    redisReply *page = remote_take(remote);
    freeReplyObject(import->page);
    import->page = page;
    cursor = remote_decimal_at(remote, page, 0);
    const redisReply *keys = remote_element(remote, page, 1, REDIS_REPLY_ARRAY);
    for (size_t i = 0; i < keys->elements && !has_stopped(pass);) {
        struct key_batch batch = {0};
        for (; i < keys->elements && batch.count < IMPORT_BATCH_KEYS; i++) {
            struct bytes key = remote_string_at(remote, keys, i);
            if (import__admit_key(import, key)) {
                batch.keys[batch.count++] = key;
            }
        }
        handle_by_source(pass, &batch, handle);
    }
    return cursor;
}

static void scan(struct pass *pass, struct remote *remote, batch_fn handle)
{
    unsigned long long cursor = 0;
    do {
        cursor = scan_page(pass, remote, cursor, handle);
    } while (cursor != 0 && !has_stopped(pass));
}

uint64_t import__compare_page(struct import *import, struct comparison comparison,
                              struct scan_position *position)
{
    struct pass pass = {.import = import, .steps = &comparison};
    import__select(import, position->db);
    if (position->side == 0) {
        position->cursor = scan_page(&pass, import->target, position->cursor, reconcile_surplus);
    } else if (!import->source_lacks_db) {
        position->cursor = scan_page(&pass, import->sources.items[position->side - 1].remote,
                                     position->cursor, reconcile);
    }
    if (position->cursor == 0 && position->side++ == import->sources.count) {
        *position = (struct scan_position){.db = position->db + 1};
    }
    return pass.equal_count + pass.different_count;
}

void import__compare_keys(struct import *import, struct comparison comparison, unsigned db,
                          const struct key_batch *batch)
{
    import__select(import, db);
    handle_by_source(&(struct pass){.import = import, .steps = &comparison}, batch, reconcile);
}

void import__require_subset(struct import *import)
{
    struct pass pass = {.import = import, .stops_at_difference = true};
    for (unsigned db = 0; db < LAYOUT_DATABASES && !has_stopped(&pass); db++) {
        import__select(import, db);
        import__discard_incomplete(import);
        scan(&pass, import->target, reconcile);
    }
    import__read_libraries(import);
    if (pass.different_count > 0 || import__check_libraries(import, false).surplus_count > 0) {
        remote_fail(import->target,
                    "it has data that differs from the source, so nothing was copied; --replace "
                    "overwrites or deletes all such %s",
                    pass.different_count > 0 ? "keys" : "function libraries");
    }
    import->replaces = true;
}

static void reconcile_database(struct pass *pass, unsigned db)
{
    struct import *import = pass->import;
    import__select(import, db);
    scan(pass, import->target, reconcile_surplus);
    for (size_t i = 0; i < import->sources.count && !import->source_lacks_db; i++) {
        scan(pass, import->sources.items[i].remote, reconcile);
    }
}

static struct pass run_pass(struct import *import, bool copies)
{
    struct pass pass = {.import = import, .copies = copies};
    for (unsigned db = 0; db < LAYOUT_DATABASES; db++) {
        reconcile_database(&pass, db);
    }
    return pass;
}

bool import__verify(struct import *import, const struct hash_table *keys, uint64_t *equal_count)
{
    struct pass pass = {.import = import, .stops_at_difference = true};
    for (unsigned db = 0; db < LAYOUT_DATABASES && !has_stopped(&pass); db++) {
        if (keys == NULL) {
            reconcile_database(&pass, db);
        } else if (hash_table_count(&keys[db]) > 0) {
            import__select(import, db);
            reconcile_listed(&pass, &keys[db]);
        }
    }
    import__recheck_source(import);
    *equal_count = pass.equal_count;
    return pass.different_count == 0;
}

static bool reconcile_libraries(struct import *import)
{
    import__read_libraries(import);
    (void)import__check_libraries(import, import->passes_max > 0);
    struct library_differences left = import__check_libraries(import, false);
    if (left.surplus_count + left.missing_count > 0) {
        fprintf(stderr, IMPORT_PROGRAM ": the function libraries differ\n");
    }
    return left.surplus_count + left.missing_count == 0;
}

bool import__run_passes(struct import *import)
{
    const uint64_t passes_max = import->passes_max;
    import__recheck_source(import);
    if (passes_max > 0) {
        import__cancel_replication(import);
    }
    struct pass pass = run_pass(import, passes_max > 0);
    for (uint64_t number = 1; pass.copies && pass.different_count > 0; number++) {
        printf("pass %" PRIu64 ": keys copied or deleted: %" PRIu64 ", already equal: %" PRIu64
               "\n",
               number, pass.different_count, pass.equal_count);
        pass = run_pass(import, number < passes_max);
    }
    bool has_libraries = reconcile_libraries(import);
    import__recheck_source(import);
    printf("keys verified: %" PRIu64 "\n", pass.equal_count);
    if (pass.different_count > 0) {
        fprintf(stderr,
                IMPORT_PROGRAM ": keys that still differ: %" PRIu64 "; stop the clients that write "
                               "to either server, and rerun with --replace\n",
                pass.different_count);
    }
    return import__summarize_losses(import) && pass.different_count == 0 && has_libraries;
}
