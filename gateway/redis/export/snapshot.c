#include "gateway/redis/export/snapshot.h"

#include "base/codec.h"
#include "client/scan/scan_pin.h"
#include "client/snapshot/key_view.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/layout.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    BATCH_BYTES = 512 * 1024,
    READ_AHEAD_BYTES = 4 * 1024 * 1024,
    RENEW_INTERVAL_MS = 60 * 1000,
    RETRY_MS = 50,
};

bool export_snapshot_check(struct export_snapshot *snapshot, int code)
{
    if (code == SKV_SNAPSHOT_LOST) {
        (void)snprintf(snapshot->error, sizeof(snapshot->error),
                       "TRYAGAIN the cluster lost the snapshot, as happens when a server "
                       "restarts; run the export again");
    } else if (code != SKV_OK) {
        store_error_text(snapshot->store, code, snapshot->error);
    }
    return code == SKV_OK;
}

/* ---- batches ---- */

static void close_scan(struct export_snapshot *snapshot)
{
    skv_scan_close(snapshot->scan);
    snapshot->scan = NULL;
}

void export_snapshot_seek(struct export_snapshot *snapshot, uint32_t db, struct bytes prefix)
{
    close_scan(snapshot);
    buf_clear(&snapshot->from);
    buf_clear(&snapshot->prefix);
    layout_head(&snapshot->prefix, db, prefix);
    snapshot->has_more = true;
}

static int open_scan(struct export_snapshot *snapshot)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = snapshot->prefix.data,
                                             .prefix_size = snapshot->prefix.size,
                                             .from = snapshot->from.data,
                                             .from_size = snapshot->from.size,
                                             .bytes_max = READ_AHEAD_BYTES};
    return scan_open_pinned(store_client(snapshot->store), &snapshot->pinned, &options,
                            &snapshot->scan);
}

static void index_batch(struct export_snapshot *snapshot)
{
    struct row_name name;
    bool is_auxiliary = false;
    snapshot->rows.count = 0;
    snapshot->heads.count = 0;
    for (struct reader reader = reader_of(buf_view(&snapshot->batch)); reader_left(&reader) > 0;) {
        struct tree_entry row = {.key = get_sized(&reader, SIZE_MAX)};
        row.value = get_sized(&reader, SIZE_MAX);
        ARRAY_PUSH(&snapshot->rows, row);
        bool is_known = layout_parse(row.key, &name);
        is_auxiliary = is_known && name.kind != ROW_HEAD;
        if (is_known && !is_auxiliary) {
            ARRAY_PUSH(&snapshot->heads, row.key);
        }
    }
    if (snapshot->heads.count == 0 && is_auxiliary) { /* skips the rest of a large value */
        close_scan(snapshot);
        buf_clear(&snapshot->from);
        layout_auxiliary_prefix(&snapshot->from, name.head);
        put_u8(&snapshot->from, UINT8_MAX);
    }
}

/* Pool thread. */
static void scan_batch(void *context)
{
    struct export_snapshot *snapshot = context;
    buf_deinit(&snapshot->batch);
    snapshot->code = snapshot->scan != NULL ? SKV_OK : open_scan(snapshot);
    while (snapshot->code == SKV_OK && snapshot->batch.size < BATCH_BYTES) {
        const struct skv_row *row =
            skv_scan_next(snapshot->scan, store_timeout_ms(snapshot->store));
        snapshot->code = row->code;
        if (row->code == SKV_OK) {
            put_sized(&snapshot->batch, bytes_of(row->key, row->key_size));
            put_sized(&snapshot->batch, bytes_of(row->value, row->value_size));
        }
    }
    index_batch(snapshot);
}

static bool charge_batch(struct export_snapshot *snapshot)
{
    size_t bytes = READ_AHEAD_BYTES + 2 * snapshot->batch.size +
                   snapshot->rows.capacity * (sizeof(struct tree_entry) + sizeof(struct bytes));
    return accounting_set(&snapshot->charge, bytes) ||
           export_snapshot_check(snapshot, STORE_NO_MEMORY);
}

bool export_snapshot_next(struct export_snapshot *snapshot)
{
    fiber_offload(scan_batch, snapshot);
    snapshot->has_more = snapshot->code == SKV_OK;
    return (snapshot->code == SKV_NOT_FOUND || export_snapshot_check(snapshot, snapshot->code)) &&
           charge_batch(snapshot);
}

/* ---- single rows ---- */

/* The rows that the batch lacks. */
struct lookup {
    struct export_snapshot *snapshot;
    struct skv_key *keys;
    size_t *positions; /* of each key in `values` */
    struct bytes *values;
    uint32_t count;
    uint32_t fetched_count;
    struct key_view *view;
    struct buf fetched; /* { sized value } */
    int error;
};

/* Pool thread. Fetches about a batch, so that the transaction can charge for it. */
static void fetch_some(void *context)
{
    struct lookup *lookup = context;
    const struct key_view_options options = {.keys = lookup->keys,
                                             .key_count = lookup->count,
                                             .pinned = &lookup->snapshot->pinned,
                                             .deadline_ns = clock_now_ns(clock_system()) +
                                                            CLUSTER_SNAPSHOT_SILENCE_NS * 2};
    struct skv_client *client = store_client(lookup->snapshot->store);
    buf_clear(&lookup->fetched);
    lookup->error = lookup->view != NULL ? 0 : key_view_open(client, &options, &lookup->view);
    while (lookup->error == 0 && lookup->fetched_count < lookup->count &&
           lookup->fetched.size < BATCH_BYTES) {
        struct key_view_row row;
        lookup->error = key_view_next(lookup->view, options.deadline_ns, &row);
        if (lookup->error == 0) {
            put_sized(&lookup->fetched, row.value);
            lookup->fetched_count++;
        }
    }
}

