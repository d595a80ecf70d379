/* See config_skip.h. */
#include "shardkv/machine/migration/config_skip.h"

#include "proto/ranges/config_change.h"

static bool is_kept(const struct shard_record *record)
{
    return (record->state == SHARD_SERVING || record->state == SHARD_FROZEN) &&
           record->peer_group == 0;
}

bool config_skip_is_safe(const struct config_share *applied, const struct shard_record *shards,
                         const struct config *config, uint64_t group_id)
{
    const struct config *before = applied != NULL ? config_share_get(applied) : NULL;
    for (uint32_t i = 0; i < config->shard_count; i++) {
        bool is_new = before == NULL || i >= before->shard_count;
        bool matters =
            config->owners[i] == group_id ||
            (!is_new && is_kept(&shards[i]) && !shard_record_ignores(&shards[i], config->number));
        if (matters && (is_new || config_changes_shard(before, config, i))) {
            return false;
        }
    }
    return true;
}
