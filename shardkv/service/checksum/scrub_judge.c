/* What the replicas' sums come to. Pure. */
#include "shardkv/service/checksum/scrubber.h"

#include "base/mutant.h"

static bool has_sums(const struct replica_sums *replica)
{
    return replica->answered && replica->error == 0;
}

/* A mark that is gone does not come back. */
static bool is_away(const struct replica_sums *replica)
{
    return !has_sums(replica) && replica->error != ERR_NOT_FOUND &&
           replica->error != ERR_CONFIG_BEHIND &&
           replica->error != ERR_BUSY;
}

bool scrub_misses_somebody(const struct group_sums *group)
{
    for (uint32_t i = 0; i < group->count; i++) {
        if (is_away(&group->replicas[i])) {
            return true;
        }
    }
    return false;
}

static bool is_waited_for(const struct replica_sums *replica, struct scrub_patience patience)
{
    return replica->error == ERR_BUSY ||
           (patience.for_late && replica->error == ERR_CONFIG_BEHIND) ||
           (patience.for_away && is_away(replica));
}

/* Everybody who answered has the same rows. */
static bool are_alike(const struct group_sums *group)
{
    const struct replica_sums *first = NULL;
    for (uint32_t i = 0; i < group->count; i++) {
        const struct replica_sums *replica = &group->replicas[i];
        first = first == NULL && has_sums(replica) ? replica : first;
        if (has_sums(replica) && !kv_sums_equal(&replica->sums, &first->sums)) {
            return false;
        }
    }
    return true;
}

/* Another replica was found to differ, in whatever shard, and is still a member: it may be away to be
 * healed. */
static bool another_differs(const struct group_sums *group, const struct scrub_state *state,
                            uint64_t replica_id)
{
    for (uint32_t i = 0; i < state->difference_count; i++) {
        uint64_t other = state->differences[i].replica_id;
        for (uint32_t j = 0; j < group->count && other != replica_id; j++) {
            if (group->replicas[j].id == other) {
                return true;
            }
        }
    }
    return false;
}

enum scrub_verdict scrub_judge(const struct group_sums *group, const struct scrub_state *state,
                               const struct kv_mark_sums *own, struct scrub_patience patience,
                               struct kv_judgement *out)
{
    *out = (struct kv_judgement){.mark_index = state->mark_index};
    for (uint32_t i = 0; i < group->count; i++) {
        if (is_waited_for(&group->replicas[i], patience)) {
            return SCRUB_WAIT;
        }
    }
    struct kv_sums majority = {0};
    /* A majority that has lost rows decides nothing: another replica may still have them. */
    bool mismatch = group_sums_most_samples_are(group, KEY_SAMPLE_MISMATCH);
    bool decided = (!mismatch || MUTANT(sample_mismatch_stops_intact_replica)) &&
                   group_sums_majority(group, &majority);
    bool alike = are_alike(group);
    for (uint32_t i = 0; i < group->count && !decided && !mismatch && alike; i++) {
        if (group->replicas[i].error == ERR_NOT_FOUND) {
            return SCRUB_AGAIN; /* its process began anew meanwhile */
        }
    }
    for (uint32_t i = 0; i < group->count; i++) {
        const struct replica_sums *replica = &group->replicas[i];
        bool differs = !has_sums(replica)
                           ? scrub_state_differs(state, state->mark_shard, replica->id)
                       : decided ? !kv_sums_equal(&replica->sums, &majority)
                                 : !alike;
        if (!differs) {
            continue;
        }
        out->differing[out->differing_count++] = replica->id;
        if (decided && has_sums(replica) && out->replica_id == 0 &&
            (!another_differs(group, state, replica->id) || MUTANT(scrub_stops_second_replica))) {
            out->replica_id = replica->id;
        }
    }
    out->all = majority;
    out->has_keys = decided && own != NULL && kv_sums_equal(&own->all, &majority);
    out->keys = out->has_keys ? own->keys : (struct kv_sums){0};
    if (mismatch) {
        out->sample.state = KEY_SAMPLE_MISMATCH;
    } else if (group_sums_most_samples_are(group, KEY_SAMPLE_TRACKED)) {
        out->sample.state = KEY_SAMPLE_TRACKED;
    } else if (out->has_keys && state->samples_enabled) {
        out->sample = (struct key_sample){KEY_SAMPLE_COUNTING, own->sample};
    }
    return SCRUB_JUDGED;
}

int scrub_begin(const struct kv_table *table, uint64_t now_unix_ms, struct kv_command *out)
{
    const struct scrub_state *state = &table->scrub;
    uint32_t shard = 0;
    while (shard < table->shard_count && table->shards[shard].state == SHARD_ABSENT) {
        shard++;
    }
    if (state->running || shard == table->shard_count) {
        return state->running ? ERR_EXISTS : ERR_NOT_FOUND;
    }
    /* Names of rounds grow, though the clock of this leader may be behind the last one's. */
    uint64_t round = now_unix_ms > state->round_ms ? now_unix_ms : state->round_ms + 1;
    *out = (struct kv_command){.kind = KV_COMMAND_MARK, .shard = shard, .number = round};
    return 0;
}

uint64_t scrub_age_ms(const struct scrub_state *state, uint64_t now_unix_ms)
{
    /* round_ms never decreases, so it stays in the future after the clock is corrected. */
    uint64_t last_ms = state->round_ms <= now_unix_ms ? state->round_ms : state->finished_ms;
    return last_ms <= now_unix_ms ? now_unix_ms - last_ms : last_ms - now_unix_ms;
}