static void fetch_all(struct tx *tx, void *context)
{
    struct lookup *lookup = context;
    uint64_t progress_ms = loop_monotonic_ms();
    for (uint32_t at = 0; at < lookup->count;) {
        fiber_offload(fetch_some, lookup);
        struct reader reader = reader_of(tx_copy(tx, buf_view(&lookup->fetched)));
        for (; at < lookup->fetched_count; at++) {
            lookup->values[lookup->positions[at]] = get_sized(&reader, SIZE_MAX);
            progress_ms = loop_monotonic_ms();
        }
        int error = lookup->error;
        bool may_pass =
            error == ERR_BUSY || error == ERR_CANCELED || cluster_snapshot_is_silence(error);
        if (may_pass && loop_monotonic_ms() - progress_ms < store_timeout_ms(tx_store(tx))) {
            fiber_sleep_ms(RETRY_MS);
        } else if (error != 0) {
            int code = error == ERR_NOT_FOUND ? SKV_SNAPSHOT_LOST : client_code(error);
            (void)export_snapshot_check(lookup->snapshot, code);
            tx_abort(tx, "%s", lookup->snapshot->error);
        }
    }
}

static int compare_with_row(const void *key, const void *row)
{
    return bytes_compare(*(const struct bytes *)key, ((const struct tree_entry *)row)->key);
}

static void read_rows(void *context, struct tx *tx, const struct bytes *row_keys, size_t count,
                      struct bytes *values)
{
    struct export_snapshot *snapshot = context;
    struct lookup lookup = {.snapshot = snapshot, .values = values};
    lookup.keys = tx_alloc(tx, count * sizeof(*lookup.keys));
    lookup.positions = tx_alloc(tx, count * sizeof(*lookup.positions));
    for (size_t i = 0; i < count; i++) {
        const struct tree_entry *row =
            snapshot->rows.count == 0
                ? NULL
                : bsearch(&row_keys[i], snapshot->rows.items, snapshot->rows.count, sizeof(*row),
                          compare_with_row);
        if (row != NULL) {
            values[i] = row->value;
        } else {
            lookup.keys[lookup.count] = (struct skv_key){row_keys[i].data, row_keys[i].size};
            lookup.positions[lookup.count++] = i;
        }
    }
    bool is_done = lookup.count == 0 || tx_try(tx, fetch_all, &lookup);
    key_view_close(lookup.view);
    buf_deinit(&lookup.fetched);
    if (!is_done) {
        tx_rethrow(tx);
    }
}

bool export_snapshot_run(struct export_snapshot *snapshot, tx_body_fn body, void *context)
{
    return tx_run_frozen(snapshot->store, &snapshot->source, body, context, snapshot->error);
}

/* ---- the pin; the static functions run on a pool thread ---- */

/* Only a user who may read the whole cluster gets a linearizable snapshot. */
static void take(void *context)
{
    struct export_snapshot *snapshot = context;
    struct skv_client *client = store_client(snapshot->store);
    struct cluster_snapshot_options options = {.pin = true,
                                               .all_shards = true,
                                               .linearizable = true,
                                               .timeout_ns =
                                                   store_timeout_ms(snapshot->store) * NS_PER_MS};
    char why[SKV_ERROR_TEXT_BYTES];
    int error = cluster_snapshot_take(client, &options, &snapshot->pinned, why, sizeof(why));
    if (error == ERR_DENIED) {
        options.linearizable = false;
        options.range.prefix = buf_view(&snapshot->readable);
        error = cluster_snapshot_take(client, &options, &snapshot->pinned, why, sizeof(why));
    }
    snapshot->code = client_code(error);
}

static void renew(void *context)
{
    const struct export_snapshot *snapshot = context;
    cluster_snapshot_renew(store_client(snapshot->store), &snapshot->pinned);
}

static void unpin(void *context)
{
    const struct export_snapshot *snapshot = context;
    cluster_snapshot_unpin(store_client(snapshot->store), &snapshot->pinned);
}

bool export_snapshot_open(struct export_snapshot *snapshot, struct bytes readable)
{
    snapshot->charge = accounting_charge_of(snapshot->store);
    if (!charge_batch(snapshot)) {
        return false;
    }
    buf_append_bytes(&snapshot->readable, readable);
    /* A later time could drop a key whose TTL was extended just after the snapshot. */
    snapshot->source = (struct frozen_source){cluster_time_ms(), read_rows, snapshot};
    snapshot->renewed_ms = loop_monotonic_ms();
    fiber_offload(take, snapshot);
    return export_snapshot_check(snapshot, snapshot->code);
}

void export_snapshot_renew(struct export_snapshot *snapshot)
{
    if (loop_monotonic_ms() - snapshot->renewed_ms >= RENEW_INTERVAL_MS) {
        snapshot->renewed_ms = loop_monotonic_ms();
        fiber_offload(renew, snapshot);
    }
}

void export_snapshot_close(struct export_snapshot *snapshot)
{
    close_scan(snapshot);
    fiber_offload(unpin, snapshot);
    cluster_snapshot_free(&snapshot->pinned);
    buf_deinit(&snapshot->readable);
    buf_deinit(&snapshot->prefix);
    buf_deinit(&snapshot->from);
    buf_deinit(&snapshot->batch);
    ARRAY_DEINIT(&snapshot->rows);
    ARRAY_DEINIT(&snapshot->heads);
    charge_release(&snapshot->charge);
}
