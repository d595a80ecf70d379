/* J10.Sums: one bit is wrong at the beginning of a table of one replica, where a reader comes in the middle
 * of his way. Whoever reads on from there, an export, a move, a new member, the comparison of the
 * replicas, has all rows in the end; the replica that lies has stopped, and gets its data from the others
 * when it starts. (Once a move succeeded here with two thirds of the rows, and then deleted them all at the
 * source.) */
#include "fault/fault_disk.h"

#include "base/assert.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"

#include <dirent.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    ROWS = 10000,
    VALUE_BYTES = 4000,
    TABLES_MAX = 64,
    TABLE_BYTES_MIN = 100 * 1024,
    EXIT_DISK = 6,
};
#define USE_SECONDS 60.0

struct sums_test {
    struct fault fault;
    uint32_t shard;
    struct process *liar;
    char tables[TABLES_MAX][512]; /* the liar's */
    uint32_t table_count;
};

/* ---- the cluster ---- */

static void write_rows(struct sums_test *test, const char *path)
{
    static const char letters[] =
        "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";
    static char value[VALUE_BYTES + 1];
    FILE *file = fopen(path, "we");
    CHECK(file != NULL);
    for (uint32_t i = 0; i < ROWS; i++) {
        for (uint32_t j = 0; j < VALUE_BYTES; j++) { /* so that no compression makes it small */
            value[j] = letters[rng_below(&test->fault.rng, 64)];
        }
        CHECK_CMP(fprintf(file, "{\"key\":\"{x}%06u\",\"value\":\"%s\"}\n", i, value), >, 0);
    }
    CHECK_EQ(fclose(file), 0);
}

static void start_group(struct sums_test *test, uint64_t group, uint32_t replicas)
{
    struct cluster *cluster = &test->fault.cluster;
    cluster_add_group_of(cluster, group, replicas);
    for (uint32_t i = 0; i < cluster->process_count; i++) {
        struct process *process = &cluster->processes[i];
        if (process->group == group) { /* many tables of few rows, which are merged soon */
            process->arguments[0] = "--memtable-size=4MiB";
            process->arguments[1] = "--flush-log-size=4MiB";
            process->arguments[2] = "--row-cache-size=1MiB";
            process->arguments[3] = "--block-cache-size=1MiB";
            process->arguments[4] = "--scrub-rate=100MiB";
        }
    }
    cluster_start_group(cluster, group);
    fault_join(&test->fault, group);
}

static int move_to(struct sums_test *test, const char *group)
{
    char shard[16];
    snprintf(shard, sizeof(shard), "%u", test->shard);
    return cluster_ctl(&test->fault.cluster, USE_SECONDS + 10, NULL, "move", "--wait",
                       "--wait-timeout=60s", shard, group, NULL);
}

static void begin(struct sums_test *test)
{
    struct cluster *cluster = &test->fault.cluster;
    char path[400];
    fault_prepare(&test->fault);
    cluster_prepare(cluster, "J10-sums", FAULT_SHARDS);
    cluster->keep = true;
    test->shard = shard_of_key(bytes_of_string("{x}"), FAULT_SHARDS);
    cluster_start_group(cluster, 0);
    start_group(test, 1, CLUSTER_REPLICAS);
    start_group(test, 2, 1);
    CHECK_EQ(move_to(test, "1"), 0);
    snprintf(path, sizeof(path), "%s/rows.jsonl", cluster->dir);
    write_rows(test, path);
    CHECK_EQ(cluster_ctl(cluster, 120, NULL, "load", path, NULL), 0);
    test->liar = cluster_find(cluster, 1, 1);
}

/* ---- a disk that lies, and tells the truth again ---- */

