/* Simulates clusters under the range planner. A key is the number of a cell, which has a size and a
 * load. Migrations take time, steps get lost, and all measurements are noisy. */
#include "cluster/policy/range_plan.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/rng.h"

enum { CELLS = 1 << 13, SHARDS = 2048, GROUPS = 24, ROUND_MS = 2000, MINUTE = 30, MIB = 1 << 20 };

struct shard {
    uint32_t start, end; /* equal in a spare */
    uint32_t group;
    uint64_t version;
    uint64_t ready_ms;
    uint32_t source; /* the former group while it migrates */
    uint8_t keys[SPLIT_KINDS][4];
};

static struct world {
    struct range_cluster cluster;
    struct range_plan plan;
    struct rng rng;
    double bytes[CELLS], load[CELLS];
    struct shard shards[SHARDS]; /* 0 is the hash shard */
    uint32_t shard_at[CELLS];    /* by start */
    int writer, writer_step;     /* its cell, and cells per round */
    uint32_t steps[RANGE_STEP_MOVE + 1];
    double moved_bytes;
} world;

static void add_groups(uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        ARRAY_PUSH(&world.cluster.groups, (struct range_group){.id = world.cluster.groups.count + 1,
                                                               .usable_bytes = UINT64_MAX,
                                                               .may_migrate = true});
    }
}

static int end(void **state)
{
    (void)state;
    range_cluster_deinit(&world.cluster);
    range_plan_deinit(&world.plan);
    memset(&world, 0, sizeof(world));
    return 0;
}

static void begin(uint32_t groups, uint64_t seed)
{
    (void)end(NULL);
    rng_init(&world.rng, seed);
    world.cluster = (struct range_cluster){
        .policy = {64 * MIB, 250, 600000}, .shard_count = 2, .ranges_max = SHARDS - 1};
    world.shards[1] = (struct shard){.end = CELLS, .version = 1};
    world.shard_at[0] = 1;
    add_groups(groups);
}

static void fill(double *cells, double total)
{
    for (uint32_t i = 0; i < CELLS; i++) {
        cells[i] = total / CELLS;
    }
}

static double sum(const double *cells, const struct shard *shard)
{
    double total = 0;
    for (uint32_t i = shard->start; i < shard->end; i++) {
        total += cells[i];
    }
    return total;
}

static int median(const double *cells, const struct shard *shard, double total)
{
    double below = 0;
    for (uint32_t i = shard->start; i < shard->end && total > 0; i++) {
        double above = total - below - cells[i];
        if (above <= total / 2) {
            return below < total * 0.15 && above < total * 0.15 ? 0 : (int)i + (above > below);
        }
        below += cells[i];
    }
    return 0;
}

static uint64_t measure(double value, uint64_t error_percent)
{
    return (uint64_t)(value *
                      (double)rng_between(&world.rng, 100 - error_percent, 100 + error_percent) /
                      100);
}

static struct range_view view_of(uint32_t number)
{
    struct shard *shard = &world.shards[number];
    double bytes = sum(world.bytes, shard);
    double load = sum(world.load, shard);
    struct range_view view = {.stats = {.shard = number,
                                        .version = shard->version,
                                        .has_size = true,
                                        .bytes = measure(bytes, 2),
                                        .load = measure(load, 10)},
                              .group = shard->group,
                              .starts_prefix = shard->start == 0,
                              .is_ready = world.cluster.now_ms >= shard->ready_ms};
    int keys[SPLIT_KINDS] = {
        view.stats.bytes >= world.plan.limits.target_bytes ? median(world.bytes, shard, bytes) : 0,
        median(world.load, shard, load)};
    if (world.writer_step != 0 && world.writer >= (int)shard->start &&
        world.writer < (int)shard->end) {
        view.stats.order = world.writer_step > 0 ? WRITES_ASCENDING : WRITES_DESCENDING;
        view.stats.sequential_load = 50000;
        view.stats.load += view.stats.sequential_load;
        keys[SPLIT_AHEAD] = world.writer + world.writer_step * (int)rng_between(&world.rng, 1, 3);
    }
    for (size_t i = 0; i < SPLIT_KINDS; i++) {
        if (keys[i] > (int)shard->start && keys[i] < (int)shard->end) {
            store_u32(shard->keys[i], (uint32_t)keys[i]);
            view.stats.split_keys[i] = bytes_of(shard->keys[i], 4);
        }
    }
    return view;
}

