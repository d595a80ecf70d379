/* health, status, scrub and member against servers that say of themselves what the test wants.
 *   test_ctl_health PATH_OF_SHARDCTL */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/assert.h"
#include "support/keywords.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "base/rpc/rpc.h"
#include "support/ports.h"
#include "unit/shardctl/ctl_run.h"
#include <jansson.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SERVERS = 4, SHARDS = 4, COMMITTED = 100 }; /* the controller, then replicas 1, 2 and 3 */

struct world;
struct server {
    struct world *world;
    struct rpc_server *server;
    char address[ADDRESS_BYTES_MAX];
    struct msg_status_response status; /* guarded by the world's mutex, as is all below */
    uint64_t applies;                  /* so many entries between two questions */
    uint32_t compares;                 /* so many shards, while a round is under way */
};

struct world {
    struct rpc *rpc;
    pthread_mutex_t mutex;
    struct server servers[SERVERS];
    uint32_t difference; /* which shard of replica 3 the next comparison finds; 0: none */
    void (*on_change)(void); /* runs under the mutex before a membership change is refused */
    bool is_unlisted;        /* the config has a dead address for replica 1 */
};

static const char DEAD_ADDRESS[] = "127.0.0.1:1";
static struct world world; /* each test makes it anew */

static void answer_status(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    struct server *server = context;
    struct msg_status_response *status = &server->status;
    struct buf bytes = {0};
    (void)request;
    (void)owner;
    pthread_mutex_lock(&world.mutex);
    msg_status_response_encode(status, &bytes);
    status->applied += server->applies;
    status->commit = status->commit > status->applied ? status->commit : status->applied;
    struct msg_scrub_status *scrub = &status->scrub;
    if (scrub->shards_total > 0) {
        scrub->shards_done += server->compares;
        if (scrub->shards_done >= scrub->shards_total) {
            scrub->shards_done = 0;
            scrub->shards_total = 0;
            scrub->finished_unix_ms = 1700000000000;
            scrub->difference_count = world.difference > 0 ? 1 : 0;
            scrub->differences[0] = (struct msg_scrub_difference){world.difference, 3};
        }
    }
    pthread_mutex_unlock(&world.mutex);
    rpc_call_reply(call, &bytes);
}

static void answer_scrub(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    struct server *server = context;
    struct msg_admin_response response = {0};
    struct buf bytes = {0};
    (void)request;
    (void)owner;
    pthread_mutex_lock(&world.mutex);
    if (server != &world.servers[1]) {
        msg_response_header_set(&response.header, ERR_NOT_LEADER, NULL);
    } else {
        server->status.scrub.shards_total = SHARDS;
    }
    pthread_mutex_unlock(&world.mutex);
    msg_admin_response_encode(&response, &bytes);
    rpc_call_reply(call, &bytes);
}

/* As a leader answers the retry of a change that it has already made. */
static void refuse_change(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    struct msg_admin_response response = {0};
    struct buf bytes = {0};
    (void)context;
    (void)request;
    (void)owner;
    pthread_mutex_lock(&world.mutex);
    world.on_change();
    pthread_mutex_unlock(&world.mutex);
    msg_response_header_set(&response.header, ERR_MEMBERSHIP_BAD, NULL);
    msg_admin_response_encode(&response, &bytes);
    rpc_call_reply(call, &bytes);
}

static void answer_query(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    struct config *config = config_create(1, SHARDS);
    struct msg_query_response response = {.config = config};
    struct buf bytes = {0};
    (void)context;
    (void)request;
    (void)owner;
    config->group_count = 1;
    config->groups = mem_calloc(1, sizeof(struct config_group));
    config->groups[0].id = 1;
    config->groups[0].replica_count = SERVERS - 1;
    for (uint32_t i = 1; i < SERVERS; i++) {
        struct config_replica *replica = &config->groups[0].replicas[i - 1];
        replica->id = i;
        memcpy(replica->address, world.servers[i].address, sizeof(replica->address));
    }
    pthread_mutex_lock(&world.mutex);
    if (world.is_unlisted) {
        (void)strcpy(config->groups[0].replicas[0].address, DEAD_ADDRESS);
    }
    pthread_mutex_unlock(&world.mutex);
    for (uint32_t i = 0; i < SHARDS; i++) {
        config->owners[i] = 1;
    }
    msg_query_response_encode(&response, &bytes);
    rpc_call_reply(call, &bytes);
    config_free(config);
    buf_deinit(&bytes);
}