static int compare_paths(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* The large tables in the order in which they were made, which is that of their rows where a merge made
 * them. */
static void find_tables(struct sums_test *test)
{
    char dir[400];
    struct stat status;
    process_data_dir(&test->fault.cluster, test->liar, dir, sizeof(dir));
    strncat(dir, "/state", sizeof(dir) - strlen(dir) - 1);
    DIR *folder = opendir(dir);
    CHECK(folder != NULL);
    test->table_count = 0;
    for (const struct dirent *entry; (entry = readdir(folder)) != NULL;) {
        char *path = test->tables[test->table_count];
        snprintf(path, sizeof(test->tables[0]), "%s/%.64s", dir, entry->d_name);
        if (strstr(entry->d_name, ".sst") != NULL && stat(path, &status) == 0 &&
            status.st_size >= TABLE_BYTES_MIN && test->table_count < TABLES_MAX - 1) {
            test->table_count++;
        }
    }
    closedir(folder);
    qsort(test->tables, test->table_count, sizeof(test->tables[0]), compare_paths);
}

/* The second table: where a merge has made several, it goes on where the first one ends. Again and again:
 * the second time it is as it was. */
static void flip_table(const struct sums_test *test)
{
    enum { AT = 100 }; /* in the first block */
    uint8_t byte = 0;
    int fd = open(test->tables[1], O_RDWR | O_CLOEXEC);
    if (fd < 0) {
        return; /* merged away meanwhile */
    }
    CHECK_EQ(pread(fd, &byte, 1, AT), 1);
    byte ^= 1;
    CHECK_EQ(pwrite(fd, &byte, 1, AT), 1);
    close(fd);
}

static bool has_ended(void *context)
{
    return !process_is_running(context);
}

static void damage(struct sums_test *test)
{
    CHECK(process_stop(test->liar, 20));
    find_tables(test);
    CHECK_CMP(test->table_count, >, 1);
    flip_table(test);
    process_start(&test->fault.cluster, test->liar);
}

/* Who has ended has done so for his disk, and is given his data again by the others. */
static void mend(struct sums_test *test, bool must_have_ended)
{
    bool ended = wait_until(has_ended, test->liar, must_have_ended ? USE_SECONDS : 0);
    printf("    replica 1 %s\n", ended ? "has stopped" : "was not asked");
    CHECK(ended || !must_have_ended);
    if (ended) {
        CHECK(WIFEXITED(test->liar->status));
        CHECK_EQ(WEXITSTATUS(test->liar->status), EXIT_DISK);
    } else {
        process_kill(test->liar);
        flip_table(test);
    }
    process_start(&test->fault.cluster, test->liar);
    CHECK(cluster_wait_equal(&test->fault.cluster, 1, FAULT_SETTLE_SECONDS));
}

static bool leads_or_has_ended(void *context)
{
    struct sums_test *test = context;
    if (!process_is_running(test->liar)) {
        return true;
    }
    (void)cluster_ctl(&test->fault.cluster, 10, NULL, "transfer", "1", "--to", "1", NULL);
    return cluster_leader(&test->fault.cluster, 1, 10) == test->liar;
}

/* ---- those who read ---- */

static void expect_all_rows(struct sums_test *test)
{
    struct buf rows = {0};
    uint32_t lines = 0;
    CHECK_EQ(cluster_ctl(&test->fault.cluster, USE_SECONDS, &rows, "--timeout=50s", "export", NULL),
             0);
    for (size_t i = 0; i < rows.size; i++) {
        lines += rows.data[i] == '\n';
    }
    buf_deinit(&rows);
    CHECK_EQ(lines, ROWS);
}

static void use_move(struct sums_test *test)
{
    (void)move_to(test, "2"); /* it may say that it failed; rows are judged */
    expect_all_rows(test);
    mend(test, false);
    CHECK_EQ(move_to(test, "1"), 0);
}

static void use_export(struct sums_test *test)
{
    expect_all_rows(test);
    mend(test, false);
}

static void use_new_member(struct sums_test *test)
{
    struct cluster *cluster = &test->fault.cluster;
    char address[PROCESS_ADDRESS_BYTES];
    char member[PROCESS_ADDRESS_BYTES + 8];
    struct process *added = cluster_add_replica(cluster, 1, CLUSTER_REPLICAS + 1);
    process_address(added, address);
    snprintf(member, sizeof(member), "%u=%s", added->id, address);
    CHECK_EQ(cluster_ctl(cluster, USE_SECONDS, NULL, "member", "add", "--timeout=50s", "1", member,
                         NULL),
             0);
    mend(test, false); /* and waits until all are equal */
    expect_all_rows(test);
}

/* Whatever it answers: who has just ceased to lead is asked again as the next one. */
static void ask_for_scrub(struct sums_test *test)
{
    struct process *leader = cluster_leader(&test->fault.cluster, 1, 30);
    CHECK(leader != NULL);
    struct buf request = {0};
    struct buf reply = {0};
    msg_scrub_request_encode(&(struct msg_scrub_request){0}, &request);
    if (process_call(&test->fault.cluster, leader, METHOD_ADMIN_SCRUB, &request, 10, &reply) != 0) {
        buf_deinit(&request);
    }
    buf_deinit(&reply);
}

/* One may be under way that came by this shard before it was damaged: then it takes another one. */
static void use_scrub(struct sums_test *test)
{
    const double round_seconds = 5;
    double until = now_seconds() + USE_SECONDS;
    do {
        ask_for_scrub(test);
    } while (!wait_until(has_ended, test->liar, round_seconds) && now_seconds() < until);
    mend(test, true);
    expect_all_rows(test);
}

void j10_sums(void)
{
    static const struct {
        const char *name;
        void (*use)(struct sums_test *test);
        bool leads; /* the damaged replica */
    } uses[] = {
        {"a move", use_move, true},
        {"an export", use_export, true},
        {"a comparison of the replicas", use_scrub, false},
        {"a new member", use_new_member, true},
    };
    struct sums_test *test = mem_calloc(1, sizeof(*test));
    begin(test);
    for (size_t i = 0; i < sizeof(uses) / sizeof(uses[0]); i++) {
        printf("%s\n", uses[i].name);
        fflush(stdout);
        damage(test);
        if (uses[i].leads) {
            CHECK(wait_until(leads_or_has_ended, test, 30));
        }
        uses[i].use(test);
    }
    fault_abandon(&test->fault);
    free(test);
}
