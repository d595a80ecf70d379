/* Whom this group believes. A config is followed only when it can come after what the group knows:
 *
 *   a shard that lies here       is given to us, or comes from us
 *   a shard that does not        comes from whom it was with, not from nobody
 *
 * Configs of the controllers that made the ones before are always so. Those of controllers that lost
 * their disks, were founded anew and know nothing, or half of it, may say anything; they must not make
 * a group freeze, drop, or serve as empty, what it or others have. Then the group stays at the config
 * it has, serves what it serves, and says so (mover_attention).
 *
 * A config may also tell of another group that had our id (its foundation is not ours). What that one
 * owned is not ours, and whoever asks for its data must not be given our nothing: so we take such a
 * config as if nobody owned those shards. */
#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"
#include "proto/instance_id.h"
#include "shardkv/machine/migration/config_skip.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/move/mover_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void mover_set_log_time(struct mover *mover, uint64_t log_time_ms, uint64_t now_ns)
{
    mover->log_time_ms = log_time_ms;
    mover->log_time_at_ns = now_ns;
}

void mover_set_clock(struct mover *mover, uint64_t clock_us)
{
    mover->clock_us = clock_us != 0 ? clock_us : 1;
}

void mover_set_group(struct mover *mover, uint64_t foundation, uint32_t level)
{
    mover->foundation = foundation;
    mover->level = level;
}

/* Whether this group was recovered, and `group` is another instance with the same origin. */
static bool shares_origin(const struct mover *mover, const struct config_group *group)
{
    return mover->members.former != 0 &&
           ((group->foundation ^ mover->foundation) & INSTANCE_ID_LINEAGE_MASK) == 0;
}

/* The membership names only the last ancestor, which the controllers may never have seen. The
 * applied config names an earlier one. An instance that was recovered from another disk is in neither. */
bool mover__descends_from(const struct mover *mover, const struct config_group *group)
{
    const struct config_group *applied =
        mover->table != NULL && mover->table->config != NULL
            ? config_find_group(config_share_get(mover->table->config), group->id)
            : NULL;
    return group->foundation == mover->members.former ||
           (applied != NULL && applied->foundation == group->foundation &&
            shares_origin(mover, group));
}

static bool is_listed(const struct mover *mover)
{
    const struct config_group *group =
        mover->newest != NULL
            ? config_find_group(config_share_get(mover->newest), mover->options.group_id)
            : NULL;
    return group != NULL && group->foundation == mover->foundation;
}

/* A group with our id that is not this one; NULL: it is, as far as is known, or is not listed. */
static const struct config_group *find_namesake(const struct mover *mover,
                                                const struct config *config)
{
    const struct config_group *group = config_find_group(config, mover->options.group_id);
    bool other =
        group != NULL && group->foundation != 0 && mover->foundation != 0 &&
        group->foundation != mover->foundation && !mover__descends_from(mover, group) &&
        !(config->number < mover->latest && shares_origin(mover, group) && is_listed(mover));
    return other ? group : NULL;
}

bool mover__has_namesake(const struct mover *mover, const struct config *config)
{
    return find_namesake(mover, config) != NULL;
}

bool mover__wants_back(const struct mover *mover, uint32_t shard)
{
    const struct shard_record *record = &mover->table->shards[shard];
    bool may_stay = shard_record_is_held(record) || shard_record_is_leaving(record);
    if (!may_stay || record->is_suspect || mover->latest <= record->number) {
        return false;
    }
    const struct config *newest = config_share_get(mover->newest);
    return shard < newest->shard_count && newest->owners[shard] == mover->options.group_id &&
           find_namesake(mover, newest) == NULL &&
           shard_record_fits_map(record, newest->map, shard);
}

/* All rows of the shard are here. */
static bool lies_here(const struct shard_record *record)
{
    return record->state == SHARD_SERVING || record->state == SHARD_FROZEN;
}

/* Range shards may have been added. */
static bool has_our_shards(const struct kv_table *table, const struct config *config)
{
    return config->map->hash_count == config_share_get(table->config)->map->hash_count &&
           config->shard_count >= table->shard_count;
}

/* A config in which what lies here never had an owner before is the first one of controllers that know
 * nothing: it says the same of every shard, and means nothing by it. */
bool mover__is_lost(const struct mover *mover, uint32_t shard)
{
    const struct kv_table *table = mover->table;
    if (mover->latest <= table->config_number) {
        return false;
    }
    const struct config *newest = config_share_get(mover->newest);
    if (!has_our_shards(table, newest) || newest->sources[shard] != 0) {
        return false;
    }
    bool knows_others = false;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        bool may_be_new = shard_map_is_range(newest->map, i) && newest->sources[i] == 0;
        if (lies_here(&table->shards[i]) && !may_be_new) {
            knows_others = newest->sources[i] != 0;
            if (!knows_others) {
                return false;
            }
        }
    }
    return knows_others;
}

