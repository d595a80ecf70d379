/* Compares the target with one revision of the source, and copies the differences. */
#include "gateway/etcd/import/internal.h"

#include <inttypes.h>

#define ALL_KEYS ((struct etcd_keys){IMPORT_UNBOUNDED, IMPORT_UNBOUNDED})
#define NEWEST   (INT64_MAX - 1)

enum {
    SILENT_KEYS_MAX = 10 * 1000
}; /* a short verification must not displace the lag in the output */

/* Earlier records are verified or superseded. */
static uint64_t verified_position;

void import__records_deinit(struct import_records *records)
{
    ARRAY_DEINIT(&records->list);
    message_arena_deinit(&records->arena);
}

void import__records_add(struct import_records *records, struct etcd_record record)
{
    record.key = message_arena_copy(&records->arena, record.key);
    ARRAY_PUSH(&records->list, record);
}

static void sort_records(struct import_records *records, int (*compare)(const void *, const void *))
{
    if (records->list.count > 0) {
        qsort(records->list.items, records->list.count, sizeof(struct etcd_record), compare);
    }
}

static bool matches(const struct etcd_record *record, const struct etcd_key_value *kv)
{
    return record->revision == kv->mod_revision && record->create_revision == kv->create_revision &&
           record->version == kv->version && record->lease == kv->lease;
}

/* ---- copying ---- */

struct differences {
    struct import_records missing, surplus;
    struct import_records outdated; /* the target's records of the missing keys */
    bool has_common_key;            /* which both sides created at the same revision */
    const struct etcd_range_response *page;
    size_t next; /* in the page */
};

/* `copy` is the target's record of the key, or NULL. */
static void add_missing(struct differences *differences, const struct etcd_key_value *kv,
                        const struct etcd_record *copy)
{
    import__target_expect(kv->mod_revision);
    int64_t complete = import__target_head()->compacted;
    if (kv->create_revision <= complete &&
        (copy == NULL || copy->create_revision != kv->create_revision)) {
        import__target_diverged();
    }
    if (copy != NULL) {
        import__records_add(&differences->outdated, *copy);
    }
    import__records_add(&differences->missing,
                        (struct etcd_record){.key = kv->key, .revision = kv->mod_revision});
}

/* Merges the target's keys with the page. */
static bool compare_key(void *context, const struct etcd_record *record)
{
    struct differences *differences = context;
    while (differences->next < differences->page->kvs_count) {
        const struct etcd_key_value *kv = &differences->page->kvs[differences->next];
        int order = bytes_compare(kv->key, record->key);
        if (order > 0) {
            break;
        }
        differences->next++;
        if (order < 0 || !matches(record, kv)) {
            add_missing(differences, kv, order == 0 ? record : NULL);
        }
        if (order == 0) {
            differences->has_common_key |= kv->create_revision == record->create_revision;
            return true;
        }
    }
    import__records_add(&differences->surplus, *record);
    return true;
}

static bool find_differences(int64_t revision, struct differences *differences)
{
    struct etcd_range_request request = {.key = IMPORT_UNBOUNDED,
                                         .range_end = IMPORT_UNBOUNDED,
                                         .revision = revision,
                                         .keys_only = true};
    for (bool has_more = true; has_more;) {
        struct message_arena arena = {0};
        const struct etcd_range_response *page = import__source_range(request, &arena);
        if (page == NULL) {
            message_arena_deinit(&arena);
            return false;
        }
        struct etcd_keys keys = {request.key, IMPORT_UNBOUNDED};
        has_more = page->more && page->kvs_count > 0;
        if (has_more) {
            struct bytes last = page->kvs[page->kvs_count - 1].key;
            void *successor = message_arena_alloc(&differences->missing.arena, last.size + 1);
            keys.end = bytes_of(memcpy(successor, last.data, last.size), last.size + 1);
            request.key = keys.end;
            import__progress("listing: %" PRId64 " keys left", page->count);
        }
        differences->page = page;
        differences->next = 0;
        etcd_index_range(import__target_index(), keys, NEWEST, compare_key, differences);
        while (differences->next < page->kvs_count) {
            add_missing(differences, &page->kvs[differences->next++], NULL);
        }
        message_arena_deinit(&arena);
    }
    return true;
}

/* Fails if the source did not have these records at the complete revision. False: it has compacted
 * too much to tell. */
