/* The scrub, as the log tells it: see scrub_state.h. What each replica counts at a mark: kv_marks.c.
 *
 * Nothing that a disk says gets into the replicated state but through the leader's JUDGE. Apply thread. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/mutant.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int kv__load_scrub(struct kv_machine *machine)
{
    struct store_value value;
    machine->scrub = (struct scrub_state){0};
    int error = machine->store.ops->get(machine->store.store, NULL, key_scrub(), &value);
    if (error == 0) {
        error = scrub_state_decode(value.bytes, &machine->scrub);
        machine->store.ops->value_release(machine->store.store, &value);
    }
    return error == ERR_NOT_FOUND ? 0 : error;
}

void kv__write_scrub(struct kv_machine *machine)
{
    buf_clear(&machine->scratch);
    scrub_state_encode(&machine->scrub, &machine->scratch);
    machine->store.ops->batch_put(machine->batch, key_scrub(), buf_view(&machine->scratch));
    machine->batch_meta = true;
    machine->table_dirty = true;
}

int kv__apply_mark(struct kv_machine *machine, const struct kv_command *command, uint64_t index,
                   int *answer)
{
    struct scrub_state *state = &machine->scrub;
    const struct shard_record *record = kv__shard(machine, command->shard);
    if (record == NULL) {
        *answer = machine->config == NULL ? ERR_CONFIG_BEHIND : ERR_SHARD_RANGE;
        return 0;
    }
    bool begins = command->number > state->round_ms && !state->running;
    bool goes_on = command->number == state->round_ms &&
                   (!state->running || command->shard >= state->next_shard);
    if (!begins && !goes_on) {
        *answer = ERR_EXISTS; /* another leader's round, or this shard had its turn */
        return 0;
    }
    if (begins) {
        state->round_ms = command->number;
        state->running = true;
    }
    state->next_shard = state->running ? command->shard : state->next_shard;
    state->mark_index = index;
    state->mark_shard = command->shard;
    state->mark_number = record->number;
    state->mark_version = record->version;
    kv__write_scrub(machine);
    kv__mark_hold(machine, index, command->shard, false);
    kv__sample_mark(machine, command->shard);
    return 0;
}

/* Only on the word of this very process's own count, which differs from what most others have: a replica
 * that applies the command again after its data was replaced has nothing to answer for. */
static void stop_if_refuted(struct kv_machine *machine, uint32_t shard,
                            const struct kv_judgement *judgement)
{
    struct kv_mark_sums own;
    if (judgement->replica_id == 0 || judgement->replica_id != machine->options.replica_id ||
        kv_mark_sums(machine, judgement->mark_index, &own) != 0 ||
        kv_sums_equal(&own.all, &judgement->all)) {
        return;
    }
    char what[160];
    snprintf(what, sizeof(what),
             "shard %u has %" PRIu64 " rows on this disk, which differ from the %" PRIu64 " rows "
             "on most replicas",
             (unsigned)shard, own.all.rows, judgement->all.rows);
    if (!MUTANT(divergent_replica_keeps_running)) {
        (void)!store_failure_stop(ERR_CORRUPT, what);
    }
}

static void write_agreed(struct kv_machine *machine, uint32_t shard,
                         const struct kv_judgement *judgement)
{
    const struct shard_record *record = &machine->shards[shard];
    if (!judgement->has_keys || record->state == SHARD_ABSENT ||
        record->number != machine->scrub.mark_number) {
        return;
    }
    struct agreed_rows agreed = {
        .number = record->number, .version = machine->scrub.mark_version, .keys = judgement->keys};
    struct store_key key;
    key_of_agreed(shard, &key);
    buf_clear(&machine->scratch);
    agreed_rows_encode(&agreed, &machine->scratch);
    machine->store.ops->batch_put(machine->batch, store_key_view(&key),
                                  buf_view(&machine->scratch));
}

/* The shard's turn is over; the round's, too, when only shards that are not here come after it. */
static void step_on(struct kv_machine *machine, uint32_t shard, uint64_t time_ms)
{
    struct scrub_state *state = &machine->scrub;
    state->next_shard = shard + 1;
    while (state->next_shard < machine->shard_count &&
           machine->shards[state->next_shard].state == SHARD_ABSENT) {
        state->next_shard++;
    }
    if (state->next_shard == machine->shard_count) {
        state->running = false;
        state->next_shard = 0;
        state->finished_ms = time_ms;
        log_event(LOG_INFO, "scrub.finished", "differences=%u", (unsigned)state->difference_count);
    }
}

int kv__apply_judge(struct kv_machine *machine, const struct kv_command *command, int *answer)
{
    struct scrub_state *state = &machine->scrub;
    struct kv_judgement judgement;
    *answer = kv_judgement_decode(command->rows, &judgement);
    if (*answer != 0) {
        return 0;
    }
    if (state->mark_index == 0 || state->mark_index != judgement.mark_index ||
        state->mark_shard != command->shard || command->shard >= machine->shard_count) {
        *answer = ERR_EXISTS;
        return 0;
    }
    scrub_state_set_differences(state, command->shard, judgement.differing,
                                judgement.differing_count);
    for (uint32_t i = 0; i < judgement.differing_count; i++) {
        log_event(LOG_ERROR, "scrub.differs", "shard=%u replica=%" PRIu64 " stops=%d",
                  (unsigned)command->shard, judgement.differing[i],
                  judgement.differing[i] == judgement.replica_id);
    }
    write_agreed(machine, command->shard, &judgement);
    kv__sample_judge(machine, command->shard, &judgement.sample);
    state->mark_index = 0;
    if (state->running) {
        step_on(machine, command->shard, judgement.time_ms);
    }
    kv__write_scrub(machine);
    stop_if_refuted(machine, command->shard, &judgement);
    return 0;
}

int kv_machine_agreed(struct kv_machine *machine, uint32_t shard, struct agreed_rows *out)
{
    int error = kv__gate_enter(machine);
    if (error != 0) {
        return error;
    }
    struct store_key key;
    struct store_value value;
    key_of_agreed(shard, &key);
    error = machine->store.ops->get(machine->store.store, NULL, store_key_view(&key), &value);
    if (error == 0) {
        error = agreed_rows_decode(value.bytes, out);
        machine->store.ops->value_release(machine->store.store, &value);
    }
    kv__gate_leave(machine);
    return error;
}
