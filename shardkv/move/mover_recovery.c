/* Decides whether the suspect copies of a recovered group are current (kv_recovery.c). A round has
 * three steps, and rounds repeat until the recovery ends:
 *
 *   1. Read the configs up to the newest. Each assignment of a suspect shard to another group is a
 *      "hop". A shard without hops cannot have left, but a split or merge may have passed its keys on.
 *   2. Get the status of each hop's group from its leader. If the controllers were recovered too, they
 *      may have forgotten hops, so all groups must answer.
 *   3. Propose a verdict for each shard that can be decided.
 *
 * A hop is pending while its group may still install the shard. The statuses are not simultaneous, but
 * a source drops its copy only after the destination has installed it. So a copy in transit shows at
 * least as a pending hop. Step 2 is then repeated. If no hop has changed, no copy is in transit.
 *
 * The verdicts:
 *   - current: no config gives the shard or its keys to another group, or adds an ordered
 *     prefix.
 *   - stale: other groups have newer copies of all its keys, so it is dropped.
 *   - release: the destination still expects it. The migration completes, because the discarded
 *     log may have released it.
 *   - return: no newer copy survives. It is taken back, after `hold` has undone any release.
 *
 * `config rebuild` accepts a suspect copy beside a newer one. If its --without abandons a
 * destination after Release, the source checks its shards in the same way. */
#include "base/containers/array.h"
#include "proto/messages/messages.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/move/mover_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define STATUS_TIMEOUT_NS  (2 * NS_PER_S)
#define SECOND_PASS_NS     (500 * NS_PER_MS)
#define REST_PER_CONFIG_NS (2 * NS_PER_MS) /* limits the load on the controllers */

struct hop {
    uint32_t shard;
    uint64_t number;
    uint64_t group;
    bool is_first;
    bool was_pending; /* in the first pass */
};

/* What a round has learned about one suspect shard. */
struct evidence {
    uint64_t owner;      /* in the last config read */
    uint64_t returns_in; /* the first config that assigns it to this group again; 0: none */
    bool has_hops;
    /* Keys of this range may have reached another group in another shard. The group must apply the
     * transfers first. */
    bool may_have_lost_keys;
    bool has_new_bounds;   /* a newer copy of the shard may lack some of its keys */
    bool awaits_repair;    /* by a rebuilt config */
    uint64_t silent_group; /* may have it, and has no leader that answers */
    bool has_newer_copy;
    bool has_last_keys;   /* that copy lacks some keys, and so do all other newer copies */
    bool has_newer_claim; /* another group has, expects or deletes a newer copy */
    bool is_awaited;      /* the first hop is pending */
    bool is_in_transit;   /* the two passes may have missed a copy */
};

struct asked_group {
    struct config_group listed;
    bool may_have_any; /* of the shards, through a hop that the controllers have lost */
    uint32_t attempts;
    uint64_t log_last; /* in the first pass */
    char hint[ADDRESS_BYTES_MAX];
};

/* A complete copy of a range in another group. */
struct range_copy {
    struct blob *bounds;
    uint64_t number;
};

struct recovery_round {
    struct kv_table *table; /* when the round began */
    struct evidence *shards;
    uint64_t configs_read;
    uint64_t next_config;
    uint64_t last_repair; /* the last config with repairs */
    bool has_all_configs;
    ARRAY(struct hop) hops;
    ARRAY(struct asked_group) groups;
    ARRAY(struct range_copy) copies;
    size_t next_group;
    bool lacks_answer; /* of a group that may have any shard */
    bool needs_second_pass;
    bool is_second_pass;
};

void mover__recovery_round_destroy(struct recovery_round *round)
{
    if (round != NULL) {
        kv_table_unref(round->table);
        ARRAY_DEINIT(&round->hops);
        ARRAY_DEINIT(&round->groups);
        for (size_t i = 0; i < round->copies.count; i++) {
            blob_unref(round->copies.items[i].bounds);
        }
        ARRAY_DEINIT(&round->copies);
        free(round->shards);
        free(round);
    }
}