static uint32_t count_held(const struct kv_table *table)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        count += lies_here(&table->shards[i]);
    }
    return count;
}

/* Whether `config` can follow for this shard; each shard is settled. */
static bool shard_fits(const struct mover *mover, const struct config *config, uint32_t shard)
{
    const struct kv_table *table = mover->table;
    uint64_t id = mover->options.group_id;
    if (config_repairs_copy(config, id, shard, &table->shards[shard]) ||
        (shard_map_is_range(config->map, shard) && table->shards[shard].state == SHARD_DROPPING)) {
        return true;
    }
    if (shard_record_is_given_away(&table->shards[shard]) && config->owners[shard] != id) {
        return config->sources[shard] != 0; /* an earlier config gave it to somebody */
    }
    if (lies_here(&table->shards[shard])) {
        return config->owners[shard] == id || config->sources[shard] == id ||
               shard_record_ignores(&table->shards[shard], config->number);
    }
    const struct config *before = config_share_get(table->config);
    bool had_owner = before->owners[shard] != 0 || before->sources[shard] != 0;
    return config->owners[shard] != id || config->sources[shard] != 0 || !had_owner;
}

static bool refuse(struct mover *mover, const struct config *config, const char *what)
{
    mover->refused_number = config->number;
    (void)snprintf(mover->refused, sizeof(mover->refused), "%s", what);
    return false;
}

/* As if the shards of the group that had our id before us were nobody's. */
static void disown(const struct mover *mover, struct config *config)
{
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->owners[i] == mover->options.group_id) {
            config->owners[i] = 0;
        }
    }
    uint32_t kept = 0;
    for (uint32_t i = 0; i < config->job_count; i++) {
        const struct config_job job = config->jobs[i];
        if (config->owners[job.shard] != 0 && job.to != mover->options.group_id) {
            config->jobs[kept++] = job;
        }
    }
    config->job_count = kept;
}

void mover__fetch_config(struct mover *mover, struct task *task, uint64_t number)
{
    struct mover_action *action = mover__action_add(mover, task, MOVER_FETCH_CONFIG);
    action->number = number;
    bool reports = mover->foundation != 0 && mover->newest != NULL && !mover__is_of_others(mover) &&
                   !mover__has_namesake(mover, config_share_get(mover->newest));
    action->from_group = mover->options.group_id;
    action->from_instance_id = mover->foundation;
    action->applied = reports ? mover->table->config_number : 0;
}

bool mover__suspects_revert(struct mover *mover, struct task *task, const struct config *config)
{
    const struct kv_table *table = mover->table;
    if (!mover->lacks_configs || table->is_recovering || count_held(table) == 0 ||
        config->foundation != config_share_get(table->config)->foundation) {
        return false;
    }
    mover__propose(
        mover, task,
        &(struct kv_command){.kind = KV_COMMAND_RECOVERY_BEGIN, .number = mover->clock_us});
    return true;
}

bool mover__follows(struct mover *mover, struct config *config)
{
    const struct kv_table *table = mover->table;
    const struct config_group *listed = config_find_group(config, mover->options.group_id);
    bool namesake = find_namesake(mover, config) != NULL ||
                    (listed != NULL && listed->foundation == 0 && mover->newest != NULL &&
                     find_namesake(mover, config_share_get(mover->newest)) != NULL);
    char what[TEXT_BYTES_MAX];
    mover->lacks_configs = false;
    if (namesake && (count_held(table) > 0 || shares_origin(mover, listed))) {
        return refuse(mover, config, "it lists another group under this group's id");
    }
    if (namesake && !MUTANT(recreated_group_claims_shards)) {
        disown(mover, config);
    }
    if (table->config != NULL && !has_our_shards(table, config)) {
        (void)snprintf(what, sizeof(what), "it has %" PRIu32 " shards, not %" PRIu32,
                       config->shard_count, table->shard_count);
        return refuse(mover, config, what);
    }
    mover->lacks_configs =
        config->number > table->config_number + 1 &&
        !config_skip_is_safe(table->config, table->shards, config, table->group_id);
    if (mover->lacks_configs) {
        return refuse(mover, config, "earlier configs are truncated");
    }
    for (uint32_t i = 0; table->config != NULL && i < table->shard_count; i++) {
        if (!shard_fits(mover, config, i) && !MUTANT(contradicting_config_applied)) {
            (void)snprintf(what, sizeof(what),
                           "it moves shard %" PRIu32 " to group %" PRIu64 " from an unexpected "
                           "group, %" PRIu64,
                           i, config->owners[i], config->sources[i]);
            return refuse(mover, config, what);
        }
    }
    const struct config_step step = config_step_of(table, config);
    uint32_t lost = config_step_lost_partner(&step);
    if (lost != 0) {
        (void)snprintf(what, sizeof(what), "it splits or merges shard %" PRIu32 ", which is lost",
                       lost);
        return refuse(mover, config, what);
    }
    mover->refused_number = 0;
    return true;
}

