/* A round of the range planner, with its splits and merges. See range_plan.h.
 *
 * The planner runs whether or not hash shards are balanced. A change starts the next round
 * early. The planner's memory is not replicated, so a new leader restarts its waiting times for
 * merges, and forgets which ranges moved recently. range_survey.c describes its input.
 *
 * Splits. The size and load limits grow with the data and the load, so that average neighbors in
 * a full map would merge. A split uses a spare of its group if there is one. Once all shard
 * numbers are in use, a spare migrates there first.
 *
 * Moves. A group's bytes and load include its hash shards. The hash balancer ignores ranges, so
 * the two never undo each other's moves. A range that would overload any group stays, and the
 * others leave. A balancing move must narrow the gap by more than a measuring error. The range
 * then stays for 20 seconds, and twice as long after each further move. A move for bytes does
 * not return a range to a group that it has recently left. A disk is nearly full below both 5%
 * and 5 GiB free. No move starts at a group that has a node job or a migrating hash shard. Node
 * jobs do not wait for the planner's moves. shardctl wait waits only for those that have already
 * started.
 *
 * Merges. An idle range keeps its bounds, does not double in size, and has at most an eighth of
 * the load limit. A range that the planner has never seen with rows or load waits 100 times as
 * long, because a restore may have prepared it. An idle group compacts by itself once deleted
 * and expired rows take 4 MiB and a tenth of its store.
 *
 * The planner waits while a prefix is being added. After a forced recovery, it skips each group
 * with a suspect copy, and that shard's owner and destination. For other groups it acts at most
 * every ten seconds, so that the check of the copy can finish. If the controllers were recovered
 * too, it waits for that check, because new configs would reuse the numbers of lost ones.
 *
 * test_range_plan simulates clusters with noisy measurements and lost steps.
 * shardkv-range-plan-bench times rounds for 1,000 groups and 100,000 ranges. ordered.growth
 * checks the balance on real nodes, and ordered.merges the merges. */
#include "cluster/policy/range_plan_internal.h"

#include "base/assert.h"
#include "proto/ranges/range_info.h"

enum {
    TARGET_BYTES_MIN = 1 << 20, /* unless the setting is lower */
    RANGES_PER_GROUP = 12,      /* at least, so that whole ranges can even out the bytes */
    HOT_RANGES_PER_GROUP = 3,
    COLD_DIVISOR = 8,  /* of the hot load */
    MERGE_DIVISOR = 2, /* of the target size, for both neighbors together */
    /* A restore may take hours to reach a range that it has prepared. */
    UNUSED_WAIT_FACTOR = 100,
    STAY_MS = 20000, /* after a move: two load windows */
    STAY_DOUBLINGS_MAX = 7,
    MOVES_REMEMBERED_MS = 10 * 60 * 1000,
    WRITER_ARRIVAL_MS = 20000,
    PREFETCH_DISTANCE = 8,
    REWRITTEN_BYTES_MAX = 16 * 1024,
};

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

struct range_policy range_plan_limits(struct range_policy policy, const struct range_totals *totals)
{
    uint64_t groups = larger(totals->group_count, 1);
    uint64_t capacity = larger(totals->ranges_max, 1);
    uint64_t bytes = larger((totals->range_bytes + totals->hash_bytes) / groups / RANGES_PER_GROUP,
                            TARGET_BYTES_MIN);
    uint64_t load = (totals->range_load + totals->hash_load) / groups / HOT_RANGES_PER_GROUP;
    bytes = bytes < policy.target_bytes ? bytes : policy.target_bytes;
    /* In a full map, average neighbors are small and cold enough to merge. */
    policy.target_bytes = larger(bytes, totals->range_bytes / capacity * (2 * MERGE_DIVISOR + 1));
    policy.hot_load =
        larger(larger(load, policy.hot_load), totals->range_load * 2 * COLD_DIVISOR / capacity);
    return policy;
}

/* ---- observing ---- */

static bool group_remains(const struct range_cluster *cluster, uint64_t id)
{
    for (size_t i = 0; i < cluster->groups.count; i++) {
        if (cluster->groups.items[i].id == id) {
            return !cluster->groups.items[i].is_leaving;
        }
    }
    return false;
}

