/* A shard that is on its way, and is wanted back: its destination may be gone for good. Apply thread.
 *
 *   at the source                                       at the destination
 *   FROZEN, held   --Release--> FROZEN                  PULLING --Install--> SERVING
 *        |                        Totals are told -->      |
 *        '--TakeBack--> FROZEN, nobody's                   '--GiveUp--> PULLING, from nobody
 *             --config that gives it back--> SERVING            --config that takes it--> ABSENT
 *   SERVING, leaving --TakeBack--> SERVING, as before
 *
 * Only one of the two can ever have it: the destination cannot install without the source's totals, and
 * these are told only once Release stands in the source's log, where TakeBack comes before it or does
 * nothing. So nobody has to be asked who may be dead. What the destination fetched so far it deletes as
 * soon as the source says that the shard is not to be had.
 *
 * Both go on through the configs in order. Those between the one that took the shard and the one that
 * gives it back mean nothing to either.
 *
 * With ordered prefixes, TakeBack resumes service at once, because a split in an earlier config
 * may wait for a transaction in that shard. A source does not take a shard back from a merely
 * slow destination, because a restart would be as slow. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/machine/ranges/range_config.h"

#include <inttypes.h>

static void tell(const struct kv_machine *machine, const char *event, uint32_t shard)
{
    const struct shard_record *record = &machine->shards[shard];
    log_event(LOG_INFO, event, "shard=%" PRIu32 " config=%" PRIu64, shard, record->number);
}

static void changed(struct kv_machine *machine, uint32_t shard)
{
    kv__shard_touch(machine, shard);
    machine->table_dirty = true;
}

int kv__apply_release(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL ? ERR_CONFIG_BEHIND : ERR_SHARD_RANGE;
        return 0;
    }
    uint64_t number = machine->config == NULL ? 0 : config_share_get(machine->config)->number;
    *answer = kv__source_check(record, number, command->number, command->group);
    if (*answer == 0 && shard_record_is_held(record)) {
        record->clearing = false;
        if (MUTANT(source_drops_on_release)) {
            record->state = SHARD_DROPPING;
        }
        changed(machine, command->shard);
    }
    return 0;
}

/* The shard is served from now on, as if config `until` had already returned it. */
static void serve_on(struct kv_machine *machine, const struct kv_command *command)
{
    struct shard_record *record = &machine->shards[command->shard];
    record->number = command->until;
    record->generation = command->until;
    record->has_other_bounds = !shard_record_fits_map(record, machine->map, command->shard);
    record->peer_group = 0;
    record->clearing = record->clearing || record->noted_from != 0;
    kv__note_end(machine, command->shard);
    changed(machine, command->shard);
    tell(machine, "shard.stays", command->shard);
}

void kv__take_back(struct kv_machine *machine, const struct kv_command *command)
{
    struct shard_record *record = &machine->shards[command->shard];
    if (record->state == SHARD_SERVING) {
        serve_on(machine, command);
        return;
    }
    record->peer_group = 0;
    record->clearing = false;
    record->generation = command->until;
    changed(machine, command->shard);
    tell(machine, "shard.taken_back", command->shard);
    /* A transfer in an earlier config than `until` may wait for a transaction that needs this shard. */
    if (machine->map->prefix_count > 0) {
        record->state = SHARD_SERVING;
        record->frozen_ms = 0;
        record->clearing = record->noted_to != 0;
        key_index_reset_shard(&machine->key_index, command->shard);
        serve_on(machine, command);
        kv__floor_shard_served(machine, command->shard);
    }
}

int kv__apply_take_back(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    bool held = record != NULL && !record->is_suspect && record->number == command->number &&
                (shard_record_is_held(record) || shard_record_is_leaving(record) ||
                 MUTANT(shard_taken_back_after_release)) &&
                command->until > command->number;
    *answer = held ? 0 : ERR_EXISTS; /* released meanwhile, or done before */
    if (held) {
        kv__take_back(machine, command);
    }
    return 0;
}

int kv__apply_give_up(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    bool pulls = record != NULL && record->state == SHARD_PULLING &&
                 record->number == command->number && !shard_record_is_given_up(record);
    *answer = pulls ? 0 : ERR_EXISTS;
    if (pulls) {
        record->peer_group = 0;
        shard_record_restart(record);
        record->clearing = true;
        changed(machine, command->shard);
        tell(machine, "shard.giving_up", command->shard);
    }
    return 0;
}

bool kv_move_is_held(struct kv_machine *machine, uint32_t shard, uint64_t number)
{
    struct kv_table *table = kv_machine_table(machine);
    bool held = shard < table->shard_count && table->shards[shard].number == number &&
                shard_record_is_held(&table->shards[shard]);
    kv_table_unref(table);
    return held;
}