static void describe(struct range_cluster *cluster)
{
    cluster->ranges.count = cluster->spares.count = 0;
    cluster->new_shards_max = cluster->ranges_max + 1 - cluster->shard_count;
    for (uint32_t cell = 0; cell < CELLS; cell = world.shards[world.shard_at[cell]].end) {
        ARRAY_PUSH(&cluster->ranges, view_of(world.shard_at[cell]));
    }
    for (size_t i = 0; i < cluster->groups.count; i++) {
        cluster->groups.items[i].migrations = 0;
    }
    for (uint32_t i = 1; i < cluster->shard_count; i++) {
        struct shard *shard = &world.shards[i];
        bool is_ready = cluster->now_ms >= shard->ready_ms;
        if (shard->start == shard->end) {
            ARRAY_PUSH(&cluster->spares, (struct range_spare){i, shard->group, is_ready});
        }
        if (!is_ready) {
            assert_true(++cluster->groups.items[shard->source].migrations <=
                        RANGE_PLAN_GROUP_MOVES_MAX);
            assert_true(++cluster->groups.items[shard->group].migrations <=
                        RANGE_PLAN_GROUP_MOVES_MAX);
        }
    }
}

static struct shard *claim(uint32_t number)
{
    assert_true(world.cluster.now_ms >= world.shards[number].ready_ms);
    world.shards[number].ready_ms = world.cluster.now_ms + 1;
    return &world.shards[number];
}

static void apply(struct range_step step)
{
    struct shard *shard = claim(step.shard);
    world.steps[step.kind]++;
    if (step.kind == RANGE_STEP_MOVE) {
        shard->source = shard->group;
        shard->group = (uint32_t)step.group - 1;
        assert_int_not_equal(shard->source, shard->group);
        shard->ready_ms += 2000 + (uint64_t)(sum(world.bytes, shard) / (20.0 * MIB) * 1000) % 60000;
        world.moved_bytes += sum(world.bytes, shard);
        return;
    }
    if (step.to == RANGE_NEW_SHARD) {
        step.to = world.cluster.shard_count++;
        assert_true(step.to <= world.cluster.ranges_max);
        world.shards[step.to].group = shard->group;
    }
    struct shard *other = claim(step.to);
    assert_int_equal(other->group, shard->group);
    assert_int_equal(other->end, step.kind == RANGE_STEP_SPLIT ? other->start : shard->start);
    other->end = shard->end;
    shard->end = step.kind == RANGE_STEP_SPLIT ? load_u32(step.key.data) : shard->start;
    if (step.kind == RANGE_STEP_SPLIT) {
        other->start = shard->end;
        world.shard_at[other->start] = step.to;
    }
    shard->version++;
    other->version++;
}

/* Returns the number of steps. */
static size_t run(uint32_t rounds)
{
    size_t count = 0;
    for (uint32_t round = 0; round < rounds; round++) {
        world.cluster.now_ms += ROUND_MS;
        for (int i = abs(world.writer_step); i > 0 && world.writer_step != 0; i--) {
            world.bytes[world.writer] = 1e9 / CELLS;
            world.writer += world.writer_step > 0 ? 1 : -1;
            world.writer_step = world.writer >= 0 && world.writer < CELLS ? world.writer_step : 0;
        }
        describe(&world.cluster);
        range_plan_round(&world.cluster, &world.plan);
        for (size_t i = 0; i < world.plan.steps.count; i++, count++) {
            if (!rng_chance(&world.rng, 1, 20)) {
                apply(world.plan.steps.items[i]);
            }
        }
    }
    world.cluster.now_ms++;
    return count;
}

static double of_group(const double *cells, uint32_t group)
{
    const struct range_group *view = &world.cluster.groups.items[group];
    double total = (double)(cells == world.bytes ? view->hash_bytes : view->hash_load);
    for (uint32_t i = 1; i < world.cluster.shard_count; i++) {
        total += world.shards[i].group == group ? sum(cells, &world.shards[i]) : 0;
    }
    return total;
}

