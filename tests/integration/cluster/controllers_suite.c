/* The night when the controllers are gone, on real processes and through shardctl, while clients that
 * were open before go on appending. */
#include "support/cluster/append_load.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static struct cluster cluster;

static void join_group(uint64_t group)
{
    char spec[512];
    cluster_group_spec(&cluster, group, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
}

static struct append_load *begin(const char *name, uint64_t groups)
{
    cluster_create(&cluster, name, 16);
    cluster.keep = true; /* until it has passed */
    for (uint64_t group = 1; group <= groups; group++) {
        cluster_start_group(&cluster, group);
        join_group(group);
    }
    return append_load_start(&(struct append_load_options){.controllers = cluster.controllers,
                                                           .cluster = cluster.name,
                                                           .clients = 4,
                                                           .keys = 40,
                                                           .timeout_ms = 60000});
}

static void end(struct append_load *load)
{
    struct append_load_report report;
    append_load_expect(load, 100, 60); /* they go on */
    append_load_stop(load, &report);
    if (report.error[0] != '\0') {
        FAIL("%s", report.error);
    }
    printf("%llu appends acknowledged, %llu unknown, slowest %.1f s\n",
           (unsigned long long)report.acknowledged, (unsigned long long)report.unknown,
           report.slowest_seconds);
    CHECK_EQ(report.not_done, 0);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

static bool has_passed(void *context)
{
    return now_seconds() >= *(double *)context;
}

static void let_run(double seconds)
{
    double end_at = now_seconds() + seconds;
    CHECK(wait_until(has_passed, &end_at, seconds + 10));
}

static uint64_t newest_config(void)
{
    int code = 0;
    json_t *config = cluster_ctl_json(&cluster, 30, &code, "query", "--timeout=20s", NULL);
    CHECK_EQ(code, 0);
    uint64_t number = (uint64_t)json_integer_value(json_object_get(config, "number"));
    json_decref(config);
    return number;
}

/* All controllers die; the disks of the first `count` are new. */
static void restart_controllers(uint32_t count)
{
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        process_kill(cluster_find(&cluster, 0, id));
    }
    for (uint32_t id = 1; id <= count; id++) {
        char dir[512];
        process_data_dir(&cluster, cluster_find(&cluster, 0, id), dir, sizeof(dir));
        char remove[] = "/bin/rm", flag[] = "-rf";
        char *argv[] = {remove, flag, dir, NULL};
        CHECK_EQ(program_run(argv, 30, NULL), 0);
    }
    cluster_start_group(&cluster, 0);
}

static void lose_controllers(void)
{
    restart_controllers(CLUSTER_REPLICAS);
    CHECK(cluster_leader(&cluster, 0, 30) != NULL);
    CHECK_EQ(newest_config(), 0);
}

/* One replica of each group is enough to name. */
static void first_addresses(uint64_t groups, char *out, size_t size)
{
    int used = snprintf(out, size, "--from=");
    for (uint64_t group = 1; group <= groups; group++) {
        char address[PROCESS_ADDRESS_BYTES];
        process_address(cluster_find(&cluster, group, 1), address);
        used += snprintf(out + used, size - (size_t)used, "%s%s", group > 1 ? "," : "", address);
    }
}

/* As an operator types it. */
static void rebuild(uint64_t groups, uint64_t number)
{
    char from[256], command[2048];
    first_addresses(groups, from, sizeof(from));
    /* Without the words nothing is done. */
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "config", "rebuild", from, NULL), 1);
    CHECK_EQ(newest_config(), 0);
    snprintf(command, sizeof(command),
             "echo 'config %llu' | '%s/shardctl' --controllers=%s --cluster=%s config rebuild %s",
             (unsigned long long)number, cluster.bin_dir, cluster.controllers, cluster.name, from);
    char shell[] = "/bin/sh", flag[] = "-c";
    char *argv[] = {shell, flag, command, NULL};
    CHECK_EQ(program_run(argv, 60, NULL), 0);
    CHECK_CMP(newest_config(), >=, number);
}

static void rebuilt_from_the_groups(void)
{
    struct append_load *load = begin("rebuilt", 2);
    uint64_t before = newest_config();
    lose_controllers();
    let_run(2);
    rebuild(2, before);
    cluster_start_group(&cluster, 3);
    join_group(3);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "leave", "--wait", "--timeout=30s", "1", NULL), 0);
    end(load);
}

/* The save is of before group 2 came. */
static void restored_from_a_file(void)
{
    struct append_load *load = begin("restored", 1);
    char path[512], from[256];
    snprintf(path, sizeof(path), "%s/configs.jsonl", cluster.dir);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "config", "save", path, NULL), 0);
    cluster_start_group(&cluster, 2);
    join_group(2);
    uint64_t before = newest_config();
    lose_controllers();
    /* A nightly save leaves the good file alone. */
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "config", "save", path, NULL), 1);
    first_addresses(2, from, sizeof(from));
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "config", "restore", path, from, "--dry-run", NULL),
             0);
    CHECK_EQ(newest_config(), 0);
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "config", "restore", path, from, NULL), 0);
    CHECK_CMP(newest_config(), >=, before);
    CHECK_EQ(cluster_ctl(&cluster, 60, NULL, "config", "restore", path, from, NULL), 1); /* twice */
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "leave", "--wait", "--timeout=30s", "1", NULL), 0);
    end(load);
}

/* One disk of three is left. Nobody may say then that there is no group: nobody leads. */
static void a_majority_comes_back_empty(void)
{
    struct append_load *load = begin("emptied", 2);
    uint64_t before = newest_config();
    restart_controllers(CLUSTER_REPLICAS - 1);
    CHECK(cluster_leader(&cluster, 0, 5) == NULL);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "query", "--timeout=3s", NULL), 6);
    lose_controllers();
    rebuild(2, before);
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "move", "--wait", "--timeout=30s", "0", "2", NULL), 0);
    end(load);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"RebuiltFromTheGroups", rebuilt_from_the_groups},
        {"RestoredFromAFile", restored_from_a_file},
        {"AMajorityComesBackEmpty", a_majority_comes_back_empty},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