static bool confirm_history(const struct import_records *records)
{
    int64_t complete = import__target_head()->compacted;
    bool is_confirmed = true;
    for (size_t done = 0, count = 1; done < records->list.count && count > 0; done += count) {
        struct message_arena arena = {0};
        struct etcd_key_value originals[IMPORT_FETCH_KEYS];
        const struct etcd_record *copies = records->list.items + done;
        count =
            import__source_fetch(complete, copies, records->list.count - done, originals, &arena);
        is_confirmed &= count > 0;
        for (size_t i = 0; i < count; i++) {
            if (copies[i].revision > complete || matches(&copies[i], &originals[i])) {
                continue;
            }
            /* A compaction may have overtaken the read, or hidden a deletion from the watch. */
            if (import__source_fetch(copies[i].revision, &copies[i], 1, originals, &arena) > 0) {
                import__target_diverged();
            }
            is_confirmed = false;
        }
        message_arena_deinit(&arena);
    }
    return is_confirmed;
}

/* A source that was emptied or restored may have passed the target's revision again. The target may
 * then be the last copy of the records that a pass would replace. */
static void require_same_history(const struct differences *differences)
{
    if (import__target_head()->compacted <= 1) {
        return; /* there is no complete copy yet */
    }
    bool is_confirmed = confirm_history(&differences->surplus);
    is_confirmed &= confirm_history(&differences->outdated);
    if (!is_confirmed && !differences->has_common_key) {
        import__target_diverged();
    }
}

/* The deletions' own revisions are unknown, but follow the complete one and are at most `revision`. */
static void delete_keys(int64_t revision, const struct etcd_record *records, size_t count)
{
    const struct etcd_head *head = import__target_head();
    int64_t earliest =
        head->revision + (head->revision == head->compacted && head->revision < revision);
    struct etcd_key_value changes[IMPORT_FETCH_KEYS];
    size_t pending = 0;
    for (size_t i = 0; i < count; i++) {
        changes[pending++] =
            (struct etcd_key_value){.key = records[i].key, .mod_revision = earliest};
        if (pending == IMPORT_FETCH_KEYS || i + 1 == count) {
            import__target_write(changes, pending, 0);
            pending = 0;
        }
    }
}

/* Returns how many of them it has copied. */
static size_t copy_some(int64_t revision, const struct etcd_record *records, size_t count)
{
    struct message_arena arena = {0};
    struct etcd_key_value changes[IMPORT_FETCH_KEYS];
    import__progress("copying: %zu keys left", count);
    count = import__source_fetch(revision, records, count, changes, &arena);
    for (size_t i = 0; i < count; i++) {
        if (changes[i].mod_revision != records[i].revision) {
            count = i; /* a compaction has overtaken the read */
        }
    }
    import__target_write(changes, count, 0);
    message_arena_deinit(&arena);
    return count;
}

static int by_revision(const void *left, const void *right)
{
    const struct etcd_record *a = left, *b = right;
    return (a->revision > b->revision) - (a->revision < b->revision);
}

bool import__copy(int64_t revision)
{
    struct differences differences = {0};
    struct import_records *missing = &differences.missing;
    import__target_expect(revision);
    bool ok = find_differences(revision, &differences);
    verified_position = 0; /* equal revisions prove nothing if the source was restored */
    if (ok) {
        require_same_history(&differences);
        delete_keys(revision, differences.surplus.list.items, differences.surplus.list.count);
        sort_records(missing, by_revision);
    }
    for (size_t done = 0; ok && done < missing->list.count;) {
        size_t count = copy_some(revision, missing->list.items + done, missing->list.count - done);
        ok = count > 0;
        done += count;
    }
    if (ok) {
        import__target_write(NULL, 0, revision);
    }
    import__records_deinit(missing);
    import__records_deinit(&differences.surplus);
    import__records_deinit(&differences.outdated);
    return ok;
}

/* ---- verification ---- */

static bool add_if_current(void *context, const struct etcd_record *record)
{
    struct import_records *records = context;
    struct etcd_record current;
    if (etcd_index_get(import__target_index(), record->key, NEWEST, &current) &&
        current.position == record->position) {
        import__records_add(records, current);
    }
    return records->list.count < IMPORT_FETCH_KEYS;
}

