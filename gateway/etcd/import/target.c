/* The import's access to the keyspace. The head's `importing_from` is the import's mark: its upper half
 * identifies the source, and its lower half this process. Every write checks the mark. */
#include "base/rng.h"
#include "client/access/writer.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/import/internal.h"
#include "gateway/etcd/log/write.h"

#include <stdio.h>

static struct {
    const struct import_options *options;
    struct skv_client *client;
    struct etcd_keyspace *keyspace;
    char name[ETCD_NAME_BYTES_MAX + 16];
    uint64_t mark;
} target;

const struct etcd_head *import__target_head(void)
{
    const struct etcd_head *head = etcd_keyspace_head(target.keyspace);
    if (head->importing_from != target.mark) {
        import__note_closed(false);
        import__fail("%s: another import has taken over, or it was deleted or restored",
                     target.name);
    }
    return head;
}

const struct etcd_index *import__target_index(void)
{
    import__target_head();
    return etcd_keyspace_index(target.keyspace);
}

void import__target_diverged(void)
{
    import__fail("%s does not match the source's history, so one of them was emptied or restored; "
                 "to keep the copy, run the import with --source-lost",
                 target.name);
}

void import__target_expect(int64_t revision)
{
    if (revision < import__target_head()->revision) {
        import__target_diverged();
    }
}

static bool must_retry(enum etcd_error error, uint64_t *since_ms, const char *where)
{
    if (error == ETCD_NO_LEADER || error == ETCD_TIMEOUT || error == ETCD_TOO_MANY_REQUESTS ||
        error == ETCD_NO_SPACE) {
        import__retry(since_ms, where, etcd_status_of(error).message);
    } else if (error != ETCD_OK) {
        import__fail("%s: %s", where, etcd_status_of(error).message);
    }
    return error != ETCD_OK;
}

/* `evaluate` must recognize its own commit, because an unknown outcome is retried. */
static void commit(enum etcd_error (*evaluate)(void *, struct etcd_batch *), void *context,
                   const char *where)
{
    const struct etcd_write write = {.evaluate = evaluate, .context = context};
    uint64_t since_ms = 0;
    while (must_retry(etcd_write_run(target.keyspace, &write), &since_ms, where)) {
    }
}

static bool note_record(void *context, const struct etcd_record *record)
{
    (void)record;
    *(bool *)context = true;
    return false;
}

static enum etcd_error evaluate_claim(void *context, struct etcd_batch *batch)
{
    (void)context;
    const struct etcd_head *head = etcd_keyspace_head(target.keyspace);
    if (target.options->is_source_lost) {
        if (head->importing_from == 0) {
            import__fail("%s is open, and has no unfinished import", target.name);
        }
        if (head->compacted <= 1) {
            import__fail("%s stays closed, because its first copy is incomplete; import a backup "
                         "of the source",
                         target.name);
        }
        target.mark = head->importing_from >> 32 << 32 | (uint32_t)target.mark;
    }
    bool is_used = head->revision > 1;
    etcd_index_leases(etcd_keyspace_index(target.keyspace), ETCD_COMMITTED, note_record, &is_used);
    if (is_used && head->importing_from == 0) {
        import__fail("%s is open, and has been written to; choose another, or " IMPORT_START_OVER,
                     target.name);
    }
    if (is_used && head->importing_from >> 32 != target.mark >> 32) {
        import__fail("%s has an unfinished import of another etcd cluster; to discard "
                     "it, " IMPORT_START_OVER,
                     target.name);
    }
    etcd_batch_set_importing(batch, target.mark);
    return ETCD_OK;
}

void import__target_claim(const struct import_options *options, uint64_t source_id)
{
    char why[SKV_ERROR_TEXT_BYTES];
    target.options = options;
    target.mark = (source_id ^ source_id >> 32) << 32 | (uint32_t)rng_seed_from_system() | 1;
    snprintf(target.name, sizeof(target.name), "keyspace '%s'", options->keyspace);
    if (skv_open_login(&options->cluster, &options->login, &target.client, why, sizeof(why)) !=
        SKV_OK) {
        import__fail("cannot connect to the shardkv cluster: %s", why);
    }
    client_declare_gateway(target.client);
    etcd_keyspaces_init(target.client, options->timeout_ms);
    etcd_keyspaces_allow_importing();
    uint64_t since_ms = 0;
    while (must_retry(etcd_keyspace_open(bytes_of_string(options->keyspace), &target.keyspace),
                      &since_ms, target.name)) {
    }
    commit(evaluate_claim, NULL, target.name);
    import__note_closed(true);
}

