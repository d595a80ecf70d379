/* See config_plan.h. A fact is 'under config N this shard was that group's'. Some are told, some only
 * follow: who gives a shard away under N had it before. The owner under a config is that of the last
 * fact up to it, or of the first one behind. */
#include "cluster/policy/config_plan.h"

#include "base/assert.h"
#include "base/containers/array.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "cluster/policy/map_plan.h"
#include "proto/ranges/config_change.h"
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct fact {
    uint32_t shard;
    bool told;
    uint64_t number;
    uint64_t owner;
};

struct planner {
    const struct plan_input *input;
    struct config_plan *plan;
    uint32_t hash_count;
    struct map_plan ranges;
    uint32_t shard_count;
    uint32_t traced_count; /* the owners of the shards below it follow from the statuses */
    uint64_t first;     /* the lowest number that a group has */
    uint64_t newest;    /* the highest that there will be */
    ARRAY(struct fact) facts; /* by shard, then number; of one number those told last */
    size_t *starts; /* [shard_count + 1]: of each shard's facts */
};

__attribute__((format(printf, 3, 4))) static void
complain(struct planner *planner, enum plan_problem_kind kind, const char *format, ...)
{
    struct config_plan *plan = planner->plan;
    plan->problems_found++;
    size_t place = 0;
    while (place < plan->problem_count && plan->problems[place].kind <= kind) {
        place++;
    }
    if (place == PLAN_PROBLEMS_MAX) {
        return;
    }
    if (plan->problem_count < PLAN_PROBLEMS_MAX) {
        plan->problem_count++;
    }
    memmove(&plan->problems[place + 1], &plan->problems[place],
            (plan->problem_count - place - 1) * sizeof(*plan->problems));
    plan->problems[place].kind = kind;
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(plan->problems[place].text, sizeof(plan->problems[place].text), format,
                    arguments);
    va_end(arguments);
}

bool config_plan_has(const struct config_plan *plan, enum plan_problem_kind kind)
{
    return plan->problem_count > 0 && plan->problems[0].kind <= kind;
}

/* ---- groups ---------------------------------------------------------------------------------- */

struct plan_group config_plan_group(const struct msg_status_response *leader)
{
    struct plan_group group = {.group = {.id = leader->group_id, .foundation = leader->foundation},
                               .config_number = leader->config_number,
                               .cluster_shards = leader->cluster_shards,
                               .shard_count = leader->shard_count,
                               .shards = leader->shards,
                               .map = leader->map,
                               .other_bounds = buf_view(&leader->other_bounds)};
    for (uint32_t i = 0; i < leader->member_count && i < GROUP_REPLICAS_MAX; i++) {
        if (!leader->members[i].learner) {
            struct config_replica *replica = &group.group.replicas[group.group.replica_count++];
            replica->id = leader->members[i].id;
            (void)snprintf(replica->address, sizeof(replica->address), "%s",
                           leader->members[i].address);
        }
    }
    return group;
}

const struct plan_group *plan_input_group(const struct plan_input *input, uint64_t id)
{
    for (size_t i = 0; i < input->group_count; i++) {
        if (input->groups[i].group.id == id) {
            return &input->groups[i];
        }
    }
    return NULL;
}

bool plan_input_has_suspects(const struct plan_input *input)
{
    for (size_t i = 0; i < input->group_count; i++) {
        for (uint32_t k = 0; k < input->groups[i].shard_count; k++) {
            if ((input->groups[i].shards[k].delays & MSG_DELAY_SUSPECT) != 0) {
                return true;
            }
        }
    }
    return false;
}

static const struct config *last_saved(const struct planner *planner)
{
    size_t count = planner->input->saved_count;
    return count == 0 ? NULL : planner->input->saved[count - 1];
}

bool plan_input_is_gone(const struct plan_input *input, uint64_t id)
{
    for (size_t i = 0; i < input->gone_count; i++) {
        if (input->gone[i] == id) {
            return true;
        }
    }
    return false;
}

