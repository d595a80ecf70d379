/* Brings the index up to a newer head, by adding the new records or by loading all of them.
 *
 * A restore marks the head first, and gateways refuse calls meanwhile. Each transaction of a
 * restore requires its own mark, so a second restore fences the first. In a forced recovery, the
 * state machine sets is_rewound in each head before the shard serves again. The first gateway
 * that sees it renews the head. */
#include "gateway/etcd/log/internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/process/log.h"
#include "gateway/etcd/access/access.h"

#include <inttypes.h>

enum {
    SCAN_BUFFER_BYTES = 8 * 1024 * 1024,
    ROLL_BACK_RECORDS = 256,
    FAILURE_PAUSE_MS = 100,
    USUAL_RECORD_BYTES = 8192, /* larger ones are read one at a time */
};

METRIC(etcd_load_count, COUNTER, "loads of a keyspace's index")

struct appender {
    struct etcd_index *index;
    int64_t revision; /* of the last record */
    int64_t revision_max;
    uint64_t bytes_max;
    uint64_t position;      /* after the last record */
    uint64_t rowless_count; /* positions that follow it */
    bool is_on_loop;
};

/* A sweep may have removed the first puts, together with their implied deletes. */
static enum etcd_error append_implied(struct appender *appender, struct etcd_record record)
{
    uint64_t end = record.position + 1;
    uint64_t count = etcd_index_lease_key_count(appender->index, record.lease);
    if (count > end - appender->position) {
        return ETCD_CORRUPT;
    }
    for (record.position = end - count; record.position < end; record.position++) {
        etcd_index_append_implied(appender->index, &record);
        if (appender->is_on_loop) {
            fiber_yield_if_due();
        }
    }
    return ETCD_OK;
}

/* Any thread. */
static enum etcd_error append(struct appender *appender, uint64_t position, struct bytes row)
{
    struct etcd_record record;
    if (!etcd_record_decode(row, &record) || record.revision < appender->revision ||
        record.revision > appender->revision_max || record.value_size > SKV_VALUE_BYTES_MAX) {
        return ETCD_CORRUPT;
    }
    if (etcd_index_memory_bytes(appender->index) > appender->bytes_max) {
        return ETCD_NO_MEMORY;
    }
    record.position = position;
    appender->revision = record.revision;
    enum etcd_error error = ETCD_OK;
    if (record.kind == ETCD_RECORD_DELETE_ATTACHED) {
        error = append_implied(appender, record);
    } else {
        etcd_index_append(appender->index, &record);
    }
    appender->position = position + 1;
    appender->rowless_count = record.kind == ETCD_RECORD_REVOKE ? (uint64_t)record.version : 0;
    return error;
}

void etcd_log__roll_back(struct etcd_index *index, uint64_t position, uint64_t end)
{
    while (end > position) {
        end -= min_of(end - position, ROLL_BACK_RECORDS);
        etcd_index_roll_back(index, end);
        fiber_yield_if_due();
    }
}

/* ---- catching up ---- */

/* Lowers *count to the rows before the first missing one, which may be that of an implied delete. */
static enum etcd_error fetch_records(struct etcd_keyspace *keyspace, struct etcd_row *rows,
                                     size_t *count, uint64_t version)
{
    enum etcd_error error = etcd_log__fetch(keyspace, ETCD_ROW_RECORD, rows, *count, version);
    if (error != ETCD_COMPACTED || rows[0].version == 0 ||
        !etcd_log__is_in_epoch(&keyspace->seen, keyspace->head.epoch)) {
        return error;
    }
    size_t present = 0;
    while (present < *count && rows[present].version != 0) {
        present++;
    }
    while (*count > present) {
        blob_unref(rows[--*count].blob);
    }
    return ETCD_OK;
}

/* Appends the record at *position if it is cached, and otherwise one round of gets. */
static enum etcd_error append_some(struct etcd_keyspace *keyspace,
                                   const struct etcd_head_row *target, struct appender *appender,
                                   uint64_t *position)
{
    struct etcd_cache_key key = etcd_log__cache_key(keyspace, ETCD_ROW_RECORD, *position);
    const struct blob *cached = etcd_cache_get(key, target->version);
    if (cached != NULL) {
        enum etcd_error error = append(appender, (*position)++, blob_view(cached));
        etcd_cache_remove(key);
        return error;
    }
    size_t count = min_of(target->head.position - *position, ETCD_GETS_MAX);
    struct etcd_row *rows = mem_calloc(count, sizeof(*rows));
    for (size_t i = 0; i < count; i++) {
        rows[i] = (struct etcd_row){.number = *position + i, .size_max = USUAL_RECORD_BYTES};
    }
    enum etcd_error error = fetch_records(keyspace, rows, &count, target->version);
    *position += count;
    for (size_t i = 0; i < count; i++, key.position++) {
        if (error == ETCD_OK && rows[i].blob == NULL) {
            rows[i] = (struct etcd_row){.number = key.position};
            error = etcd_log__fetch(keyspace, ETCD_ROW_RECORD, &rows[i], 1, target->version);
        }
        error =
            error == ETCD_OK ? append(appender, rows[i].number, blob_view(rows[i].blob)) : error;
        etcd_cache_remove(key);
        blob_unref(rows[i].blob);
    }
    free(rows);
    return error;
}