/* The first config under which another group can have received a newer copy. */
static uint64_t newer_from(const struct kv_table *table, uint32_t shard)
{
    const struct shard_record *record = &table->shards[shard];
    if (record->peer_group != 0) {
        return record->number;
    }
    return (shard_record_ignores(record, table->config_number) ? record->generation
                                                               : table->config_number) +
           1;
}

static struct recovery_round *round_create(struct kv_table *table)
{
    struct recovery_round *round = mem_calloc(1, sizeof(*round));
    round->table = kv_table_ref(table);
    round->shards = mem_calloc(table->shard_count + 1, sizeof(*round->shards));
    round->next_config = table->config_number > 0 ? table->config_number : 1;
    for (uint32_t i = 0; i < table->shard_count; i++) {
        if (table->shards[i].is_suspect && newer_from(table, i) < round->next_config) {
            round->next_config = newer_from(table, i);
        }
    }
    return round;
}

static void round_end(struct mover *mover, struct task *task)
{
    mover__task_back_off(mover, task, mover->now_ns);
    task->not_before_ns += task->round->configs_read * REST_PER_CONFIG_NS;
    mover__recovery_round_destroy(task->round);
    task->round = NULL;
}

/* ---- 1. configs ---- */

/* Updates the addresses of a group that will be asked. With `adds`, it will be. NULL: it is not. */
static struct asked_group *list_group(struct recovery_round *round,
                                      const struct config_group *listed, bool adds)
{
    for (size_t i = 0; i < round->groups.count; i++) {
        if (round->groups.items[i].listed.id == listed->id) {
            config_copy_group(&round->groups.items[i].listed, listed);
            return &round->groups.items[i];
        }
    }
    if (adds && listed->id != round->table->group_id) {
        struct asked_group group = {0};
        config_copy_group(&group.listed, listed);
        ARRAY_PUSH(&round->groups, group);
        return &round->groups.items[round->groups.count - 1];
    }
    return NULL;
}

static void list_groups(struct recovery_round *round, const struct config *config, bool has_gap)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        struct asked_group *group = list_group(round, &config->groups[i], has_gap);
        if (group != NULL && has_gap && !config->groups[i].departed) {
            group->may_have_any = true;
        }
    }
}

/* A rebuild resets the membership indexes (config_plan.c), and omits the abandoned groups. */
static bool may_be_rebuilt(const struct config *config)
{
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (config->groups[i].members_index != 0) {
            return false;
        }
    }
    return true;
}

static void read_owner(struct recovery_round *round, const struct config *config, uint32_t shard)
{
    struct evidence *evidence = &round->shards[shard];
    uint64_t owner = config->owners[shard];
    if (owner == round->table->group_id) {
        if (evidence->returns_in == 0 && config->number > round->table->config_number) {
            evidence->returns_in = config->number;
        }
    } else if (owner != 0 && owner != evidence->owner) {
        const struct hop hop = {.shard = shard,
                                .number = config->number,
                                .group = owner,
                                .is_first = !evidence->has_hops};
        ARRAY_PUSH(&round->hops, hop);
        evidence->has_hops = true;
        (void)list_group(round, config_find_group(config, owner), true);
    }
    evidence->owner = owner;
}

static bool keeps_keys(const struct kv_table *table, const struct config *config, uint32_t shard)
{
    /* A hash shard would accept the new prefix's keys from hash-only clients. The ranges wait too, or a
     * transfer could wait for a transaction whose coordinator is such a shard. */
    if (config->map->prefix_count > table->map->prefix_count) {
        return false;
    }
    uint32_t first = 0;
    uint32_t count =
        shard_map_overlap(config->map, shard_bounds_keys(table->shards[shard].bounds), &first);
    for (uint32_t i = first; i < first + count; i++) {
        uint64_t owner = config->owners[config->map->order[i]];
        if (owner != table->group_id && owner != 0) {
            return false;
        }
    }
    return true;
}

