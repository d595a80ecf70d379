#include "integration/locks/two_groups.h"

#include "support/suite.h"

#include <signal.h>
#include <sys/wait.h>

struct cluster cluster;
struct skv_client *client;

static void join(uint64_t group)
{
    char spec[256];
    cluster_start_group(&cluster, group);
    cluster_group_spec(&cluster, group, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, HANG_S, NULL, "join", "--timeout=50s", spec, NULL), 0);
}

void two_groups_start(void)
{
    cluster_create(&cluster, "locks", 8);
    join(1);
    CHECK(cluster_wait_settled(&cluster, HANG_S));
    client = two_groups_connect(0);
}

void two_groups_stop(void)
{
    skv_close(client);
    cluster_destroy(&cluster);
}

struct skv_client *two_groups_connect(uint32_t outstanding_max)
{
    const struct skv_options options = {.controllers = cluster.controllers,
                                        .outstanding_max = outstanding_max,
                                        .open_timeout_ms = HANG_MS};
    struct skv_client *opened;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(&options, &opened, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    return opened;
}

void two_groups_migrate(void)
{
    join(2);
    CHECK(cluster_wait_healthy(&cluster, HANG_S));
    CHECK_EQ(cluster_ctl(&cluster, HANG_S, NULL, "leave", "--timeout=50s", "1", NULL), 0);
}

void two_groups_kill_leader(uint64_t group)
{
    struct process *leader = cluster_leader(&cluster, group, HANG_S);
    CHECK(leader != NULL);
    process_kill(leader);
}

void two_groups_pause(void)
{
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        pid_t pid = cluster_find(&cluster, 1, id)->pid;
        CHECK_EQ(kill(pid, SIGSTOP), 0);
        CHECK_EQ(waitpid(pid, NULL, WUNTRACED), pid);
    }
}

void two_groups_resume(void)
{
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        process_signal(cluster_find(&cluster, 1, id), SIGCONT);
    }
}