static void listen_on(struct server *server)
{
    struct rpc_server_options options =
        rpc_server_options_default(port_take_address(server->address));
    ASSERT(rpc_server_create(world.rpc, &options, &server->server) == 0);
    ASSERT(rpc_server_add_unary(server->server, METHOD_ADMIN_STATUS, answer_status, server) == 0);
    ASSERT(rpc_server_add_unary(server->server, METHOD_CONTROLLER_QUERY, answer_query, server) ==
           0);
    ASSERT(rpc_server_add_unary(server->server, METHOD_ADMIN_CHANGE_MEMBER, refuse_change, NULL) ==
           0);
    ASSERT(rpc_server_add_unary(server->server, METHOD_ADMIN_SCRUB, answer_scrub, server) == 0);
    ASSERT(rpc_server_start(server->server) == 0);
}

static void stop(struct server *server)
{
    if (server->server != NULL) {
        rpc_server_destroy(server->server);
        server->server = NULL;
    }
}

/* A controller that leads itself, and a group whose replica 1 leads; all is well. */
static void world_begin(void)
{
    struct rpc_options options = rpc_options_default();
    world = (struct world){0};
    ASSERT(pthread_mutex_init(&world.mutex, NULL) == 0);
    ctl_run_servers_mutex = &world.mutex;
    ASSERT(rpc_create(&options, &world.rpc) == 0);
    for (uint32_t i = 0; i < SERVERS; i++) {
        listen_on(&world.servers[i]);
    }
    for (uint32_t i = 0; i < SERVERS; i++) {
        struct msg_status_response *status = &world.servers[i].status;
        status->group_id = i == 0 ? 0 : 1;
        status->replica_id = i == 0 ? 1 : i;
        status->term = 3;
        status->leader_id = 1;
        status->commit = COMMITTED;
        status->applied = COMMITTED;
        (void)strcpy(status->version, "1.0");
        (void)strcpy(status->role, i <= 1 ? "leader" : "follower");
        (void)strcpy(status->leader_address, world.servers[i == 0 ? 0 : 1].address);
        status->member_count = i == 0 ? 1 : SERVERS - 1;
        for (uint32_t k = 0; k < status->member_count; k++) {
            status->members[k] = (struct msg_member){.id = k + 1, .active = true};
            (void)strcpy(status->members[k].address, world.servers[i == 0 ? 0 : k + 1].address);
        }
    }
    assert_int_equal(setenv("SHARDKV_CONTROLLERS", world.servers[0].address, 1), 0);
}

static void world_end(void)
{
    for (uint32_t i = 0; i < SERVERS; i++) {
        stop(&world.servers[i]);
    }
    rpc_destroy(world.rpc);
    ctl_run_servers_mutex = NULL;
    pthread_mutex_destroy(&world.mutex);
    (void)unsetenv("SHARDKV_CONTROLLERS");
}

/* health of all, of replica 2 alone, and of replica 3, which is always well. */
static void expect_replica_2(int code, const char *part)
{
    struct run all = RUN("health", "--lag=0");
    struct run one = RUN("health", "--lag=0", world.servers[2].address);
    struct run other = RUN("health", "--lag=0", world.servers[3].address);
    if (all.code != code || one.code != code || other.code != 0 ||
        !has_keywords(error_of(&all), part) || !has_keywords(error_of(&one), part)) {
        print_error("want %d and '%s'\nall: %d %s\none: %d %s\nother: %d %s\n", code, part,
                    all.code, error_of(&all), one.code, error_of(&one), other.code,
                    error_of(&other));
        fail();
    }
    if (code != 0) {
        assert_non_null(strstr(error_of(&all), "group 1, replica 2 (127.0.0.1:"));
    }
    run_deinit(&all);
    run_deinit(&one);
    run_deinit(&other);
}

static void test_health_says_yes_when_all_is_well(void **state)
{
    (void)state;
    world_begin();
    expect_out_keywords(RUN("health"),
                        "healthy & 4 servers & 1 group & group 1 & no scrub has run & shardctl scrub");
    for (int i = 0; i < 4; i++) { /* the leader is one of them */
        world.servers[i].status.scrub.finished_unix_ms = 1792000000000;
    }
    expect_out_keywords(RUN("health"),
                        "healthy & 4 servers & 1 group & group 1 & 2026-10-14 17:46 UTC & all replicas match");
    struct run run = RUN("health", "--json");
    json_t *json = json_loads(out_of(&run), 0, NULL);
    json_t *scrubs = json_object_get(json, "scrubs");
    assert_int_equal(json_array_size(scrubs), 1);
    assert_int_equal(
        json_integer_value(json_object_get(json_array_get(scrubs, 0), "finished_unix_ms")),
        1792000000000);
    json_decref(json);
    run_deinit(&run);
    run = RUN("health", world.servers[2].address);
    assert_int_equal(run.code, 0);
    assert_non_null(strstr(out_of(&run), ": follower, term 3, applied 100\n"));
    run_deinit(&run);
    world_end();
}

