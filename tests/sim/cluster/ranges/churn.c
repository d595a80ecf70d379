/* See churn.h. Thread: one.
 *
 * A test with also_ordered also runs as NAMEOrdered, while ranges split, merge and migrate
 * constantly. A leader crashes in each step: the controllers' request, before and after a split
 * or merge, and a range's copy, handover and deletion. Without --seed or --seeds, the test runs
 * seeds until all of these have happened, or fails. sim.RangeFailovers also interrupts a new
 * prefix. These cases differ:
 *
 *   The test relies on a key's owner or on latency.
 *                            Ranges only split and merge.
 *   The cluster has one group.
 *                            No range migrates.
 *   The groups must settle.  Packet loss continues. The deadline applies to each config, and
 *                            allows for one silent connection.
 *   A watcher resumes many ranges.
 *                            Its requests share packets, as in TCP.
 *   The test scripts one fault of a replica, controller or hash shard.
 *                            It has no ordered variant. */
#include "sim/cluster/ranges/churn.h"

#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/ranges/range_checks.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PAUSE_MS_MAX = 120, STEPS_MAX = 3, DRAWS = 12, NEW_SHARDS_MAX = 12, FENCE_ATTEMPTS = 20 };

#define STEP_WAIT_NS     (2 * SIM_S) /* for a step to occur; then the next one has its turn */
#define FAILOVER_REST_NS SIM_S       /* lets the workload run between two crashes */

struct churn {
    struct cluster *cluster;
    struct admin *admin;
    struct admin_change change;
    uint64_t step_from_ns; /* 0: the workload has not begun */
    uint64_t step_turn;    /* selects the step to interrupt */
    uint32_t failover_count;
    uint32_t pauses;
    bool is_pinned;
};

static struct {
    enum churn_mode mode;
    uint32_t step_count; /* the steps from S_FAILOVER_LISTING on that need a failover */
    uint64_t counts_before[SOMETIMES_COUNT];
} runs;

void churn_set_mode(enum churn_mode mode)
{
    runs.mode = mode;
    runs.step_count = 0;
    for (enum sometimes what = 0; what < SOMETIMES_COUNT; what++) {
        runs.counts_before[what] = sim_sometimes_count(what);
    }
}

bool churn_is_enabled(void)
{
    return runs.mode != CHURN_OFF;
}

const char *churn_missing(void)
{
    for (enum sometimes what = 0; what < SOMETIMES_COUNT && runs.mode == CHURN_FAILOVERS; what++) {
        bool is_required =
            what == S_RANGE_SPLIT || what == S_RANGE_MERGED ||
            (what >= S_FAILOVER_LISTING && what < S_FAILOVER_LISTING + runs.step_count);
        if (is_required && sim_sometimes_count(what) == runs.counts_before[what]) {
            return sim_sometimes_name(what);
        }
    }
    return NULL;
}

/* ---- prefixes ---- */

void admin_begin_fence(struct admin *admin, const char *prefix, struct admin_change *change)
{
    struct msg_change_ranges_request request = {.action = RANGE_ACTION_FENCE,
                                                .prefix = bytes_of_string(prefix)};
    admin_begin_change_ranges(admin, &request, change);
}

bool cluster_await_prefix(struct cluster *cluster, const char *prefix)
{
    struct config *config = cluster_query(cluster);
    while (!key_interval_is_empty(config->map->fence)) {
        config_free(config);
        sim_run(50 * SIM_MS);
        config = cluster_query(cluster);
    }
    bool is_ordered =
        shard_map_is_range(config->map, shard_map_find(config->map, bytes_of_string(prefix)));
    config_free(config);
    return is_ordered;
}

/* The controllers refuse it until every group has reported its cluster version. */
static void add_prefix(struct cluster *cluster, const char *prefix)
{
    struct admin_change change;
    for (uint32_t i = 0; i < FENCE_ATTEMPTS; i++) {
        admin_begin_fence(cluster->admin, prefix, &change);
        SIM_CHECK(admin_wait(&change, SIM_TEST_LIMIT_NS));
        if (cluster_await_prefix(cluster, prefix)) {
            return;
        }
        sim_run(500 * SIM_MS);
    }
    SIM_FAIL("prefix %s cannot be added: %s", prefix, change.text);
}

/* ---- steps ---- */

static bool plan_split(const struct kv_table *table, struct range_step *step,
                       char key[SIM_NAME_BYTES_MAX])
{
    const struct shard_map *map = table->map;
    struct key_interval keys = shard_map_keys(map, step->shard);
    struct bytes prefix = shard_map_prefix(map, keys)->keys.start;
    (void)snprintf(key, SIM_NAME_BYTES_MAX, "%.*s%u", (int)prefix.size, (const char *)prefix.data,
                   (unsigned)sim_between(0, 12));
    step->kind = RANGE_STEP_SPLIT;
    step->key = bytes_of_string(key);
    for (uint32_t i = map->hash_count; i < map->shard_count; i++) {
        if (key_interval_is_empty(shard_map_keys(map, i)) &&
            shard_record_is_transferable(&table->shards[i])) {
            step->to = i;
        }
    }
    return key_interval_has(keys, step->key) && !bytes_equal(keys.start, step->key) &&
           (step->to != RANGE_NEW_SHARD || map->shard_count - map->hash_count < NEW_SHARDS_MAX);
}

