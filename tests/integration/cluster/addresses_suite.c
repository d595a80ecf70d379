/* Where replicas are: some move to another address with their data, while clients go on; and a
 * cluster that speaks IPv6 alone. */
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "support/cluster/append_load.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 16 };
#define LIMIT_SECONDS 60.0

static struct cluster cluster;

static void join_group(uint64_t group)
{
    char spec[512];
    cluster_group_spec(&cluster, group, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
}

static void begin(const char *name, uint64_t groups, const char *host)
{
    cluster_prepare_with(&cluster, name, SHARDS, &(struct cluster_network){.host = host});
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 0);
    for (uint64_t group = 1; group <= groups; group++) {
        cluster_start_group(&cluster, group);
        join_group(group);
    }
}

static void end(void)
{
    cluster.keep = false;
    cluster_destroy(&cluster);
}

static struct append_load *start_load(void)
{
    return append_load_start(&(struct append_load_options){.controllers = cluster.controllers,
                                                           .cluster = cluster.name,
                                                           .clients = 4,
                                                           .keys = 40,
                                                           .timeout_ms = 60000});
}

static void stop_load(struct append_load *load)
{
    struct append_load_report report;
    append_load_expect(load, 100, LIMIT_SECONDS); /* they go on */
    append_load_stop(load, &report);
    printf("%llu appends acknowledged, %llu unknown, slowest %.1f s\n",
           (unsigned long long)report.acknowledged, (unsigned long long)report.unknown,
           report.slowest_seconds);
    if (report.error[0] != '\0') {
        FAIL("%s", report.error);
    }
    CHECK_EQ(report.not_done, 0);
}

/* Runs shardctl member set-address with what it says on both outputs. */
static int set_address(const struct process *process, const char *address, bool force,
                       struct buf *out)
{
    char command[1600], group[24] = "controllers";
    if (process->group != 0) {
        snprintf(group, sizeof(group), "%llu", (unsigned long long)process->group);
    }
    snprintf(command, sizeof(command),
             "'%s/shardctl' --controllers='%s' --cluster=%s member set-address --timeout=20s %s %s "
             "'%u=%s' 2>&1",
             cluster.bin_dir, cluster.controllers, cluster.name, force ? "--force" : "", group,
             process->id, address);
    char shell[] = "/bin/sh", flag[] = "-c";
    char *argv[] = {shell, flag, command, NULL};
    return program_run(argv, 60, out);
}

static void expect_set(const struct process *process, const char *address, bool force, int code,
                       const char *text)
{
    struct buf out = {0};
    int got = set_address(process, address, force, &out);
    buf_append(&out, "", 1);
    if (got != code || !suite_has_keywords((const char *)out.data, text)) {
        FAIL("%s of replica %u: exit code %d, not %d with '%s': %s", address, process->id, got,
             code, text, (const char *)out.data);
    }
    buf_deinit(&out);
}

/* In the newest config, and nothing else for this replica. */
struct place {
    const struct process *process;
    char address[PROCESS_ADDRESS_BYTES];
};

static bool is_listed(void *context)
{
    const struct place *place = context;
    int code = 0;
    bool listed = false;
    size_t i, k;
    json_t *group, *replica;
    json_t *config = cluster_ctl_json(&cluster, 20, &code, "query", NULL);
    json_array_foreach(json_object_get(config, "groups"), i, group)
    {
        if (json_integer_value(json_object_get(group, "id")) != (json_int_t)place->process->group) {
            continue;
        }
        json_array_foreach(json_object_get(group, "replicas"), k, replica)
        {
            const char *address = json_string_value(json_object_get(replica, "address"));
            listed = listed || (address != NULL && strcmp(address, place->address) == 0);
        }
    }
    json_decref(config);
    return listed;
}

static void expect_listed(const struct process *process)
{
    struct place place = {.process = process};
    process_address(process, place.address);
    CHECK(wait_until(is_listed, &place, LIMIT_SECONDS));
}