/* Shards that are ours by the newest config, and that nobody has whom it names. */
static uint32_t count_lost(const struct mover *mover, uint32_t *first)
{
    const struct kv_table *table = mover->table;
    const struct config *newest = config_share_get(mover->newest);
    uint32_t count = 0;
    for (uint32_t i = table->shard_count; i-- > 0;) {
        if (i < newest->shard_count && newest->owners[i] == mover->options.group_id &&
            shard_record_is_given_up(&table->shards[i])) {
            *first = i;
            count++;
        }
    }
    return count;
}

/* Whether the group has keys that only a rebuild can make available. */
static bool has_stranded_range(const struct mover *mover)
{
    const struct shard_map *newest = config_share_get(mover->newest)->map;
    for (uint32_t i = 0; i < mover->table->shard_count; i++) {
        const struct shard_record *record = &mover->table->shards[i];
        if ((record->has_other_bounds && record->state == SHARD_SERVING) ||
            (record->is_suspect && mover->recovery.needs_return[i] &&
             !shard_record_fits_map(record, newest, i))) {
            return true;
        }
    }
    return false;
}

bool mover__is_of_others(const struct mover *mover)
{
    if (mover->newest == NULL || mover->table == NULL || mover->table->config == NULL) {
        return false;
    }
    uint64_t theirs = config_share_get(mover->newest)->foundation;
    uint64_t ours = config_share_get(mover->table->config)->foundation;
    return theirs != 0 && ours != 0 && theirs != ours;
}

/* Controllers founded anew have a config that does not come after ours, nor is it ours again. */
static bool forgets_us(const struct mover *mover)
{
    const struct kv_table *table = mover->table;
    const struct config *newest = config_share_get(mover->newest);
    if (mover->latest != table->config_number || newest->shard_count != table->shard_count) {
        return mover->latest < table->config_number && count_held(table) > 0;
    }
    for (uint32_t i = 0; i < table->shard_count; i++) {
        if (table->shards[i].state == SHARD_SERVING &&
            newest->owners[i] != mover->options.group_id) {
            return true;
        }
    }
    return false;
}

void mover_attention(const struct mover *mover, char *out, size_t size)
{
    const struct kv_table *table = mover->table;
    uint32_t first = 0;
    uint32_t lost = 0;
    out[0] = '\0';
    if (table == NULL || mover__recovery_attention(mover, out, size) || mover->newest == NULL) {
        return;
    }
    const struct config *newest = config_share_get(mover->newest);
    const struct config_group *namesake = find_namesake(mover, newest);
    if (mover->members.position.index == 0) {
        return; /* just started: whose place we took is not known yet */
    }
    if (namesake != NULL) {
        (void)snprintf(out, size,
                       "the controllers list group %" PRIu64 " as another group, with instance "
                       "ID %016" PRIx64 "; this one is %016" PRIx64 ": %s",
                       mover->options.group_id, namesake->foundation, mover->foundation,
                       shares_origin(mover, namesake)
                           ? "if the other is lost, see shardctl config rebuild --force --dry-run"
                           : "use a new group id");
    } else if (mover->lacks_configs && mover->refused_number > table->config_number) {
        (void)snprintf(out, size,
                       "the group has reverted to config %" PRIu64
                       ", and the later changes of its shards are "
                       "truncated; see shardctl config rebuild --force --dry-run",
                       table->config_number);
    } else if (mover->refused_number > table->config_number) {
        (void)snprintf(out, size,
                       "config %" PRIu64 " is rejected: %s. The group keeps serving its shards; "
                       "repair the configs with shardctl config restore or rebuild",
                       mover->refused_number, mover->refused);
    } else if (mover__is_of_others(mover) && forgets_us(mover)) {
        (void)snprintf(out, size,
                       "the controllers were re-created and have config %" PRIu64 ", but this "
                       "group has %" PRIu64 ". It keeps serving its %" PRIu32 " shards; repair "
                       "the configs with shardctl config restore or rebuild",
                       mover->latest, table->config_number, count_held(table));
    } else if ((lost = count_lost(mover, &first)) > 0) {
        (void)snprintf(out, size,
                       "shard %" PRIu32 " (%" PRIu32 " in all) cannot be fetched: the source "
                       "group does not have it. See shardctl config rebuild --force --dry-run",
                       first, lost);
    } else if (has_stranded_range(mover)) {
        (void)snprintf(out, size,
                       "the group's copy of a range has missed a split or merge, and is not "
                       "served; see shardctl config rebuild --force --dry-run");
    }
}
