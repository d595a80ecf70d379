/* deploy/rolling.sh on a cluster of real processes, under a writer and a reader. It restarts a server
 * through a command of ours, which asks this program by a pipe and waits for the answer.
 *
 * The cluster runs the programs of $SHARDKV_BIN_DIR before and after, with other flags after;
 * $SHARDKV_OLD_BIN_DIR names those of an older version to begin with. */
#include "client/shardkv.h"
#include "support/cluster/append_load.h"
#include "support/cluster/disk_probe.h"
#include "support/cluster/harness.h"
#include "support/suite.h"
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    SHARDS = 16,
    GROUPS = 2,
    SERVERS = (1 + GROUPS) * CLUSTER_REPLICAS,
    KEYS = 40,
    CALL_TIMEOUT_MS = 3000, /* a call that waits longer has failed */
    STOP_SECONDS = 30,
    ROLL_SECONDS = 240,
};

static struct cluster cluster;

/* ---- a reader ---- */

struct reader {
    pthread_t thread;
    atomic_bool stop;
    uint64_t reads, failed, shorter;
    double slowest_seconds;
};

/* Values are only appended to: one that is shorter than it was is stale, or has lost something. */
static void *run_reader(void *context)
{
    struct reader *reader = context;
    struct skv_client *client;
    size_t sizes[KEYS] = {0};
    char why[SKV_ERROR_TEXT_BYTES] = "";
    struct skv_options options = {
        .controllers = cluster.controllers, .cluster = cluster.name, .open_timeout_ms = 30000};
    if (skv_open(&options, &client, why, sizeof(why)) != SKV_OK) {
        FAIL("reader: %s", why);
    }
    for (uint32_t i = 0; !atomic_load(&reader->stop); i++) {
        char key[32];
        int key_size = snprintf(key, sizeof(key), "append-%u", i % KEYS);
        struct skv_result result;
        double start = now_seconds();
        int code = skv_get(client, key, (size_t)key_size, CALL_TIMEOUT_MS, &result);
        double took = now_seconds() - start;
        reader->slowest_seconds = took > reader->slowest_seconds ? took : reader->slowest_seconds;
        reader->reads++;
        if (code != SKV_OK && code != SKV_NOT_FOUND) {
            reader->failed++;
        } else {
            reader->shorter += result.value_size < sizes[i % KEYS];
            sizes[i % KEYS] = result.value_size;
        }
        skv_result_free(&result);
    }
    skv_close(client);
    return NULL;
}

/* ---- the script, and what it asks of us ---- */

struct script {
    pthread_t thread;
    char *argv[12];
    struct buf out;
    int code;
    atomic_bool ended;
};

static void *run_script(void *context)
{
    struct script *script = context;
    script->code = program_run(script->argv, ROLL_SECONDS, &script->out);
    atomic_store(&script->ended, true);
    return NULL;
}

static void make_pipe(const char *name, char *path, size_t size, int *fd)
{
    snprintf(path, size, "%s/%s", cluster.dir, name);
    CHECK_EQ(mkfifo(path, 0600), 0);
    *fd = open(path, O_RDWR | O_CLOEXEC); /* both ends, so that neither side waits for the other */
    CHECK(*fd >= 0);
}

/* The order in which servers were started anew, and who led then. */
struct restarts {
    uint32_t count;
    struct {
        uint64_t group;
        uint32_t id;
        bool led;
    } items[SERVERS];
};

static void restart(uint64_t group, uint32_t id, const char *bin_dir, struct restarts *restarts)
{
    struct process *process = cluster_find(&cluster, group, id);
    CHECK(process != NULL);
    CHECK_CMP(restarts->count, <, SERVERS);
    restarts->items[restarts->count].group = group;
    restarts->items[restarts->count].id = id;
    restarts->items[restarts->count++].led = cluster_leader(&cluster, group, 5) == process;
    CHECK(process_stop(process, STOP_SECONDS));
    snprintf(cluster.bin_dir, sizeof(cluster.bin_dir), "%s", bin_dir);
    process->arguments[0] = "--log-cache-size";
    process->arguments[1] = "4MiB";
    process_start(&cluster, process);
}

/* Runs deploy/rolling.sh to its end. From the restart number `refuse` on (from 1; 0: never) the
 * command fails and nothing is restarted. */