/* As it answered, or as it was listed last; NULL: nothing is known of it. */
static const struct config_group *find_group(const struct planner *planner, uint64_t id)
{
    const struct plan_group *answer = plan_input_group(planner->input, id);
    const struct config *saved =
        plan_input_is_gone(planner->input, id) ? NULL : last_saved(planner);
    return answer != NULL ? &answer->group : saved != NULL ? config_find_group(saved, id) : NULL;
}

/* Pulled from nobody: its source did not have it, or is gone. */
static bool is_given_up(const struct planner *planner, const struct msg_shard_status *shard)
{
    return shard->state == SHARD_PULLING &&
           (shard->peer_group == 0 || plan_input_is_gone(planner->input, shard->peer_group));
}

/* NULL: the group has nothing of the shard, and nothing to expect. */
static const struct msg_shard_status *find_status(const struct planner *planner,
                                                  const struct plan_group *group, uint32_t shard)
{
    for (uint32_t i = 0; group != NULL && i < group->shard_count; i++) {
        const struct msg_shard_status *status = &group->shards[i];
        if (status->shard == shard && status->state != SHARD_ABSENT &&
            !is_given_up(planner, status)) {
            return status;
        }
    }
    return NULL;
}

static void check_group(struct planner *planner, size_t at)
{
    const struct plan_group *group = &planner->input->groups[at];
    const struct config *saved = last_saved(planner);
    const struct config_group *listed =
        saved != NULL ? config_find_group(saved, group->group.id) : NULL;
    for (size_t i = 0; i < at; i++) {
        if (planner->input->groups[i].group.id == group->group.id) {
            complain(planner, PLAN_CONTRADICTION, "two groups answer as group %" PRIu64,
                     group->group.id);
        }
    }
    if (listed != NULL && listed->foundation != 0 && group->group.foundation != 0 &&
        listed->foundation != group->group.foundation) {
        complain(planner, PLAN_CONTRADICTION,
                 "group %" PRIu64 " has instance ID %016" PRIx64
                 " in the saved configs, but the running group is another instance, %016" PRIx64,
                 group->group.id, listed->foundation, group->group.foundation);
    }
    if (group->cluster_shards != 0 && planner->hash_count != 0 &&
        group->cluster_shards != planner->hash_count) {
        complain(planner, PLAN_CONTRADICTION,
                 "group %" PRIu64 " belongs to a cluster of %" PRIu32
                 " shards, but others report %" PRIu32,
                 group->group.id, group->cluster_shards, planner->hash_count);
    }
    planner->hash_count = planner->hash_count == 0 ? group->cluster_shards : planner->hash_count;
    if (group->config_number != 0) {
        planner->first =
            group->config_number < planner->first ? group->config_number : planner->first;
        planner->newest =
            group->config_number > planner->newest ? group->config_number : planner->newest;
    }
}

/* ---- facts ----------------------------------------------------------------------------------- */

static void add_fact(struct planner *planner, uint32_t shard, uint64_t number, uint64_t owner,
                     bool told)
{
    if (!told && find_group(planner, owner) == NULL) {
        return;
    }
    ARRAY_PUSH(&planner->facts,
               (struct fact){.shard = shard, .number = number, .owner = owner, .told = told});
}

/* Whoever was to take it did not answer, and nothing says where to look for it. So it is offered back,
 * under a config of its own: the source takes it unless the other may have it (its log knows). */
static void add_return(struct planner *planner, const struct plan_group *group,
                       const struct msg_shard_status *shard)
{
    complain(planner, PLAN_NOTE,
             "shard %" PRIu32 " is waiting to move from group %" PRIu64 " to group %" PRIu64
             ", which did not answer; it is reassigned to group %" PRIu64,
             shard->shard, group->group.id, shard->peer_group, group->group.id);
    add_fact(planner, shard->shard, UINT64_MAX, group->group.id, true);
    if (shard->state == SHARD_FROZEN && plan_input_is_gone(planner->input, shard->peer_group)) {
        const struct plan_reclaim reclaim = {group->group.id, shard->peer_group};
        ARRAY_PUSH(&planner->plan->reclaims, reclaim);
    }
}