static void observe_owner(const struct range_cluster *cluster, uint64_t group_id,
                          struct range_memory *memory)
{
    if (cluster->now_ms > memory->stays_until_ms + MOVES_REMEMBERED_MS) {
        memory->recent_moves = 0;
        memory->former_groups = 0;
    }
    if (memory->group_id != group_id && memory->group_id != 0) {
        bool is_manual =
            group_id != memory->planned_group_id && group_remains(cluster, memory->group_id);
        memory->former_groups |= UINT64_C(1) << memory->group_id % 64;
        uint64_t stay_ms = (uint64_t)STAY_MS << memory->recent_moves;
        memory->recent_moves += memory->recent_moves < STAY_DOUBLINGS_MAX;
        memory->stays_until_ms =
            cluster->now_ms + larger(stay_ms, is_manual ? cluster->policy.merge_after_ms : 0);
        memory->planned_group_id = 0;
        memory->needs_group = false;
    }
    memory->group_id = group_id;
}

/* The neighbor that such writes reach next, or NULL. */
static const struct range_view *neighbor(const struct range_cluster *cluster,
                                         const struct range_view *range, enum write_order order)
{
    if (order == WRITES_DESCENDING) {
        return range->starts_prefix ? NULL : range - 1;
    }
    bool is_last = range + 1 == cluster->ranges.items + cluster->ranges.count;
    return is_last || range[1].starts_prefix ? NULL : range + 1;
}

static void observe_bounds(struct range_round *round, const struct range_view *range)
{
    const struct range_cluster *cluster = round->cluster;
    struct range_memory *memory = range__memory(round, range);
    if (memory->version != range->stats.version) {
        const struct range_view *ahead = memory->planned_ahead == WRITES_ASCENDING
                                             ? neighbor(cluster, range, WRITES_ASCENDING)
                                             : range;
        memory->version = range->stats.version;
        memory->active_ms = cluster->now_ms;
        memory->had_rows = memory->planned_merge;
        memory->last_bytes = UINT64_MAX;
        memory->recent_moves = 0;
        if (memory->planned_ahead != WRITES_UNORDERED && ahead != NULL) {
            range__memory(round, ahead)->needs_group = true;
            range__memory(round, ahead)->stays_until_ms = 0;
            range__memory(round, ahead)->awaits_writer_until_ms =
                cluster->now_ms + WRITER_ARRIVAL_MS;
        }
    }
    memory->planned_ahead = WRITES_UNORDERED;
    memory->planned_merge = false;
}

/* Averages out sampling noise, but follows a real change at once. */
static double smooth(double average, double value)
{
    bool is_noise = value > average * 0.75 && value < average / 0.75;
    return is_noise ? average + (value - average) / 5 : value;
}

static void observe_figures(struct range_round *round, const struct range_view *range)
{
    const struct range_stats *stats = &range->stats;
    struct range_memory *memory = range__memory(round, range);
    memory->is_taken = !range->is_ready || !stats->has_size;
    if (!stats->has_size) {
        return;
    }
    /* Rows count twice for a moment while they are flushed. */
    memory->weight[BY_BYTES] =
        (double)(stats->bytes < memory->last_bytes ? stats->bytes : memory->last_bytes);
    memory->last_bytes = stats->order == WRITES_UNORDERED ? stats->bytes : UINT64_MAX;
    memory->weight[BY_LOAD] =
        smooth(memory->weight[BY_LOAD], (double)(stats->load - stats->sequential_load));
    memory->had_rows |= stats->bytes > 0 || stats->load > 0;
    /* A bulk load shows only as growth. */
    if (stats->load * COLD_DIVISOR > round->plan->limits.hot_load ||
        stats->bytes / 2 > memory->active_bytes) {
        memory->active_ms = round->cluster->now_ms;
        memory->active_bytes = stats->bytes;
    }
}

static inline __attribute__((always_inline)) void prefetch(const struct range_round *round,
                                                           size_t index)
{
    if (index < round->cluster->ranges.count) {
        const struct range_memory *memory =
            range__memory(round, &round->cluster->ranges.items[index]);
        __builtin_prefetch(memory);
        __builtin_prefetch(&memory->is_taken);
    }
}

