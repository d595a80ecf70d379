/* See range_survey.h.
 *
 * Admin.Status returns the statistics without scanning a range. Only servers and administrators
 * receive split keys.
 *
 * - Size: the group's leader adds RocksDB's estimate for SST files to a sample of the unflushed
 *   rows. It compresses part of that sample, so both are disk bytes.
 * - Size median: the leader builds the key byte by byte from size estimates, and stops once each
 *   side has 40%.
 * - Load: every replica samples about 200 keys per second, and keeps them for ten seconds. A
 *   scan counts as one operation, plus one per ten rows up to 200 rows.
 * - Load median: the shortest key that leaves 40% of the samples on each side, or else the most
 *   even one. There is none below 15%, so a single hot key causes no endless splits.
 * - Write order: writes are ascending or descending if 90% of the compared samples are.
 *
 * Values of 8 KiB or more are apportioned by their keys, so their sizes are coarse. */
#include "shardkv/service/ranges/range_survey.h"

#include "base/rng.h"
#include "shardkv/service/ranges/range_load.h"

#include <stdlib.h>

enum {
    MEDIANS_MAX = 8,
    AHEAD_SHARE_MAX = 8, /* with over an eighth of the range ahead, a writer is not appending */
};

static int by_shard(const void *a, const void *b)
{
    return (int)((const struct load_sample *)a)->shard -
           (int)((const struct load_sample *)b)->shard;
}

/* Sorts the samples by shard, with 0 for every hash shard. gives the start of each shard's samples,
 * and then their count. */
static size_t *group_samples(struct load_samples samples, const struct shard_map *map)
{
    size_t *starts = mem_calloc(map->shard_count + 1, sizeof(*starts));
    for (size_t i = 0; i < samples.count; i++) {
        uint32_t shard = shard_map_find(map, blob_view(samples.items[i].key));
        samples.items[i].shard = shard_map_is_range(map, shard) ? shard : 0;
        starts[samples.items[i].shard + 1]++;
    }
    qsort(samples.items, samples.count, sizeof(*samples.items), by_shard);
    for (uint32_t i = 0; i < map->shard_count; i++) {
        starts[i + 1] += starts[i];
    }
    return starts;
}

static bool is_sized(const struct range_survey *survey, uint32_t shard)
{
    return survey->sizes != NULL && survey->table->shards[shard].state == SHARD_SERVING &&
           survey->table->shards[shard].peer_group == 0;
}

static void put_hash_shards(const struct range_survey *survey, struct load_samples samples,
                            struct buf *out)
{
    struct range_stats stats = {.has_size = survey->sizes != NULL};
    for (size_t i = 0; i < samples.count; i++) {
        stats.load += samples.items[i].weight;
    }
    stats.load /= LOAD_WINDOW_S;
    for (uint32_t shard = 0; shard < survey->table->map->hash_count; shard++) {
        if (is_sized(survey, shard)) {
            stats.bytes += kv_sizes_of_hash_shard(survey->sizes, shard);
        }
    }
    range_stats_put(out, &stats);
}

static void drop_useless_keys(const struct range_survey *survey, struct key_interval keys,
                              struct range_stats *stats)
{
    for (size_t i = 0; i < SPLIT_KINDS; i++) {
        struct bytes key = stats->split_keys[i];
        if (survey->split_bytes == 0 || !key_interval_has(keys, key) ||
            bytes_equal(key, keys.start)) {
            stats->split_keys[i] = BYTES_EMPTY;
        }
    }
    struct bytes key = stats->split_keys[SPLIT_AHEAD];
    struct key_interval ahead = stats->order == WRITES_ASCENDING
                                    ? (struct key_interval){key, keys.end}
                                    : (struct key_interval){keys.start, key};
    if (key.size > 0 && (!stats->has_size || kv_sizes_of_range(survey->sizes, ahead) >
                                                 stats->bytes / AHEAD_SHARE_MAX)) {
        stats->split_keys[SPLIT_AHEAD] = BYTES_EMPTY;
    }
}

/* A former owner still reports its samples, so a range's total load is continuous. */
static void put_range(const struct range_survey *survey, uint32_t shard,
                      struct load_samples samples, uint32_t *medians_left, struct buf *out)
{
    const struct shard_map *map = survey->table->map;
    const struct shard_range *range = &map->ranges[shard - map->hash_count];
    struct range_stats stats = {
        .shard = shard, .version = range->version, .has_size = is_sized(survey, shard)};
    if (!stats.has_size && samples.count == 0) {
        return;
    }
    struct buf ahead = {0};
    struct buf median = {0};
    range_load_evaluate(samples, &ahead, &stats);
    stats.bytes = stats.has_size ? kv_sizes_of_range(survey->sizes, range->keys) : 0;
    if (survey->split_bytes != 0 && stats.bytes >= survey->split_bytes && *medians_left > 0) {
        (*medians_left)--;
        kv_sizes_median(survey->sizes, range->keys, &median);
        stats.split_keys[SPLIT_BY_SIZE] = buf_view(&median);
    }
    drop_useless_keys(survey, range->keys, &stats);
    range_stats_put(out, &stats);
    buf_deinit(&median);
    buf_deinit(&ahead);
}

void range_survey_run(const struct range_survey *survey, struct buf *out)
{
    const struct shard_map *map = survey->table->map;
    struct load_samples samples = load_sampler_copy(survey->sampler);
    size_t *starts = group_samples(samples, map);
    put_hash_shards(survey, (struct load_samples){samples.items, starts[1]}, out);
    /* With a fixed start, ranges that cannot split would always use up the medians. */
    struct rng rng;
    rng_init(&rng, survey->seed);
    uint64_t first = rng_below(&rng, map->order_count + 1);
    uint32_t medians_left = MEDIANS_MAX;
    for (uint32_t i = 0; i < map->order_count; i++) {
        uint32_t shard = map->order[(first + i) % map->order_count];
        const struct load_samples own = {samples.items + starts[shard],
                                         starts[shard + 1] - starts[shard]};
        put_range(survey, shard, own, &medians_left, out);
    }
    free(starts);
    load_samples_free(samples);
}
