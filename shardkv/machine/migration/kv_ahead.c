/* Copying a shard before a config gives it over: the jobs of a config (struct config_job), as a group's
 * log has them. Apply thread.
 *
 *   at the source                                     at the destination
 *   SERVING --config has a job--> SERVING, noted      ABSENT --config has a job--> PULLING, ahead
 *        |   ---- keys, and changes since, again and again (kv_live.c) --------->   |
 *        |--config gives it over--> leaving, as ever                                |--> PULLING, as ever
 *        '--config without the job--> SERVING                                       '--> DROPPING --> ABSENT
 *
 * Copying ahead is what copying a served shard always is, but for three things: the source does not hand
 * over, no config waits for it, and its commands name a job (kv_job_name) where others name a config. When the
 * config comes that gives the shard over, both sides go on from where they are.
 *
 * Nothing here depends on what the other side says, so a config that ends the job leaves the shard whole at
 * its source and nothing at the destination, whoever is dead. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/log.h"
#include "base/mutant.h"

#include <inttypes.h>

static void tell(const struct kv_machine *machine, const char *event, uint32_t shard)
{
    const struct shard_record *record = &machine->shards[shard];
    log_event(LOG_INFO, event, "shard=%" PRIu32 " state=%s peer_group=%" PRIu64, shard,
              shard_state_name(record->state), record->peer_group);
}

void kv__ahead_end(struct kv_machine *machine, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    if (record->ahead_number != 0) {
        record->clearing = record->clearing || record->noted_from != 0;
        kv__note_end(machine, shard);
    }
}

/* What was copied is worth nothing for `peer_group`'s shard under `number`: it is deleted first. */
static void begin_anew(struct shard_record *record, uint64_t number, uint64_t peer_group)
{
    shard_record_restart(record);
    record->clearing = true;
    record->number = number;
    record->peer_group = peer_group;
}

void kv__ahead_gain(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    struct shard_record *record = &machine->shards[shard];
    uint64_t source = config->sources[shard];
    if (source == 0 || source == record->peer_group) {
        record->number = config->number;
    } else {
        begin_anew(record, config->number, source);
    }
    kv__shard_touch(machine, shard);
    tell(machine, "job.given_over", shard);
}

/* The shard is not ours: whether we are to have it. */
static void judge_copy(struct kv_machine *machine, uint32_t shard, uint64_t name, uint64_t owner)
{
    struct shard_record *record = &machine->shards[shard];
    bool copies = shard_record_is_ahead(record);
    const char *event = "job.begun";
    if (copies && name == 0 && !MUTANT(canceled_copy_keeps_rows)) {
        shard_record_restart(record);
        record->state = SHARD_DROPPING;
        record->peer_group = 0;
        record->clearing = false;
        event = "job.ended";
    } else if (copies && (record->number != name || record->peer_group != owner)) {
        begin_anew(record, name, owner);
    } else if (record->state == SHARD_ABSENT && name != 0) {
        record->state = SHARD_PULLING;
        record->number = name;
        record->peer_group = owner;
    } else {
        return;
    }
    kv__shard_touch(machine, shard);
    tell(machine, event, shard);
}

void kv__apply_job(struct kv_machine *machine, const struct config *config, uint32_t shard)
{
    const struct config_job *job = config_find_job(config, shard);
    uint64_t name = job != NULL ? kv_job_name(job) : 0;
    uint64_t owner = config->owners[shard];
    struct shard_record *record = &machine->shards[shard];
    if (owner != machine->options.group_id) {
        bool ours = job != NULL && job->to == machine->options.group_id;
        judge_copy(machine, shard, ours ? name : 0, owner);
    } else if (record->state == SHARD_SERVING && record->ahead_number != name) {
        kv__ahead_end(machine, shard);
        record->ahead_number = name;
        record->ahead_group = job != NULL ? job->to : 0;
        kv__shard_touch(machine, shard);
    }
}

int kv__ahead_check(const struct shard_record *record, uint64_t config_number, uint64_t name,
                    uint64_t to_group)
{
    if (config_number < name - KV_JOB_NAMES) {
        return ERR_CONFIG_BEHIND;
    }
    bool copied = record->state == SHARD_SERVING && record->ahead_number == name &&
                  record->ahead_group == to_group;
    return copied ? 0
                  : ERR_NOT_FOUND; /* given over, or the job is gone: the next config says which */
}