static void assert_even(const double *cells, uint64_t percent)
{
    double mean = 0;
    for (uint32_t i = 0; i < world.cluster.groups.count; i++) {
        mean += of_group(cells, i) / (double)world.cluster.groups.count;
    }
    for (uint32_t i = 0; i < world.cluster.groups.count; i++) {
        assert_in_range((uint64_t)(100 * of_group(cells, i) / mean), 100 - percent, 100 + percent);
    }
}

static void test_sequential_writes_end_even_while_the_cluster_grows(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < 12; seed++) {
        uint32_t per_node = 1 + seed % 3;
        uint32_t speed = seed < 6 ? 32 : 256;
        begin(3 * per_node, seed);
        world.writer = seed % 2 == 0 ? 0 : CELLS - 1;
        world.writer_step = seed % 2 == 0 ? (int)speed : -(int)speed;
        (void)run(CELLS / speed / 2);
        add_groups(2 * per_node);
        (void)run(CELLS / speed / 2 + MINUTE);
        assert_even(world.bytes, 20);
        assert_true(world.moved_bytes < 1.5e9);
    }
}

static void test_splitting_ahead_copies_little(void **state)
{
    (void)state;
    for (int step = -8; step <= 8; step += 16) {
        begin(4, 1);
        world.writer = step > 0 ? 0 : CELLS - 1;
        world.writer_step = step;
        (void)run(CELLS / 8);
        assert_even(world.bytes, 20);
        assert_in_range((uint64_t)world.moved_bytes, 0, 250000000);
    }
}

static void test_zipfian_load_spreads_within_two_minutes(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < 12; seed++) {
        begin(3 + seed, seed);
        fill(world.bytes, seed % 3 == 0 ? 0.5 * MIB : 60.0 * MIB);
        for (uint32_t rank = 0; rank < CELLS; rank++) {
            world.load[seed % 2 == 0 ? rank : rank * 2731 % CELLS] = 5000.0 / (rank + 2);
        }
        (void)run(2 * MINUTE);
        assert_even(world.load, 40);
    }
}

static void test_random_clusters_come_to_rest(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < 24; seed++) {
        begin(2 + seed % GROUPS, seed);
        world.cluster.policy.merge_after_ms = 60000;
        fill(world.bytes, (double)((uint64_t)MIB << rng_below(&world.rng, 14)));
        fill(world.load, (double)(1u << rng_below(&world.rng, 18)));
        for (uint64_t spots = rng_below(&world.rng, 6); spots > 0; spots--) {
            uint64_t width = UINT64_C(1) << rng_below(&world.rng, 12);
            uint64_t first = rng_below(&world.rng, CELLS - width);
            for (uint64_t i = first; i < first + width; i++) {
                world.load[i] += 10000.0 / (double)width;
            }
        }
        world.cluster.groups.items[0].hash_load = seed % 3 * 10000;
        world.cluster.groups.items[1].hash_bytes = seed % 4 * 100 * MIB;
        (void)run(20 * MINUTE);
        size_t steps = run(5 * MINUTE); /* rare noise may still reveal an improvement */
        if (steps > 3) {
            fail_msg("seed %u: %zu steps", seed, steps);
        }
    }
}

static void test_hot_key_is_left_alone(void **state)
{
    (void)state;
    begin(4, 1);
    fill(world.bytes, 0.5 * MIB);
    fill(world.load, 1000);
    world.load[77] = 100000;
    assert_int_equal(run(2 * MINUTE), 0);
}

static void test_hash_shards_space_and_jobs_are_respected(void **state)
{
    (void)state;
    begin(5, 1);
    struct range_group *groups = world.cluster.groups.items;
    fill(world.bytes, 1e9);
    groups[1].hash_bytes = 300000000;
    groups[2].usable_bytes = 0;
    groups[3].may_migrate = false;
    (void)run(5 * MINUTE);
    assert_true(of_group(world.bytes, 2) + of_group(world.bytes, 3) < 1);
    assert_in_range((uint64_t)(of_group(world.bytes, 1) / 1e6), 380, 490);
    groups[0].is_full = true;
    groups[0].usable_bytes = 0;
    (void)run(5 * MINUTE);
    assert_true(of_group(world.bytes, 0) < 1);
}

