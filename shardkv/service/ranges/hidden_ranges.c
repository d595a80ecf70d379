/* See hidden_ranges.h. */
#include "shardkv/service/ranges/hidden_ranges.h"

#include "base/min_max.h"
#include "shardkv/machine/kv_machine.h"

uint64_t hidden_ranges_config_number(const struct kv_table *table)
{
    uint64_t number = table->config_number;
    if (table->config == NULL) {
        return number;
    }
    const struct config *config = config_share_get(table->config);
    for (uint32_t i = 0; i < config->job_count; i++) {
        if (shard_map_is_range(config->map, config->jobs[i].shard)) {
            number = min_of(number, config->jobs[i].since - 1);
        }
    }
    for (uint32_t shard = config->map->hash_count; shard < table->shard_count; shard++) {
        const struct shard_record *record = &table->shards[shard];
        if (record->state == SHARD_PULLING) {
            /* The caller may have read its config just before the handover, so go back by two. */
            number = min_of(number, max_of(record->number, 3) - 2);
        }
    }
    return number;
}
