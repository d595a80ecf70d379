/* A history from saved or rebuilt configs. See history_restore. */
#include "shardctrler/history/history_internal.h"

#include "shardctrler/transition.h"
#include <stdio.h>

/* Fills the numbers before `config` with repetitions. Where all groups can skip, only the ends of a
 * long gap are filled: they keep each change of an owner between consecutive configs. */
static void fill_gap(struct history *history, const struct config *config)
{
    if (history->is_unlimited && history->latest->number == 0 &&
        config->number >= HISTORY_FULL_INTERVAL) {
        return; /* a lagging group can skip to `config`, but would refuse a config without owners */
    }
    bool may_skip = config->number >= HISTORY_CONFIGS_MAX ||
                    (history->is_unlimited && config->map->version != SHARD_MAP_FIRST_VERSION);
    for (uint32_t copies = 0; history->latest->number + 1 < config->number; copies++) {
        if (copies < 2) {
            history__append_any(history, transition_repeat(history->latest));
        } else if (may_skip && config->number - history->latest->number > HISTORY_FULL_INTERVAL) {
            struct config *last = transition_repeat(history->latest);
            last->number = config->number - 1;
            history__append_any(history, last);
        } else {
            history__repeat(history);
        }
    }
}

static int restore_one(struct history *history, struct bytes bytes, char *why, size_t why_size)
{
    struct config *config = NULL;
    if (config_decode(bytes, &config) != 0) {
        snprintf(why, why_size, "the config after %llu is corrupt",
                 (unsigned long long)history->latest->number);
        return ERR_INVALID;
    }
    int error = 0;
    if (config->number <= history->latest->number) {
        snprintf(why, why_size, "config %llu comes after config %llu; they must ascend from 1",
                 (unsigned long long)config->number, (unsigned long long)history->latest->number);
        error = ERR_INVALID;
    } else if (history->is_unlimited && config->number > HISTORY_RESTORED_NUMBER_MAX) {
        snprintf(why, why_size, "the config number %llu is too high",
                 (unsigned long long)config->number);
        error = ERR_INVALID;
    } else if (!history->is_unlimited && config->number >= HISTORY_CONFIGS_MAX) {
        snprintf(why, why_size, "config %llu: the history is limited to %d configs",
                 (unsigned long long)config->number, HISTORY_CONFIGS_MAX);
        error = ERR_TABLE_FULL;
    } else if (!history__has_shards_of(config, history->latest)) {
        snprintf(why, why_size, "config %llu has %u shards, but earlier configs have %u",
                 (unsigned long long)config->number, config->shard_count,
                 history->latest->shard_count);
        error = ERR_INVALID;
    }
    if (error != 0) {
        config_free(config);
        return error;
    }
    fill_gap(history, config);
    config->foundation = 0;
    history__append_any(history, config);
    return 0;
}

int history_restore(const struct bytes *configs, size_t count, bool is_unlimited,
                    struct history **out, char *why, size_t why_size)
{
    struct config *first = NULL;
    if (count == 0 || config_decode(configs[0], &first) != 0) {
        snprintf(why, why_size, count == 0 ? "no config was given" : "the first config is corrupt");
        return ERR_INVALID;
    }
    struct history *history = history_create(first->map->hash_count);
    history->is_unlimited = is_unlimited;
    config_free(first);
    int error = 0;
    for (size_t i = 0; error == 0 && i < count; i++) {
        error = restore_one(history, configs[i], why, why_size);
    }
    if (error != 0) {
        history_destroy(history);
        return error;
    }
    *out = history;
    return 0;
}