/* Stopped, and started somewhere else with its data; then the group is told. */
static void move_replica(struct process *process, bool killed)
{
    char address[PROCESS_ADDRESS_BYTES];
    if (killed) {
        process_kill(process);
    } else {
        CHECK(process_stop(process, 30));
    }
    process_move(process);
    process_address(process, address);
    process_start(&cluster, process);
    CHECK(cluster_wait_healthy(&cluster, 0) == false);
    struct buf out = {0};
    double until = now_seconds() + LIMIT_SECONDS;
    while (set_address(process, address, false, &out) != 0) { /* it starts, and leaders change */
        CHECK(now_seconds() < until);
        buf_clear(&out);
    }
    buf_deinit(&out);
    if (process->group != 0) {
        expect_listed(process);
    }
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
}

/* Every replica of a group, its leader too, and a controller; under a writer. Then nobody is left at
 * a former address, a stranger finds everything, and the group can give its shards away. */
static void replicas_move_house(void)
{
    begin("house", 2, NULL);
    struct append_load *load = start_load();
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        move_replica(cluster_find(&cluster, 1, id), id % 2 == 1);
    }
    struct process *leader = cluster_leader(&cluster, 1, LIMIT_SECONDS);
    CHECK(leader != NULL);
    move_replica(leader, true);
    move_replica(cluster_find(&cluster, 0, CLUSTER_REPLICAS), true);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "leave", "--wait", "1", NULL), 0);
    stop_load(load);
    end();
}

/* All machines of a group get other addresses at once. Started with these in --peers its replicas find each
 * other, and one command tells the rest. */
static void whole_group_moves(void)
{
    begin("whole", 2, NULL);
    struct append_load *load = start_load();
    char members[CLUSTER_REPLICAS][64];
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        process_kill(cluster_find(&cluster, 1, id));
    }
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        char address[PROCESS_ADDRESS_BYTES];
        struct process *process = cluster_find(&cluster, 1, id);
        process_move(process);
        process_address(process, address);
        snprintf(members[id - 1], sizeof(members[0]), "%u=%s", id, address);
    }
    cluster_start_group(&cluster, 1);
    double until = now_seconds() + LIMIT_SECONDS;
    while (cluster_ctl(&cluster, 60, NULL, "member", "set-address", "--timeout=10s", "1",
                       members[0], members[1], members[2], NULL) != 0) {
        CHECK(now_seconds() < until);
    }
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        expect_listed(cluster_find(&cluster, 1, id));
    }
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    stop_load(load);
    end();
}

/* `unlisted` is registered at a dead address. If an unplanned election makes it the leader, no client
 * finds it, so it is asked directly to hand over. */
static void put_into_group_of(const struct process *unlisted)
{
    const char *key = "d";
    int code = 0;
    json_t *config = cluster_ctl_json(&cluster, 20, &code, "query", NULL);
    const json_t *owner = json_array_get(json_object_get(config, "owners"),
                                         shard_of_key(bytes_of_string(key), SHARDS));
    CHECK_EQ(json_integer_value(owner), (json_int_t)unlisted->group);
    json_decref(config);
    double until = now_seconds() + 30;
    while (cluster_ctl(&cluster, 40, NULL, "put", "--timeout=5s", key, "1", NULL) != 0) {
        CHECK(now_seconds() < until);
        struct buf request = {0}, reply = {0};
        msg_transfer_request_encode(
            &(struct msg_transfer_request){.cluster_id = cluster_id_of_name(cluster.name)},
            &request);
        (void)process_call(&cluster, unlisted, METHOD_ADMIN_TRANSFER, &request, 5, &reply);
        buf_deinit(&request);
        buf_deinit(&reply);
    }
}

/* What names the wrong server is refused, and what nobody can know to be wrong is undone. The
 * replica goes on as a member meanwhile. */
