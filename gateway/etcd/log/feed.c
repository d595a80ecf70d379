/* Watches a keyspace's rows. That only saves gets and delay, so changes may be late or missing. */
#include "gateway/etcd/log/internal.h"

#include "client/watch/watch_polling.h"

enum { DRAIN_BYTES_MAX = 2 * 1024 * 1024, CHANGE_BYTES = 1024, BUFFER_BYTES = 4 * 1024 * 1024 };

static void cache_row(struct etcd_keyspace *keyspace, struct etcd_cache_key key,
                      const struct skv_change *change)
{
    if (!keyspace->is_loaded || change->version <= keyspace->epoch_version) {
        return;
    }
    bool is_known = key.kind == ETCD_ROW_RECORD ? key.position < keyspace->head.position
                                                : etcd_cache_get(key, UINT64_MAX) != NULL;
    if (!is_known) {
        etcd_cache_put(key, change->version,
                       blob_copy(bytes_of(change->value, change->value_size)));
    }
}

static void take(struct etcd_keyspace *keyspace, const struct skv_change *change)
{
    struct bytes name;
    enum etcd_row_kind kind = ETCD_ROW_HEAD;
    uint64_t number = 0;
    if (change->kind != SKV_CHANGE_LOST &&
        !etcd_row_parse(bytes_of(change->key, change->key_size), &name, &kind, &number)) {
        return;
    }
    if (change->kind != SKV_CHANGE_PUT) {
        if (kind == ETCD_ROW_HEAD) {
            etcd_log__poll(keyspace);
        }
    } else if (kind == ETCD_ROW_HEAD) {
        struct etcd_head_row row =
            etcd_log__decode_head(bytes_of(change->value, change->value_size), change->version);
        etcd_log__hint_head(keyspace, &row);
    } else if (kind == ETCD_ROW_TURN) {
        uint32_t hold_ms = change->value_size == sizeof(uint32_t) ? load_u32(change->value) : 0;
        etcd_turns_note_request(&keyspace->turns, (uint32_t)number, hold_ms, loop_monotonic_ms());
    } else if (kind != ETCD_ROW_LEASE) {
        cache_row(keyspace, etcd_log__cache_key(keyspace, kind, number), change);
    }
}

static void drain(void *context)
{
    struct etcd_keyspace *keyspace = context;
    if (keyspace->watch == NULL) {
        return;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    if (!keyspace->is_watching &&
        watch_connection_state(keyspace->watch, why, sizeof(why)) == SKV_OK) {
        keyspace->is_watching = true;
        etcd_log__poll(keyspace); /* for the commits before the watch's start */
    }
    for (size_t bytes = 0; bytes < DRAIN_BYTES_MAX;) {
        const struct skv_change *change = skv_watch_next(keyspace->watch, 0);
        if (change->outcome != SKV_DONE) {
            return;
        }
        take(keyspace, change);
        bytes += CHANGE_BYTES + change->value_size;
    }
    loop_post(&keyspace->drain);
}

/* Any thread. */
static void on_ready(void *task)
{
    loop_post(task);
}

void etcd_log__unwatch(struct etcd_keyspace *keyspace)
{
    skv_watch_close(keyspace->watch);
    keyspace->watch = NULL;
    keyspace->is_watching = false;
}

void etcd_log__watch(struct etcd_keyspace *keyspace)
{
    char why[SKV_ERROR_TEXT_BYTES];
    if (keyspace->watch != NULL) {
        int state = watch_connection_state(keyspace->watch, why, sizeof(why));
        if (state == SKV_OK || state == SKV_UNAVAILABLE) {
            return;
        }
        etcd_log__unwatch(keyspace);
    }
    struct buf prefix = {0};
    etcd_row_prefix(keyspace->cluster.name, &prefix);
    keyspace->drain.run = drain;
    keyspace->drain.context = keyspace;
    const struct skv_watch_options options = {.size = sizeof(options),
                                              .prefix = prefix.data,
                                              .prefix_size = prefix.size,
                                              .bytes_max = BUFFER_BYTES,
                                              .ready = on_ready,
                                              .ready_context = &keyspace->drain};
    if (watch_start(keyspace->cluster.client, &options, &keyspace->watch, why, sizeof(why)) ==
        SKV_OK) {
        watch_report_opening(keyspace->watch);
        loop_post(&keyspace->drain);
    }
    buf_deinit(&prefix);
}
