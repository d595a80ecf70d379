/* The range planner's migrations. See range_plan.h.
 *
 * Each balancing move narrows the gap between two groups, so balancing one dimension ends. Load has
 * priority: a move for bytes never creates a gap that a move for load would undo. */
#include "cluster/policy/range_plan_internal.h"

/* A group gives to one that it exceeds by this factor: */
static const double gap_ratios[DIMENSIONS] = {[BY_BYTES] = 1.15, [BY_LOAD] = 1.5};
#define GAIN_MIN   0.3 /* of the range's weight; less could be a measuring error */
#define LOAD_ERROR 0.1 /* of a group's load */
/* Shares of a group's mean load: */
#define LOAD_BAND       0.1 /* around the mean; well within the ratio above */
#define LOAD_NEGLIGIBLE 0.005
#define LOAD_MOVABLE    0.015
#define BYTES_MOVABLE   0.05 /* of the target size */
/* The Raft log and compactions need space too, and other migrations may be in progress. */
#define SPACE_FACTOR (2.0 * RANGE_PLAN_GROUP_MOVES_MAX)
enum { DESTINATIONS_TRIED = 4 };

bool range__group_is_free(const struct range_round *round, uint32_t group)
{
    const struct range_group *view = &round->cluster->groups.items[group];
    return view->may_migrate && !view->is_leaving && round->moves < RANGE_PLAN_MOVES_MAX &&
           round->groups[group].migrations < RANGE_PLAN_GROUP_MOVES_MAX;
}

static bool fits(const struct range_round *round, double bytes, uint32_t group)
{
    return bytes * SPACE_FACTOR < round->groups[group].usable_bytes;
}

bool range__may_move(const struct range_round *round, const struct range_view *range, uint32_t to)
{
    const struct range_memory *memory = range__memory(round, range);
    return !memory->is_taken && round->cluster->now_ms >= memory->stays_until_ms &&
           to != range->group && range__group_is_free(round, range->group) &&
           range__group_is_free(round, to) && !round->cluster->groups.items[to].is_dropping &&
           fits(round, memory->weight[BY_BYTES], to);
}

void range__move(struct range_round *round, const struct range_view *range, uint32_t to,
                 enum config_job_why why)
{
    struct range_memory *memory = range__memory(round, range);
    for (size_t i = 0; i < DIMENSIONS; i++) {
        round->groups[range->group].weight[i] -= memory->weight[i];
        round->groups[to].weight[i] += memory->weight[i];
    }
    round->groups[range->group].migrations++;
    round->groups[to].migrations++;
    round->moves++;
    memory->is_taken = true;
    memory->planned_group_id = round->cluster->groups.items[to].id;
    ARRAY_PUSH(&round->plan->steps, (struct range_step){.kind = RANGE_STEP_MOVE,
                                                        .why = why,
                                                        .shard = range->stats.shard,
                                                        .group = memory->planned_group_id});
}

/* ---- placing ---- */

/* The smallest group that can receive the range; its own if there is none. */
static uint32_t smallest_group(const struct range_round *round, const struct range_view *range)
{
    uint32_t best = range->group;
    for (uint32_t i = 0; i < round->cluster->groups.count; i++) {
        if ((best == range->group ||
             round->groups[i].weight[BY_BYTES] < round->groups[best].weight[BY_BYTES]) &&
            range__may_move(round, range, i)) {
            best = i;
        }
    }
    return best;
}

static void place_ahead(struct range_round *round, const struct range_view *range)
{
    struct range_memory *memory = range__memory(round, range);
    uint32_t to = smallest_group(round, range);
    memory->needs_group =
        to == range->group && round->cluster->now_ms < memory->awaits_writer_until_ms;
    if (to != range->group && (round->cluster->groups.items[range->group].is_full ||
                               round->groups[to].weight[BY_BYTES] + memory->weight[BY_BYTES] <
                                   round->groups[range->group].weight[BY_BYTES])) {
        range__move(round, range, to, CONFIG_JOB_SPLIT_AHEAD);
        /* The next writer should get another group. */
        round->groups[to].weight[BY_BYTES] += (double)round->plan->limits.target_bytes / 2;
    }
}

/* One range at a time, because disk space returns only after a compaction. */
static void relieve(struct range_round *round, const struct group_tally *group)
{
    const struct range_view *largest = NULL;
    for (size_t i = 0; i < group->candidates.count; i++) {
        const struct range_view *range = group->candidates.items[i].range;
        if (range->stats.bytes <= 2 * round->plan->limits.target_bytes &&
            range->stats.bytes > (largest != NULL ? largest->stats.bytes : 0)) {
            largest = range;
        }
    }
    uint32_t to = largest != NULL ? smallest_group(round, largest) : 0;
    if (largest != NULL && to != largest->group) {
        range__move(round, largest, to, CONFIG_JOB_BALANCE);
    }
}

void range__place(struct range_round *round)
{
    const struct range_cluster *cluster = round->cluster;
    for (size_t i = 0; i < round->unplaced.count; i++) {
        place_ahead(round, round->unplaced.items[i]);
    }
    for (size_t i = 0; i < cluster->groups.count; i++) {
        if (cluster->groups.items[i].is_full && round->groups[i].migrations == 0) {
            relieve(round, &round->groups[i]);
        }
    }
}

/* ---- balancing ---- */

struct route {
    uint32_t from, to;
};

static double larger(double a, double b)
{
    return a > b ? a : b;
}

