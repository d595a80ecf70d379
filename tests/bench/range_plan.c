/* Measures the CPU time of rounds of the range planner for 1,000 groups and 100,000 ranges. */
#include "cluster/policy/range_plan.h"

#include "base/clock.h"
#include "base/rng.h"

#include <stdio.h>
#include <time.h>

enum { GROUPS = 1000, RANGES = 100000, ROUNDS = 20, TARGET_BYTES = 64 << 20 };
enum scenario { EVEN, SKEWED, STUCK, SCENARIOS }; /* STUCK: skewed, but no range fits on a disk */

static uint64_t cpu_ns(void)
{
    return (uint64_t)clock() * (NS_PER_S / CLOCKS_PER_SEC);
}

static void build(enum scenario scenario, struct range_cluster *cluster)
{
    struct rng rng;
    rng_init(&rng, 1);
    *cluster = (struct range_cluster){.policy = {TARGET_BYTES, 250, 10000},
                                      .shard_count = RANGES + 1,
                                      .new_shards_max = RANGES,
                                      .ranges_max = 8 * RANGES};
    for (uint32_t i = 0; i < GROUPS; i++) {
        ARRAY_PUSH(&cluster->groups,
                   (struct range_group){.id = i + 1,
                                        .usable_bytes = scenario == STUCK ? 1 : UINT64_MAX,
                                        .may_migrate = true});
    }
    for (uint32_t i = 0; i < RANGES; i++) {
        struct range_view range = {.stats = {.shard = 1 + i * 7919 % RANGES,
                                             .version = 1,
                                             .has_size = true,
                                             .bytes = TARGET_BYTES / 2,
                                             .load = 100,
                                             .split_keys = {bytes_of("k", 1), bytes_of("k", 1)}},
                                   .group = i % GROUPS,
                                   .starts_prefix = i == 0,
                                   .is_ready = true};
        if (scenario != EVEN) {
            range.group = (uint32_t)rng_below(&rng, 1 + rng_below(&rng, GROUPS));
            range.stats.bytes = rng_below(&rng, TARGET_BYTES + TARGET_BYTES / 2000);
            range.stats.load = 1000000 / (10 + rng_below(&rng, RANGES));
        }
        ARRAY_PUSH(&cluster->ranges, range);
    }
}

int main(void)
{
    static const char *const names[SCENARIOS] = {"even", "skewed", "stuck"};
    for (enum scenario scenario = EVEN; scenario < SCENARIOS; scenario++) {
        struct range_cluster cluster;
        struct range_plan plan = {0};
        uint64_t total_ns = 0;
        uint64_t longest_ns = 0;
        build(scenario, &cluster);
        for (uint32_t i = 0; i < ROUNDS; i++, cluster.now_ms += 2000) {
            uint64_t began_ns = cpu_ns();
            range_plan_round(&cluster, &plan);
            uint64_t took_ns = cpu_ns() - began_ns;
            total_ns += took_ns;
            longest_ns = took_ns > longest_ns ? took_ns : longest_ns;
        }
        printf("%-6s  mean %.1f ms, longest %.1f ms, %zu steps\n", names[scenario],
               (double)total_ns / ROUNDS / 1e6, (double)longest_ns / 1e6, plan.steps.count);
        range_plan_deinit(&plan);
        range_cluster_deinit(&cluster);
    }
    return 0;
}
