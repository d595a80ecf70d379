/* See hash_balance.h. */
#include "shardctrler/balance/hash_balance.h"

#include "base/containers/array.h"
#include "base/log.h"
#include "shardctrler/jobs.h"

#include <inttypes.h>

enum { LOOKS_PER_PLAN = 10 };

struct base_group {
    uint64_t id;
    uint64_t leader_id;
    uint64_t clock_ns;
};

struct base_shard {
    uint64_t owner;
    uint64_t operations;
};

struct hash_balance {
    struct balance_least least;
    uint32_t hot;   /* the shard that was logged last; UINT32_MAX: none */
    uint32_t looks; /* since the base, with which the next plan compares; 0: there is none */
    ARRAY(struct base_group) groups;
    ARRAY(struct base_shard) shards;
};

struct hash_balance *hash_balance_create(struct balance_least least)
{
    const struct hash_balance balance = {.least = least, .hot = UINT32_MAX};
    return mem_dup(&balance, sizeof(balance));
}

void hash_balance_destroy(struct hash_balance *balance)
{
    ARRAY_DEINIT(&balance->groups);
    ARRAY_DEINIT(&balance->shards);
    free(balance);
}

void hash_balance_restart(struct hash_balance *balance)
{
    balance->looks = 0;
}

bool hash_balance_needs_sizes(const struct hash_balance *balance)
{
    return balance->looks == LOOKS_PER_PLAN;
}

bool hash_balance_is_possible(const struct config *config)
{
    bool is_quiet =
        config->job_count == 0 || shard_map_is_range(config->map, config->jobs[0].shard);
    uint32_t groups = 0;
    for (uint32_t i = 0; i < config->group_count; i++) {
        is_quiet = is_quiet && !config->groups[i].leaving;
        groups += !config->groups[i].departed;
    }
    for (uint32_t i = 0; i < config->map->hash_count; i++) {
        is_quiet = is_quiet && config->owners[i] != 0;
    }
    return is_quiet && groups > 1 && jobs_are_read_by_all(config);
}

/* A status lists its shards in ascending order, so the hash shards come first. */
static uint32_t count_hash_shards(const struct config *config,
                                  const struct msg_status_response *status)
{
    uint32_t count = 0;
    while (count < status->shard_count &&
           !shard_map_is_range(config->map, status->shards[count].shard)) {
        count++;
    }
    return count;
}

/* Each group is healthy, and has exactly the hash shards that the config assigns to it. */
static bool is_settled(const struct group_poll *poll)
{
    uint32_t served = 0;
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        if (!poll->groups[i].is_healthy) {
            return false;
        }
        for (uint32_t k = count_hash_shards(poll->config, leader); k-- > 0; served++) {
            const struct msg_shard_status *shard = &leader->shards[k];
            if (shard->state != SHARD_SERVING || shard->peer_group != 0 ||
                poll->config->owners[shard->shard] != leader->group_id) {
                return false;
            }
        }
    }
    return served == poll->config->map->hash_count;
}

static bool matches_base(const struct hash_balance *balance, const struct group_poll *poll)
{
    bool same = balance->looks > 0 && balance->groups.count == poll->group_count &&
                balance->shards.count == poll->config->map->hash_count;
    for (size_t i = 0; same && i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        const struct base_group *base = &balance->groups.items[i];
        same = base->id == leader->group_id && base->leader_id == leader->replica_id &&
               base->clock_ns <= leader->operations.clock_ns;
    }
    for (size_t i = 0; same && i < balance->shards.count; i++) {
        same = balance->shards.items[i].owner == poll->config->owners[i];
    }
    return same;
}

static void take_base(struct hash_balance *balance, const struct group_poll *poll)
{
    balance->looks = 1;
    ARRAY_RESIZE(&balance->groups, poll->group_count);
    ARRAY_RESIZE(&balance->shards, poll->config->map->hash_count);
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        balance->groups.items[i] =
            (struct base_group){leader->group_id, leader->replica_id, leader->operations.clock_ns};
        for (uint32_t k = count_hash_shards(poll->config, leader); k-- > 0;) {
            balance->shards.items[leader->shards[k].shard] =
                (struct base_shard){leader->group_id, leader->shards[k].operations};
        }
    }
}

static void log_hot_shard(struct hash_balance *balance, const struct balance_shard *shards,
                          const struct group_poll *poll)
{
    uint32_t hot = balance_hot(shards, poll->config->map->hash_count, poll->group_count);
    double all = 0;
    for (uint32_t i = 0; i < poll->config->map->hash_count; i++) {
        all += shards[i].per_second;
    }
    hot = all >= balance->least.per_second ? hot : UINT32_MAX;
    if (hot != balance->hot && hot != UINT32_MAX) {
        log_event(LOG_WARN, "balance.hot_shard",
                  "shard=%" PRIu32 " group=%" PRIu64 " operations_per_second=%.0f text=\"moving "
                  "this shard would not help; spread its keys over more tags\"",
                  hot, poll->config->owners[hot], shards[hot].per_second);
    }
    balance->hot = hot;
}

static size_t plan(struct hash_balance *balance, const struct group_poll *poll,
                   struct balance_move out[HASH_BALANCE_MOVES_MAX])
{
    uint32_t shard_count = poll->config->map->hash_count;
    struct balance_shard *shards = mem_calloc(shard_count, sizeof(*shards));
    struct balance_move *moves = mem_calloc(shard_count, sizeof(*moves));
    for (size_t i = 0; i < poll->group_count; i++) {
        const struct msg_status_response *leader = poll->groups[i].leader;
        double seconds = (double)(leader->operations.clock_ns - balance->groups.items[i].clock_ns) /
                         (double)NS_PER_S;
        for (uint32_t k = count_hash_shards(poll->config, leader); k-- > 0;) {
            const struct msg_shard_status *status = &leader->shards[k];
            uint64_t before = balance->shards.items[status->shard].operations;
            bool counted = status->operations > before && seconds > 0; /* not since a restart */
            shards[status->shard] = (struct balance_shard){
                .group = i,
                .bytes = status->bytes,
                .per_second = counted ? (double)(status->operations - before) / seconds : 0};
        }
    }
    log_hot_shard(balance, shards, poll);
    size_t count = balance_keep(shards, shard_count, poll->group_count, &balance->least, moves);
    count = count < HASH_BALANCE_MOVES_MAX ? count : HASH_BALANCE_MOVES_MAX;
    memcpy(out, moves, count * sizeof(*moves));
    free(moves);
    free(shards);
    return count;
}

size_t hash_balance_look(struct hash_balance *balance, const struct group_poll *poll,
                         struct balance_move moves[HASH_BALANCE_MOVES_MAX])
{
    if (!is_settled(poll)) {
        hash_balance_restart(balance);
        return 0;
    }
    bool continues = matches_base(balance, poll);
    if (continues && !hash_balance_needs_sizes(balance)) {
        balance->looks++;
        return 0;
    }
    for (size_t i = 0; i < poll->group_count; i++) {
        continues = continues && poll->groups[i].has_sizes;
    }
    size_t count = continues ? plan(balance, poll, moves) : 0;
    take_base(balance, poll);
    return count;
}
