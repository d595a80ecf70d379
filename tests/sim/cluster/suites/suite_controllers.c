/* The night when the controllers are gone: all their disks are new, and the groups have everything. And
 * shards that wait for a group that is gone. */
#include "cluster/policy/config_plan.h"
#include "proto/messages/messages.h"
#include "raft/runtime/node.h"
#include "shardkv/machine/kv_machine.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/suite.h"

#include "base/assert.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEYS = 10 };

/* Groups 100 and 101; shard 0 is at 100. */
static struct shard_test *open_test(void)
{
    struct shard_test *test = shard_test_open(&(struct shard_test_options){.keys = KEYS});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    (void)cluster_move(test->cluster, 0, 100);
    shard_test_put_all(test, 20);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    return test;
}

struct state_wait {
    const struct group *group;
    enum shard_state state;
};

/* Of shard 0, at the group's leader. */
static bool shows(void *context)
{
    const struct state_wait *wait = context;
    const struct server *leader = group_leader(wait->group);
    if (leader == NULL) {
        return false;
    }
    struct kv_table *table = kv_machine_table(server_machine(leader));
    bool held = table->shard_count > 0 && table->shards[0].state == wait->state;
    kv_table_unref(table);
    return held;
}

static void wait_for(const struct group *group, enum shard_state state)
{
    struct state_wait wait = {.group = group, .state = state};
    if (!sim_run_until(SETTLE_NS, shows, &wait)) {
        SIM_FAIL("shard 0 has not become %s at group %llu", shard_state_name(state),
                 (unsigned long long)group->id);
    }
}

/* Without waiting for the group that is to take it. */
static void give_shard(struct shard_test *test, uint64_t to)
{
    (void)cluster_move(test->cluster, 0, to);
}

/* ---- the controllers' disks ---- */

/* Every config from 1 on, as `shardctl config save` has them. */
static size_t save(struct shard_test *test, struct config **out, size_t size)
{
    struct config *newest = cluster_query(test->cluster);
    size_t count = (size_t)newest->number;
    config_free(newest);
    SIM_CHECK_CMP(count, <=, size);
    for (size_t i = 0; i < count; i++) {
        out[i] = cluster_query_number(test->cluster, i + 1);
    }
    return count;
}

static void lose_controllers(struct shard_test *test)
{
    struct group *controllers = &test->cluster->controllers;
    group_crash(controllers);
    group_wipe(controllers);
    sim_run(SIM_S);
    group_start(controllers);
    (void)group_wait_leader(controllers);
    struct config *config = cluster_query(test->cluster);
    SIM_CHECK_EQ(config->number, 0);
    config_free(config);
}

/* What Admin.Status of the group's leader tells. */
static void ask_group(const struct group *group, struct plan_group *out)
{
    const struct server *leader = group_wait_leader((struct group *)(uintptr_t)group);
    struct kv_table *table = kv_machine_table(server_machine(leader));
    struct msg_shard_status *shards = mem_calloc(table->shard_count + 1, sizeof(*shards));
    *out = (struct plan_group){
        .group = {.id = group->id, .foundation = node_foundation(server_node(leader))},
        .config_number = table->config_number,
        .cluster_shards = table->shard_count,
        .shards = shards};
    for (uint32_t i = 0; i < group->server_count; i++) {
        struct config_replica *replica = &out->group.replicas[out->group.replica_count++];
        replica->id = group->servers[i].replica_id;
        (void)snprintf(replica->address, sizeof(replica->address), "%s",
                       group->servers[i].host->address);
    }
    for (uint32_t i = 0; i < table->shard_count; i++) {
        const struct shard_record *record = &table->shards[i];
        if (record->state != SHARD_ABSENT) {
            shards[out->shard_count++] =
                (struct msg_shard_status){.shard = i,
                                          .state = record->state,
                                          .config_number = record->number,
                                          .peer_group = record->peer_group};
        }
    }
    kv_table_unref(table);
}