/* ETCD_COMPACTED: it needs a load. */
static enum etcd_error catch_up(struct etcd_keyspace *keyspace, const struct etcd_head_row *target)
{
    if (target->version <= keyspace->version) {
        return ETCD_OK;
    }
    if (target->head.position < keyspace->head.position ||
        target->head.revision < keyspace->head.revision) {
        return ETCD_CORRUPT;
    }
    struct appender appender = {keyspace->index,         keyspace->head.revision,
                                target->head.revision,   etcd_log__load_bytes_max(keyspace),
                                keyspace->head.position, .is_on_loop = true};
    for (uint64_t position = keyspace->head.position; position < target->head.position;) {
        enum etcd_error error = append_some(keyspace, target, &appender, &position);
        if (error != ETCD_OK) {
            etcd_log__roll_back(keyspace->index, keyspace->head.position, position);
            return error;
        }
        position += appender.rowless_count;
        fiber_yield_if_due();
    }
    etcd_log__publish(keyspace, &target->head, target->version);
    return ETCD_OK;
}

/* ---- loading ---- */

struct load {
    struct etcd_cluster cluster;
    uint64_t epoch;
    struct etcd_head_row row;
    struct appender appender;
    enum etcd_error error;
};

/* Pool thread. The head comes first. */
static enum etcd_error read_rows(struct load *load, struct skv_scan *scan)
{
    enum etcd_error error = ETCD_OK;
    while (error == ETCD_OK) {
        const struct skv_row *row = skv_scan_next(scan, load->cluster.timeout_ms);
        if (row->code != SKV_OK) {
            return row->code == SKV_NOT_FOUND ? ETCD_OK : etcd_cluster_error(row->code);
        }
        struct bytes name;
        struct bytes value = bytes_of(row->value, row->value_size);
        enum etcd_row_kind kind = ETCD_ROW_HEAD;
        uint64_t position = 0;
        if (!etcd_row_parse(bytes_of(row->key, row->key_size), &name, &kind, &position)) {
            continue;
        }
        if (kind == ETCD_ROW_HEAD) {
            load->row = etcd_log__decode_head(value, 0);
            load->appender.revision_max = load->row.head.revision;
        } else if (!etcd_log__is_in_epoch(&load->row, load->epoch)) {
            break;
        } else if (kind == ETCD_ROW_RECORD && position < load->row.head.position) {
            error = append(&load->appender, position, value);
            etcd_index_commit(load->appender.index, position + 1);
        }
    }
    return error;
}

/* Pool thread. Without a snapshot, it could read a put, and miss its delete because of a sweep. */
static void scan_log(void *context)
{
    struct load *load = context;
    struct buf prefix = {0};
    struct buf end = {0};
    etcd_row_prefix(load->cluster.name, &prefix);
    etcd_row_key(load->cluster.name, ETCD_ROW_RECORD, UINT64_MAX, &end);
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .end = end.data,
                                             .end_size = end.size,
                                             .bytes_max = SCAN_BUFFER_BYTES,
                                             .consistent = 1};
    struct skv_scan *scan = NULL;
    char why[SKV_ERROR_TEXT_BYTES];
    int code = skv_scan_open(load->cluster.client, &options, &scan, why, sizeof(why));
    load->error = code == SKV_OK ? read_rows(load, scan) : etcd_cluster_error(code);
    skv_scan_close(scan);
    buf_deinit(&end);
    buf_deinit(&prefix);
}

static void destroy_index(void *index)
{
    while (!etcd_index_destroy_step(index)) {
        fiber_sleep_ms(0);
    }
}

static void replace_index(struct etcd_keyspace *keyspace, struct etcd_index *index,
                          const struct etcd_head *head, uint64_t version)
{
    fiber_start(destroy_index, keyspace->index);
    keyspace->index = index;
    keyspace->loaded_compacted = head->compacted;
    if (head->epoch != keyspace->head.epoch) {
        keyspace->epoch_version = version;
        memset(keyspace->sweep_limits, 0, sizeof(keyspace->sweep_limits));
    }
    etcd_log__publish(keyspace, head, version);
}