static bool suits(const struct range_round *round, const struct candidate *candidate,
                  struct route route, enum dimension dimension)
{
    double load = candidate->weight[BY_LOAD];
    double source = round->groups[route.from].weight[BY_LOAD];
    double destination = round->groups[route.to].weight[BY_LOAD];
    double mean = round->mean_load;
    double scale = larger(mean, 2 * (double)round->cluster->policy.hot_load);
    /* It would overload any group, so the other ranges leave instead. */
    if (load > mean && load > source / 2 && load > (double)round->plan->limits.hot_load) {
        return false;
    }
    if (dimension == BY_LOAD) {
        return load >= scale * LOAD_MOVABLE && destination + load < source * (1 - LOAD_ERROR);
    }
    /* A copy would have to catch up with the writer, which soon leaves the range anyway. */
    if (candidate->has_ordered_writes ||
        candidate->weight[BY_BYTES] < (double)round->plan->limits.target_bytes * BYTES_MOVABLE) {
        return false;
    }
    return load <= scale * LOAD_NEGLIGIBLE || destination + load <= source * (1 - LOAD_ERROR) ||
           (destination + load <= mean + scale * LOAD_BAND &&
            source - load >= mean - scale * LOAD_BAND);
}

/* Its deleted rows may still be there, and would count towards its size. */
static bool has_left(const struct range_round *round, const struct range_view *range,
                     uint32_t group)
{
    return (range__memory(round, range)->former_groups >>
                round->cluster->groups.items[group].id % 64 &
            1) != 0;
}

/* The range that narrows the gap most, or NULL. */
static const struct range_view *choose_range(const struct range_round *round, struct route route,
                                             enum dimension dimension)
{
    const struct group_tally *source = &round->groups[route.from];
    double low = round->groups[route.to].weight[dimension];
    double gap = source->weight[dimension] - low;
    double target_bytes = (double)round->plan->limits.target_bytes;
    double gap_min =
        dimension == BY_LOAD ? (double)round->cluster->policy.hot_load : target_bytes / 2;
    if (gap < gap_min || source->weight[dimension] < low * gap_ratios[dimension]) {
        return NULL;
    }
    const struct range_view *best = NULL;
    double best_score = 0;
    for (size_t i = 0; i < source->candidates.count; i++) {
        const struct candidate *candidate = &source->candidates.items[i];
        const struct range_view *range = candidate->range;
        const double *weights = candidate->weight;
        double weight = weights[dimension];
        double gain = weight < gap - weight ? weight : gap - weight;
        double score = dimension == BY_LOAD ? gain / (target_bytes + weights[BY_BYTES]) : gain;
        if (score > best_score && gain >= weight * GAIN_MIN &&
            fits(round, weights[BY_BYTES], route.to) && suits(round, candidate, route, dimension) &&
            range__may_move(round, range, route.to) &&
            (dimension == BY_LOAD || !has_left(round, range, route.to))) {
            best = range;
            best_score = score;
        }
    }
    return best;
}

struct rank {
    double weight;
    uint32_t group;
    bool receives;
};

static int by_weight(const void *a, const void *b)
{
    const struct rank *left = a;
    const struct rank *right = b;
    int order = (left->weight > right->weight) - (left->weight < right->weight);
    return order != 0 ? order : (int)left->group - (int)right->group;
}

/* Pairs heavy groups with light ones. Each gives or receives at most one range. */
static void balance_once(struct range_round *round, enum dimension dimension, struct rank *ranks)
{
    /* Moves for bytes leave one migration of each group to the urgent kinds. */
    uint32_t migrations_max = RANGE_PLAN_GROUP_MOVES_MAX - (dimension == BY_BYTES ? 1 : 0);
    size_t count = 0;
    double sum = 0;
    double receivers = 0;
    for (uint32_t i = 0; i < round->cluster->groups.count; i++) {
        const struct group_tally *group = &round->groups[i];
        if (round->cluster->groups.items[i].may_migrate && group->usable_bytes > 0) {
            sum += group->weight[dimension];
            receivers++;
        }
        if (range__group_is_free(round, i) && group->migrations < migrations_max) {
            ranks[count++] = (struct rank){group->weight[dimension], i, group->usable_bytes > 0};
        }
    }
    qsort(ranks, count, sizeof(*ranks), by_weight);
    for (size_t high = count; high-- > 0 && round->moves < RANGE_PLAN_MOVES_MAX;) {
        /* A group above the mean would have to pass the range on. */
        for (size_t low = 0, tried = 0;
             low < high && tried < DESTINATIONS_TRIED && ranks[low].weight * receivers <= sum;
             low++) {
            const struct route route = {ranks[high].group, ranks[low].group};
            const struct range_view *range =
                ranks[low].receives ? choose_range(round, route, dimension) : NULL;
            tried += ranks[low].receives;
            if (range != NULL) {
                range__move(round, range, route.to,
                            dimension == BY_LOAD ? CONFIG_JOB_SPLIT_LOAD : CONFIG_JOB_BALANCE);
                ranks[low].receives = false;
                break;
            }
        }
    }
}

void range__balance(struct range_round *round, enum dimension dimension)
{
    struct rank *ranks = mem_calloc(round->cluster->groups.count + 1, sizeof(*ranks));
    for (uint32_t pass = 0, moves = UINT32_MAX;
         pass < RANGE_PLAN_GROUP_MOVES_MAX && moves != round->moves; pass++) {
        moves = round->moves;
        balance_once(round, dimension, ranks);
    }
    free(ranks);
}