/* Returns how many of them it has compared. */
static size_t verify_some(int64_t revision, struct import_records *records)
{
    const struct etcd_record *copies = records->list.items;
    struct etcd_key_value originals[IMPORT_FETCH_KEYS];
    struct skv_result values[IMPORT_FETCH_KEYS];
    size_t count =
        import__source_fetch(revision, copies, records->list.count, originals, &records->arena);
    if (count > 0) {
        import__target_read(copies, count, values);
    }
    const struct etcd_record *wrong = NULL;
    for (size_t i = 0; i < count; i++) {
        if (!matches(&copies[i], &originals[i]) ||
            copies[i].value_size != originals[i].value.size ||
            !bytes_equal(bytes_of(values[i].value, values[i].value_size), originals[i].value)) {
            wrong = &copies[i];
        }
        skv_result_free(&values[i]);
    }
    /* A second read shows whether a compaction has overtaken the first. */
    if (wrong != NULL && import__source_fetch(revision, wrong, 1, originals, &records->arena) > 0) {
        import__fail("the copy of '%s' differs from the source; to start over, " IMPORT_START_OVER,
                     import__show(wrong->key));
    }
    return wrong == NULL ? count : 0;
}

bool import__verify(int64_t revision)
{
    for (size_t total = 0;;) {
        struct import_records records = {0};
        etcd_index_changes(import__target_index(), verified_position, add_if_current, &records);
        size_t found = records.list.count;
        size_t count = found > 0 ? verify_some(revision, &records) : 0;
        if (count > 0) {
            verified_position = records.list.items[count - 1].position + 1;
        }
        import__records_deinit(&records);
        if (count == 0) {
            return found == 0;
        }
        total += count;
        if (total > SILENT_KEYS_MAX) {
            import__progress("verifying: %zu keys done", total);
        }
    }
}

int64_t import__key_count(void)
{
    return etcd_index_count(import__target_index(), ALL_KEYS, NEWEST);
}

bool import__verify_count(int64_t revision)
{
    struct message_arena arena = {0};
    const struct etcd_range_request request = {.key = IMPORT_UNBOUNDED,
                                               .range_end = IMPORT_UNBOUNDED,
                                               .revision = revision,
                                               .count_only = true};
    const struct etcd_range_response *response = import__source_range(request, &arena);
    /* A watch from the compacted revision lacks that revision's deletions. The next pass finds them. */
    bool is_equal = response != NULL && response->count == import__key_count();
    message_arena_deinit(&arena);
    return is_equal;
}

/* ---- leases ---- */

static int by_lease(const void *left, const void *right)
{
    const struct etcd_record *a = left, *b = right;
    return (a->lease > b->lease) - (a->lease < b->lease);
}

void import__sort_by_lease(struct import_records *records)
{
    sort_records(records, by_lease);
}

bool import__has_lease(const struct import_records *sorted, const struct etcd_record *record)
{
    return sorted->list.count > 0 && bsearch(record, sorted->list.items, sorted->list.count,
                                             sizeof(*record), by_lease) != NULL;
}

void import__drop_leases(struct import_records *leases, struct import_records *ended)
{
    size_t kept = 0;
    import__sort_by_lease(ended);
    for (size_t i = 0; i < leases->list.count; i++) {
        if (!import__has_lease(ended, &leases->list.items[i])) {
            leases->list.items[kept++] = leases->list.items[i];
        }
    }
    leases->list.count = kept;
}

static bool add_lease(void *context, const struct etcd_record *record)
{
    struct import_records *leases = context;
    if (record->lease != 0) {
        ARRAY_PUSH(&leases->list, (struct etcd_record){.lease = record->lease});
    }
    return true;
}

void import__infer_leases(int64_t ttl_s, struct import_records *out)
{
    size_t kept = 0;
    etcd_index_range(import__target_index(), ALL_KEYS, NEWEST, add_lease, out);
    import__sort_by_lease(out);
    for (size_t i = 0; i < out->list.count; i++) {
        int64_t lease = out->list.items[i].lease;
        if (kept == 0 || out->list.items[kept - 1].lease != lease) {
            out->list.items[kept++] = (struct etcd_record){.lease = lease, .ttl_s = ttl_s};
        }
    }
    out->list.count = kept;
}

static bool check_lease(void *leases, const struct etcd_record *record)
{
    if (record->lease != 0 && !import__has_lease(leases, record)) {
        import__fail("the source lacks lease %" PRIx64
                     " of its key '%s'; rewrite or delete that key, and run the import again",
                     (uint64_t)record->lease, import__show(record->key));
    }
    return true;
}

void import__verify_leases(struct import_records *leases)
{
    import__sort_by_lease(leases);
    etcd_index_range(import__target_index(), ALL_KEYS, NEWEST, check_lease, leases);
}