static void add_given_away(struct planner *planner, const struct plan_group *group,
                           const struct msg_shard_status *shard, uint64_t oldest)
{
    uint64_t number = shard->config_number;
    add_fact(planner, shard->shard, number - 1, group->group.id, false);
    if (shard->peer_group == 0 || find_group(planner, shard->peer_group) != NULL) {
        add_fact(planner, shard->shard, number, shard->peer_group, number >= oldest);
    } else if (shard->state != SHARD_DROPPING) {
        add_return(planner, group, shard);
    }
}

static void add_facts(struct planner *planner, const struct plan_group *group)
{
    uint64_t id = group->group.id;
    /* Saved configs that the group has passed may be placeholders from an earlier rebuild or restore
     * (history_restore). So nothing that it reports is compared with a config before `oldest`. */
    const struct config *saved = last_saved(planner);
    uint64_t oldest = saved != NULL ? min_of(saved->number, group->config_number) : 0;
    for (uint32_t i = 0; i < group->shard_count; i++) {
        const struct msg_shard_status *shard = &group->shards[i];
        uint64_t number = shard->config_number;
        if (shard->shard >= planner->traced_count || number == 0 || is_given_up(planner, shard)) {
            continue;
        }
        switch ((enum shard_state)shard->state) {
        case SHARD_SERVING:
            if (shard->peer_group != 0) { /* on its way, and served until it is there */
                add_given_away(planner, group, shard, oldest);
                break;
            }
            add_fact(planner, shard->shard, max_of(number, oldest), id, true);
            if (group->config_number >=
                number) { /* else it was to leave, and has just been given back */
                add_fact(planner, shard->shard, group->config_number, id, true);
            }
            break;
        case SHARD_PULLING:
            add_fact(planner, shard->shard, number - 1, shard->peer_group, false);
            add_fact(planner, shard->shard, number, id, true);
            break;
        case SHARD_FROZEN:
        case SHARD_DROPPING:
            add_given_away(planner, group, shard, oldest);
            break;
        case SHARD_ABSENT:
            break;
        }
    }
}

static void add_planned(struct planner *planner)
{
    for (uint32_t shard = planner->hash_count; shard < planner->shard_count; shard++) {
        const struct planned_shard *planned = &planner->ranges.shards[shard];
        if (planned->number != 0) {
            add_fact(planner, shard, planned->number - 1, planned->source, false);
            add_fact(planner, shard, planned->number, planned->group, false);
        } else if (planned->group != 0) { /* only a shard without a source starts empty */
            add_fact(planner, shard, planner->newest, 0, true);
            add_fact(planner, shard, UINT64_MAX, planned->group, true);
        }
    }
}

static int by_shard_and_number(const void *a, const void *b)
{
    const struct fact *x = a;
    const struct fact *y = b;
    if (x->shard != y->shard) {
        return x->shard < y->shard ? -1 : 1;
    }
    if (x->number != y->number) {
        return x->number < y->number ? -1 : 1;
    }
    return x->told == y->told ? 0 : x->told ? 1 : -1;
}

static void sort_facts(struct planner *planner)
{
    if (planner->facts.count > 0) {
        qsort(planner->facts.items, planner->facts.count, sizeof(struct fact), by_shard_and_number);
    }
    planner->starts = mem_calloc((size_t)planner->shard_count + 1, sizeof(*planner->starts));
    size_t at = 0;
    for (uint32_t shard = 0; shard <= planner->shard_count; shard++) {
        while (at < planner->facts.count && planner->facts.items[at].shard < shard) {
            at++;
        }
        planner->starts[shard] = at;
    }
    /* What is given back has the first number that nobody knows yet. */
    uint64_t next = planner->newest + 1;
    planner->newest += planner->ranges.repair_map != NULL; /* the last config has no repairs */
    for (size_t i = 0; i < planner->facts.count; i++) {
        if (planner->facts.items[i].number == UINT64_MAX) {
            planner->facts.items[i].number = next;
            planner->newest = next;
        }
    }
}

