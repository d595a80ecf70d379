/* Counts the bytes of a quota's keys from the rows, a slice at a time on the service's worker; and
 * what the leader tells the others of quotas, and hears. See quota.h.
 *
 * It reads keys and values as a scan does, but does not wait for locks. */
#include "shardkv/service/service_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "proto/ranges/scan/scan_bounds.h"

#include <stdlib.h>

enum { SLICE_ROWS = 4096, SLICE_BYTES = 1024 * 1024 };

struct counting {
    struct kv_service *service;
    struct quota_count count;
    uint32_t keys;       /* the current prefix, in count.keys */
    uint32_t hash_shard; /* the current one; the ranges follow the last */
    bool has_prepared;   /* the prepared transactions under the current prefix are counted */
    struct buf after_key;
    uint64_t rows;
    uint64_t bytes;
    uint32_t slice_rows;
    uint64_t slice_bytes;
};

/* kv_row_fn */
static bool add_row(void *context, struct bytes key, uint64_t version, struct bytes value,
                    uint64_t end_ms)
{
    struct counting *counting = context;
    (void)version;
    (void)end_ms;
    if (counting->slice_rows >= SLICE_ROWS || counting->slice_bytes >= SLICE_BYTES) {
        return false;
    }
    counting->slice_rows++;
    counting->slice_bytes += key.size + value.size;
    buf_clear(&counting->after_key);
    buf_append_bytes(&counting->after_key, key);
    return true;
}

static void observe(struct kv_service *service, uint64_t now_ns)
{
    struct kv_table *table = kv_machine_table(service->options.machine);
    quota_gate_observe(service->quotas, table, now_ns);
    kv_table_unref(table);
}

/* takes `counting` */
static void finish(struct counting *counting, int error)
{
    struct kv_service *service = counting->service;
    uint64_t now_ns = clock_now_ns(service->options.clock);
    observe(service, now_ns);
    quota_gate_counted(service->quotas, &counting->count, error, counting->bytes, now_ns);
    /* After an error it is done again. */
    LOG_DBG("quota.counted", "rows=%llu bytes=%llu took_ms=%llu error=%s",
            (unsigned long long)counting->rows, (unsigned long long)counting->bytes,
            (unsigned long long)((now_ns - counting->count.begun_ns) / NS_PER_MS), err_name(error));
    quota_count_deinit(&counting->count);
    buf_deinit(&counting->after_key);
    free(counting);
}

static struct bytes current_prefix(const struct counting *counting)
{
    const struct quota_keys *keys = &counting->count.keys[counting->keys];
    return bytes_of(keys->prefix, keys->size);
}

/* Counts further rows of the current prefix within `keys`. *end: the shard has no more. */
static int count_rows(struct counting *counting, const struct kv_table *table, uint32_t shard,
                      struct key_interval keys, bool *end)
{
    struct kv_machine *machine = counting->service->options.machine;
    const struct kv_range range = {.prefix = current_prefix(counting),
                                   .start_key = keys.start,
                                   .after_key = buf_view(&counting->after_key),
                                   .before_key = keys.end,
                                   .checks_map = shard_map_is_range(table->map, shard),
                                   .ignores_locks = true,
                                   .rows = SLICE_ROWS};
    *end = kv_table_serves(table, shard) != 0;
    if (!*end && !counting->has_prepared) { /* before the rows, or a FINISH could hide its bytes */
        counting->count.prepared_bytes += kv_machine_prepared_bytes(machine, shard, range.prefix);
        counting->count.shard_count++;
    }
    uint64_t until_ms;
    int error =
        *end ? 0 : kv_machine_scan(machine, shard, &range, add_row, counting, end, &until_ms);
    *end = *end && error == 0;
    counting->has_prepared = !*end;
    return error;
}

static int step_hash_shard(struct counting *counting, const struct kv_table *table)
{
    bool end = false;
    int error = count_rows(counting, table, counting->hash_shard, KEY_INTERVAL_ALL, &end);
    if (end) {
        counting->hash_shard++;
        buf_clear(&counting->after_key);
    }
    return error;
}

