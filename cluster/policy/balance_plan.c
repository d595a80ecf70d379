/* See balance_plan.h.
 *
 * The controllers plan as if all listed migrations had finished. A group stays listed as leaving
 * until all its shards have new owners. For automatic balancing, the leader polls all servers,
 * and does not replicate what it observes. Separate start and stop thresholds make a steady load
 * converge. */
#include "cluster/policy/balance_plan.h"

#include "base/bytes.h"
#include <stdlib.h>

/* Above a group's fair share: */
#define MORE_AT_REST 0.1  /* nobody need give anything away */
#define MORE_TO_KEEP 0.2  /* who keeps groups even leaves it at that */
#define GAIN_MIN     0.25 /* of what a shard weighs */

struct totals {
    double bytes;
    double per_second;
    double weight;
};

static struct totals sum_up(const struct balance_shard *shards, uint32_t shard_count)
{
    struct totals totals = {0};
    for (uint32_t i = 0; i < shard_count; i++) {
        totals.bytes += (double)shards[i].bytes;
        totals.per_second += shards[i].per_second;
    }
    return totals;
}

static double weigh(const struct balance_shard *shard, const struct totals *totals,
                    uint32_t shard_count)
{
    double weight = 0;
    if (totals->bytes <= 0 && totals->per_second <= 0) {
        return 1.0 / shard_count;
    }
    weight += totals->bytes > 0 ? (double)shard->bytes / totals->bytes : 0;
    weight += totals->per_second > 0 ? shard->per_second / totals->per_second : 0;
    return weight;
}

/* Wherever it is, that group has too much: so it moves only away from another such. */
static bool is_heavy(const struct balance_shard *shard, double weight, const struct totals *fair)
{
    return weight > fair->weight || (fair->per_second > 0 && shard->per_second > fair->per_second);
}

static uint32_t count_heavy(const struct balance_shard *shards, const double *weights,
                            uint32_t shard_count, const struct totals *fair, size_t group)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < shard_count; i++) {
        count += shards[i].group == group && is_heavy(&shards[i], weights[i], fair);
    }
    return count;
}

/* The shard of `from` that leaves the least to the greater of the two; UINT32_MAX: none is worth its move. */
static uint32_t choose(const struct balance_shard *shards, const double *weights,
                       uint32_t shard_count, const struct totals *fair, const double *loads,
                       size_t from, size_t to)
{
    bool gives_heavy = count_heavy(shards, weights, shard_count, fair, from) > 1;
    uint32_t best = UINT32_MAX;
    double most = 0;
    double all = 0; /* that it could give */
    for (uint32_t i = 0; i < shard_count; i++) {
        if (shards[i].group == from && !shards[i].stays &&
            (gives_heavy || !is_heavy(&shards[i], weights[i], fair))) {
            all += weights[i];
            double left = loads[from] - weights[i];
            double taken = loads[to] + weights[i];
            double gain = loads[from] - (left > taken ? left : taken);
            if (gain > most && gain >= GAIN_MIN * weights[i]) {
                most = gain;
                best = i;
            }
        }
    }
    return all > fair->weight * MORE_AT_REST ? best : UINT32_MAX;
}

/* Of each shard, and of each group. Gives a group's fair share. */
static struct totals weigh_all(const struct balance_shard *shards, uint32_t shard_count,
                               size_t group_count, double *weights, double *loads)
{
    struct totals totals = sum_up(shards, shard_count);
    for (uint32_t i = 0; i < shard_count; i++) {
        weights[i] = weigh(&shards[i], &totals, shard_count);
        loads[shards[i].group] += weights[i];
        totals.weight += weights[i];
    }
    return (struct totals){.bytes = totals.bytes / (double)group_count,
                           .per_second = totals.per_second / (double)group_count,
                           .weight = totals.weight / (double)group_count};
}

/* The group with the most, of those that can give something; group_count: none has more than its share. */
static size_t find_giver(const double *loads, const bool *gives_none, size_t group_count,
                         double fair)
{
    size_t from = group_count;
    for (size_t i = 0; i < group_count; i++) {
        if (!gives_none[i] && loads[i] > fair * (1 + MORE_AT_REST) &&
            (from == group_count || loads[i] > loads[from])) {
            from = i;
        }
    }
    return from;
}

size_t balance_plan(struct balance_shard *shards, uint32_t shard_count, size_t group_count,
                    struct balance_move *moves)
{
    size_t count = 0;
    double *weights = mem_calloc(shard_count, sizeof(*weights));
    double *loads = mem_calloc(group_count, sizeof(*loads));
    bool *gives_none = mem_calloc(group_count, sizeof(*gives_none));
    struct totals fair = weigh_all(shards, shard_count, group_count, weights, loads);
    size_t from;
    while ((from = find_giver(loads, gives_none, group_count, fair.weight)) != group_count) {
        size_t to = 0;
        for (size_t i = 1; i < group_count; i++) {
            to = loads[i] < loads[to] ? i : to;
        }
        uint32_t shard = choose(shards, weights, shard_count, &fair, loads, from, to);
        if (shard == UINT32_MAX) {
            gives_none[from] = true;
            continue;
        }
        moves[count++] = (struct balance_move){.shard = shard, .from = from, .to = to};
        loads[from] -= weights[shard];
        loads[to] += weights[shard];
        shards[shard].group = to;
        shards[shard].stays = true;
    }
    free(gives_none);
    free(loads);
    free(weights);
    return count;
}

size_t balance_keep(struct balance_shard *shards, uint32_t shard_count, size_t group_count,
                    const struct balance_least *least, struct balance_move *moves)
{
    struct totals totals = sum_up(shards, shard_count);
    bool by_bytes = totals.bytes > 0 && totals.bytes >= (double)least->bytes;
    bool by_operations = totals.per_second > 0 && totals.per_second >= least->per_second;
    if ((!by_bytes && !by_operations) || group_count < 2) {
        return 0;
    }
    struct balance_shard *judged = mem_dup(shards, shard_count * sizeof(*judged));
    double *weights = mem_calloc(shard_count, sizeof(*weights));
    double *loads = mem_calloc(group_count, sizeof(*loads));
    for (uint32_t i = 0; i < shard_count; i++) {
        judged[i].bytes = by_bytes ? judged[i].bytes : 0;
        judged[i].per_second = by_operations ? judged[i].per_second : 0;
    }
    struct totals fair = weigh_all(judged, shard_count, group_count, weights, loads);
    bool uneven = false;
    for (size_t i = 0; i < group_count; i++) {
        uneven = uneven || loads[i] > fair.weight * (1 + MORE_TO_KEEP);
    }
    size_t count = uneven ? balance_plan(judged, shard_count, group_count, moves) : 0;
    for (size_t i = 0; i < count; i++) {
        shards[moves[i].shard].group = moves[i].to;
    }
    free(loads);
    free(weights);
    free(judged);
    return count;
}

uint32_t balance_hot(const struct balance_shard *shards, uint32_t shard_count, size_t group_count)
{
    double all = sum_up(shards, shard_count).per_second;
    uint32_t hot = 0;
    for (uint32_t i = 1; i < shard_count; i++) {
        hot = shards[i].per_second > shards[hot].per_second ? i : hot;
    }
    bool is_hot = group_count > 1 && shards[hot].per_second > all / (double)group_count;
    return is_hot ? hot : UINT32_MAX;
}