static void observe(struct range_round *round)
{
    const struct range_cluster *cluster = round->cluster;
    struct range_totals totals = {.ranges_max = cluster->ranges_max};
    for (size_t i = 0; i < cluster->groups.count; i++) {
        const struct range_group *group = &cluster->groups.items[i];
        round->groups[i] =
            (struct group_tally){.weight = {(double)group->hash_bytes, (double)group->hash_load},
                                 .usable_bytes = (double)group->usable_bytes,
                                 .migrations = group->migrations};
        ARRAY_RESERVE(&round->groups[i].candidates, cluster->ranges.count / cluster->groups.count);
        totals.group_count += !group->is_leaving;
        totals.hash_bytes += group->hash_bytes;
        totals.hash_load += group->hash_load;
    }
    for (size_t i = 0; i < cluster->spares.count; i++) {
        const struct range_spare *spare = &cluster->spares.items[i];
        round->plan->memory.items[spare->shard] = (struct range_memory){0};
        round->groups[spare->group].awaits_spare |= !spare->is_ready;
        if (spare->is_ready) {
            ARRAY_PUSH(&round->groups[spare->group].spares, spare->shard);
        }
    }
    for (size_t i = 0; i < cluster->ranges.count; i++) {
        const struct range_view *range = &cluster->ranges.items[i];
        ASSERT_CMP(range->stats.shard, <, cluster->shard_count);
        ASSERT_CMP(range->group, <, cluster->groups.count);
        struct range_memory *memory = range__memory(round, range);
        struct group_tally *group = &round->groups[range->group];
        prefetch(round, i + PREFETCH_DISTANCE);
        observe_owner(cluster, cluster->groups.items[range->group].id, memory);
        observe_bounds(round, range);
        observe_figures(round, range);
        if (memory->needs_group) {
            ARRAY_PUSH(&round->unplaced, range);
        }
        if (!memory->is_taken && cluster->now_ms >= memory->stays_until_ms) {
            ARRAY_PUSH(&group->candidates,
                       (struct candidate){range,
                                          {memory->weight[BY_BYTES], memory->weight[BY_LOAD]},
                                          range->stats.order != WRITES_UNORDERED});
        }
        group->weight[BY_BYTES] += memory->weight[BY_BYTES];
        group->weight[BY_LOAD] += memory->weight[BY_LOAD];
        totals.range_bytes += (uint64_t)memory->weight[BY_BYTES];
        totals.range_load += (uint64_t)memory->weight[BY_LOAD];
    }
    round->plan->limits = range_plan_limits(cluster->policy, &totals);
    round->mean_load =
        (double)(totals.range_load + totals.hash_load) / (double)larger(totals.group_count, 1);
}

static void preselect(struct range_round *round)
{
    const struct range_policy *limits = &round->plan->limits;
    for (size_t i = 0; i < round->cluster->ranges.count; i++) {
        const struct range_view *range = &round->cluster->ranges.items[i];
        const struct range_stats *stats = &range->stats;
        if (stats->bytes > limits->target_bytes || stats->load > limits->hot_load ||
            stats->order != WRITES_UNORDERED) {
            ARRAY_PUSH(&round->oversized, range);
        }
        if (i > 0 &&
            (range[-1].stats.bytes + stats->bytes) * MERGE_DIVISOR < limits->target_bytes) {
            ARRAY_PUSH(&round->mergeable, range);
        }
    }
}

/* ---- splits ---- */

/* Once all shard numbers are in use, a group can split only with a spare of another group. */
static void fetch_spare(struct range_round *round, uint32_t to)
{
    if (round->groups[to].awaits_spare || !range__group_is_free(round, to)) {
        return;
    }
    round->groups[to].awaits_spare = true;
    struct group_tally *richest = &round->groups[to];
    for (uint32_t i = 0; i < round->cluster->groups.count; i++) {
        if (round->groups[i].spares.count > richest->spares.count &&
            range__group_is_free(round, i)) {
            richest = &round->groups[i];
        }
    }
    if (richest->spares.count > 0) {
        richest->migrations++;
        round->groups[to].migrations++;
        round->moves++;
        ARRAY_PUSH(&round->plan->steps,
                   (struct range_step){.kind = RANGE_STEP_MOVE,
                                       .why = CONFIG_JOB_BALANCE,
                                       .shard = richest->spares.items[--richest->spares.count],
                                       .group = round->cluster->groups.items[to].id});
    }
}