static void roll(const char *bin_dir, const char *skip, uint32_t refuse, struct script *script,
                 struct restarts *restarts)
{
    char path[1100], command[700], asks[300], answers[300];
    int ask, answer;
    make_pipe("asks", asks, sizeof(asks), &ask);
    make_pipe("answers", answers, sizeof(answers), &answer);
    snprintf(path, sizeof(path), "%s/deploy/rolling.sh", getenv("SHARDKV_SOURCE_DIR"));
    snprintf(command, sizeof(command),
             "echo {group} {id} >%s && read -r code <%s && exit \"$code\"", asks, answers);
    *script = (struct script){.argv = {"/bin/bash", "-c", "exec \"$0\" \"$@\" 2>&1", path,
                                       "--restart", command, "--skip", (char *)skip, NULL}};
    CHECK_EQ(pthread_create(&script->thread, NULL, run_script, script), 0);
    while (!atomic_load(&script->ended)) {
        struct pollfd wait = {.fd = ask, .events = POLLIN};
        char line[64] = "";
        unsigned long long group;
        unsigned id;
        if (poll(&wait, 1, 50) <= 0) {
            continue;
        }
        CHECK_CMP(read(ask, line, sizeof(line) - 1), >, 0); /* one write: a whole line */
        CHECK_EQ(sscanf(line, "%llu %u", &group, &id), 2);
        bool refused = refuse != 0 && restarts->count + 1 >= refuse;
        if (!refused) {
            restart(group, id, bin_dir, restarts);
        }
        CHECK_EQ(write(answer, refused ? "9\n" : "0\n", 2), 2);
    }
    CHECK_EQ(pthread_join(script->thread, NULL), 0);
    buf_append(&script->out, "", 1);
    printf("%s", (const char *)script->out.data);
    close(ask);
    close(answer);
    CHECK_EQ(unlink(asks), 0);
    CHECK_EQ(unlink(answers), 0);
}

/* ---- tests ---- */

/* Returns NULL if the programs of the older version are missing. */
static const char *find_old_bin_dir(void)
{
    char path[1024];
    const char *dir = getenv("SHARDKV_OLD_BIN_DIR");
    if (dir == NULL || dir[0] == '\0') {
        return NULL;
    }
    snprintf(path, sizeof(path), "%s/shardkv", dir);
    return access(path, X_OK) == 0 ? dir : NULL;
}

static const char *begin(const char *name)
{
    static char new_bin_dir[sizeof(cluster.bin_dir)];
    char path[2048], one[512], two[512];
    const char *old_bin_dir = find_old_bin_dir();
    cluster_prepare(&cluster, name, SHARDS);
    cluster.keep = true; /* until it has passed */
    snprintf(new_bin_dir, sizeof(new_bin_dir), "%s", cluster.bin_dir);
    snprintf(path, sizeof(path), "%s:%s", new_bin_dir, getenv("PATH"));
    CHECK_EQ(setenv("PATH", path, 1), 0);
    CHECK_EQ(setenv("SHARDKV_CONTROLLERS", cluster.controllers, 1), 0);
    CHECK_EQ(setenv("SHARDKV_CLUSTER", cluster.name, 1), 0);
    if (old_bin_dir != NULL) {
        snprintf(cluster.bin_dir, sizeof(cluster.bin_dir), "%s", old_bin_dir);
    }
    for (uint64_t group = 0; group <= GROUPS; group++) {
        cluster_start_group(&cluster, group);
    }
    cluster_group_spec(&cluster, 1, one, sizeof(one));
    cluster_group_spec(&cluster, 2, two, sizeof(two));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", one, two, NULL), 0);
    return new_bin_dir;
}