static const struct config *saved_under(const struct planner *planner, uint64_t number)
{
    const struct config *found = NULL;
    for (size_t i = 0; i < planner->input->saved_count; i++) {
        if (planner->input->saved[i]->number == number) {
            found = planner->input->saved[i];
        }
    }
    return found;
}

/* A transfer renumbers a range shard, so the facts may not show when it left its saved owner. */
static bool has_saved_owner(const struct planner *planner, uint32_t shard)
{
    const struct config *saved = last_saved(planner);
    if (saved == NULL || shard >= saved->shard_count) {
        return false;
    }
    const struct plan_group *owner = shard >= planner->hash_count
                                         ? plan_input_group(planner->input, saved->owners[shard])
                                         : NULL;
    return owner == NULL || owner->config_number <= saved->number ||
           find_status(planner, owner, shard) != NULL;
}

/* Who owns the shard under a config; `holder`: who had it last, when nobody does. What was saved
 * counts up to its newest config, which `number` is not before. */
static uint64_t owner_under(const struct planner *planner, uint32_t shard, uint64_t number,
                            bool holder)
{
    const struct config *saved = has_saved_owner(planner, shard) ? last_saved(planner) : NULL;
    uint64_t owner = 0;
    bool any = saved != NULL;
    if (saved != NULL) {
        owner = saved->owners[shard];
        owner = owner == 0 && holder ? saved->sources[shard] : owner;
    }
    for (size_t i = planner->starts[shard]; i < planner->starts[shard + 1]; i++) {
        const struct fact *fact = &planner->facts.items[i];
        if (saved != NULL && fact->number <= saved->number) {
            continue;
        }
        if (fact->number > number && any) {
            break;
        }
        owner = fact->owner == 0 && holder ? owner : fact->owner;
        any = true;
    }
    return owner;
}

/* ---- what is wrong --------------------------------------------------------------------------- */

static void check_claims(struct planner *planner, uint32_t shard)
{
    const struct plan_group *serves = NULL;
    for (size_t i = 0; i < planner->input->group_count; i++) {
        const struct plan_group *group = &planner->input->groups[i];
        const struct msg_shard_status *status = find_status(planner, group, shard);
        /* A recovered group drops its suspect copy if another group has a newer one. */
        if (status == NULL || status->state != SHARD_SERVING ||
            (status->delays & MSG_DELAY_SUSPECT) != 0) {
            continue;
        }
        if (serves != NULL) {
            complain(planner, PLAN_CLAIMED_TWICE,
                     "shard %" PRIu32 " is served by group %" PRIu64 " and by group %" PRIu64,
                     shard, serves->group.id, group->group.id);
        }
        serves = group;
    }
}

/* Facts against each other, and against what was saved. */
static void check_facts(struct planner *planner, uint32_t shard)
{
    const struct config *newest = last_saved(planner);
    for (size_t i = planner->starts[shard]; i < planner->starts[shard + 1]; i++) {
        const struct fact *fact = &planner->facts.items[i];
        const struct fact *before = i > planner->starts[shard] ? fact - 1 : NULL;
        const struct config *saved = newest != NULL && fact->number <= newest->number
                                         ? saved_under(planner, fact->number)
                                         : NULL;
        if (!fact->told) {
            continue;
        }
        if (before != NULL && before->told && before->number == fact->number &&
            before->owner != fact->owner) {
            complain(planner, PLAN_CLAIMED_TWICE,
                     "in config %" PRIu64 ", shard %" PRIu32 " is claimed by both group %" PRIu64
                     " and group %" PRIu64
                     "; try again, and check that both belong to the same cluster",
                     fact->number, shard, before->owner, fact->owner);
        } else if (saved != NULL && shard < saved->shard_count &&
                   saved->owners[shard] != fact->owner) {
            complain(planner, PLAN_CONTRADICTION,
                     "the saved config %" PRIu64 " assigns shard %" PRIu32 " to group %" PRIu64
                     ", but the groups report group %" PRIu64
                     " as its owner; use 'shardctl config rebuild'",
                     fact->number, shard, saved->owners[shard], fact->owner);
        }
    }
}