/* ETCD_COMPACTED: the epoch has ended, and `seen` is newer. */
static enum etcd_error load_index(struct etcd_keyspace *keyspace,
                                  const struct etcd_head_row *target)
{
    uint64_t start_ms = loop_monotonic_ms();
    struct load load = {.cluster = keyspace->cluster,
                        .epoch = target->head.epoch,
                        .appender.bytes_max = etcd_log__load_bytes_max(keyspace),
                        .row.refusal = ETCD_NO_KEYSPACE,
                        .appender.index = etcd_index_create()};
    fiber_offload(scan_log, &load);
    if (load.error == ETCD_OK) { /* `seen` must not be older than the snapshot */
        load.error = etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms);
    }
    if (load.error == ETCD_OK && !etcd_log__is_in_epoch(&load.row, load.epoch)) {
        load.error = ETCD_COMPACTED;
    }
    /* Older verdicts may be about a deleted keyspace with this name. */
    if (load.error == ETCD_OK && load.row.head.id != keyspace->head.id && !etcd_access_refresh()) {
        load.error = ETCD_NO_LEADER;
    }
    if (load.error != ETCD_OK) {
        destroy_index(load.appender.index);
        return load.error;
    }
    keyspace->is_loaded = true;
    keyspace->silent_ticks = 0;
    replace_index(keyspace, load.appender.index, &load.row.head, target->version);
    metric_add(&etcd_load_count, 1);
    log_event(LOG_INFO, "etcd.loaded",
              "keyspace=%s revision=%" PRId64 " bytes=%" PRIu64 " ms=%" PRIu64, keyspace->name,
              keyspace->head.revision, keyspace->index_share.amount,
              loop_monotonic_ms() - start_ms);
    return ETCD_OK;
}

void etcd_log__unload(struct etcd_keyspace *keyspace, enum etcd_error refusal)
{
    struct etcd_head head = keyspace->head;
    head.epoch = etcd_log__random();
    head.compacted = head.revision + 1;
    keyspace->is_loaded = false;
    keyspace->follow_error = refusal;
    replace_index(keyspace, etcd_index_create(), &head, 0);
}

/* A recovery gives the head a version from the clock, which exceeds every lost revision. */
static enum etcd_error renew(struct etcd_keyspace *keyspace, const struct etcd_head_row *target)
{
    struct etcd_head head = target->head;
    etcd_head_renew(&head, etcd_log__random(), keyspace->head.revision, target->version);
    log_event(LOG_WARN, "etcd.rewound", "keyspace=%s revision=%" PRId64, keyspace->name,
              target->head.revision);
    enum etcd_error error = etcd_cluster_replace_head(&keyspace->cluster, target->version, &head);
    error = error == ETCD_OK ? etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms) : error;
    return error == ETCD_OK ? ETCD_COMPACTED : error;
}

/* ETCD_COMPACTED: try again with `seen`. */
static enum etcd_error reach(struct etcd_keyspace *keyspace, struct etcd_head_row target)
{
    if (keyspace->is_loaded && !etcd_log__is_in_epoch(&target, keyspace->head.epoch)) {
        etcd_log__unload(keyspace, target.refusal);
    }
    if (target.refusal != ETCD_OK) {
        return target.refusal;
    }
    if (target.head.is_rewound) {
        return renew(keyspace, &target);
    }
    enum etcd_error error = keyspace->is_loaded ? catch_up(keyspace, &target) : ETCD_COMPACTED;
    return error == ETCD_COMPACTED ? load_index(keyspace, &target) : error;
}

void etcd_log__follow(struct etcd_keyspace *keyspace)
{
    uint64_t count = keyspace->followed_count;
    if (count == keyspace->seen_count) {
        return;
    }
    enum etcd_error error = ETCD_COMPACTED;
    while (error == ETCD_COMPACTED) {
        count = keyspace->seen_count;
        error = reach(keyspace, keyspace->seen);
    }
    if (error != ETCD_OK && error != keyspace->follow_error) {
        LOG_WARN_LIMITED("etcd.unavailable", "keyspace=%s why=\"%s\"", keyspace->name,
                         etcd_status_of(error).message);
    }
    keyspace->follow_error = error;
    keyspace->followed_count = count;
    wait_queue_wake_all(&keyspace->followed);
    if (error == ETCD_OK) {
        etcd_sweep_forget(keyspace);
    } else if (error != keyspace->seen.refusal) {
        fiber_sleep_ms(FAILURE_PAUSE_MS);
    }
}
