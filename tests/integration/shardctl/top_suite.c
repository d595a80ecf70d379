/* `shardctl top` beside a cluster that works: what it counts, and that it goes on when servers go. */
#include "support/cluster/append_load.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <poll.h>
#include <pthread.h>
#include <pty.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#define LIMIT_SECONDS 60.0

static struct cluster cluster;

static void begin(const char *name)
{
    cluster_create(&cluster, name, 16);
    cluster.keep = true; /* until it has passed */
    for (uint64_t group = 1; group <= 2; group++) {
        char spec[512];
        cluster_start_group(&cluster, group);
        cluster_group_spec(&cluster, group, spec, sizeof(spec));
        CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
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

static double writes_of(const json_t *screen)
{
    return json_number_value(json_object_get(json_object_get(screen, "writes"), "per_second"));
}

static const json_t *replica_of(const json_t *screen, size_t group, uint32_t id)
{
    size_t i;
    const json_t *replica;
    const json_t *found = json_array_get(json_object_get(screen, "groups"), group);
    json_array_foreach(json_object_get(found, "replicas"), i, replica)
    {
        if (json_integer_value(json_object_get(replica, "id")) == (json_int_t)id) {
            return replica;
        }
    }
    FAIL("replica %u is not shown", id);
}

/* Counts what the clients say was acknowledged, without --metrics, and shows who is away. */
static void counts_what_clients_do(void)
{
    begin("top");
    struct append_load *load = start_load();
    int code = 0;
    json_t *screen = cluster_ctl_json(&cluster, 30, &code, "top", "--once", "--interval=2s", NULL);
    CHECK_EQ(code, 0);
    CHECK(writes_of(screen) > 0);
    CHECK_CMP(json_array_size(json_object_get(screen, "busiest_shards")), >, 0);
    CHECK_CMP(json_array_size(json_object_get(screen, "hot_keys")), >, 0); /* 40 keys are used */
    json_decref(screen);

    struct process *away = cluster_find(&cluster, 1, 2);
    process_kill(away);
    screen = cluster_ctl_json(&cluster, 30, &code, "top", "--once", NULL);
    CHECK_EQ(code, 0);
    CHECK(json_is_false(json_object_get(replica_of(screen, 0, 2), "answers")));
    CHECK(json_is_true(json_object_get(replica_of(screen, 0, 1), "answers")));
    json_decref(screen);

    struct buf table = {0}; /* no terminal: nothing but lines */
    CHECK_EQ(cluster_ctl(&cluster, 30, &table, "top", "--once", NULL), 0);
    buf_append(&table, "", 1);
    CHECK(strstr((const char *)table.data, "WRITES/S") != NULL);
    CHECK(strstr((const char *)table.data, "does not answer") != NULL);
    CHECK(strchr((const char *)table.data, '\033') == NULL);
    buf_deinit(&table);

    struct append_load_report report;
    append_load_stop(load, &report);
    CHECK_EQ(report.error[0], '\0');
    end();
}

/* ---- all controllers go while it runs ---- */

static void *watch(void *context)
{
    struct buf *out = context;
    (void)cluster_ctl(&cluster, 15, out, "top", "--json", "--interval=500ms", NULL);
    return NULL;
}

static bool has_passed(void *context)
{
    return now_seconds() >= *(double *)context;
}

static void goes_on_without_controllers(void)
{
    begin("topless");
    struct append_load *load = start_load();
    struct buf out = {0};
    pthread_t thread;
    CHECK_EQ(pthread_create(&thread, NULL, watch, &out), 0);
    double until = now_seconds() + 5;
    CHECK(wait_until(has_passed, &until, 30));
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        process_kill(cluster_find(&cluster, 0, id));
    }
    CHECK_EQ(pthread_join(thread, NULL), 0);
    buf_append(&out, "", 1);
    uint32_t with = 0, without = 0;
    char *rest = (char *)out.data;
    for (char *line = strsep(&rest, "\n"); rest != NULL; line = strsep(&rest, "\n")) {
        json_t *screen = json_loads(line, 0, NULL);
        CHECK(screen != NULL);
        bool answer = json_is_true(json_object_get(screen, "controllers_answer"));
        with += answer && writes_of(screen) > 0;
        without += !answer && writes_of(screen) > 0;
        json_decref(screen);
    }
    buf_deinit(&out);
    printf("%u pictures with controllers, %u without\n", with, without);
    CHECK_CMP(with, >, 0);
    CHECK_CMP(without, >, 0);
    cluster_start_group(&cluster, 0);
    struct append_load_report report;
    append_load_stop(load, &report);
    CHECK_EQ(report.error[0], '\0');
    end();
}

/* ---- on a terminal ---- */

static size_t count_text(const struct buf *out, const char *text)
{
    size_t count = 0, size = strlen(text);
    for (size_t i = 0; i + size <= out->size; i++) {
        count += memcmp(out->data + i, text, size) == 0;
    }
    return count;
}

/* Each picture over the former one, within the window. */
static void refreshes_in_place(void)
{
    begin("toptty");
    struct winsize window = {.ws_row = 12, .ws_col = 60};
    char program[1100];
    int terminal = -1;
    snprintf(program, sizeof(program), "%s/shardctl", cluster.bin_dir);
    pid_t pid = forkpty(&terminal, NULL, NULL, &window);
    CHECK_CMP(pid, >=, 0);
    if (pid == 0) {
        execl(program, program, "top", "--interval=200ms", "--controllers", cluster.controllers,
              "--cluster", cluster.name, (char *)NULL);
        _exit(127);
    }
    struct buf out = {0};
    double until = now_seconds() + LIMIT_SECONDS;
    while (count_text(&out, "\033[H") < 4 && now_seconds() < until) {
        struct pollfd readable = {.fd = terminal, .events = POLLIN};
        if (poll(&readable, 1, 1000) == 1) {
            uint8_t bytes[4096];
            ssize_t got = read(terminal, bytes, sizeof(bytes));
            CHECK_CMP(got, >, 0);
            buf_append(&out, bytes, (size_t)got);
        }
    }
    kill(pid, SIGINT);
    int status = 0;
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    close(terminal);
    CHECK_CMP(count_text(&out, "\033[H"), >=, 4);
    CHECK_EQ(count_text(&out, "\033[2J"), 1); /* cleared once, then written over */
    CHECK_CMP(count_text(&out, "more lines"), >=, 3);
    uint32_t column = 0;
    bool escaped = false;
    for (size_t i = 0; i < out.size; i++) {
        char byte = (char)out.data[i];
        if (escaped || byte == '\033') { /* up to its letter */
            escaped = byte == '\033' || byte == '[' || (byte >= '0' && byte <= '9');
            continue;
        }
        column = byte == '\n' || byte == '\r' ? 0 : column + 1;
        CHECK_CMP(column, <=, window.ws_col);
    }
    buf_deinit(&out);
    end();
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"CountsWhatClientsDo", counts_what_clients_do},
        {"GoesOnWithoutControllers", goes_on_without_controllers},
        {"RefreshesInPlace", refreshes_in_place},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
