/* See shard_metrics.h. A shard has lines while it is here, in whatever state. */
#include "shardkv/service/metrics/shard_metrics.h"

#include "base/assert.h"
#include "base/metrics.h"
#include "shardkv/store/store_failure.h"

#include <stdio.h>
#include <stdlib.h>

struct shard_size {
    uint64_t bytes;
    uint64_t keys;
    bool has_keys;
};

struct shard_metrics {
    struct kv_machine *machine;
    const struct op_metrics *ops;
    const struct clock *clock;
    struct shard_size *sizes; /* of `shard_count` shards */
    uint32_t shard_count;
    uint64_t sized_ns;      /* when */
    uint64_t session_count; /* when last looked at while nothing was applied */
};

struct shard_metrics *shard_metrics_create(struct kv_machine *machine, const struct op_metrics *ops,
                                           const struct clock *clock)
{
    struct shard_metrics *metrics = mem_calloc(1, sizeof(*metrics));
    metrics->machine = machine;
    metrics->ops = ops;
    metrics->clock = clock;
    return metrics;
}

void shard_metrics_destroy(struct shard_metrics *metrics)
{
    if (metrics != NULL) {
        free(metrics->sizes);
        free(metrics);
    }
}

static void look_at_sizes(struct shard_metrics *metrics, const struct kv_table *table)
{
    uint64_t now_ns = clock_now_ns(metrics->clock);
    if (metrics->shard_count == table->shard_count &&
        now_ns - metrics->sized_ns < SHARD_SIZES_EVERY_NS) {
        return;
    }
    free(metrics->sizes);
    metrics->sizes = mem_calloc((size_t)table->shard_count + 1, sizeof(*metrics->sizes));
    metrics->shard_count = table->shard_count;
    metrics->sized_ns = now_ns;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        struct shard_size *size = &metrics->sizes[i];
        struct kv_shard_size estimated;
        struct agreed_rows agreed;
        if (table->shards[i].state == SHARD_ABSENT) {
            continue;
        }
        if (kv_machine_shard_size(metrics->machine, i, 0, &estimated) == 0) {
            size->bytes = estimated.bytes;
        }
        size->has_keys =
            store_failure_stop(kv_machine_agreed(metrics->machine, i, &agreed), "metrics") == 0;
        size->keys = size->has_keys ? agreed.keys.rows : 0;
    }
}

static void states_text(const struct kv_table *table, struct buf *out)
{
    static const enum shard_state states[] = {SHARD_SERVING, SHARD_PULLING, SHARD_FROZEN,
                                              SHARD_DROPPING};
    metrics_head(out, "shardkv_shards", METRIC_GAUGE,
                 "shards of this group by state; an outgoing shard counts as serving until "
                 "handover, and copies made before a config assigns the shard are excluded");
    for (size_t i = 0; i < sizeof(states) / sizeof(states[0]); i++) {
        uint32_t count = 0;
        for (uint32_t shard = 0; shard < table->shard_count; shard++) {
            count += table->shards[shard].state == states[i] &&
                     !shard_record_is_ahead(&table->shards[shard]);
        }
        char label[32];
        (void)snprintf(label, sizeof(label), "state=\"%s\"", shard_state_name(states[i]));
        metrics_line(out, "shardkv_shards", label, count);
    }
}

enum shard_number { SHARD_OPERATIONS, SHARD_BYTES, SHARD_KEYS };

static void shards_text(const struct shard_metrics *metrics, const struct kv_table *table,
                        enum shard_number which, const char *name, struct buf *out)
{
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_size *size = &metrics->sizes[i];
        if (table->shards[i].state == SHARD_ABSENT || (which == SHARD_KEYS && !size->has_keys)) {
            continue;
        }
        uint64_t value = which == SHARD_OPERATIONS ? op_metrics_of_shard(metrics->ops, i)
                         : which == SHARD_BYTES    ? size->bytes
                                                   : size->keys;
        char label[32];
        (void)snprintf(label, sizeof(label), "shard=\"%u\"", i);
        metrics_line(out, name, label, (double)value);
    }
}

void shard_metrics_text(struct shard_metrics *metrics, struct buf *out)
{
    struct kv_table *table = kv_machine_table(metrics->machine);
    look_at_sizes(metrics, table);
    metrics_one(out, "shardkv_config_number", METRIC_GAUGE, "number of the group's current config",
                (double)table->config_number);
    states_text(table, out);
    const struct {
        enum shard_number which;
        enum metric_kind kind;
        const char *name;
        const char *help;
    } families[] = {
        {SHARD_OPERATIONS, METRIC_COUNTER, "shardkv_shard_operations_total",
         "operations that this replica served from the shard"},
        {SHARD_BYTES, METRIC_GAUGE, "shardkv_shard_bytes",
         "disk space that the shard uses, estimated every 30 seconds"},
        {SHARD_KEYS, METRIC_GAUGE, "shardkv_shard_keys",
         "keys in the shard at the last scrub"},
    };
    for (size_t i = 0; i < sizeof(families) / sizeof(families[0]); i++) {
        metrics_head(out, families[i].name, families[i].kind, families[i].help);
        shards_text(metrics, table, families[i].which, families[i].name, out);
    }
    kv_table_unref(table);
    (void)kv_machine_session_count(metrics->machine, &metrics->session_count);
    metrics_one(out, "shardkv_sessions", METRIC_GAUGE,
                "client sessions, one per client and shard written to",
                (double)metrics->session_count);
}