/* Whether a group that answered has the shard's rows, all of them. */
static bool lies_somewhere(const struct planner *planner, uint32_t shard)
{
    for (size_t i = 0; i < planner->input->group_count; i++) {
        const struct msg_shard_status *status =
            find_status(planner, &planner->input->groups[i], shard);
        if (status != NULL && (status->state == SHARD_SERVING || status->state == SHARD_FROZEN)) {
            return true;
        }
    }
    return false;
}

/* The group that did not answer, and with which the shard is in this state at another; 0: there is none. */
static uint64_t find_silent_peer(const struct planner *planner, uint32_t shard,
                                 enum shard_state state)
{
    for (size_t i = 0; i < planner->input->group_count; i++) {
        const struct msg_shard_status *status =
            find_status(planner, &planner->input->groups[i], shard);
        if (status != NULL && status->state == state && status->peer_group != 0 &&
            plan_input_group(planner->input, status->peer_group) == NULL) {
            return status->peer_group;
        }
    }
    return 0;
}

static bool is_any_silent(const struct planner *planner)
{
    const struct config *saved = last_saved(planner);
    for (uint32_t i = 0; saved != NULL && i < saved->group_count; i++) {
        if (plan_input_group(planner->input, saved->groups[i].id) == NULL) {
            return true;
        }
    }
    return false;
}

/* Escapes a bound, and shortens it so that two fit into a problem. */
static void describe_key(struct bytes key, struct buf *out)
{
    size_t limit = out->size + 80;
    size_t at = 0;
    for (; at < key.size && out->size < limit; at++) {
        bool is_plain = key.data[at] >= ' ' && key.data[at] <= '~' && key.data[at] != '\\';
        buf_printf(out, is_plain ? "%c" : "\\x%02x", key.data[at]);
    }
    buf_printf(out, "%s", at < key.size ? "..." : "");
}

/* Nobody who answered has it. */
static void miss(struct planner *planner, uint32_t shard)
{
    uint64_t taker = find_silent_peer(planner, shard, SHARD_DROPPING);
    planner->plan->shards_missing++;
    struct key_interval keys = shard_map_keys(planner->ranges.map, shard);
    if (shard >= planner->hash_count && !key_interval_is_empty(keys)) {
        struct buf text = {0};
        describe_key(keys.start, &text);
        buf_printf(&text, "' up to '");
        describe_key(keys.end, &text);
        complain(planner, PLAN_MISSING,
                 "shard %" PRIu32 ": no group that answered has the keys from '%.*s'", shard,
                 (int)text.size, (const char *)text.data);
        buf_deinit(&text);
    } else if (taker != 0) {
        complain(planner, PLAN_MISSING,
                 "shard %" PRIu32 ": its owner, group %" PRIu64 ", did not answer", shard, taker);
    } else {
        complain(planner, PLAN_MISSING, "shard %" PRIu32 ": no group that answered has it", shard);
    }
    for (size_t i = planner->starts[shard]; i < planner->starts[shard + 1]; i++) {
        planner->facts.items[i].owner =
            0; /* whoever is given it later begins with nothing, and not before */
    }
}

/* Whether a group that lags will create the range shard, under a saved or a planned config. */
static bool will_be_created(const struct planner *planner, uint32_t shard)
{
    for (size_t i = 0; i < planner->input->saved_count && shard >= planner->hash_count; i++) {
        const struct config *saved = planner->input->saved[i];
        if (shard < saved->shard_count) {
            const struct plan_group *owner = plan_input_group(planner->input, saved->owners[shard]);
            if (owner != NULL && owner->config_number < saved->number) {
                return true;
            }
            break;
        }
    }
    return planner->ranges.shards[shard].group != 0;
}