static void test_group_receives_only_after_its_deletion(void **state)
{
    (void)state;
    begin(2, 1);
    fill(world.bytes, 1e9);
    world.cluster.groups.items[1].is_dropping = true;
    (void)run(2 * MINUTE);
    assert_int_equal(world.steps[RANGE_STEP_MOVE], 0);
    world.cluster.groups.items[1].is_dropping = false;
    (void)run(2 * MINUTE);
    assert_even(world.bytes, 20);
}

static void test_emptied_ranges_merge_and_their_shards_are_reused(void **state)
{
    (void)state;
    begin(3, 1);
    world.cluster.policy.merge_after_ms = 60000;
    fill(world.bytes, 1e9);
    (void)run(3 * MINUTE);
    assert_int_equal(world.steps[RANGE_STEP_MERGE], 0);
    uint32_t shards = world.cluster.shard_count;
    fill(world.bytes, 0);
    (void)run(20 * MINUTE);
    assert_int_equal(world.cluster.ranges.count, 1);
    fill(world.bytes, 3.0 * MIB);
    (void)run(MINUTE);
    assert_int_equal(world.cluster.ranges.count, 4);
    assert_int_equal(world.cluster.shard_count, shards);
}

static void test_manual_changes_are_kept(void **state)
{
    (void)state;
    uint8_t key[4];
    store_u32(key, CELLS / 2);
    for (uint32_t has_rows = 0; has_rows < 2; has_rows++) {
        begin(2, 1);
        fill(world.bytes, 1000.0 * has_rows);
        (void)run(11 * MINUTE);
        apply((struct range_step){.kind = RANGE_STEP_SPLIT, .shard = 1, .key = bytes_of(key, 4)});
        assert_int_equal(run(9 * MINUTE), 0);
        world.cluster.now_ms += UINT64_C(10) * 3600 * 1000;
        (void)run(MINUTE);
        assert_int_equal(world.steps[RANGE_STEP_MERGE], has_rows);
    }
    fill(world.bytes, 1.9 * MIB);
    (void)run(MINUTE);
    uint32_t group = world.shards[2].group;
    apply((struct range_step){.kind = RANGE_STEP_MOVE, .shard = 1, .group = group + 1});
    (void)run(9 * MINUTE);
    assert_int_equal(world.shards[1].group, group);
}

static void test_small_map_holds_any_amount_of_data(void **state)
{
    (void)state;
    begin(3, 1);
    world.cluster.ranges_max = 100;
    world.cluster.policy.merge_after_ms = 60000;
    double total = 0;
    for (uint32_t part = 0; part < 16; part++) {
        for (uint32_t i = part * CELLS / 16; i < (part + 1) * CELLS / 16; i++) {
            total += world.bytes[i] = (double)((uint64_t)MIB << part);
        }
        (void)run(10 * MINUTE);
        assert_even(world.bytes, 20);
        for (uint32_t i = 1; i < world.cluster.shard_count; i++) {
            assert_true(sum(world.bytes, &world.shards[i]) < total / 15);
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sequential_writes_end_even_while_the_cluster_grows),
        cmocka_unit_test(test_splitting_ahead_copies_little),
        cmocka_unit_test(test_zipfian_load_spreads_within_two_minutes),
        cmocka_unit_test(test_random_clusters_come_to_rest),
        cmocka_unit_test(test_hot_key_is_left_alone),
        cmocka_unit_test(test_group_receives_only_after_its_deletion),
        cmocka_unit_test(test_hash_shards_space_and_jobs_are_respected),
        cmocka_unit_test(test_emptied_ranges_merge_and_their_shards_are_reused),
        cmocka_unit_test(test_manual_changes_are_kept),
        cmocka_unit_test(test_small_map_holds_any_amount_of_data),
    };
    return cmocka_run_group_tests(tests, NULL, end);
}