/* After a range has left, its keys may reach further groups in other shards. */
static void list_key_owners(struct recovery_round *round, const struct config *config,
                            const struct shard_record *record)
{
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(config->map, shard_bounds_keys(record->bounds), &first);
    for (uint32_t i = first; i < first + count && record->peer_group != 0; i++) {
        const struct config_group *owner =
            config_find_group(config, config->owners[config->map->order[i]]);
        if (owner != NULL) {
            (void)list_group(round, owner, true);
        }
    }
}

static void read_config(struct recovery_round *round, const struct config *config)
{
    const struct kv_table *table = round->table;
    for (uint32_t i = 0; i < table->shard_count && i < config->shard_count; i++) {
        if (table->shards[i].is_suspect && config->number >= newer_from(table, i)) {
            read_owner(round, config, i);
            list_key_owners(round, config, &table->shards[i]);
            round->shards[i].may_have_lost_keys |= !keeps_keys(table, config, i);
            round->shards[i].has_new_bounds |=
                !shard_record_fits_map(&table->shards[i], config->map, i);
        }
        round->shards[i].awaits_repair |=
            config->number > table->config_number &&
            config_repairs_copy(config, table->group_id, i, &table->shards[i]);
    }
    round->last_repair = config->map->repairs.size > 0 ? config->number : round->last_repair;
    bool has_gap = config->foundation != table->former_controllers;
    /* Outdated controllers reuse config numbers, and may not know all groups of our own config. */
    if (has_gap && round->next_config <= table->config_number &&
        config->number >= table->config_number && !may_be_rebuilt(config)) {
        list_groups(round, config_share_get(table->config), true);
    }
    list_groups(round, config, has_gap);
}

void mover__recovery_fetched(struct mover *mover, struct task *task, int error, struct bytes bytes)
{
    struct recovery_round *round = task->round;
    struct config *config = NULL;
    error = error != 0 ? error : config_decode(bytes, &config);
    if (error == 0) {
        read_config(round, config);
        round->next_config = config->number + 1;
        round->configs_read++;
        config_free(config);
    } else if (error == ERR_CONFIG_UNKNOWN && round->next_config > round->table->config_number) {
        round->has_all_configs = true; /* queries are linearizable */
    } else {
        mover->recovery.wait =
            error == ERR_CONFIG_UNKNOWN ? RECOVERY_WAIT_REBUILD : RECOVERY_WAIT_CONTROLLERS;
        round_end(mover, task); /* the history may be replaced meanwhile */
    }
}

/* ---- 2. statuses ---- */

static void ask_group(struct mover *mover, struct task *task, struct asked_group *group)
{
    const struct config_group *listed = &group->listed;
    struct mover_action *action = mover__action_add(mover, task, MOVER_FETCH_STATUS);
    (void)snprintf(action->address, sizeof(action->address), "%s",
                   group->hint[0] != '\0' ? group->hint
                                          : listed->replicas[group->attempts++].address);
    action->from_group = listed->id;
    action->from_instance_id = listed->foundation;
    action->timeout_ns = STATUS_TIMEOUT_NS;
}

static void read_claims(struct recovery_round *round, const struct msg_status_response *status)
{
    for (uint32_t i = 0; i < status->shard_count; i++) {
        const struct msg_shard_status *claim = &status->shards[i];
        bool is_given_up = claim->state == SHARD_PULLING && claim->peer_group == 0;
        if (!is_given_up && claim->shard < round->table->shard_count &&
            claim->config_number >= newer_from(round->table, claim->shard)) {
            struct evidence *evidence = &round->shards[claim->shard];
            if (claim->config_number <= round->last_repair &&
                shard_map_is_range(round->table->map, claim->shard) &&
                status->group_id != round->table->shards[claim->shard].peer_group) {
                continue; /* the rebuild has overruled it */
            }
            evidence->has_newer_claim = true;
            evidence->has_newer_copy |=
                claim->state == SHARD_SERVING || claim->state == SHARD_FROZEN;
        }
    }
}