static bool wants_split(const struct range_round *round, const struct range_view *range,
                        enum split_kind kind)
{
    const struct range_cluster *cluster = round->cluster;
    const struct range_policy *limits = &round->plan->limits;
    const struct range_stats *stats = &range->stats;
    if (stats->split_keys[kind].size == 0 || range__memory(round, range)->is_taken ||
        cluster->groups.items[range->group].is_leaving) {
        return false;
    }
    if (kind == SPLIT_BY_SIZE) {
        return stats->bytes > limits->target_bytes;
    }
    /* The other kinds only prepare a move, and leave the last quarter of the map to large ranges. */
    if (cluster->groups.count == 1 ||
        (cluster->ranges.count + round->splits) * 4 >= (size_t)cluster->ranges_max * 3) {
        return false;
    }
    if (kind == SPLIT_BY_LOAD) {
        return stats->load - stats->sequential_load > limits->hot_load;
    }
    const struct range_view *next = neighbor(cluster, range, stats->order);
    return stats->bytes > limits->target_bytes / 4 * 3 &&
           (next == NULL || cluster->now_ms >= range__memory(round, next)->awaits_writer_until_ms);
}

/* Returns false if the group has no shard for the new range. */
static bool split(struct range_round *round, const struct range_view *range, enum split_kind kind)
{
    static const enum config_job_why reasons[SPLIT_KINDS] = {
        [SPLIT_BY_SIZE] = CONFIG_JOB_SPLIT_SIZE,
        [SPLIT_BY_LOAD] = CONFIG_JOB_SPLIT_LOAD,
        [SPLIT_AHEAD] = CONFIG_JOB_SPLIT_AHEAD};
    struct group_tally *group = &round->groups[range->group];
    uint32_t to = RANGE_NEW_SHARD;
    if (group->spares.count > 0) {
        to = group->spares.items[--group->spares.count];
    } else if (round->new_shards < round->cluster->new_shards_max) {
        round->new_shards++;
    } else {
        return false;
    }
    struct range_memory *memory = range__memory(round, range);
    memory->is_taken = true;
    memory->planned_ahead = kind == SPLIT_AHEAD ? range->stats.order : WRITES_UNORDERED;
    round->splits++;
    ARRAY_PUSH(&round->plan->steps, (struct range_step){.kind = RANGE_STEP_SPLIT,
                                                        .why = reasons[kind],
                                                        .shard = range->stats.shard,
                                                        .to = to,
                                                        .key = range->stats.split_keys[kind]});
    return true;
}

static void plan_splits(struct range_round *round)
{
    static const enum split_kind by_urgency[] = {SPLIT_AHEAD, SPLIT_BY_LOAD, SPLIT_BY_SIZE};
    const struct range_cluster *cluster = round->cluster;
    ARRAY(uint32_t) lacking = {0};
    for (size_t k = 0; k < SPLIT_KINDS; k++) {
        for (size_t i = 0; i < round->oversized.count && round->splits < RANGE_PLAN_TRANSFERS_MAX &&
                           cluster->ranges.count + round->splits < cluster->ranges_max;
             i++) {
            const struct range_view *range = round->oversized.items[i];
            if (wants_split(round, range, by_urgency[k]) && !split(round, range, by_urgency[k])) {
                ARRAY_PUSH(&lacking, range->group);
            }
        }
    }
    for (size_t i = 0; i < lacking.count; i++) {
        fetch_spare(round, lacking.items[i]);
    }
    ARRAY_DEINIT(&lacking);
}

/* ---- merges ---- */

static bool is_idle(const struct range_round *round, const struct range_view *range)
{
    const struct range_cluster *cluster = round->cluster;
    const struct range_memory *memory = range__memory(round, range);
    bool is_crowded = cluster->ranges.count * 4 >= (size_t)cluster->ranges_max * 3;
    uint64_t factor = memory->had_rows || is_crowded ? 1 : UNUSED_WAIT_FACTOR;
    return (cluster->now_ms - memory->active_ms) / factor >= cluster->policy.merge_after_ms;
}

/* If the clocks differ, the group's writes wait while it rewrites the expiry times of one range. That
 * range must be tiny, and a round has at most one such merge. */
static bool clocks_allow(const struct range_round *round, const struct range_view *a,
                         const struct range_view *b)
{
    bool agree = a->ttl_clock_ms == 0 || b->ttl_clock_ms == 0 ||
                 (a->ttl_clock_ms <= b->ttl_clock_ms + RANGE_CLOCK_GAP_MS_MAX &&
                  b->ttl_clock_ms <= a->ttl_clock_ms + RANGE_CLOCK_GAP_MS_MAX);
    return agree || (round->merges == 0 && (a->stats.bytes <= REWRITTEN_BYTES_MAX ||
                                            b->stats.bytes <= REWRITTEN_BYTES_MAX));
}