static void test_health_names_each_replica_that_is_not_well(void **state)
{
    (void)state;
    world_begin();
    struct msg_status_response *second = &world.servers[2].status;
    struct msg_status_response *leader = &world.servers[1].status;
    const struct msg_status_response well = *second;
    const struct msg_status_response leader_well = *leader;

    (void)strcpy(second->attention, "its log is damaged: replace it");
    expect_replica_2(1, "attention & its log is damaged: replace it");
    *second = well;
    second->applied = 0;
    expect_replica_2(1, "data & applied 0");
    *second = well;
    second->applied = COMMITTED - 1;
    expect_replica_2(1, "applied 99 & 100");
    *second = well;
    second->leader_id = 0;
    expect_replica_2(1, "knows no leader");
    *second = well;
    second->disk_total_bytes = 50ull << 30;
    second->disk_free_bytes = 4ull << 30;
    expect_replica_2(1, "4.0 GiB & 50.0 GiB & free");
    second->disk_total_bytes = 5000ull << 30;
    second->disk_free_bytes = 20ull << 30;
    expect_replica_2(0, "");
    *second = well;
    second->foundation = 5;
    leader->foundation = 6;
    expect_replica_2(1, "different group instance & --data");
    *second = well;
    *leader = leader_well;
    leader->members[1].active = false;
    expect_replica_2(1, "leader & replica 1 & network");
    *leader = leader_well;
    leader->scrub.difference_count = 1;
    leader->scrub.differences[0] = (struct msg_scrub_difference){.shard = 3, .replica_id = 2};
    expect_replica_2(1, "rows & disk & majority");
    *leader = leader_well;
    leader->members[1].learner = true;
    expect_replica_2(1, "learner & shardctl member promote 1 2");
    *leader = leader_well;
    leader->members[1] = leader->members[2];
    leader->member_count = 2;
    expect_replica_2(1, "shardctl member add 1 2=");
    *leader = leader_well;
    second->group_id = 9;
    struct run run = RUN("health", "--lag=0");
    assert_int_equal(run.code, 1);
    assert_keywords(error_of(&run), "replica 2 & group 9 & --listen");
    run_deinit(&run);
    world_end();
}

static void test_health_gives_a_follower_time_to_follow(void **state)
{
    (void)state;
    world_begin();
    world.servers[2].status.applied = COMMITTED - 5;
    world.servers[2].applies = 2; /* there at the fourth question */
    expect_out_keywords(RUN("health", "--lag=20s"),
                        "healthy & 4 servers & 1 group & group 1 & no scrub has run & shardctl scrub");
    world_end();
}

/* Under load, a replica that answers later has more entries. One round can outlast --lag. */
static void test_health_does_not_compare_answers_of_one_round(void **state)
{
    (void)state;
    for (uint32_t ahead = 1; ahead <= 2; ahead++) { /* the leader, then a follower */
        world_begin();
        for (uint32_t i = 1; i < SERVERS; i++) {
            world.servers[i].applies = 10;
        }
        world.servers[ahead].status.commit = COMMITTED + 2;
        world.servers[ahead].status.applied = COMMITTED + 2;
        expect_out_keywords(RUN("health", "--lag=0"), "healthy & 4 servers");
        world_end();
    }
    world_begin();
    world.servers[2].status.commit = COMMITTED + 2;
    expect_error(RUN("health", "--lag=0"), 1, "new, empty group");
    world_end();
}

static void test_health_names_who_does_not_answer(void **state)
{
    (void)state;
    world_begin();
    stop(&world.servers[2]);
    expect_error(RUN("health", "--lag=0"), 1, "replica 2");
    expect_error(RUN("health", "--lag=0", world.servers[2].address), 6, "refused");
    stop(&world.servers[1]);
    expect_error(RUN("health", "--lag=0", world.servers[3].address), 1,
                 "its leader, replica 1 (127.0.0.1:");
    struct run run = RUN("health", "--lag=0", "--json");
    json_t *json = json_loads(out_of(&run), 0, NULL);
    assert_int_equal(run.code, 1);
    assert_true(json_is_false(json_object_get(json, "healthy")));
    assert_int_equal(json_array_size(json_object_get(json, "problems")), 3);
    json_decref(json);
    run_deinit(&run);
    world_end();
}

static void test_versions_are_a_note(void **state)
{
    (void)state;
    world_begin();
    (void)strcpy(world.servers[2].status.version, "1.1");
    struct run run = RUN("health");
    assert_int_equal(run.code, 0);
    assert_keywords(error_of(&run), "note: & group 1 & version & 1.0 & 1.1");
    run_deinit(&run);
    world_end();
}

