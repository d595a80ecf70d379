/* Learns the newest head, and lets readers wait until the index has reached it. */
#include "gateway/etcd/log/internal.h"

struct etcd_sync {
    etcd_done_fn done;
    void *context;
    uint64_t keyspace_id; /* a call must not continue in a re-created keyspace */
};

static bool allows_importing;

void etcd_keyspaces_allow_importing(void)
{
    allows_importing = true;
}

struct etcd_head_row etcd_log__decode_head(struct bytes value, uint64_t version)
{
    struct etcd_head_row row = {.version = version};
    if (!etcd_head_decode(value, &row.head)) {
        row.refusal = ETCD_CORRUPT;
    } else if (row.head.is_restoring) {
        row.refusal = ETCD_RESTORING;
    } else if (row.head.importing_from != 0 && !allows_importing) {
        row.refusal = ETCD_IMPORTING;
    }
    return row;
}

bool etcd_log__is_in_epoch(const struct etcd_head_row *row, uint64_t epoch)
{
    return row->refusal == ETCD_OK && !row->head.is_rewound && row->head.epoch == epoch;
}

static void request_follow(struct etcd_keyspace *keyspace)
{
    keyspace->seen_count++;
    etcd_log__wake_driver(keyspace);
}

static void see(struct etcd_keyspace *keyspace, const struct etcd_head_row *row)
{
    keyspace->seen = *row;
    etcd_turns_see(&keyspace->turns, &row->head);
    request_follow(keyspace);
}

void etcd_log__hint_head(struct etcd_keyspace *keyspace, const struct etcd_head_row *row)
{
    if (keyspace->follow_error == ETCD_NO_MEMORY || keyspace->follow_error == ETCD_CORRUPT) {
        return; /* each commit of another gateway would repeat the failed load */
    }
    uint64_t epoch = row->head.epoch;
    if (!etcd_log__is_in_epoch(row, epoch) || !etcd_log__is_in_epoch(&keyspace->seen, epoch)) {
        etcd_log__poll(keyspace);
    } else if (row->version > keyspace->seen.version) {
        see(keyspace, row);
    }
}

enum etcd_error etcd_log__read_head(struct etcd_keyspace *keyspace, uint32_t timeout_ms)
{
    struct etcd_cluster cluster = keyspace->cluster;
    cluster.timeout_ms = timeout_ms;
    for (;;) {
        uint64_t known = keyspace->seen.version;
        struct etcd_row got = {0};
        enum etcd_error error = etcd_cluster_get(&cluster, ETCD_ROW_HEAD, &got, 1);
        if (error != ETCD_OK) {
            return error;
        }
        struct etcd_head_row row = {.refusal = ETCD_NO_KEYSPACE};
        if (got.blob != NULL) {
            row = etcd_log__decode_head(blob_view(got.blob), got.version);
            blob_unref(got.blob);
        }
        if (row.version >= known) {
            if (row.version > keyspace->seen.version) {
                see(keyspace, &row);
            }
            return ETCD_OK;
        }
        /* The head was deleted, or the cluster has lost history. Versions cannot order this result and
         * one that has arrived meanwhile. */
        if (keyspace->seen.version == known) {
            row.head.is_rewound |= row.head.id == keyspace->head.id;
            see(keyspace, &row);
            return ETCD_OK;
        }
    }
}

static enum etcd_error sync_once(struct etcd_keyspace *keyspace)
{
    uint64_t deadline_ms = loop_monotonic_ms() + keyspace->cluster.timeout_ms;
    enum etcd_error error = etcd_log__read_head(keyspace, keyspace->cluster.timeout_ms);
    if (error != ETCD_OK) {
        return error;
    }
    if (keyspace->follow_error != ETCD_OK) {
        request_follow(keyspace);
    }
    for (uint64_t needed = keyspace->seen_count; keyspace->followed_count < needed;) {
        /* A load may take longer, and fails by itself if the cluster does not answer. */
        if (!wait_queue_wait(&keyspace->followed, keyspace->is_loaded ? deadline_ms : UINT64_MAX)) {
            return ETCD_NO_LEADER;
        }
    }
    if (keyspace->follow_error == ETCD_OK) {
        keyspace->silent_ticks = 0;
    }
    return keyspace->follow_error;
}

static void run_syncs(void *context)
{
    struct etcd_keyspace *keyspace = context;
    while (keyspace->syncs.list.count > 0) {
        struct etcd_syncs syncs = keyspace->syncs;
        keyspace->syncs = (struct etcd_syncs){0};
        enum etcd_error error = sync_once(keyspace);
        for (size_t i = 0; i < syncs.list.count; i++) {
            if (error == ETCD_OK && !keyspace->is_loaded) {
                error = etcd_keyspace_health(keyspace);
            }
            const struct etcd_sync *sync = &syncs.list.items[i];
            sync->done(sync->context,
                       sync->keyspace_id == keyspace->head.id ? error : ETCD_NO_LEADER);
            fiber_yield_if_due();
        }
        ARRAY_DEINIT(&syncs.list);
    }
    keyspace->is_syncing = false;
}

void etcd_keyspace_sync(struct etcd_keyspace *keyspace, etcd_done_fn done, void *context)
{
    ARRAY_PUSH(&keyspace->syncs.list, (struct etcd_sync){done, context, keyspace->head.id});
    if (!keyspace->is_syncing) {
        keyspace->is_syncing = true;
        fiber_start(run_syncs, keyspace);
    }
}

void etcd_log__wake(void *awaited, enum etcd_error error)
{
    struct etcd_awaited *waiter = awaited;
    waiter->error = error;
    fiber_wake(waiter->fiber);
}

enum etcd_error etcd_keyspace_await_sync(struct etcd_keyspace *keyspace)
{
    struct etcd_awaited awaited = {.fiber = fiber_current()};
    etcd_keyspace_sync(keyspace, etcd_log__wake, &awaited);
    fiber_suspend();
    return awaited.error;
}

void etcd_log__ignore(void *context, enum etcd_error error)
{
    (void)context;
    (void)error;
}

void etcd_log__poll(struct etcd_keyspace *keyspace)
{
    if (keyspace->syncs.list.count == 0) {
        etcd_keyspace_sync(keyspace, etcd_log__ignore, NULL);
    }
}
