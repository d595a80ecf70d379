/* Reads values from the current batch, the cache or the cluster. */
#include "gateway/etcd/log/batch.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/memory/accounting.h"

enum {
    ROUND_BYTES = 4 * 1024 * 1024,
    LIST_VALUES_MIN = 16, /* fewer misses are not taken for a list */
    COLD_MS = 1000,
    READ_AHEAD_VALUES_MAX = 4096,
};

METRIC(etcd_value_read_count, COUNTER, "values that were read from the cluster")

enum etcd_error etcd_log__fetch(struct etcd_keyspace *keyspace, enum etcd_row_kind kind,
                                struct etcd_row *rows, size_t count, uint64_t version)
{
    uint64_t epoch = keyspace->head.epoch;
    enum etcd_error error = etcd_cluster_get(&keyspace->cluster, kind, rows, count);
    bool is_missing = false;
    bool is_newer = false; /* a restore has written it, or a large transaction after its head */
    for (size_t i = 0; i < count; i++) {
        is_missing |= rows[i].version == 0;
        is_newer |= rows[i].version > version;
    }
    if (error == ETCD_OK && (is_missing || is_newer)) {
        error = etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms);
    }
    bool has_ended =
        keyspace->head.epoch != epoch || !etcd_log__is_in_epoch(&keyspace->seen, epoch);
    return error == ETCD_OK && (is_missing || has_ended) ? ETCD_COMPACTED : error;
}

static struct blob *find(struct etcd_keyspace *keyspace, const struct etcd_value *value)
{
    static struct blob *empty;
    if (value->size == 0) {
        empty = empty != NULL ? empty : blob_copy(BYTES_EMPTY);
        return empty;
    }
    if (value->position >= keyspace->head.position) {
        return keyspace->batch != NULL ? etcd_batch__value(keyspace->batch, value->position) : NULL;
    }
    struct blob *blob = etcd_cache_get(
        etcd_log__cache_key(keyspace, ETCD_ROW_VALUE, value->position), keyspace->version);
    return blob != NULL && blob_view(blob).size == value->size ? blob : NULL;
}

bool etcd_values_find(struct etcd_keyspace *keyspace, struct etcd_value *values, size_t count)
{
    bool has_all = true;
    for (size_t i = 0; i < count; i++) {
        if (values[i].blob == NULL) {
            values[i].blob = blob_ref(find(keyspace, &values[i]));
            has_all &= values[i].blob != NULL;
        }
    }
    return has_all;
}

/* Loads some of the first values, and sets *count to their number. */
static enum etcd_error load_round(struct etcd_keyspace *keyspace, struct etcd_value *values,
                                  size_t *count)
{
    ARRAY(struct etcd_row) rows = {0};
    size_t end = 0;
    for (size_t bytes = 0; end < min_of(*count, ETCD_GETS_MAX) && bytes < ROUND_BYTES; end++) {
        if (!etcd_values_find(keyspace, &values[end], 1)) {
            ARRAY_PUSH(&rows, (struct etcd_row){.number = values[end].position,
                                                .size_max = values[end].size});
            bytes += values[end].size;
        }
    }
    *count = end;
    if (rows.count == 0) {
        return ETCD_OK;
    }
    metric_add(&etcd_value_read_count, rows.count);
    enum etcd_error error =
        etcd_log__fetch(keyspace, ETCD_ROW_VALUE, rows.items, rows.count, keyspace->version);
    if (rows.count >= LIST_VALUES_MIN) {
        keyspace->cold_until_ms = loop_monotonic_ms() + COLD_MS;
    }
    for (size_t i = 0; i < rows.count; i++) {
        struct blob *blob = rows.items[i].blob;
        while (values->blob != NULL) {
            values++;
        }
        error = error == ETCD_OK && (blob == NULL || blob_view(blob).size != values->size)
                    ? ETCD_CORRUPT
                    : error;
        if (error == ETCD_OK) {
            values->blob = blob;
            etcd_cache_put(etcd_log__cache_key(keyspace, ETCD_ROW_VALUE, values->position), 0,
                           blob_ref(blob));
        } else {
            blob_unref(blob);
        }
    }
    ARRAY_DEINIT(&rows);
    return error;
}

static enum etcd_error load(struct etcd_keyspace *keyspace, uint64_t epoch,
                            struct etcd_value *values, size_t count)
{
    enum etcd_error error = ETCD_OK;
    for (size_t at = 0, taken = 0; at < count && error == ETCD_OK; at += taken) {
        if (at > 0) {
            fiber_yield_if_due();
        }
        taken = count - at;
        error = keyspace->head.epoch == epoch ? load_round(keyspace, values + at, &taken)
                                              : ETCD_COMPACTED;
    }
    return error;
}

enum etcd_error etcd_values_load(struct etcd_keyspace *keyspace, struct etcd_value *values,
                                 size_t count)
{
    uint64_t epoch = keyspace->head.epoch;
    if (keyspace->is_reading_ahead && count >= LIST_VALUES_MIN &&
        !etcd_values_find(keyspace, values, LIST_VALUES_MIN)) {
        (void)wait_queue_wait(&keyspace->read_ahead_done, UINT64_MAX);
    }
    return load(keyspace, epoch, values, count);
}

/* ---- reading ahead ---- */

struct read_ahead {
    struct etcd_keyspace *keyspace;
    uint64_t epoch;
    size_t count_max;
    size_t bytes;
    ARRAY(struct etcd_value) values;
};

static bool list_value(void *context, const struct etcd_record *record)
{
    struct read_ahead *ahead = context;
    ARRAY_PUSH(&ahead->values, (struct etcd_value){record->position, record->value_size, NULL});
    ahead->bytes += record->value_size;
    return ahead->values.count < ahead->count_max &&
           ahead->bytes < accounting_cache_bytes((size_t)ROUND_BYTES * 4) / 4;
}

static void read_ahead(void *context)
{
    struct read_ahead *ahead = context;
    (void)load(ahead->keyspace, ahead->epoch, ahead->values.items, ahead->values.count);
    for (size_t i = 0; i < ahead->values.count; i++) {
        blob_unref(ahead->values.items[i].blob);
    }
    ahead->keyspace->is_reading_ahead = false;
    wait_queue_wake_all(&ahead->keyspace->read_ahead_done);
    ARRAY_DEINIT(&ahead->values);
    free(ahead);
}

void etcd_values_read_ahead(struct etcd_keyspace *keyspace, struct etcd_keys keys, int64_t revision,
                            size_t count)
{
    if (keyspace->is_reading_ahead || loop_monotonic_ms() > keyspace->cold_until_ms ||
        revision < keyspace->head.compacted || revision > keyspace->head.revision) {
        return;
    }
    struct read_ahead *ahead = mem_alloc(sizeof(*ahead));
    *ahead = (struct read_ahead){.keyspace = keyspace,
                                 .epoch = keyspace->head.epoch,
                                 .count_max = min_of(count, READ_AHEAD_VALUES_MAX)};
    (void)etcd_index_range_step(keyspace->index, keys, revision, list_value, ahead);
    keyspace->is_reading_ahead = true;
    fiber_start(read_ahead, ahead);
}