/* Ranges are counted in key order, so that a split or merge neither skips nor repeats a row. */
static int step_range(struct counting *counting, const struct kv_table *table)
{
    struct buf bounds[2] = {0};
    struct key_interval rest =
        scan_bounds_after(key_interval_of_prefix(current_prefix(counting), &bounds[0]),
                          buf_view(&counting->after_key), &bounds[1]);
    uint32_t first = 0;
    uint32_t left = shard_map_overlap(table->map, rest, &first);
    buf_deinit(&bounds[0]);
    buf_deinit(&bounds[1]);
    int error = 0;
    if (left > 0) {
        uint32_t shard = table->map->order[first];
        struct key_interval keys = shard_map_keys(table->map, shard);
        bool end = false;
        error = count_rows(counting, table, shard, keys, &end);
        if (end) {
            scan_bounds_key_before(keys.end, &counting->after_key);
            left--;
        }
    }
    if (left == 0) {
        counting->keys++;
        counting->hash_shard = 0;
        counting->has_prepared = false;
        buf_clear(&counting->after_key);
    }
    return error;
}

/* worker_job_fn */
static bool count_slice(void *context, bool stopping)
{
    struct counting *counting = context;
    struct kv_machine *machine = counting->service->options.machine;
    int error = stopping ? ERR_SHUTDOWN : 0;
    counting->slice_rows = 0;
    counting->slice_bytes = 0;
    struct kv_table *table = kv_machine_table(machine);
    uint32_t key_count = table->map != NULL ? counting->count.key_count : 0;
    while (error == 0 && counting->keys < key_count && counting->slice_rows < SLICE_ROWS &&
           counting->slice_bytes < SLICE_BYTES) {
        error = counting->hash_shard < table->map->hash_count ? step_hash_shard(counting, table)
                                                              : step_range(counting, table);
    }
    error = error == ERR_SHARD_RANGE ? 0 : error; /* the next slice has the new map */
    counting->rows += counting->slice_rows;
    counting->bytes += counting->slice_bytes;
    bool done = error != 0 || counting->keys >= key_count;
    kv_table_unref(table);
    if (done) {
        finish(counting, error);
    }
    return done;
}

/* node_read_fn: the rows now include the writes of earlier leaders. */
static void read_rows(void *context, int error)
{
    struct counting *counting = context;
    if (error == 0) {
        error = worker_add(counting->service->options.worker, count_slice, counting);
    }
    if (error != 0) {
        finish(counting, error);
    }
}

bool kv_service_poll_quotas(struct kv_service *service)
{
    struct quota_count count;
    uint64_t now_ns = clock_now_ns(service->options.clock);
    observe(service, now_ns); /* also forgets the last quota when it is removed */
    while (node_is_leader(service->options.node) &&
           quota_gate_next_count(service->quotas, now_ns, &count)) {
        struct counting *counting = mem_calloc(1, sizeof(*counting));
        counting->service = service;
        counting->count = count;
        int error = node_read(service->options.node, read_rows, counting);
        if (error != 0) {
            finish(counting, error);
        }
    }
    return quota_gate_is_on(service->quotas);
}

bool kv_service_report_quotas(struct kv_service *service, bool controllers_grant, struct buf *out)
{
    if (!quota_gate_is_on(service->quotas) || !node_is_leader(service->options.node)) {
        return false;
    }
    uint64_t now_ns = clock_now_ns(service->options.clock);
    if (!quota_gate_wants_report(service->quotas, now_ns)) {
        return false;
    }
    struct quota_uses uses;
    quota_gate_report(service->quotas, now_ns, &uses);
    uses.has_allowances = controllers_grant && service__check_level(service, NODE_LEVEL_V0_5) == 0;
    quota_uses_encode(&uses, out);
    quota_uses_deinit(&uses);
    return true;
}

void kv_service_learn_quotas(struct kv_service *service, struct bytes uses, uint32_t silent)
{
    struct quota_uses all;
    if (quota_uses_decode(uses, &all) != 0) {
        return; /* of a newer version: shares stay as they are */
    }
    quota_gate_learn(service->quotas, &all, silent, clock_now_ns(service->options.clock));
    quota_uses_deinit(&all);
}