/* The status must have a map. */
static struct key_interval keys_of_copy(const struct msg_status_response *status, uint32_t shard)
{
    struct reader reader = reader_of(buf_view(&status->other_bounds));
    while (reader_left(&reader) > 0 && !reader.failed) {
        uint64_t listed = get_varint(&reader);
        struct key_interval keys = key_interval_get(&reader);
        if (listed == shard && !reader.failed) {
            return keys;
        }
    }
    return shard_map_keys(status->map, shard);
}

static void read_copies(struct recovery_round *round, const struct msg_status_response *status)
{
    for (uint32_t i = 0; status->map != NULL && i < status->shard_count; i++) {
        const struct msg_shard_status *copy = &status->shards[i];
        if (shard_map_is_range(status->map, copy->shard) &&
            (copy->state == SHARD_SERVING || copy->state == SHARD_FROZEN)) {
            struct blob *bounds = shard_bounds_create(keys_of_copy(status, copy->shard));
            ARRAY_PUSH(&round->copies, (struct range_copy){bounds, copy->config_number});
        }
    }
}

/* Whether the hop's group may still install the shard. */
static bool is_pending(const struct hop *hop, const struct msg_status_response *status)
{
    for (uint32_t i = 0; i < status->shard_count; i++) {
        const struct msg_shard_status *claim = &status->shards[i];
        if (claim->shard == hop->shard && claim->state == SHARD_PULLING && claim->peer_group != 0 &&
            claim->config_number <= hop->number) {
            return true;
        }
    }
    return status->config_number < hop->number;
}

static void read_hops(struct recovery_round *round, const struct asked_group *group,
                      const struct msg_status_response *status)
{
    for (size_t i = 0; i < round->hops.count; i++) {
        struct hop *hop = &round->hops.items[i];
        struct evidence *evidence = &round->shards[hop->shard];
        if (hop->group != group->listed.id) {
            continue;
        }
        if (status == NULL) {
            evidence->silent_group = hop->group;
            continue;
        }
        bool pending = is_pending(hop, status);
        /* The shard may have moved on under an unread config, or a new leader may be applying its log. */
        evidence->is_in_transit |= status->config_number >= round->next_config ||
                                   status->applied < group->log_last ||
                                   (round->is_second_pass && pending != hop->was_pending);
        evidence->is_awaited |= pending && hop->is_first;
        round->needs_second_pass |= pending;
        hop->was_pending = pending;
    }
}

/* False: the pass is complete. */
static bool ask_next_group(struct mover *mover, struct task *task)
{
    struct recovery_round *round = task->round;
    for (; round->next_group < round->groups.count; round->next_group++) {
        struct asked_group *group = &round->groups.items[round->next_group];
        if (group->hint[0] != '\0' || group->attempts < group->listed.replica_count) {
            ask_group(mover, task, group);
            return true;
        }
        read_hops(round, group, NULL);
        round->lacks_answer |= group->may_have_any;
        for (uint32_t i = 0; i < round->table->shard_count && group->may_have_any; i++) {
            round->shards[i].silent_group = group->listed.id;
        }
    }
    return false;
}

void mover_status_fetched(struct mover *mover, uint64_t id,
                          const struct msg_status_response *status)
{
    struct task *task = mover__task_waiting_for(mover, id);
    if (task == NULL) {
        return;
    }
    task->waiting_id = 0;
    struct recovery_round *round = task->round;
    struct asked_group *group = &round->groups.items[round->next_group];
    bool is_member = status != NULL && status->group_id == group->listed.id;
    if (is_member && strcmp(status->role, "leader") == 0) {
        read_claims(round, status);
        read_copies(round, status);
        for (uint32_t i = 0; i < round->table->shard_count && group->may_have_any; i++) {
            /* A config that the controllers have lost may have split any range. */
            round->shards[i].has_newer_claim |= round->table->shards[i].bounds != NULL &&
                                                status->config_number >= round->next_config;
        }
        read_hops(round, group, status);
        group->log_last = status->log_last;
        round->next_group++;
        return;
    }
    bool follows_hint = is_member && group->hint[0] == '\0';
    (void)snprintf(group->hint, sizeof(group->hint), "%s",
                   follows_hint ? status->leader_address : "");
}

