/* Counts the bytes of a quota's keys from the rows, a slice at a time on the service's worker; and
 * what the leader tells the others of quotas, and hears. See quota.h.
 *
 * It reads keys and values as a scan does, but does not wait for locks. A shard that moves meanwhile may be missing,
 * or be counted here and at its new group, until both have counted again. */
#include "shardkv/service/service_internal.h"

#include "base/assert.h"
#include "base/log.h"

#include <stdlib.h>

enum { SLICE_ROWS = 4096, SLICE_BYTES = 1024 * 1024 };

struct counting {
    struct kv_service *service;
    struct quota_count count;
    uint32_t shard;
    uint32_t keys; /* of count.keys, which are counted in `shard` */
    bool has_prepared; /* the chunks under the current prefix are counted */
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

/* takes `counting` */
static void finish(struct counting *counting, int error)
{
    struct kv_service *service = counting->service;
    uint64_t now_ns = clock_now_ns(service->options.clock);
    quota_gate_counted(service->quotas, &counting->count, error, counting->bytes, now_ns);
    /* After an error it is done again. */
    LOG_DBG("quota.counted", "rows=%llu bytes=%llu took_ms=%llu error=%s",
            (unsigned long long)counting->rows, (unsigned long long)counting->bytes,
            (unsigned long long)((now_ns - counting->count.begun_ns) / NS_PER_MS), err_name(error));
    quota_count_deinit(&counting->count);
    buf_deinit(&counting->after_key);
    free(counting);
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
    while (error == 0 && counting->shard < table->shard_count &&
           counting->slice_rows < SLICE_ROWS && counting->slice_bytes < SLICE_BYTES) {
        if (kv_table_serves(table, counting->shard) != 0 ||
            counting->keys == counting->count.key_count) {
            counting->count.shard_count += counting->keys > 0;
            counting->shard++;
            counting->keys = 0;
            counting->has_prepared = false;
            continue;
        }
        const struct quota_keys *keys = &counting->count.keys[counting->keys];
        const struct kv_range range = {.prefix = bytes_of(keys->prefix, keys->size),
                                       .ignores_locks = true,
                                       .after_key = buf_view(&counting->after_key),
                                       .rows = SLICE_ROWS};
        if (!counting->has_prepared) { /* before the rows, or a FINISH could hide its bytes */
            counting->count.prepared_bytes +=
                kv_machine_prepared_bytes(machine, counting->shard, range.prefix);
            counting->has_prepared = true;
        }
        bool end = false;
        uint64_t until_ms;
        error =
            kv_machine_scan(machine, counting->shard, &range, add_row, counting, &end, &until_ms);
        if (end) {
            counting->keys++;
            counting->has_prepared = false;
            buf_clear(&counting->after_key);
        }
    }
    counting->rows += counting->slice_rows;
    counting->bytes += counting->slice_bytes;
    bool done = error != 0 || counting->shard >= table->shard_count;
    kv_table_unref(table);
    if (done) {
        finish(counting, error);
    }
    return done;
}

static void start_count(struct kv_service *service)
{
    struct quota_count count;
    if (!quota_gate_next_count(service->quotas, clock_now_ns(service->options.clock), &count)) {
        return;
    }
    struct counting *counting = mem_calloc(1, sizeof(*counting));
    counting->service = service;
    counting->count = count;
    int error = worker_add(service->options.worker, count_slice, counting);
    if (error != 0) {
        finish(counting, error);
    }
}

bool kv_service_report_quotas(struct kv_service *service, struct buf *out)
{
    if (!quota_gate_is_on(service->quotas) || !node_is_leader(service->options.node)) {
        return false;
    }
    start_count(service);
    struct quota_uses uses;
    struct kv_table *table = kv_machine_table(service->options.machine);
    quota_gate_report(service->quotas, table, clock_now_ns(service->options.clock), &uses);
    kv_table_unref(table);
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
    struct kv_table *table = kv_machine_table(service->options.machine);
    quota_gate_learn(service->quotas, table, &all, silent, clock_now_ns(service->options.clock));
    kv_table_unref(table);
    quota_uses_deinit(&all);
}