/* Whether who owns the shard in the end has it, or can get it. */
static void check_owner(struct planner *planner, uint32_t shard)
{
    uint64_t owner = owner_under(planner, shard, planner->newest, false);
    uint64_t holder = owner_under(planner, shard, planner->newest, true);
    const struct plan_group *group = plan_input_group(planner->input, owner);
    if (owner == 0 && holder != 0) {
        return; /* the last group has left, and the data waits where it is */
    }
    if (owner != 0 && group == NULL) {
        return; /* listed as it was saved, and told once for all its shards */
    }
    uint64_t source = find_silent_peer(planner, shard, SHARD_PULLING);
    if (!lies_somewhere(planner, shard) && source == 0 && !is_any_silent(planner) &&
        !will_be_created(planner, shard)) {
        miss(planner, shard);
        return;
    }
    const struct msg_shard_status *status = find_status(planner, group, shard);
    planner->plan->shards_moving += status == NULL || status->state != SHARD_SERVING;
    if (source != 0) {
        complain(planner, PLAN_NOTE,
                 "shard %" PRIu32 " in group %" PRIu64 " is waiting for data from group %" PRIu64
                 ", which did not answer (use --without=%" PRIu64
                 " if that group is permanently lost)",
                 shard, owner, source, source);
    }
}

static void check_repaired(struct planner *planner)
{
    for (uint32_t shard = planner->traced_count; shard < planner->shard_count; shard++) {
        planner->plan->shards_moving += planner->ranges.shards[shard].source != 0;
        if (planner->ranges.shards[shard].group == 0) {
            miss(planner, shard);
        }
    }
}

static void check_silent_groups(struct planner *planner)
{
    const struct config *saved = last_saved(planner);
    for (uint32_t i = 0; saved != NULL && i < saved->group_count; i++) {
        const struct config_group *group = &saved->groups[i];
        if (!group->departed && plan_input_group(planner->input, group->id) == NULL) {
            complain(planner, PLAN_SILENT,
                     "group %" PRIu64 " did not answer; if it has applied a config after %" PRIu64
                     ", it will not follow new configs",
                     group->id, saved->number);
        }
    }
}

/* Returns a group that the plan would omit although it may have a newer copy; 0: there is none. */
static uint64_t find_omitted(const struct planner *planner, const struct msg_shard_status *suspect)
{
    const struct config *present = planner->input->present;
    for (uint32_t i = 0; present != NULL && i < present->group_count; i++) {
        uint64_t id = present->groups[i].id;
        if (find_group(planner, id) == NULL && !plan_input_is_gone(planner->input, id)) {
            return id;
        }
    }
    uint64_t peer = suspect->peer_group;
    return find_group(planner, peer) == NULL && !plan_input_is_gone(planner->input, peer) ? peer
                                                                                          : 0;
}

/* A recovered group stops waiting for a group that the configs omit, so that needs consent. */
static void check_suspects(struct planner *planner, const struct plan_group *group)
{
    for (uint32_t i = 0; i < group->shard_count; i++) {
        const struct msg_shard_status *shard = &group->shards[i];
        uint64_t id = (shard->delays & MSG_DELAY_SUSPECT) != 0 ? find_omitted(planner, shard) : 0;
        if (id != 0) {
            complain(planner, PLAN_CLAIMED_TWICE,
                     "group %" PRIu64 " did not answer, and may have a newer copy of shard %" PRIu32
                     " than the recovered group %" PRIu64 "; start it, or use 'config rebuild "
                     "--without=%" PRIu64 "' if it is permanently lost",
                     id, shard->shard, group->group.id, id);
            return;
        }
    }
}