/* ---- 3. verdicts ---- */

static int by_start(const void *a, const void *b)
{
    return bytes_compare(shard_bounds_keys(((const struct range_copy *)a)->bounds).start,
                         shard_bounds_keys(((const struct range_copy *)b)->bounds).start);
}

/* Whether newer copies have all ordered keys of the shard. The copies must be sorted. */
static bool is_covered(const struct recovery_round *round, uint32_t shard)
{
    struct key_interval rest = shard_bounds_keys(round->table->shards[shard].bounds);
    bool covered = key_interval_is_empty(rest);
    for (size_t i = 0; i < round->copies.count && !covered; i++) {
        const struct range_copy *copy = &round->copies.items[i];
        struct key_interval keys = shard_bounds_keys(copy->bounds);
        if (copy->number >= newer_from(round->table, shard) && key_interval_has(keys, rest.start)) {
            covered = key_interval_covers(keys, rest);
            rest.start = keys.end;
        }
    }
    return covered;
}

static void find_last_keys(struct recovery_round *round)
{
    if (round->copies.count > 0) {
        qsort(round->copies.items, round->copies.count, sizeof(struct range_copy), by_start);
    }
    for (uint32_t i = 0; i < round->table->shard_count; i++) {
        const struct shard_record *record = &round->table->shards[i];
        round->shards[i].has_last_keys = record->is_suspect && record->peer_group != 0 &&
                                         round->shards[i].has_newer_copy && !is_covered(round, i);
    }
}

/* False: there is no verdict yet. With RETURN, that is because no config returns the shard. */
static bool decide(const struct shard_record *record, const struct evidence *evidence,
                   enum kv_verdict_kind *out)
{
    bool is_released = shard_record_is_released(record);
    *out = KV_VERDICT_CURRENT;
    if (record->peer_group == 0) { /* with hops, the group must first apply their config */
        return !evidence->has_hops && !evidence->may_have_lost_keys && !evidence->has_newer_claim &&
               evidence->silent_group == 0;
    }
    /* A recovered destination needs the copy to repeat the splits and merges that it has lost. */
    bool may_be_needed = evidence->has_new_bounds && !record->has_other_bounds &&
                         (evidence->is_awaited || evidence->silent_group == record->peer_group);
    if (evidence->has_newer_copy && !may_be_needed) {
        *out = KV_VERDICT_STALE;
        return !evidence->has_last_keys;
    }
    if (evidence->silent_group != 0 || evidence->is_in_transit ||
        (evidence->has_newer_claim && !evidence->has_hops)) {
        return false;
    }
    if (evidence->is_awaited) {
        /* The destination may have the totals from the discarded log, and install at any time. */
        *out = KV_VERDICT_RELEASE;
        return !is_released;
    }
    /* No newer copy survives. */
    *out = is_released ? KV_VERDICT_HOLD : KV_VERDICT_RETURN;
    return is_released || evidence->returns_in != 0;
}