/* Merges the ranges, or takes a step towards that. Returns false if it can do neither. */
static bool merge(struct range_round *round, const struct range_view *lower,
                  const struct range_view *upper)
{
    bool are_free =
        !range__memory(round, lower)->is_taken && !range__memory(round, upper)->is_taken;
    if (lower->group == upper->group) {
        if (are_free && round->splits + round->merges < RANGE_PLAN_TRANSFERS_MAX) {
            round->merges++;
            range__memory(round, lower)->planned_merge = true;
            ARRAY_PUSH(&round->plan->steps, (struct range_step){.kind = RANGE_STEP_MERGE,
                                                                .why = CONFIG_JOB_MERGE,
                                                                .shard = upper->stats.shard,
                                                                .to = lower->stats.shard});
        }
        return true; /* if one is still migrating, the other waits for it */
    }
    const struct range_view *small = lower->stats.bytes < upper->stats.bytes ? lower : upper;
    uint32_t to = small == lower ? upper->group : lower->group;
    /* Half of a group's migrations are left for balancing. */
    if (!are_free || !range__may_move(round, small, to) ||
        round->moves >= RANGE_PLAN_MOVES_MAX / 2 ||
        larger(round->groups[to].migrations, round->groups[small->group].migrations) >=
            RANGE_PLAN_GROUP_MOVES_MAX / 2) {
        return false;
    }
    range__move(round, small, to, CONFIG_JOB_MERGE);
    return true;
}

static void plan_merges(struct range_round *round, bool across_groups)
{
    const struct range_cluster *cluster = round->cluster;
    const struct range_view *paired = NULL;
    for (size_t i = 0; i < round->mergeable.count; i++) {
        const struct range_view *upper = round->mergeable.items[i];
        const struct range_view *lower = upper - 1;
        double bytes = range__memory(round, lower)->weight[BY_BYTES] +
                       range__memory(round, upper)->weight[BY_BYTES];
        if (lower != paired && !upper->starts_prefix &&
            (lower->group != upper->group) == across_groups &&
            bytes * MERGE_DIVISOR < (double)round->plan->limits.target_bytes &&
            !cluster->groups.items[lower->group].is_leaving && is_idle(round, lower) &&
            is_idle(round, upper) && clocks_allow(round, lower, upper) &&
            merge(round, lower, upper)) {
            range__memory(round, lower)->is_taken = true;
            range__memory(round, upper)->is_taken = true;
            paired = upper;
        }
    }
}

/* ---- rounds ---- */

void range_plan_round(const struct range_cluster *cluster, struct range_plan *plan)
{
    struct range_round round = {.cluster = cluster, .plan = plan};
    round.groups = mem_calloc(cluster->groups.count + 1, sizeof(*round.groups));
    ARRAY_RESIZE(&plan->memory, cluster->shard_count);
    plan->steps.count = 0;
    observe(&round);
    preselect(&round);
    range__place(&round);
    plan_splits(&round);
    range__balance(&round, BY_LOAD);
    plan_merges(&round, false);
    plan_merges(&round, true);
    range__balance(&round, BY_BYTES);
    plan->acted_ms = plan->steps.count > 0 ? cluster->now_ms : plan->acted_ms;
    for (size_t i = 0; i < cluster->groups.count; i++) {
        ARRAY_DEINIT(&round.groups[i].candidates);
        ARRAY_DEINIT(&round.groups[i].spares);
    }
    ARRAY_DEINIT(&round.unplaced);
    ARRAY_DEINIT(&round.oversized);
    ARRAY_DEINIT(&round.mergeable);
    free(round.groups);
}

void range_plan_deinit(struct range_plan *plan)
{
    ARRAY_DEINIT(&plan->memory);
    ARRAY_DEINIT(&plan->steps);
    *plan = (struct range_plan){0};
}

bool range_job_is_routine(const struct config *config, const struct config_job *job)
{
    return shard_map_is_range(config->map, job->shard) && job->why >= CONFIG_JOB_BALANCE &&
           !config_find_group(config, config->owners[job->shard])->leaving;
}

void range_cluster_deinit(struct range_cluster *cluster)
{
    ARRAY_DEINIT(&cluster->groups);
    ARRAY_DEINIT(&cluster->ranges);
    ARRAY_DEINIT(&cluster->spares);
}
