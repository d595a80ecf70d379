/* Copied, reverted and moved data directories in a cluster that is run by hand. Most tests treat a
 * controller and a data replica alike. */
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

#define LIMIT_SECONDS 60.0
enum { GROUPS = 2, PATH_BYTES = 512 }; /* the controllers and group 1 */

static struct cluster cluster;
static char image_root[PATH_BYTES];

static void put(const char *key)
{
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "put", "--timeout=60s", key, "1", NULL), 0);
}

static void begin(const char *name)
{
    char spec[512];
    cluster_create(&cluster, name, 4);
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 1);
    cluster_group_spec(&cluster, 1, spec, sizeof(spec));
    (void)snprintf(image_root, sizeof(image_root), "%s/images", cluster.dir);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
    put("first");
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
}

static void end(void)
{
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    CHECK(cluster_wait_equal(&cluster, 1, LIMIT_SECONDS));
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* Stops the process, and copies its data. Returns a process that would run on the copy. */
static struct process take_image(struct process *process)
{
    char shell[] = "/bin/sh";
    char flag[] = "-c";
    char script[] = "mkdir -p \"$1\" && cp -a \"$0\" \"$1\"";
    char data[PATH_BYTES];
    CHECK(process_stop(process, LIMIT_SECONDS));
    process_data_dir(&cluster, process, data, sizeof(data));
    CHECK_EQ(program_run((char *[]){shell, flag, script, data, image_root, NULL}, 60, NULL), 0);
    struct process image = *process;
    image.data_root = image_root;
    return image;
}

static struct process *leader_of(uint64_t group)
{
    struct process *leader = cluster_leader(&cluster, group, LIMIT_SECONDS);
    CHECK(leader != NULL);
    return leader;
}

static struct process *next_to(const struct process *process)
{
    return cluster_find(&cluster, process->group, (process->id % CLUSTER_REPLICAS) + 1);
}

static bool status_has(const char *text, const char *format)
{
    struct buf out = {0};
    (void)cluster_ctl(&cluster, 30, &out, "status", format, NULL);
    buf_append(&out, "", 1);
    bool found = strstr((const char *)out.data, text) != NULL &&
                 strstr((const char *)out.data, "degraded") != NULL;
    buf_deinit(&out);
    return found;
}

static bool is_named(void *context)
{
    const struct process *copy = context;
    char text[128];
    (void)snprintf(text, sizeof(text), "at 127.0.0.1:%u, that claims to be replica %u", copy->port,
                   copy->id);
    return status_has(text, NULL) && status_has(text, "--json");
}

/* The copies are of the leaders. One starts beside its original, the other while that is off. */
static void copy_is_refused(void)
{
    begin("copy");
    struct process *originals[GROUPS];
    struct process *copies[GROUPS];
    for (uint64_t group = 0; group < GROUPS; group++) {
        originals[group] = leader_of(group);
        copies[group] = &cluster.processes[cluster.process_count + group];
        *copies[group] = take_image(originals[group]);
        process_move(copies[group]);
    }
    process_start(&cluster, originals[1]);
    for (uint64_t group = 0; group < GROUPS; group++) {
        process_start(&cluster, copies[group]);
    }
    cluster.process_count += GROUPS; /* so that a failure ends them */
    CHECK(wait_until(is_named, copies[0], LIMIT_SECONDS));
    CHECK(wait_until(is_named, copies[1], LIMIT_SECONDS));
    put("beside");
    process_kill(originals[1]);
    process_kill(next_to(originals[1]));
    CHECK_CMP(cluster_ctl(&cluster, 30, NULL, "put", "--timeout=3s", "x", "1", NULL), !=, 0);
    process_kill(next_to(originals[0]));
    CHECK_CMP(cluster_ctl(&cluster, 30, NULL, "query", "--timeout=3s", NULL), !=, 0);
    cluster.process_count -= GROUPS;
    for (uint64_t group = 0; group < GROUPS; group++) {
        process_kill(copies[group]);
        process_start(&cluster, originals[group]);
        process_start(&cluster, next_to(originals[group]));
    }
    end();
}

static void reverted_replica_catches_up(void)
{
    begin("revert");
    struct process *followers[GROUPS];
    for (uint64_t group = 0; group < GROUPS; group++) {
        followers[group] = next_to(leader_of(group));
        (void)take_image(followers[group]);
        process_start(&cluster, followers[group]);
    }
    put("second");
    cluster_start_group(&cluster, 2); /* a join writes to the controllers' log */
    char spec[512];
    cluster_group_spec(&cluster, 2, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    for (uint64_t group = 0; group < GROUPS; group++) {
        process_kill(followers[group]);
        followers[group]->data_root = image_root;
        process_start(&cluster, followers[group]);
    }
    end();
}

static bool is_promoted(void *id)
{
    return cluster_ctl(&cluster, 30, NULL, "member", "promote", "2", id, NULL) == 0;
}

static bool is_reported_as_split(void *context)
{
    (void)context;
    return status_has("reverted to when it was the only voter", NULL);
}

/* Group 2 grows from one replica to three, and the first one's disk is reverted to before that. */
static void former_only_voter_stops(void)
{
    begin("split");
    char spec[512];
    cluster_add_group_of(&cluster, 2, 1);
    struct process *first = cluster_find(&cluster, 2, 1);
    process_start(&cluster, first);
    cluster_group_spec(&cluster, 2, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "leave", "--wait", "--timeout=30s", "1", NULL), 0);
    (void)take_image(first);
    process_start(&cluster, first);
    put("alone");
    for (uint32_t id = 2; id <= CLUSTER_REPLICAS; id++) {
        char address[PROCESS_ADDRESS_BYTES];
        process_address(cluster_add_replica(&cluster, 2, id), address);
        (void)snprintf(spec, sizeof(spec), "%u=%s", id, address);
        CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "member", "add", "--timeout=60s", "2", spec, NULL),
                 0);
        (void)snprintf(spec, sizeof(spec), "%u", id);
        CHECK(wait_until(is_promoted, spec, LIMIT_SECONDS));
    }
    put("grown");
    CHECK(cluster_wait_healthy(&cluster, LIMIT_SECONDS));
    process_kill(first);
    first->data_root = image_root;
    process_start(&cluster, first);
    CHECK(wait_until(is_reported_as_split, NULL, LIMIT_SECONDS));
    put("beside");
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "get", "--timeout=60s", "grown", NULL), 0);

    process_kill(first);
    (void)snprintf(image_root, sizeof(image_root), "%s/images/empty", cluster.dir);
    CHECK_EQ(mkdir(image_root, 0700), 0);
    process_start(&cluster, first);
    CHECK(cluster_wait_equal(&cluster, 2, LIMIT_SECONDS));
    end();
}

static void moved_replica_completes_a_quorum(void)
{
    begin("quorum");
    for (uint64_t group = 0; group < GROUPS; group++) {
        struct process *moved = cluster_find(&cluster, group, 1);
        char address[PROCESS_ADDRESS_BYTES];
        char member[64];
        process_kill(moved);
        process_kill(next_to(moved));
        process_move(moved);
        process_address(moved, address);
        (void)snprintf(member, sizeof(member), "1=%s", address);
        process_start(&cluster, moved);
        double until = now_seconds() + LIMIT_SECONDS;
        while (cluster_ctl(&cluster, 60, NULL, "member", "set-address", "--timeout=20s",
                           group == 0 ? "controllers" : "1", member, NULL) != 0) {
            CHECK(now_seconds() < until); /* it is still starting */
        }
        process_start(&cluster, next_to(moved));
    }
    put("second");
    end();
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"CopyIsRefused", copy_is_refused},
        {"RevertedReplicaCatchesUp", reverted_replica_catches_up},
        {"FormerOnlyVoterStops", former_only_voter_stops},
        {"MovedReplicaCompletesAQuorum", moved_replica_completes_a_quorum},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