static void conclude(struct mover *mover, struct task *task)
{
    const struct recovery_round *round = task->round;
    const struct kv_table *table = round->table;
    uint64_t newest = round->next_config - 1;
    bool is_done = newest != 0 && table->config_number == newest;
    struct recovery_state state = {.trusts_configs = true};
    struct buf verdicts = {0};
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_record *record = &table->shards[i];
        const struct evidence *evidence = &round->shards[i];
        struct kv_verdict verdict = {.shard = i,
                                     .number = record->number,
                                     .peer_group = record->peer_group,
                                     .until = evidence->returns_in};
        is_done = is_done && !shard_record_delays_recovery(record);
        if (!record->is_suspect || evidence->awaits_repair) {
            continue;
        }
        state.trusts_configs = state.trusts_configs && !round->lacks_answer;
        if (decide(record, evidence, &verdict.kind)) {
            kv_verdict_encode(&verdict, &verdicts);
        } else if (verdict.kind == KV_VERDICT_RETURN) {
            state.needs_return[i] = true;
        } else if (evidence->has_newer_claim && !evidence->has_hops) {
            state.trusts_configs = false;
            state.wait = RECOVERY_WAIT_REBUILD;
        } else if (evidence->silent_group != 0 &&
                   (!evidence->has_newer_copy || evidence->has_new_bounds || round->lacks_answer) &&
                   state.wait != RECOVERY_WAIT_REBUILD) {
            state.wait = RECOVERY_WAIT_GROUP;
            state.shard = i;
            state.group = evidence->silent_group;
        } else if (verdict.kind == KV_VERDICT_STALE && state.wait == RECOVERY_WAIT_NONE) {
            state.wait = RECOVERY_WAIT_LAST_COPY;
            state.shard = i;
        }
    }
    mover->recovery = state;
    if (verdicts.size > 0 || is_done) {
        mover__propose(mover, task,
                       &(struct kv_command){.kind = KV_COMMAND_RECOVERY_VERDICTS,
                                            .number = newest,
                                            .rows = buf_view(&verdicts)});
    }
    buf_deinit(&verdicts);
    round_end(mover, task);
}

void mover__run_recovery(struct mover *mover, struct task *task)
{
    if (!mover->table->is_recovering) {
        mover__task_end(task);
        return;
    }
    if (task->round == NULL) {
        task->round = round_create(mover->table);
    }
    struct recovery_round *round = task->round;
    if (!round->has_all_configs) {
        mover__fetch_config(mover, task, round->next_config);
        return;
    }
    if (ask_next_group(mover, task)) {
        return;
    }
    if (round->needs_second_pass && !round->is_second_pass) {
        round->is_second_pass = true;
        round->next_group = 0;
        for (size_t i = 0; i < round->groups.count; i++) {
            round->groups.items[i].attempts = 0;
        }
        task->not_before_ns = mover->now_ns + SECOND_PASS_NS;
        return;
    }
    find_last_keys(round);
    conclude(mover, task);
}

bool mover__recovery_attention(const struct mover *mover, char *out, size_t size)
{
    const struct recovery_state *state = &mover->recovery;
    switch (mover->table->is_recovering ? state->wait : RECOVERY_WAIT_NONE) {
    case RECOVERY_WAIT_NONE:
        return false;
    case RECOVERY_WAIT_CONTROLLERS:
        (void)snprintf(out, size,
                       "the recovered group needs the controllers to check its shards before it "
                       "serves them; start or recover the controllers");
        break;
    case RECOVERY_WAIT_REBUILD:
        (void)snprintf(out, size,
                       "the recovered group cannot check its shards, because the controllers have "
                       "lost configs; see shardctl config rebuild --force --dry-run");
        break;
    case RECOVERY_WAIT_LAST_COPY:
        (void)snprintf(out, size,
                       "the group's old copy of shard %" PRIu32
                       " has keys that no reachable group has; start any group that is down, or "
                       "see shardctl config rebuild --force --dry-run",
                       state->shard);
        break;
    case RECOVERY_WAIT_GROUP:
        (void)snprintf(out, size,
                       "shard %" PRIu32 " is unavailable, because group %" PRIu64
                       " may have a newer copy; start or recover that group. If it is permanently "
                       "lost, see shardctl config rebuild --force --without=%" PRIu64 " --dry-run",
                       state->shard, state->group, state->group);
        break;
    }
    return true;
}