/* As `shardctl config rebuild`, and with saved ones as `restore`. */
static uint64_t bring_back_without(struct shard_test *test, struct config **saved,
                                   size_t saved_count, uint32_t missing)
{
    struct config *present = cluster_query(test->cluster);
    const uint64_t gone = 101; /* when it is down */
    struct plan_group groups[CLUSTER_GROUPS_MAX];
    struct config_plan *plan = mem_calloc(1, sizeof(*plan));
    size_t count = 0;
    for (uint32_t i = 0; i < test->cluster->group_count; i++) {
        if (group_up_count(&test->cluster->groups[i]) > 0) {
            ask_group(&test->cluster->groups[i], &groups[count++]);
        }
    }
    struct plan_input input = {.groups = groups,
                               .group_count = count,
                               .saved = saved,
                               .saved_count = saved_count,
                               .gone = &gone,
                               .gone_count = missing > 0 ? 1 : 0,
                               .present = present};
    config_plan_make(&input, plan);
    for (size_t i = 0; i < plan->problem_count; i++) {
        sim_trace("plan: %s", plan->problems[i].text);
    }
    SIM_CHECK_CMP(plan->config_count, >, 0);
    SIM_CHECK_EQ(plan->shards_missing, missing);
    uint64_t number =
        cluster_restore(test->cluster, plan->configs, plan->config_count, present->number);
    config_free(present);
    SIM_CHECK_EQ(number, plan->configs[plan->config_count - 1]->number);
    config_plan_deinit(plan);
    free(plan);
    for (size_t i = 0; i < count; i++) {
        free((void *)(uintptr_t)groups[i].shards);
    }
    return number;
}

static uint64_t bring_back(struct shard_test *test, struct config **saved, size_t saved_count)
{
    return bring_back_without(test, saved, saved_count, 0);
}

/* ---- tests ---- */

/* Clients and groups live through it: nobody misses a row, neither while the controllers know nothing
 * nor afterwards, and what comes next moves shards as ever. */