/* ---- configs --------------------------------------------------------------------------------- */

static bool owns_any(const struct config *config, uint64_t id)
{
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->owners[i] == id) {
            return true;
        }
    }
    return false;
}

static bool is_source(const struct config *config, uint64_t id)
{
    for (uint32_t i = 0; i < config->shard_count; i++) {
        if (config->sources[i] == id) {
            return true;
        }
    }
    return false;
}

static bool is_active_in(const struct config *config, uint64_t id)
{
    const struct config_group *group = config != NULL ? config_find_group(config, id) : NULL;
    return group != NULL && !group->departed;
}

static void consider_group(const struct planner *planner, struct config *config,
                           const struct config_group *group)
{
    bool active = owns_any(config, group->id) || is_active_in(last_saved(planner), group->id) ||
                  (is_active_in(planner->input->present, group->id) &&
                   plan_input_group(planner->input, group->id) != NULL);
    if (config_find_group(config, group->id) != NULL ||
        (!active && !is_source(config, group->id))) {
        return;
    }
    uint32_t place = config->group_count;
    while (place > 0 && config->groups[place - 1].id > group->id) {
        config->groups[place] = config->groups[place - 1];
        place--;
    }
    config->groups[place] = *group;
    config->groups[place].departed = !active;
    config->groups[place].members_index = 0; /* its leader reports it; see mover_recovery.c too */
    config->group_count++;
}

/* All that own or give something, and those that were listed with nothing. */
static void list_groups(const struct planner *planner, struct config *config)
{
    const struct config *saved = last_saved(planner);
    size_t most = planner->input->group_count + (saved != NULL ? saved->group_count : 0);
    free(config->groups);
    config->groups = mem_calloc(most + 1, sizeof(*config->groups));
    for (size_t i = 0; i < planner->input->group_count; i++) {
        consider_group(planner, config, &planner->input->groups[i].group);
    }
    for (uint32_t i = 0; saved != NULL && i < saved->group_count; i++) {
        consider_group(planner, config, &saved->groups[i]);
    }
}

/* The config `number`, after `before` (NULL: the first one). */
static struct config *make_config(const struct planner *planner, const struct config *before,
                                  uint64_t number)
{
    struct config *config = config_create(number, planner->hash_count);
    bool repairs = planner->ranges.repair_map != NULL && number < planner->newest;
    config_set_map(config, repairs ? planner->ranges.repair_map : planner->ranges.map);
    for (uint32_t shard = 0; shard < config->shard_count; shard++) {
        config->owners[shard] = owner_under(planner, shard, number, false);
        if (before == NULL || shard >= before->shard_count) {
            config->sources[shard] = owner_under(planner, shard, number, true);
        } else {
            config->sources[shard] = config_holder(before, shard);
        }
    }
    list_groups(planner, config);
    return config;
}

static void give(struct config_plan *plan, struct config *config)
{
    config->foundation = 0;
    plan->configs = mem_realloc(plan->configs, (plan->config_count + 1) * sizeof(struct config *));
    plan->configs[plan->config_count++] = config;
}

/* The lowest number after `number` under which an owner changes or a group needs the map; else the
 * newest. */
static uint64_t next_change(const struct planner *planner, uint64_t number)
{
    uint64_t next = planner->newest;
    bool has_map = planner->ranges.map->version != SHARD_MAP_FIRST_VERSION;
    if (has_map && last_saved(planner) != NULL && last_saved(planner)->number == number) {
        return number + 1;
    }
    for (size_t i = 0; has_map && i < planner->input->group_count; i++) {
        uint64_t applied = planner->input->groups[i].config_number;
        next = applied >= number && applied < next ? applied + 1 : next;
    }
    for (size_t i = 0; i < planner->facts.count; i++) {
        if (planner->facts.items[i].number > number && planner->facts.items[i].number < next) {
            next = planner->facts.items[i].number;
        }
    }
    return next;
}