static void end(void)
{
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* Everybody once, and those that lead after they have handed over. */
static void check_restarts(const struct restarts *restarts, uint32_t rolls)
{
    uint32_t led = 0;
    CHECK_EQ(restarts->count, SERVERS);
    for (uint32_t i = 0; i < SERVERS; i++) {
        const struct process *process =
            cluster_find(&cluster, restarts->items[i].group, restarts->items[i].id);
        CHECK_EQ(process->starts, 1 + rolls);
        led += restarts->items[i].led;
    }
    /* Without a hand-over it is one a group. On a busy machine an election may come in between. */
    CHECK_CMP(led, <=, 1);
}

/* To the new programs, and with `and_back` to the former ones again. */
static void roll_under_load(const char *name, bool and_back)
{
    const char *bin_dir = begin(name);
    char former_dir[sizeof(cluster.bin_dir)];
    memcpy(former_dir, cluster.bin_dir, sizeof(former_dir));
    struct reader reader = {.stop = false};
    struct disk_probe disk;
    struct script script;
    struct restarts restarts = {0};
    struct append_load_report writer;
    struct append_load *load = append_load_start(&(struct append_load_options){
        .controllers = cluster.controllers,
        .cluster = cluster.name,
        .clients = 1,
        .keys = KEYS,
        .timeout_ms = CALL_TIMEOUT_MS,
    });
    CHECK_EQ(pthread_create(&reader.thread, NULL, run_reader, &reader), 0);
    disk_probe_start(&disk, cluster.dir);
    roll(bin_dir, "", 0, &script, &restarts);
    CHECK_EQ(script.code, 0);
    check_restarts(&restarts, 1);
    CHECK_EQ(strstr((const char *)script.out.data, "shardctl upgrade finish") != NULL,
             strcmp(former_dir, bin_dir) != 0);
    if (and_back) {
        buf_deinit(&script.out);
        restarts.count = 0;
        roll(former_dir, "", 0, &script, &restarts);
        CHECK_EQ(script.code, 0);
        check_restarts(&restarts, 2);
    }
    disk_probe_stop(&disk);
    atomic_store(&reader.stop, true);
    CHECK_EQ(pthread_join(reader.thread, NULL), 0);
    append_load_stop(load, &writer);
    printf("%llu appends, the longest took %.0f ms; %llu reads, the longest took %.0f ms\n",
           (unsigned long long)writer.acknowledged, writer.slowest_seconds * 1000,
           (unsigned long long)reader.reads, reader.slowest_seconds * 1000);
    printf("meanwhile %llu syncs of 4 KiB on the same disk, the longest took %.0f ms\n",
           (unsigned long long)disk.syncs, disk.slowest_seconds * 1000);
    if (writer.error[0] != '\0') {
        FAIL("%s", writer.error);
    }
    CHECK_EQ(writer.unknown + writer.not_done, 0);
    CHECK_CMP(writer.acknowledged, >, 0);
    CHECK_EQ(reader.failed, 0);
    CHECK_EQ(reader.shorter, 0);
    CHECK_CMP(reader.reads, >, 0);
    buf_deinit(&script.out);
    end();
}

static void test_nobody_notices(void)
{
    roll_under_load("rolling", false);
}

static void test_forward_and_back(void)
{
    if (find_old_bin_dir() == NULL) {
        suite_skip("SHARDKV_OLD_BIN_DIR does not contain the programs of an older version");
    }
    roll_under_load("back", true);
}

/* The command fails at the fifth server: nothing more is touched, and what the script says goes on
 * with the rest. */
static void test_stops_at_the_first_trouble(void)
{
    const char *bin_dir = begin("stopped");
    struct script script;
    struct restarts restarts = {0};
    roll(bin_dir, "", 5, &script, &restarts);
    CHECK_EQ(script.code, 1);
    CHECK_EQ(restarts.count, 4);
    const char *advice = strstr((const char *)script.out.data, "--skip ");
    CHECK(advice != NULL);
    char skip[512];
    CHECK_EQ(sscanf(advice, "--skip %511s", skip), 1);
    buf_deinit(&script.out);

    roll(bin_dir, skip, 0, &script, &restarts);
    CHECK_EQ(script.code, 0);
    check_restarts(&restarts, 1);
    buf_deinit(&script.out);

    /* With a server away nothing is begun. */
    process_kill(cluster_find(&cluster, 1, 1));
    roll(bin_dir, "", 0, &script, &restarts);
    CHECK_EQ(script.code, 1);
    CHECK_EQ(restarts.count, SERVERS);
    CHECK(strstr((const char *)script.out.data, "group 1, replica 1") != NULL);
    buf_deinit(&script.out);
    end();
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"NobodyNotices", test_nobody_notices},
        {"ForwardAndBack", test_forward_and_back},
        {"StopsAtTheFirstTrouble", test_stops_at_the_first_trouble},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