static void controllers_rebuilt(void)
{
    struct shard_test *test = open_test();
    shard_test_appenders_start(test, 20 * SIM_MS);
    sim_run(SIM_S);
    lose_controllers(test);
    sim_run(2 * SIM_S);
    shard_test_appenders_stop(test); /* all of them got on without controllers */
    shard_test_check_all(test);
    shard_test_appenders_start(test, 20 * SIM_MS);
    uint64_t number = bring_back(test, NULL, 0);
    SIM_CHECK_CMP(cluster_join_one(test->cluster, 102), >, number);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    (void)cluster_leave_one(test->cluster, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_appenders_stop(test);
    shard_test_close(test);
}

/* A shard is leaving its source, and its destination has not heard of the config that gives it, when
 * the controllers lose everything. That config comes back under its number, and the move ends. */
static void controllers_rebuilt_amid_a_move(void)
{
    struct shard_test *test = open_test();
    struct group *destination = shard_test_group(test, 101);
    group_crash(destination);
    give_shard(test, 101);
    shard_test_wait_leaving(shard_test_group(test, 100));
    lose_controllers(test);
    group_start(destination);
    sim_run(2 * SIM_S);
    shard_test_append_all(test);
    shard_test_wait_leaving(shard_test_group(test, 100));
    (void)bring_back(test, NULL, 0);
    wait_for(destination, SHARD_SERVING);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_append_all(test);
    shard_test_close(test);
}

/* The same, and the destination is gone for good: the config that is made gives the shard back. */
static void controllers_rebuilt_without_the_destination(void)
{
    struct shard_test *test = open_test();
    struct group *source = shard_test_group(test, 100);
    (void)cluster_join_one(test->cluster, 102);
    for (uint32_t shard = 0; shard < SHARD_TEST_SHARDS; shard++) {
        if (shard_test_owner(test, shard) == 102) {
            (void)cluster_move(test->cluster, shard, 100);
        }
    }
    give_shard(test, 100);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    group_crash(shard_test_group(test, 102));
    give_shard(test, 102);
    shard_test_wait_leaving(source);
    lose_controllers(test);
    (void)bring_back(test, NULL, 0);
    wait_for(source, SHARD_SERVING);
    shard_test_append_all(test);
    shard_test_close_broken(test);
}

/* The save is older than what happened since: the groups know the rest. */
static void controllers_restored_from_an_older_save(void)
{
    enum { SAVED_MAX = 16 };
    struct shard_test *test = open_test();
    struct config *saved[SAVED_MAX];
    size_t count = save(test, saved, SAVED_MAX);
    (void)cluster_join_one(test->cluster, 102);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_append_all(test);
    lose_controllers(test);
    (void)bring_back(test, saved, count);
    shard_test_check_all(test);
    (void)cluster_leave_one(test->cluster, 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_append_all(test);
    shard_test_close(test);
    for (size_t i = 0; i < count; i++) {
        config_free(saved[i]);
    }
}

/* Somebody begins anew in the controllers, with half of the groups. That is not followed, nobody loses
 * what it has, and it can be set right. */
static void controllers_that_know_half_are_not_followed(void)
{
    struct shard_test *test = open_test();
    lose_controllers(test);
    (void)cluster_join_one(test->cluster, 101);
    for (uint32_t i = 0; i < 6; i++) { /* beyond the numbers that the groups have */
        (void)cluster_move(test->cluster, i, 101);
    }
    sim_run(5 * SIM_S);
    wait_for(shard_test_group(test, 100), SHARD_SERVING);
    (void)bring_back(test, NULL, 0);
    shard_test_check_all(test);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    give_shard(test, 101);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    shard_test_append_all(test);
    shard_test_close(test);
}

/* The group that was to take the shard never comes: it is served on all the time, and can be given back. */
static void shard_stays_until_it_is_fetched(void)
{
    struct shard_test *test = open_test();
    struct group *source = shard_test_group(test, 100);
    struct group *destination = shard_test_group(test, 101);
    group_crash(destination);
    give_shard(test, 101);
    shard_test_wait_leaving(source);
    for (uint32_t i = 0; i < 50; i++) {
        uint64_t begun_ns = sim_now_ns();
        shard_test_put(test, 0, "served");
        SIM_CHECK_CMP(sim_now_ns() - begun_ns, <, 200 * SIM_MS);
        sim_run(100 * SIM_MS);
    }
    shard_test_wait_leaving(source);
    give_shard(test, 100);
    group_start(destination);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    wait_for(source, SHARD_SERVING);
    SIM_CHECK_CMP(sim_sometimes_count(S_SHARD_STAYS), >, 0);
    shard_test_close(test);
}

/* The group that was to take the shard is gone, just when everybody waited for it. The shard comes back to
 * where all its rows are, serves, and when the other turns up after all, that one has nothing to say. */
static void frozen_shard_is_taken_back(void)
{
    struct shard_test *test = open_test();
    struct group *source = shard_test_group(test, 100);
    struct group *destination = shard_test_group(test, 101);
    give_shard(test, 101);
    wait_for(source, SHARD_FROZEN);
    group_crash(destination);
    sim_run(5 * SIM_S);
    wait_for(source, SHARD_FROZEN);
    give_shard(test, 100);
    wait_for(source, SHARD_SERVING);
    shard_test_put(test, 0, "written after it came back");
    group_start(destination);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    wait_for(source, SHARD_SERVING);
    shard_test_append_all(test);
    give_shard(test, 101); /* and it can move there as ever */
    cluster_wait_settled(test->cluster, SETTLE_NS);
    wait_for(destination, SHARD_SERVING);
    shard_test_close(test);
}

/* All disks of a group are gone. Its id is taken by a new one at its old addresses, which has nothing for
 * those who are still to fetch shards from there: they must not take that for empty shards. Nobody serves
 * them, and everything else goes on, until a person says that they may begin anew. */
static void lost_shards_do_not_begin_empty_by_themselves(void)
{
    struct shard_test *test = open_test();
    struct group *lost = shard_test_group(test, 101);
    bool was_lost[SHARD_TEST_SHARDS];
    uint32_t count = 0;
    for (uint32_t i = 0; i < SHARD_TEST_SHARDS; i++) {
        was_lost[i] = shard_test_owner(test, i) == 101;
        count += was_lost[i];
    }
    group_crash(lost);
    (void)cluster_leave_one(test->cluster, 101);
    sim_run(2 * SIM_S);
    group_wipe(lost);
    sim_run(SIM_S);
    group_start(lost);
    (void)group_wait_leader(lost);
    (void)cluster_join_one(test->cluster, 101);
    sim_run(10 * SIM_S);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct clerk clerk;
        struct clerk_pending get;
        clerk_open(&clerk, test->cluster, NULL);
        clerk.timeout_ms = 2000;
        clerk_begin(&clerk, SKV_GET, test->keys[i], NULL, &get);
        bool ended = clerk_wait(&get, 10 * SIM_S);
        SIM_CHECK(ended);
        SIM_CHECK_EQ(get.result.outcome == SKV_DONE, !was_lost[i]); /* 'not found' would be a lie */
        clerk_pending_deinit(&get);
        clerk_close(&clerk);
    }
    (void)bring_back_without(test, NULL, 0, count);
    for (uint32_t i = 0; i < KEYS; i++) {
        if (was_lost[i]) { /* now it is said, and shard i may begin anew */
            (void)cluster_move(test->cluster, i, 100);
            clerk_check(&test->clerk, test->keys[i], "");
            shard_test_put(test, i, "anew");
        }
    }
    shard_test_close(test);
}

/* Nobody came in its place: who was given its shards waits for it, and takes no config, until a person says
 * that it is gone. */
static void groups_wait_for_a_lost_one_until_told(void)
{
    struct shard_test *test = open_test();
    struct group *waits = shard_test_group(test, 100);
    bool was_lost[SHARD_TEST_SHARDS];
    uint32_t count = 0;
    for (uint32_t i = 0; i < SHARD_TEST_SHARDS; i++) {
        was_lost[i] = shard_test_owner(test, i) == 101;
        count += was_lost[i];
    }
    group_crash(shard_test_group(test, 101));
    (void)cluster_leave_one(test->cluster, 101);
    uint64_t number = cluster_join_one(test->cluster, 102);
    sim_run(5 * SIM_S);
    struct kv_table *table = kv_machine_table(server_machine(group_wait_leader(waits)));
    SIM_CHECK_CMP(table->config_number, <, number);
    kv_table_unref(table);
    group_wipe(shard_test_group(test, 101));
    (void)bring_back_without(test, NULL, 0, count);
    for (uint32_t i = 0; i < KEYS; i++) {
        if (was_lost[i]) {
            (void)cluster_move(test->cluster, i, 100);
            clerk_check(&test->clerk, test->keys[i], "");
            shard_test_put(test, i, "anew");
        }
    }
    shard_test_check_all(test);
    shard_test_close_broken(test);
}

/* Given there and back before, while and after it is fetched: whoever has the shard in the end, nobody
 * else has it, and nothing is lost (the oracle, and every append). */
static void shard_goes_there_and_back(void)
{
    enum { ROUNDS = 120 };
    struct shard_test *test = open_test();
    shard_test_appenders_start(test, 2 * SIM_MS);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        give_shard(test, round % 2 == 0 ? 101 : 100);
        sim_run(sim_between(0, 60) * SIM_MS);
    }
    shard_test_appenders_stop(test);
    cluster_wait_settled(test->cluster, SETTLE_NS);
    SIM_CHECK_CMP(sim_sometimes_count(S_SHARD_TAKEN_BACK), >, 0);
    SIM_CHECK_CMP(sim_sometimes_count(S_MOVE_SETTLED), >, 0);
    shard_test_close(test);
}