/* The controllers fill a gap with copies of the config before it. A group inside a saved gap has its
 * shards as in the config after the gap, or it would have pinned it. So that one starts the gap too. */
static void give_saved(struct config_plan *plan, const struct config *saved)
{
    size_t count = plan->config_count;
    const struct config *last = count > 0 ? plan->configs[count - 1] : NULL;
    if (last != NULL && last->number + 1 < saved->number) {
        struct config *early = config_clone(saved);
        early->number = last->number + 1;
        early->job_count = 0;
        for (uint32_t i = 0; i < saved->job_count; i++) {
            if (saved->jobs[i].since <= early->number) {
                early->jobs[early->job_count++] = saved->jobs[i];
            }
        }
        give(plan, early);
    }
    give(plan, config_clone(saved));
}

static void make_configs(struct planner *planner)
{
    struct config_plan *plan = planner->plan;
    for (size_t i = 0; i < planner->input->saved_count; i++) {
        if (planner->input->saved[i]->number > 0) {
            give_saved(plan, planner->input->saved[i]);
        }
    }
    if (plan->config_count == 0) {
        give(plan, make_config(planner, NULL, planner->first));
    }
    const struct config *last = plan->configs[plan->config_count - 1];
    while (last->number < planner->newest) {
        give(plan, make_config(planner, last, next_change(planner, last->number)));
        last = plan->configs[plan->config_count - 1];
    }
}

void config_plan_make(const struct plan_input *input, struct config_plan *out)
{
    struct planner planner = {.input = input, .plan = out, .first = UINT64_MAX};
    *out = (struct config_plan){0};
    const struct config *saved = last_saved(&planner);
    if (saved != NULL) {
        planner.hash_count = saved->map->hash_count;
        planner.newest = saved->number;
    }
    for (size_t i = 0; i < input->group_count; i++) {
        check_group(&planner, i);
    }
    if (planner.hash_count == 0 || planner.hash_count > SHARD_COUNT_MAX || planner.newest == 0) {
        complain(&planner, PLAN_CONTRADICTION,
                 "none of the groups that answered has ever received a config");
        return;
    }
    if (!map_plan_make(input, planner.hash_count, &planner.ranges)) {
        complain(&planner, PLAN_CONTRADICTION, "%s", planner.ranges.problem);
        map_plan_deinit(&planner.ranges);
        return;
    }
    planner.shard_count = planner.ranges.map->shard_count;
    planner.newest += planner.ranges.is_new;
    bool repairs = planner.ranges.repair_map != NULL;
    planner.traced_count = repairs ? planner.hash_count : planner.shard_count;
    if (repairs && input->present != NULL) {
        planner.newest = max_of(planner.newest, input->present->number + 1);
    }
    add_planned(&planner);
    for (size_t i = 0; i < input->group_count; i++) {
        add_facts(&planner, &input->groups[i]);
        check_suspects(&planner, &input->groups[i]);
    }
    sort_facts(&planner);
    if (input->present != NULL && planner.newest <= input->present->number) {
        planner.newest = input->present->number + 1; /* somebody may have seen that one */
    }
    for (uint32_t shard = 0; shard < planner.traced_count; shard++) {
        check_claims(&planner, shard);
        check_facts(&planner, shard);
        check_owner(&planner, shard);
    }
    check_repaired(&planner);
    check_silent_groups(&planner);
    out->needed_from = planner.first;
    if (!config_plan_has(out, PLAN_CLAIMED_TWICE) || MUTANT(config_rebuilt_with_two_owners)) {
        make_configs(&planner);
    }
    ARRAY_DEINIT(&planner.facts);
    free(planner.starts);
    map_plan_deinit(&planner.ranges);
}

void config_plan_deinit(struct config_plan *plan)
{
    for (size_t i = 0; i < plan->config_count; i++) {
        config_free(plan->configs[i]);
    }
    free(plan->configs);
    ARRAY_DEINIT(&plan->reclaims);
    *plan = (struct config_plan){0};
}
