/* The configs that controllers without a memory are to have, worked out from what the groups say of
 * themselves, and from saved configs where there are any. Pure.
 *
 * What a group says of a shard tells who owned it under which config: who serves it owns it under the
 * group's own config; who is pulling it under config N from another group got it in N; who has it
 * frozen for another gave it away in N. In order of their numbers these are the shard's owners as far
 * as anybody still needs them: groups take configs one at a time, and under the same numbers, so one
 * that is behind finds in the next ones what it would have found before, and a move that was under way
 * goes on. */
#ifndef POLICY_CONFIG_PLAN_H
#define POLICY_CONFIG_PLAN_H

#include "base/containers/array.h"
#include "proto/config.h"
#include "proto/messages/messages.h"

/* One group, as its leader tells it. */
struct plan_group {
    struct config_group group; /* its id, foundation and voters */
    uint64_t config_number;
    uint32_t cluster_shards; /* hash shards */
    uint32_t shard_count;
    const struct msg_shard_status *shards; /* borrowed */
    const struct shard_map *map;           /* borrowed; NULL: it has never changed */
    struct bytes other_bounds;             /* as in its status; borrowed */
};
/* The result borrows the shards of `leader`. */
struct plan_group config_plan_group(const struct msg_status_response *leader);

struct plan_input {
    const struct plan_group *groups;
    size_t group_count;
    /* Saved ones by ascending number; none: everything comes from the groups. Borrowed. */
    struct config *const *saved;
    size_t saved_count;
    /* What the controllers have now; NULL: nothing. Groups that it lists stay, also without a shard. */
    const struct config *present;
    /* Groups that are gone for good, with all they had: nobody waits for them any more. */
    const uint64_t *gone;
    size_t gone_count;
};
const struct plan_group *plan_input_group(const struct plan_input *input,
                                          uint64_t id); /* or NULL */
bool plan_input_is_gone(const struct plan_input *input, uint64_t id);
bool plan_input_has_suspects(const struct plan_input *input); /* copies of a recovered group */

/* Worst first. */
enum plan_problem_kind {
    PLAN_CONTRADICTION, /* these cannot be groups, or configs, of one cluster: nothing is planned */
    PLAN_CLAIMED_TWICE, /* two groups serve a shard: nothing is planned */
    PLAN_SILENT,        /* a group that was listed when the configs were saved did not answer */
    PLAN_MISSING,       /* no group has the shard: it has no owner, and begins empty with one */
    PLAN_NOTE,
};
struct plan_problem {
    enum plan_problem_kind kind;
    char text[TEXT_BYTES_MAX];
};

enum { PLAN_PROBLEMS_MAX = 256 }; /* more are counted, not told */

/* A group has a frozen shard for a group that is gone. It needs Admin.Reclaim if it has released it. */
struct plan_reclaim {
    uint64_t group;
    uint64_t lost_group;
};

struct config_plan {
    /* By ascending number; the last is the newest there will be. Numbers that are left out are as the
     * one before them. None: there is a problem that rules it out. */
    struct config **configs;
    size_t config_count;
    uint64_t needed_from; /* no group that answered looks for a config before this one */
    struct plan_problem problems[PLAN_PROBLEMS_MAX];
    size_t problem_count;  /* told */
    size_t problems_found; /* in all */
    uint32_t shards_missing;
    uint32_t shards_moving;
    ARRAY(struct plan_reclaim) reclaims;
};

/* gives what is in *out; config_plan_deinit frees it. */
void config_plan_make(const struct plan_input *input, struct config_plan *out);
void config_plan_deinit(struct config_plan *plan);
/* Whether a problem of this kind, or of a worse one, was found. */
bool config_plan_has(const struct config_plan *plan, enum plan_problem_kind kind);

#endif