static void slips_do_no_harm(void)
{
    begin("slips", 2, NULL);
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS)); /* every server must answer the probe */
    struct append_load *load = start_load();
    struct process *one = cluster_find(&cluster, 1, 1);
    char own[PROCESS_ADDRESS_BYTES], other[PROCESS_ADDRESS_BYTES], nobody[PROCESS_ADDRESS_BYTES];
    process_address(one, own);
    process_address(cluster_find(&cluster, 1, 2), other);
    expect_set(one, other, true, 1, "address & replica 2");
    process_address(cluster_find(&cluster, 2, 3), other);
    expect_set(one, other, true, 1, "address & replica 3 & group 2");
    process_address(cluster_find(&cluster, 0, 1), other);
    expect_set(one, other, true, 1, "address & replica 1 & controllers");
    struct process nowhere = *one;
    nowhere.pid = 0;
    process_move(&nowhere);
    process_address(&nowhere, nobody);
    expect_set(one, nobody, false, 1, "does not answer at");
    expect_set(one, "nowhere", false, 2, "is not HOST:PORT");
    expect_set(&(struct process){.group = 1, .id = 9}, nobody, true, 1, "is not a member");
    expect_set(one, own, false, 0, "no change needed");
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));

    /* A majority that needs this very replica still agrees, on the slip and on its end. */
    struct process *leader = cluster_leader(&cluster, 1, LIMIT_SECONDS);
    CHECK(leader != NULL);
    struct process *third = cluster_find(&cluster, 1, leader->id == 3 ? 2 : 3);
    if (leader->id == 1) {
        one = cluster_find(&cluster, 1, 2);
        process_address(one, own);
    }
    process_kill(third);
    expect_set(one, nobody, true, 0, "OK");
    put_into_group_of(one);
    expect_set(one, own, false, 0, "OK");
    process_start(&cluster, third);
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    expect_listed(one);
    stop_load(load);
    end();
}

/* ---- IPv6 ---- */

static void expect_ctl(int wanted, const char *first, ...)
{
    const char *words[6] = {first};
    va_list arguments;
    va_start(arguments, first);
    for (size_t i = 1; i < 6 && words[i - 1] != NULL; i++) {
        words[i] = va_arg(arguments, const char *);
    }
    va_end(arguments);
    int code = cluster_ctl(&cluster, 60, NULL, words[0], words[1], words[2], words[3], words[4],
                           words[5], NULL);
    if (code != wanted) {
        FAIL("shardctl %s %s: exit code %d", first, words[1] != NULL ? words[1] : "", code);
    }
}

/* All that takes or shows an address. */
static void cluster_on_ipv6(void)
{
    begin("six", 2, "[::1]");
    struct append_load *load = start_load();
    struct process *added = cluster_add_replica(&cluster, 1, 4);
    char address[PROCESS_ADDRESS_BYTES], member[64], from[128];
    process_address(added, address);
    snprintf(member, sizeof(member), "4=%s", address);
    expect_ctl(0, "member", "add", "1", member, NULL);
    expect_ctl(0, "member", "list", "1", NULL);
    double until = now_seconds() + LIMIT_SECONDS;
    while (cluster_ctl(&cluster, 30, NULL, "member", "promote", "1", "4", NULL) != 0) {
        CHECK(now_seconds() < until);
    }
    expect_listed(added);
    expect_ctl(0, "status", NULL);
    expect_ctl(0, "query", NULL);
    expect_ctl(0, "moves", NULL);
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    expect_ctl(0, "health", address, NULL);
    expect_ctl(0, "transfer", "1", NULL);
    move_replica(added, true);
    move_replica(cluster_find(&cluster, 0, 2), false);
    snprintf(from, sizeof(from), "--from=%s", address);
    CHECK_CMP(cluster_ctl(&cluster, 60, NULL, "config", "rebuild", "--dry-run", from, NULL), !=, 2);
    expect_ctl(0, "put", "key", "value", NULL);
    expect_ctl(0, "ls", NULL);
    expect_ctl(0, "leave", "2", "--wait", NULL);
    stop_load(load);
    end();
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"ReplicasMoveHouse", replicas_move_house},
        {"WholeGroupMoves", whole_group_moves},
        {"SlipsDoNoHarm", slips_do_no_harm},
        {"ClusterOnIPv6", cluster_on_ipv6},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
