/* See traffic.h. */
#include "shardctrler/placement/traffic.h"

#include "base/clock.h"
#include "base/metrics.h"

#define RATE_SPAN_NS (1500 * NS_PER_MS)
enum { SAMPLES_MAX = 300, HOT_SHARDS_MAX = 10 };

static double sum_of(const double buckets[OPERATION_TIMES_COUNT])
{
    double sum = 0;
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        sum += buckets[i];
    }
    return sum;
}

/* ---- one replica ---- */

/* A restart resets the counters. */
static double rate_of(uint64_t before, uint64_t now, double seconds)
{
    return now > before && seconds > 0 ? (double)(now - before) / seconds : 0;
}

/* A shard that has just arrived has no rate yet: its counter may date from an earlier stay. */
static void update_shards(struct traffic_meter *meter, const struct msg_status_response *status,
                          double seconds)
{
    struct shard_traffic *shards = mem_calloc(status->shard_count + 1, sizeof(*shards));
    uint32_t old = 0;
    for (uint32_t i = 0; i < status->shard_count; i++) {
        shards[i].shard = status->shards[i].shard;
        shards[i].count = status->shards[i].operations;
        while (old < meter->shard_count && meter->shards[old].shard < shards[i].shard) {
            old++;
        }
        if (old < meter->shard_count && meter->shards[old].shard == shards[i].shard) {
            shards[i].per_s = rate_of(meter->shards[old].count, shards[i].count, seconds);
        }
    }
    free(meter->shards);
    meter->shards = shards;
    meter->shard_count = status->shard_count;
}

void traffic_meter_update(struct traffic_meter *meter, const struct msg_status_response *status)
{
    const struct msg_operation_counts *before = &meter->counts;
    const struct msg_operation_counts *now = &status->operations;
    bool continues = before->clock_ns != 0 && now->clock_ns > before->clock_ns;
    if (continues && now->clock_ns - before->clock_ns < RATE_SPAN_NS) {
        return;
    }
    double seconds = continues ? (double)(now->clock_ns - before->clock_ns) / (double)NS_PER_S : 0;
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        meter->rates.reads[i] = rate_of(before->reads.counts[i], now->reads.counts[i], seconds);
        meter->rates.writes[i] = rate_of(before->writes.counts[i], now->writes.counts[i], seconds);
    }
    meter->rates.failed = rate_of(before->failed, now->failed, seconds);
    update_shards(meter, status, seconds);
    meter->counts = *now;
}

bool traffic_meter_is_idle(const struct traffic_meter *meter)
{
    return sum_of(meter->rates.reads) + sum_of(meter->rates.writes) + meter->rates.failed <= 0;
}

void traffic_meter_deinit(struct traffic_meter *meter)
{
    free(meter->shards);
    *meter = (struct traffic_meter){0};
}

/* ---- the cluster ---- */

void traffic_history_begin(struct traffic_history *history, uint64_t at_ms)
{
    /* The samples must stay in order when the clock is set back. */
    while (history->samples.count > 0 &&
           history->samples.items[history->samples.count - 1].at_ms >= at_ms) {
        history->samples.count--;
    }
    if (history->samples.count == SAMPLES_MAX) {
        ARRAY_REMOVE(&history->samples, 0);
    }
    ARRAY_PUSH(&history->samples, (struct traffic_sample){.at_ms = at_ms});
    history->shard_rates.count = 0;
}

void traffic_history_add(struct traffic_history *history, const struct traffic_meter *meter)
{
    struct traffic *sum = &history->samples.items[history->samples.count - 1].rates;
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        sum->reads[i] += meter->rates.reads[i];
        sum->writes[i] += meter->rates.writes[i];
    }
    sum->failed += meter->rates.failed;
    for (uint32_t i = 0; i < meter->shard_count; i++) {
        const struct shard_traffic *shard = &meter->shards[i];
        if (shard->per_s > 0 && shard->shard < SHARD_COUNT_MAX) {
            while (history->shard_rates.count <= shard->shard) {
                ARRAY_PUSH(&history->shard_rates, 0);
            }
            history->shard_rates.items[shard->shard] += shard->per_s;
        }
    }
}

void traffic_history_deinit(struct traffic_history *history)
{
    ARRAY_DEINIT(&history->samples);
    ARRAY_DEINIT(&history->shard_rates);
}

/* ---- the report ---- */

static json_t *quantile_ms(const double buckets[OPERATION_TIMES_COUNT], double quantile)
{
    double left = sum_of(buckets) * quantile;
    double low_ns = 0;
    if (left <= 0) {
        return json_null();
    }
    for (size_t i = 0; i < METRIC_TIMES_BOUNDS; i++) {
        double high_ns = (double)metric_times_bound_ns(i);
        if (buckets[i] >= left) {
            return json_real((low_ns + (high_ns - low_ns) * left / buckets[i]) / (double)NS_PER_MS);
        }
        left -= buckets[i];
        low_ns = high_ns;
    }
    return json_real(low_ns / (double)NS_PER_MS);
}

static json_t *sample_json(const struct traffic_sample *sample)
{
    const struct traffic *rates = &sample->rates;
    return json_pack("{s:I, s:f, s:f, s:f, s:o, s:o, s:o, s:o}", "at_ms", (json_int_t)sample->at_ms,
                     "reads_per_s", sum_of(rates->reads), "writes_per_s", sum_of(rates->writes),
                     "failed_per_s", rates->failed, "read_p50_ms", quantile_ms(rates->reads, 0.5),
                     "read_p99_ms", quantile_ms(rates->reads, 0.99), "write_p50_ms",
                     quantile_ms(rates->writes, 0.5), "write_p99_ms",
                     quantile_ms(rates->writes, 0.99));
}

static json_t *hot_shards_json(const struct traffic_history *history, const struct config *config)
{
    const double *rates = history->shard_rates.items;
    uint32_t hottest[HOT_SHARDS_MAX + 1] = {0}; /* descending; the last is scratch space */
    size_t count = 0;
    double total = 0;
    for (uint32_t shard = 0; shard < history->shard_rates.count && shard < config->shard_count;
         shard++) {
        size_t rank = count;
        for (; rank > 0 && rates[hottest[rank - 1]] < rates[shard]; rank--) {
            hottest[rank] = hottest[rank - 1];
        }
        hottest[rank] = shard;
        count += count < HOT_SHARDS_MAX && rates[shard] > 0;
        total += rates[shard];
    }
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        uint32_t shard = hottest[i];
        (void)json_array_append_new(array,
                                    json_pack("{s:i, s:I, s:f, s:f}", "shard", (int)shard, "group",
                                              (json_int_t)config->owners[shard], "operations_per_s",
                                              rates[shard], "share", rates[shard] / total));
    }
    return array;
}

void traffic_history_report(const struct traffic_history *history, const struct config *config,
                            json_t *report)
{
    json_t *samples = json_array();
    for (size_t i = 0; i < history->samples.count; i++) {
        (void)json_array_append_new(samples, sample_json(&history->samples.items[i]));
    }
    (void)json_object_set_new(report, "samples", samples);
    (void)json_object_set_new(report, "hot_shards", hot_shards_json(history, config));
}