/* A neighbor in another group gets the shard first. */
static bool plan_merge(const struct kv_table *table, struct range_step *step)
{
    const struct shard_map *map = table->map;
    struct key_interval keys = shard_map_keys(map, step->shard);
    uint32_t at = 0;
    (void)shard_map_overlap(map, keys, &at);
    uint32_t neighbor =
        map->order[(at + (sim_between(0, 1) == 0 ? 1 : map->order_count - 1)) % map->order_count];
    if (shard_map_prefix(map, keys) != shard_map_prefix(map, shard_map_keys(map, neighbor))) {
        return false;
    }
    step->group = config_share_get(table->config)->owners[neighbor];
    if (step->group != table->group_id) {
        return true;
    }
    step->kind = RANGE_STEP_MERGE;
    step->to = neighbor;
    return shard_record_is_transferable(&table->shards[neighbor]);
}

static bool plan_step(const struct kv_table *table, struct range_step *step,
                      char key[SIM_NAME_BYTES_MAX])
{
    const struct config *config = config_share_get(table->config);
    *step = (struct range_step){
        .kind = RANGE_STEP_MOVE,
        .shard = (uint32_t)sim_between(config->map->hash_count, config->shard_count - 1),
        .why = CONFIG_JOB_MOVE,
        .reported_config = config->number};
    uint64_t dice = sim_between(0, 19);
    if (dice == 0 && config->group_count > 0) { /* also a spare, or a shard that is inheriting */
        step->group = config->groups[sim_between(0, config->group_count - 1)].id;
        return true;
    }
    if (!shard_record_is_transferable(&table->shards[step->shard]) ||
        key_interval_is_empty(shard_map_keys(config->map, step->shard))) {
        return false;
    }
    return dice < 14 ? plan_split(table, step, key) : plan_merge(table, step);
}

/* On a lossy network, unlimited moves would build a backlog that no workload's deadline allows for. */
static bool may_move(const struct cluster *cluster)
{
    struct config *newest = cluster_newest_config(cluster);
    bool may = newest != NULL && newest->job_count == 0;
    for (uint32_t i = 0; i < cluster->group_count && may; i++) {
        const struct server *leader = group_leader(&cluster->groups[i]);
        if (leader != NULL && config_find_group(newest, cluster->groups[i].id) != NULL) {
            struct kv_table *table = kv_machine_table(server_machine(leader));
            may = table->config_number == newest->number;
            kv_table_unref(table);
        }
    }
    config_free(newest);
    return may;
}

/* Any replica's table will do, because the controllers refuse a step with an outdated report. */
static void change_ranges(struct churn *churn)
{
    const struct group *group =
        &churn->cluster->groups[sim_between(0, churn->cluster->group_count - 1)];
    const struct server *server = &group->servers[sim_between(0, group->server_count - 1)];
    if (server_machine(server) == NULL) {
        return;
    }
    struct kv_table *table = kv_machine_table(server_machine(server));
    struct msg_change_ranges_request request = {.action = RANGE_ACTION_STEPS, .manual = true};
    char keys[STEPS_MAX][SIM_NAME_BYTES_MAX];
    bool moves = !churn->is_pinned && may_move(churn->cluster);
    bool has_ranges = table->map != NULL && table->map->prefix_count > 0;
    for (uint32_t i = 0; i < DRAWS && has_ranges && request.step_count < STEPS_MAX; i++) {
        struct range_step *step = &request.steps[request.step_count];
        if (plan_step(table, step, keys[request.step_count]) &&
            (step->kind != RANGE_STEP_MOVE || moves)) {
            moves = moves && step->kind != RANGE_STEP_MOVE;
            request.step_count++;
        }
    }
    kv_table_unref(table);
    if (request.step_count > 0) {
        admin_begin_change_ranges(churn->admin, &request, &churn->change);
    }
}

static void tick(void *context, void *unused)
{
    (void)unused;
    struct churn *churn = context;
    if (churn->pauses == 0 && churn->change.ended) {
        change_ranges(churn);
    }
    sim_after(admin_host(churn->admin), sim_between(1, PAUSE_MS_MAX) * SIM_MS, tick, NULL, churn,
              NULL);
}

bool churn_is_requesting(const struct churn *churn)
{
    return !churn->change.ended;
}

