/* See first_rules.h. These rules have no instance IDs, jobs or ranges. Either all shards have an
 * owner, or no group is active and no shard has one. */
#include "shardctrler/legacy/first_rules.h"

#include "base/assert.h"

#include <stdlib.h>

int first_rules_read(uint8_t kind, struct bytes body, struct change *out,
                     struct msg_request_header **header)
{
    int error = kind <= CONFIG_COMMAND_UPDATE_MEMBERS ? change_read(kind, body, out, header)
                                                      : ERR_UNSUPPORTED;
    if (error == 0) {
        change_clear_added_fields(out);
    }
    return error;
}

/* Assigns all shards of a join that follows a config without owners. Unlike in rebalance(), the
 * groups with the lowest IDs get the remainder, whichever groups have the data. */
static void assign_all(struct config *config)
{
    uint32_t *wanted = mem_calloc(config->group_count, sizeof(*wanted));
    for (uint32_t shard = 0, i = 0; shard < config->shard_count;
         i = (i + 1) % config->group_count) {
        if (!config->groups[i].departed) {
            wanted[i]++;
            config->owners[shard++] = 0;
        }
    }
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        const struct config_group *source = config_find_group(config, config->sources[shard]);
        if (source != NULL && wanted[source - config->groups] > 0) {
            wanted[source - config->groups]--;
            config->owners[shard] = source->id;
        }
    }
    for (uint32_t shard = 0, i = 0; shard < config->shard_count; shard++) {
        if (config->owners[shard] == 0) {
            while (wanted[i] == 0) {
                i++;
                ASSERT_CMP(i, <, config->group_count);
            }
            wanted[i]--;
            config->owners[shard] = config->groups[i].id;
        }
    }
    free(wanted);
}

int first_rules_make(const struct change *change, const struct history *history,
                     struct config **out, char *why, size_t why_size)
{
    ASSERT(change->kind <= CONFIG_COMMAND_UPDATE_MEMBERS);
    const struct config *config = history_latest(history);
    int error = change_make_at_once(change, config, out, why, why_size);
    if (error == 0 && change->kind == CONFIG_COMMAND_JOIN && config->owners[0] == 0) {
        assign_all(*out);
    }
    return error;
}