struct changes {
    const struct etcd_key_value *items;
    size_t count;
    int64_t complete;
    uint64_t position; /* of the first record */
};

static enum etcd_error evaluate_changes(void *context, struct etcd_batch *batch)
{
    const struct changes *changes = context;
    if (import__target_head()->position != changes->position) {
        return ETCD_OK;
    }
    for (size_t i = 0; i < changes->count; i++) {
        const struct etcd_key_value *change = &changes->items[i];
        const struct etcd_record record = {
            .kind = change->version != 0 ? ETCD_RECORD_PUT : ETCD_RECORD_DELETE,
            .key = change->key,
            .revision = change->mod_revision,
            .create_revision = change->create_revision,
            .version = change->version,
            .lease = change->lease,
            .value_size = (uint32_t)change->value.size,
        };
        import__target_expect(record.revision);
        etcd_batch_import(batch, &record, change->value);
    }
    if (changes->complete > etcd_batch_compacted(batch)) {
        etcd_batch_raise(batch, changes->complete);
        etcd_batch_compact(batch, changes->complete);
    }
    return ETCD_OK;
}

void import__target_write(const struct etcd_key_value *changes, size_t count, int64_t complete)
{
    for (size_t i = 0; i < count; i++) {
        if (changes[i].value.size > SKV_VALUE_BYTES_MAX) {
            import__fail("the value of '%s' exceeds 8 MiB", import__show(changes[i].key));
        }
    }
    commit(evaluate_changes,
           &(struct changes){changes, count, complete, import__target_head()->position},
           target.name);
}

struct reads {
    struct skv_key keys[IMPORT_FETCH_KEYS];
    size_t count;
    struct skv_result *results;
    int code;
};

static void get_rows(void *context)
{
    struct reads *reads = context;
    reads->code = skv_get_many(target.client, reads->keys, reads->count, target.options->timeout_ms,
                               reads->results);
}

void import__target_read(const struct etcd_record *records, size_t count, struct skv_result *out)
{
    struct reads reads = {.count = count, .results = out};
    struct buf rows = {0};
    for (size_t i = 0; i < count; i++) {
        etcd_row_key(etcd_keyspace_name(target.keyspace), ETCD_ROW_VALUE, records[i].position,
                     &rows);
    }
    for (size_t i = 0; i < count; i++) {
        reads.keys[i] = (struct skv_key){rows.data + i * (rows.size / count), rows.size / count};
    }
    fiber_offload(get_rows, &reads);
    for (uint64_t since_ms = 0; reads.code != SKV_OK; fiber_offload(get_rows, &reads)) {
        for (size_t i = 0; i < count; i++) {
            skv_result_free(&out[i]);
        }
        import__retry(&since_ms, target.name, skv_code_text(reads.code));
    }
    buf_deinit(&rows);
}

struct release {
    const struct import_records *leases;
    int64_t revision;
    uint64_t tried_epoch; /* 0 before the first attempt */
};

static enum etcd_error evaluate_release(void *context, struct etcd_batch *batch)
{
    struct release *release = context;
    const struct etcd_head *head = etcd_keyspace_head(target.keyspace);
    if (head->epoch == release->tried_epoch && head->importing_from == 0 &&
        head->compacted >= release->revision) {
        return ETCD_OK;
    }
    import__target_expect(release->revision);
    release->tried_epoch = head->epoch;
    etcd_batch_raise(batch, release->revision);
    etcd_batch_compact(batch, release->revision);
    for (size_t i = 0; i < release->leases->list.count; i++) {
        const struct etcd_record *grant = &release->leases->list.items[i];
        etcd_batch_grant(batch, grant->lease, grant->ttl_s);
    }
    etcd_batch_set_importing(batch, 0);
    return ETCD_OK;
}

void import__target_release(const struct import_records *leases, int64_t revision)
{
    import__note_closed(false); /* from here on, that is unknown */
    commit(evaluate_release, &(struct release){leases, revision, 0},
           "the copy is complete, but the keyspace may still be closed");
}
