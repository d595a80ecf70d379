/* J6, J7, J8: shards with data in them move while groups go down and processes are killed. */
#include "fault/tools/ballast.h"
#include "fault/fault_test.h"

#include "client/shardkv.h"
#include "proto/shard_hash.h"
#include <stdio.h>
#include <string.h>

enum { GROUPS = 3 };

static void begin(struct fault *fault, const char *name)
{
    fault_begin(fault, name, GROUPS);
    double from = now_seconds();
    ballast_load(fault);
    fault->until += now_seconds() - from;
}

static void end(struct fault *fault)
{
    CHECK_CMP(fault->moves, >, 0);
    fault_heal(fault);
    ballast_check(fault);
    fault_end(fault);
}

static void ask_owners(struct fault *fault, uint64_t owners[FAULT_SHARDS])
{
    int code = -1;
    json_t *config =
        cluster_ctl_json(&fault->cluster, 60, &code, "query", "--timeout", "30s", NULL);
    CHECK_EQ(code, 0);
    for (uint32_t shard = 0; shard < FAULT_SHARDS; shard++) {
        const json_t *owner = json_array_get(json_object_get(config, "owners"), shard);
        CHECK(json_is_integer(owner));
        owners[shard] = (uint64_t)json_integer_value(owner);
    }
    json_decref(config);
}

struct move {
    uint32_t shard;
    uint64_t from, to;
    uint64_t owners[FAULT_SHARDS]; /* before it */
};

/* A drawn shard goes to a drawn group that does not own it. It has only begun on return. */
static struct move move_on(struct fault *fault)
{
    struct move move = {.shard = (uint32_t)rng_below(&fault->rng, FAULT_SHARDS)};
    ask_owners(fault, move.owners);
    move.from = move.owners[move.shard];
    move.to = 1 + (move.from - 1 + rng_between(&fault->rng, 1, GROUPS - 1)) % GROUPS;
    fault_move(fault, move.shard, move.to);
    return move;
}

/* ---- J6: moves, all present, no key ever seen as missing ---- */

static void j6(void)
{
    struct fault fault;
    begin(&fault, "J6");
    for (; fault_goes_on(&fault); fault.rounds++) {
        (void)move_on(&fault);
        fault_expect_progress(&fault, 50, 30);
    }
    end(&fault);
}

/* ---- J7: the source group goes down in the middle, or the destination: other shards go on ---- */

static void expect_served(struct skv_client *client, uint32_t shard, uint32_t round)
{
    enum { TIMEOUT_MS = 30 * 1000 };
    char key[32];
    uint32_t number = 0;
    do {
        snprintf(key, sizeof(key), "served-%u", number++);
    } while (shard_of_key(bytes_of_string(key), FAULT_SHARDS) != shard);
    struct skv_result result;
    if (skv_put(client, key, strlen(key), &round, sizeof(round), TIMEOUT_MS, &result) != SKV_OK) {
        FAIL("shard %u takes no put: %s", shard, skv_code_text(result.code));
    }
    skv_result_free(&result);
    CHECK_EQ(skv_get(client, key, strlen(key), TIMEOUT_MS, &result), SKV_OK);
    CHECK(bytes_equal(bytes_of(result.value, result.value_size), bytes_of(&round, sizeof(round))));
    skv_result_free(&result);
}

/* Every shard that cannot lie with the dead group; how many they are. The recorder's clients cannot tell this: they
 * stand still at each key of that group that they draw, so how much they get done is chance. */
static uint32_t expect_others_served(struct fault *fault, const struct move *move, uint64_t dead)
{
    const struct skv_options options = {.controllers = fault->cluster.controllers,
                                        .cluster = fault->cluster.name,
                                        .open_timeout_ms = 30 * 1000};
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES] = "";
    if (skv_open(&options, &client, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    uint32_t count = 0;
    for (uint32_t shard = 0; shard < FAULT_SHARDS; shard++) {
        if (shard != move->shard && move->owners[shard] != dead) {
            expect_served(client, shard, fault->rounds);
            count++;
        }
    }
    skv_close(client);
    return count;
}

static void j7(void)
{
    struct fault fault;
    uint32_t served = 0;
    begin(&fault, "J7");
    for (; fault_goes_on(&fault); fault.rounds++) {
        CHECK(
            cluster_wait_settled(&fault.cluster, FAULT_SETTLE_SECONDS)); /* owners have the rows */
        struct move move = move_on(&fault);
        uint64_t dead = fault.rounds % 2 == 0 ? move.from : move.to;
        fault_let_run((double)rng_below(&fault.rng, 150) / 1000);
        fault_kill_some(&fault, dead, CLUSTER_REPLICAS);
        served += expect_others_served(&fault, &move, dead);
        fault_move_any(&fault); /* nor does another move stop any of them */
        served += expect_others_served(&fault, &move, dead);
        fault_start_all(&fault);
        fault_expect_progress(&fault, 100, 60);
    }
    CHECK_CMP(served, >, 0);
    end(&fault);
}

/* ---- J8: kills on both sides of a move, and among those who order it ---- */

static void kill_one_of(struct fault *fault, uint64_t group)
{
    struct process *leader =
        rng_chance(&fault->rng, 1, 2) ? cluster_leader(&fault->cluster, group, 1) : NULL;
    fault_kill(fault, leader != NULL ? leader : fault_any_of(fault, group));
}

static void j8(void)
{
    struct fault fault;
    begin(&fault, "J8");
    for (; fault_goes_on(&fault); fault.rounds++) {
        struct move move = move_on(&fault);
        fault_let_run((double)rng_below(&fault.rng, 150) / 1000);
        kill_one_of(&fault, move.to);
        fault_let_run((double)rng_below(&fault.rng, 50) / 1000);
        kill_one_of(&fault, move.from);
        if (rng_chance(&fault.rng, 1, 2)) {
            kill_one_of(&fault, 0); /* the controllers */
        }
        fault_expect_progress(&fault, 20, 60);
        fault_start_all(&fault);
        fault_expect_progress(&fault, 50, 60);
    }
    end(&fault);
}

const struct suite_test fault_moves_tests[] = {
    {"J6", j6},
    {"J7", j7},
    {"J8", j8},
    {NULL, NULL},
};