void cluster_change_range(struct cluster *cluster, struct range_step step)
{
    struct config *config = cluster_query(cluster);
    step.why = CONFIG_JOB_MOVE;
    step.reported_config = config->number;
    config_free(config);
    struct msg_change_ranges_request request = {
        .action = RANGE_ACTION_STEPS, .manual = true, .step_count = 1, .steps = {step}};
    struct admin_change change;
    admin_begin_change_ranges(cluster->admin, &request, &change);
    SIM_CHECK(admin_wait(&change, SIM_TEST_LIMIT_NS));
    SIM_CHECK_EQ(change.error, 0);
}

/* Returns the range shard that starts at the key. */
static uint32_t split_at(struct cluster *cluster, struct bytes key)
{
    for (;;) {
        cluster_wait_settled(cluster, SIM_TEST_LIMIT_NS);
        struct config *config = cluster_query(cluster);
        uint32_t shard = shard_map_find(config->map, key);
        bool starts = bytes_equal(shard_map_keys(config->map, shard).start, key);
        config_free(config);
        if (starts) {
            return shard;
        }
        cluster_change_range(
            cluster, (struct range_step){.kind = RANGE_STEP_SPLIT, .shard = shard, .key = key});
    }
}

void churn_pin_key(struct churn *churn, const char *key, uint64_t group)
{
    churn->is_pinned = true;
    runs.step_count = 0;
    churn_pause(churn);
    (void)split_at(churn->cluster, bytes_of(key, strlen(key) + 1)); /* the next possible key */
    (void)cluster_move(churn->cluster, split_at(churn->cluster, bytes_of_string(key)), group);
    cluster_wait_settled(churn->cluster, SIM_TEST_LIMIT_NS);
    churn_resume(churn);
}

/* ---- failovers ---- */

/* The seed selects the first step, so that consecutive seeds of a short test cover all of them. */
static void interrupt_step(struct churn *churn)
{
    enum sometimes step = S_FAILOVER_LISTING + (uint32_t)(churn->step_turn % runs.step_count);
    struct server *leader = range_leader_in_step(churn->cluster, step);
    if (leader != NULL && !leader->host->dying && !sim_host_is_paused(leader->host)) {
        sim_trace("%s", sim_sometimes_name(step));
        sim_sometimes(step);
        server_crash(leader);
        server_start(leader);
        churn->failover_count++;
        churn->step_turn++;
        churn->step_from_ns = sim_now_ns() + FAILOVER_REST_NS;
    } else if (sim_now_ns() > churn->step_from_ns + STEP_WAIT_NS) {
        churn->step_turn++;
        churn->step_from_ns = sim_now_ns();
    }
}

static void poll_steps(void *context, void *unused)
{
    (void)unused;
    struct churn *churn = context;
    if (churn->failover_count >= runs.step_count) {
        return;
    }
    if (churn->step_from_ns == 0 && churn->cluster->client_host_count > 0) {
        churn->step_from_ns = sim_now_ns();
    }
    if (churn->step_from_ns != 0 && sim_now_ns() >= churn->step_from_ns && churn->pauses == 0 &&
        !churn->cluster->is_ending_server) {
        interrupt_step(churn);
    }
    sim_after(admin_host(churn->admin), SIM_MS, poll_steps, NULL, churn, NULL);
}

/* ---- life ---- */

struct churn *churn_start(struct cluster *cluster)
{
    uint64_t begun_ns = sim_now_ns();
    add_prefix(cluster, "k");
    add_prefix(cluster, "bank");
    add_prefix(cluster, "{bank}");
    /* The course's limit allows for neither the added migrations nor the added failovers. */
    sim_world()->limit_ns += sim_now_ns() - begun_ns + SIM_TEST_LIMIT_NS;
    struct churn *churn = mem_calloc(1, sizeof(*churn));
    *churn = (struct churn){
        .cluster = cluster, .admin = admin_create(cluster, "churn"), .change.ended = true};
    churn->step_turn = sim_world()->seed;
    if (runs.mode == CHURN_FAILOVERS) {
        enum sometimes last =
            cluster->group_count > 1 ? S_FAILOVER_RANGE_DROP : S_FAILOVER_AFTER_MERGE;
        runs.step_count = last - S_FAILOVER_LISTING + 1;
    }
    tick(churn, NULL);
    sim_after(admin_host(churn->admin), SIM_MS, poll_steps, NULL, churn, NULL);
    return churn;
}

void churn_pause(struct churn *churn)
{
    if (churn != NULL) {
        churn->pauses++;
        SIM_CHECK(admin_wait(&churn->change, SIM_TEST_LIMIT_NS));
    }
}

void churn_resume(struct churn *churn)
{
    if (churn != NULL) {
        churn->pauses--;
    }
}

void churn_destroy(struct churn *churn)
{
    if (churn != NULL) {
        churn_pause(churn);
        admin_destroy(churn->admin);
        free(churn);
    }
}