struct suite_list suite_controllers(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.ControllersRebuilt",
         .run = controllers_rebuilt,
         .seeds = 3,
         .searched = true},
        {.name = "sim.ControllersRebuiltAmidAMove",
         .run = controllers_rebuilt_amid_a_move,
         .seeds = 3,
         .searched = true},
        {.name = "sim.ControllersRebuiltWithoutTheDestination",
         .run = controllers_rebuilt_without_the_destination,
         .seeds = 3,
         .searched = true},
        {.name = "sim.ControllersRestoredFromAnOlderSave",
         .run = controllers_restored_from_an_older_save,
         .seeds = 3,
         .searched = true},
        {.name = "sim.ControllersThatKnowHalf", .run = controllers_that_know_half_are_not_followed},
        {.name = "sim.LostShardsDoNotBeginEmpty",
         .run = lost_shards_do_not_begin_empty_by_themselves,
         .seeds = 3,
         .searched = true},
        {.name = "sim.GroupsWaitForALostOneUntilTold",
         .run = groups_wait_for_a_lost_one_until_told,
         .seeds = 3,
         .searched = true},
        {.name = "sim.ShardGoesThereAndBack",
         .run = shard_goes_there_and_back,
         .seeds = 10,
         .searched = true},
        {.name = "sim.ShardStaysUntilItIsFetched",
         .run = shard_stays_until_it_is_fetched,
         .seeds = 3},
        {.name = "sim.FrozenShardIsTakenBack",
         .run = frozen_shard_is_taken_back,
         .seeds = 3,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