static void test_status_shows_what_needs_attention(void **state)
{
    (void)state;
    world_begin();
    (void)strcpy(world.servers[2].status.attention, "its disk is slow");
    world.servers[2].status.disk_total_bytes = 10;
    world.servers[1].status.foundation = 0xfedcba9876543210;
    struct run run = RUN("status");
    assert_keywords(out_of(&run), "attention & its disk is slow");
    assert_non_null(strstr(out_of(&run), "no scrub has run yet"));
    run_deinit(&run);
    run = RUN("status", "--json");
    json_t *json = json_loads(out_of(&run), 0, NULL);
    json_t *group = json_array_get(json_object_get(json, "groups"), 0);
    json_t *replicas = json_object_get(group, "replicas");
    assert_non_null(json_object_get(group, "scrub"));
    assert_string_equal(
        json_string_value(json_object_get(json_array_get(replicas, 0), "foundation")),
        "fedcba9876543210");
    assert_string_equal(
        json_string_value(json_object_get(json_array_get(replicas, 1), "attention")),
        "its disk is slow");
    json_decref(json);
    run_deinit(&run);
    world_end();
}

static void test_scrub_waits_and_says_what_was_found(void **state)
{
    (void)state;
    world_begin();
    expect_out_keywords(RUN("scrub", "1"), "group 1 & scrub started & shardctl status");
    world.servers[1].compares = 2;
    expect_out_keywords(RUN("scrub", "--wait"), "group 1 & 2023-11-14 22:13 UTC & all replicas match");
    world.servers[1].status.scrub = (struct msg_scrub_status){0};
    world.difference = 2;
    struct run run = RUN("scrub", "--wait");
    assert_int_equal(run.code, 1);
    assert_keywords(out_of(&run), "replica 3 & differs & shard 2");
    run_deinit(&run);
    world.servers[1].status.scrub = (struct msg_scrub_status){0};
    world.servers[1].compares = 0;
    expect_error(RUN("scrub", "--wait", "--wait-timeout=1s"), 7, "scrub is still running");
    expect_error(RUN("scrub", "5"), 4, "no group 5");
    world_end();
}

static void test_cluster_of_0_3_is_refused_once(void **state)
{
    (void)state;
    world_begin();
    pthread_mutex_lock(&world.mutex);
    world.servers[0].status.cluster_id = 1;
    (void)strcpy(world.servers[0].status.version, "0.3.0");
    pthread_mutex_unlock(&world.mutex);
    expect_error(RUN("scrub"), 1, "0.3.0 or earlier & upgrade the servers");
    expect_error(RUN("get", "k"), 1, "0.3.0 or earlier & upgrade the servers");
    world_end();
}

static void unlist_the_leader(void)
{
    world.is_unlisted = true;
    for (uint32_t i = 1; i < SERVERS; i++) {
        (void)strcpy(world.servers[i].status.members[0].address, DEAD_ADDRESS);
    }
}

static void test_member_change_is_confirmed_by_a_leader_that_is_no_longer_listed(void **state)
{
    (void)state;
    world_begin();
    world.on_change = unlist_the_leader;
    expect_out_keywords(RUN("member", "set-address", "--force", "1", "1=127.0.0.1:1"), "OK");
    world_end();
}

static void lose_the_leader(void)
{
    for (uint32_t i = 1; i < SERVERS; i++) {
        (void)strcpy(world.servers[i].status.role, "candidate");
        world.servers[i].status.leader_id = 0;
    }
}

static void test_member_change_that_no_leader_confirms_is_unknown(void **state)
{
    (void)state;
    world_begin();
    world.on_change = lose_the_leader;
    expect_error(RUN("member", "remove", "--timeout=2s", "1", "3"), 3, "outcome unknown");
    world_end();
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_health_says_yes_when_all_is_well),
        cmocka_unit_test(test_health_names_each_replica_that_is_not_well),
        cmocka_unit_test(test_health_gives_a_follower_time_to_follow),
        cmocka_unit_test(test_health_does_not_compare_answers_of_one_round),
        cmocka_unit_test(test_health_names_who_does_not_answer),
        cmocka_unit_test(test_versions_are_a_note),
        cmocka_unit_test(test_status_shows_what_needs_attention),
        cmocka_unit_test(test_scrub_waits_and_says_what_was_found),
        cmocka_unit_test(test_cluster_of_0_3_is_refused_once),
        cmocka_unit_test(test_member_change_is_confirmed_by_a_leader_that_is_no_longer_listed),
        cmocka_unit_test(test_member_change_that_no_leader_confirms_is_unknown),
    };
    if (argc != 2) {
        fprintf(stderr, "want the path of shardctl\n");
        return 2;
    }
    ctl_run_program = argv[1];
    (void)unsetenv("SHARDKV_CLUSTER");
    return cmocka_run_group_tests(tests, NULL, NULL);
}
