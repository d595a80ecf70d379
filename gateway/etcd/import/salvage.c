/* Opens a copy whose source is lost. It undoes the changes after the last complete revision, which
 * may be a part of a transaction or of a pass. An interrupted run can be repeated. */
#include "gateway/etcd/import/internal.h"

#include <inttypes.h>
#include <stdio.h>

/* The source may have outlived the import. This covers three years of 100,000 writes a second. */
#define LOST_REVISIONS_MAX INT64_C(10000000000000)

enum { UNDO_BYTES = 2 * 1024 * 1024 };

struct undo {
    int64_t complete;
    uint64_t position, end; /* the changes that are left */
    struct import_records former;
    size_t bytes;
};

static bool add_former(void *context, const struct etcd_record *change)
{
    struct undo *undo = context;
    struct etcd_record former;
    if (change->position >= undo->end) {
        return false;
    }
    if (!etcd_index_get(import__target_index(), change->key, undo->complete, &former)) {
        former = (struct etcd_record){.key = change->key};
    }
    import__records_add(&undo->former, former);
    undo->position = change->position + 1;
    undo->bytes += former.key.size + former.value_size;
    return undo->former.list.count < IMPORT_FETCH_KEYS && undo->bytes < UNDO_BYTES;
}

/* A record of version 0 deletes its key. */
static void write_again(const struct etcd_record *records, size_t count, int64_t revision)
{
    struct skv_result values[IMPORT_FETCH_KEYS];
    struct etcd_key_value changes[IMPORT_FETCH_KEYS];
    import__target_read(records, count, values);
    for (size_t i = 0; i < count; i++) {
        if (values[i].value_size != records[i].value_size) {
            import__fail("the copy lacks the value of '%s'", import__show(records[i].key));
        }
        changes[i] =
            (struct etcd_key_value){.key = records[i].key,
                                    .value = bytes_of(values[i].value, values[i].value_size),
                                    .create_revision = records[i].create_revision,
                                    .mod_revision = revision,
                                    .version = records[i].version,
                                    .lease = records[i].lease};
    }
    import__target_write(changes, count, 0);
    for (size_t i = 0; i < count; i++) {
        skv_result_free(&values[i]);
    }
}

static void undo_changes(int64_t complete, int64_t revision)
{
    struct undo undo = {.complete = complete,
                        .position = etcd_index_position_of(import__target_index(), complete + 1),
                        .end = import__target_head()->position};
    for (;;) {
        etcd_index_changes(import__target_index(), undo.position, add_former, &undo);
        if (undo.former.list.count == 0) {
            return;
        }
        write_again(undo.former.list.items, undo.former.list.count, revision);
        import__records_deinit(&undo.former);
        undo = (struct undo){.complete = complete, .position = undo.position, .end = undo.end};
    }
}

void import__salvage(const struct import_options *options)
{
    struct import_records leases = {0};
    import__target_claim(options, 0);
    int64_t complete = import__target_head()->compacted;
    int64_t revision = import__target_head()->revision + LOST_REVISIONS_MAX;
    undo_changes(complete, revision);
    int64_t key_count = import__key_count();
    import__infer_leases(options->lease_ttl_s, &leases);
    import__target_release(&leases, revision);
    printf("kept %" PRId64 " keys and %zu leases of revision %" PRId64
           ", unverified; keyspace '%s' is open at revision %" PRId64 "\n",
           key_count, leases.list.count, complete, options->keyspace, revision);
    import__records_deinit(&leases);
}
