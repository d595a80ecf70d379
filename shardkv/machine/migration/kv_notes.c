/* How many notes of changes a shard keeps for a destination that copies it (kv_live.c).
 *
 * The note of a row that is changed again goes by itself, that of a deleted row does not: a queue leaves one for each
 * item. So the oldest are given up,
 *
 *   up to what the destination has, while it asks        which costs nothing;
 *   up to the newest KV_NOTED_CHANGES_MAX                once it has not been heard for KV_NOTED_SILENT_MS.
 *
 * Then the record says how far (`noted_to`). A destination that comes back with less is told so, deletes its copy and
 * begins anew, from what the shard has then (PULL_ANEW, PULL_BEHIND). All of that while the source serves: should it go
 * unnoticed, the copy would not add up, and begin anew when everybody waits for it.
 *
 * What was heard is this replica's own, since it was started. The leader's driver looks at it and proposes FORGET. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/metrics.h"

#include <stdlib.h>

METRIC(move_notes_given_up_count, COUNTER,
       "times that change tracking was abandoned because a migration stalled")

enum { WORTH_A_COMMAND = 64 }; /* changes, as a part of those that may be noted */

struct heard {
    bool lately;        /* the destination has asked since the last look */
    uint64_t time_ms;   /* log time of that look */
    uint64_t change;    /* the destination has all up to this one */
    uint64_t looked_to; /* there are no notes up to this change */
    uint64_t steps;     /* times that it asked and had got further */
};

/* ---- what was heard: any thread ---- */

/* With state_mutex held. NULL: there is no such shard. */
static struct heard *heard_of(struct kv_machine *machine, uint32_t shard)
{
    uint32_t count = machine->table->shard_count;
    while (machine->heard.count < count) {
        ARRAY_PUSH(&machine->heard, (struct heard){0});
    }
    return shard < count ? &machine->heard.items[shard] : NULL;
}

void kv__heard(struct kv_machine *machine, uint32_t shard, uint64_t change, bool further)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct heard *heard = heard_of(machine, shard);
    if (heard != NULL) {
        heard->lately = true;
        heard->steps += further || change > heard->change;
        heard->change = change;
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

void kv__heard_step(struct kv_machine *machine, uint32_t shard)
{
    pthread_mutex_lock(&machine->state_mutex);
    struct heard *heard = heard_of(machine, shard);
    if (heard != NULL) {
        heard->lately = true;
        heard->steps++;
    }
    pthread_mutex_unlock(&machine->state_mutex);
}

void kv_live_add_step(struct kv_machine *machine, uint32_t shard)
{
    if (kv__gate_enter(machine) == 0) {
        kv__heard_step(machine, shard);
        kv__gate_leave(machine);
    }
}

uint64_t kv_live_steps(struct kv_machine *machine, uint32_t shard)
{
    pthread_mutex_lock(&machine->state_mutex);
    const struct heard *heard = heard_of(machine, shard);
    uint64_t steps = heard != NULL ? heard->steps : 0;
    pthread_mutex_unlock(&machine->state_mutex);
    return steps;
}

void kv__heard_drop(struct kv_machine *machine)
{
    pthread_mutex_lock(&machine->state_mutex);
    ARRAY_DEINIT(&machine->heard);
    pthread_mutex_unlock(&machine->state_mutex);
}

/* Up to which change the shard's notes are to go; 0: none. With apply locked, and state_mutex held. */
static uint64_t find_end(const struct kv_machine *machine, const struct shard_record *record,
                         struct heard *heard)
{
    const struct kv_machine_options *options = &machine->options;
    uint64_t time_ms = machine->time_ms;
    uint64_t max =
        options->noted_changes_max != 0 ? options->noted_changes_max : KV_NOTED_CHANGES_MAX;
    uint64_t silent_ms =
        options->noted_silent_ms != 0 ? options->noted_silent_ms : KV_NOTED_SILENT_MS;
    if (heard->lately || heard->time_ms == 0) {
        heard->lately = false;
        heard->time_ms = time_ms;
    }
    bool silent = time_ms - heard->time_ms >= silent_ms;
    uint64_t excess = record->version > max ? record->version - max : 0;
    uint64_t end = silent && excess > heard->change ? excess : heard->change;
    uint64_t begin = record->noted_to > heard->looked_to ? record->noted_to : heard->looked_to;
    return end > begin && end - begin >= max / WORTH_A_COMMAND ? end : 0;
}

struct kv_forgettable kv_live_forgettable(struct kv_machine *machine, bool leads)
{
    struct kv_forgettable found = {0};
    if (!leads) {
        kv__heard_drop(machine);
        return found;
    }
    if (pthread_mutex_trylock(&machine->apply_mutex) != 0) {
        return found; /* it is asked again */
    }
    pthread_mutex_lock(&machine->state_mutex);
    for (uint32_t i = 0; i < machine->shard_count && found.until == 0; i++) {
        const struct shard_record *record = &machine->shards[i];
        struct heard *heard =
            record->noted_from != 0 && record->state == SHARD_SERVING ? heard_of(machine, i) : NULL;
        if (heard != NULL) {
            bool ahead = record->ahead_number != 0 && !shard_record_is_leaving(record);
            found = (struct kv_forgettable){
                .shard = i,
                .number = ahead ? record->ahead_number : record->number,
                .group = ahead ? record->ahead_group : record->peer_group,
                .until = find_end(machine, record, heard),
            };
        }
    }
    pthread_mutex_unlock(&machine->state_mutex);
    kv__apply_unlock(machine);
    return found;
}

/* ---- giving up: apply thread ---- */

static int delete_notes(struct kv_machine *machine, uint32_t shard, uint64_t until, uint64_t *last)
{
    const struct store_ops *ops = machine->store.ops;
    struct store_key from;
    struct store_key to;
    key_of_change(shard, machine->shards[shard].noted_to + 1, &from);
    key_of_change(shard, until + 1, &to);
    struct store_iterator *iterator = ops->iterator_create(
        machine->store.store, NULL, store_key_view(&from), store_key_view(&to));
    uint32_t count = 0;
    for (; count < KV_STEP_ROWS_MAX && ops->iterator_valid(iterator); count++) {
        struct bytes key = ops->iterator_key(iterator);
        if (!key_parse_change(key, last)) {
            ops->iterator_destroy(iterator);
            return ERR_CORRUPT;
        }
        ops->batch_delete(machine->batch, key);
        machine->batch_rows = true;
        ops->iterator_next(iterator);
    }
    int error = ops->iterator_error(iterator);
    ops->iterator_destroy(iterator);
    metric_add(&move_notes_given_up_count, count);
    pthread_mutex_lock(&machine->state_mutex);
    if (shard < machine->heard.count && count < KV_STEP_ROWS_MAX) {
        machine->heard.items[shard].looked_to = until;
    }
    pthread_mutex_unlock(&machine->state_mutex);
    return error;
}

int kv__apply_forget(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL ? ERR_CONFIG_BEHIND : ERR_SHARD_RANGE;
        return 0;
    }
    *answer = kv__live_check(record, config_share_get(machine->config)->number, command->number,
                             command->group);
    if (*answer != 0 || record->state != SHARD_SERVING || record->noted_from == 0 ||
        command->until <= record->noted_to || command->until > record->version) {
        *answer = *answer != 0 ? *answer : ERR_EXISTS; /* late: nothing to do */
        return 0;
    }
    uint64_t last = record->noted_to;
    int error = delete_notes(machine, command->shard, command->until, &last);
    record->noted_to = last;
    kv__shard_touch(machine, command->shard);
    machine->table_dirty = true;
    return error;
}
