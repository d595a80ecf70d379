/* Jobs against real processes: a destination that is dead holds up nobody, and an operator sees why its job
 * stands, changes his mind, and waits for the rest. */
#include "base/rng.h"
#include "client/shardkv.h"
#include "support/cluster/append_load.h"
#include "support/cluster/harness.h"
#include "support/suite.h"
#include "proto/messages/messages.h"
#include "proto/shard_hash.h"
#include <glob.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>

enum { SHARDS = 16 };

static struct cluster cluster;

static void run(const char *command, const char *word, const char *other)
{
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, command, "--timeout=30s", word, other, NULL), 0);
}

/* What `moves --json` tells of a shard; NULL: it does not move. gives */
static json_t *ask_move(int64_t shard)
{
    int code;
    json_t *found = NULL;
    json_t *all = cluster_ctl_json(&cluster, 30, &code, "moves", NULL);
    CHECK_EQ(code, 0);
    json_t *moves = json_object_get(all, "moves");
    for (size_t i = 0; i < json_array_size(moves); i++) {
        json_t *move = json_array_get(moves, i);
        if (json_integer_value(json_object_get(move, "shard")) == shard) {
            found = json_incref(move);
        }
    }
    json_decref(all);
    return found;
}

/* Waits until the shard's state has these words, and gives its job. */
struct state_wait {
    int64_t shard;
    const char *words;
    int64_t job;
};

static bool is_so(void *context)
{
    struct state_wait *wait = context;
    json_t *move = ask_move(wait->shard);
    const char *state = json_string_value(json_object_get(move, "state"));
    bool is =
        wait->words == NULL ? move == NULL : move != NULL && suite_has_keywords(state, wait->words);
    wait->job = json_integer_value(json_object_get(move, "job"));
    json_decref(move);
    return is;
}

static int64_t wait_for(int64_t shard, const char *words)
{
    struct state_wait wait = {.shard = shard, .words = words};
    if (!wait_until(is_so, &wait, 40)) {
        FAIL("shard %lld does not come to '%s'", (long long)shard,
             words != NULL ? words : "no move at all");
    }
    return wait.job;
}

/* The newest job that is over brought the shard from group 1 to group 3; it goes back. */
static void undo_newest(int64_t shard)
{
    int code;
    char number[32];
    json_t *all = cluster_ctl_json(&cluster, 30, &code, "moves", "history", "2", NULL);
    CHECK_EQ(code, 0);
    json_t *jobs = json_object_get(all, "jobs");
    json_t *newest = json_array_get(jobs, 0);
    CHECK_EQ(json_array_size(jobs), 2);
    CHECK_EQ(json_integer_value(json_object_get(newest, "shard")), shard);
    CHECK_EQ(json_integer_value(json_object_get(newest, "from")), 1);
    CHECK_EQ(json_integer_value(json_object_get(newest, "to")), 3);
    CHECK(json_is_true(json_object_get(newest, "given_over")));
    CHECK_CMP(json_integer_value(json_object_get(newest, "waited_ms")), >, 0);
    CHECK(json_is_false(json_object_get(json_array_get(jobs, 1), "given_over"))); /* cancelled */
    (void)snprintf(number, sizeof(number), "%lld",
                   (long long)json_integer_value(json_object_get(newest, "job")));
    json_decref(all);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "undo", number, NULL), 0);
    run("wait", NULL, NULL);
    json_t *config = cluster_ctl_json(&cluster, 30, &code, "query", NULL);
    CHECK_EQ(json_integer_value(json_array_get(json_object_get(config, "owners"), (size_t)shard)),
             1);
    json_decref(config);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "undo", number, NULL),
             1); /* it has moved on */
}

static void limit_group_one(void)
{
    int code;
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "limit", "2MB/s", "--from=1", NULL), 0);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "limit", "2MB/s", "--to=9", NULL), 4);
    json_t *all = cluster_ctl_json(&cluster, 30, &code, "moves", NULL);
    json_t *limits = json_object_get(all, "group_limits");
    CHECK_EQ(json_array_size(limits), 1);
    json_t *limit = json_array_get(limits, 0);
    CHECK_EQ(json_integer_value(json_object_get(limit, "group")), 1);
    CHECK_EQ(json_integer_value(json_object_get(limit, "from_bytes_per_s")), 2000000);
    json_decref(all);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "limit", "none", "--from=1", NULL), 0);
}

static void join(uint64_t group)
{
    char spec[512];
    cluster_group_spec(&cluster, group, spec, sizeof(spec));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", spec, NULL), 0);
}

static void dead_destination_holds_up_nobody(void)
{
    char one[16], two[16], number[32];
    int64_t shard = shard_of_key(bytes_of_string("key"), SHARDS);
    int64_t other = (shard + 1) % SHARDS;
    (void)snprintf(one, sizeof(one), "%lld", (long long)shard);
    (void)snprintf(two, sizeof(two), "%lld", (long long)other);
    cluster_create(&cluster, "jobs", SHARDS);
    cluster.keep = true; /* until it has passed */
    for (uint64_t group = 1; group <= 3; group++) {
        cluster_start_group(&cluster, group);
        join(group);
    }
    run("move", one, "1");
    run("move", two, "1");
    run("wait", NULL, NULL);
    run("put", "key", "value");
    for (uint32_t id = 1; id <= 3; id++) {
        process_kill(cluster_find(&cluster, 3, id));
    }
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "move", "--force", one, "3", NULL), 0);
    run("move", two, "2");
    (void)wait_for(other,
                   NULL); /* a later config of the same source, which the dead one does not stop */
    int64_t job = wait_for(shard, "destination group & not answer");
    run("append", "key", " is served");

    (void)snprintf(number, sizeof(number), "%lld", (long long)job);
    run("moves", "pause", number);
    (void)wait_for(shard, "paused");
    run("moves", "resume", NULL);
    run("moves", "limit", "50MB/s");
    limit_group_one();
    (void)wait_for(shard, "destination group & not answer");
    run("moves", "cancel", number);
    run("moves", "cancel", number); /* done already */
    (void)wait_for(shard, NULL);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "cancel", "9999", NULL), 4);

    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "move", "--force", one, "3", NULL), 0);
    for (uint32_t id = 1; id <= 3; id++) {
        process_start(&cluster, cluster_find(&cluster, 3, id));
    }
    run("wait", NULL, NULL);
    run("append", "key", ", also there");
    undo_newest(shard);
    struct buf value = {0};
    CHECK_EQ(cluster_ctl(&cluster, 30, &value, "get", "key", NULL), 0);
    CHECK(bytes_equal(buf_view(&value), bytes_of_string("value is served, also there")));
    buf_deinit(&value);
    for (uint64_t group = 1; group <= 3; group++) {
        CHECK(cluster_wait_equal(&cluster, group, 30));
    }
    cluster.keep = false;
    cluster_destroy(&cluster);
}

static size_t ask_balance(const char *flag)
{
    int code;
    json_t *plan = cluster_ctl_json(&cluster, 60, &code, "balance", "--interval=1s", flag, NULL);
    CHECK_EQ(code, 0);
    size_t moves = json_array_size(json_object_get(plan, "moves"));
    json_t *groups = json_object_get(plan, "groups");
    CHECK_EQ(json_array_size(groups), 2);
    json_decref(plan);
    return moves;
}

static void check_auto(const char *flag, bool on)
{
    int code;
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "balance", flag, NULL), 0);
    json_t *plan =
        cluster_ctl_json(&cluster, 60, &code, "balance", "--interval=100ms", "--dry-run", NULL);
    CHECK_EQ(json_is_true(json_object_get(plan, "auto")), on);
    json_decref(plan);
}

/* Shards of group 1 are large, those of group 2 hold next to nothing, and each has half of them. */
static void balance_goes_by_bytes(void)
{
    enum { VALUE_BYTES = 100 * 1000 };
    char *value = mem_alloc(VALUE_BYTES + 1);
    memset(value, 'v', VALUE_BYTES);
    value[VALUE_BYTES] = '\0';
    cluster_create(&cluster, "balance", SHARDS);
    cluster.keep = true;
    for (uint64_t group = 1; group <= 2; group++) {
        cluster_start_group(&cluster, group);
        join(group);
    }
    int code;
    json_t *config = cluster_ctl_json(&cluster, 30, &code, "query", NULL);
    json_t *owners = json_object_get(config, "owners");
    for (int i = 0, put = 0; put < 24; i++) {
        char key[32];
        (void)snprintf(key, sizeof(key), "key-%d", i);
        uint32_t shard = shard_of_key(bytes_of_string(key), SHARDS);
        if (json_integer_value(json_array_get(owners, shard)) == 1) {
            CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "put", key, value, NULL), 0);
            put++;
        }
    }
    json_decref(config);
    free(value);
    size_t planned = ask_balance("--dry-run");
    CHECK_CMP(planned, >, 0);
    CHECK_CMP(planned, <, SHARDS / 2);
    CHECK_EQ(ask_balance("--no-dry-run"), planned); /* the first one changed nothing */
    run("wait", NULL, NULL);
    CHECK_EQ(ask_balance("--dry-run"), 0);
    check_auto("--auto", true);
    check_auto("--auto=off", false);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* ---- while programs write ---- */

enum { BUSY_KEYS = 16, BUSY_BYTES = 200 * 1000 };

/* Writes all keys of one shard anew, round after round: several megabytes each. */
struct rewriter {
    struct skv_client *client;
    pthread_t thread;
    atomic_bool stops;
    _Atomic uint64_t puts;
    uint64_t newest[BUSY_KEYS]; /* what each key holds; for others once it has stopped */
};

static size_t busy_key(uint32_t number, char out[32])
{
    return (size_t)snprintf(out, 32, "{busy}%u", (unsigned)number);
}

static void *rewrite(void *context)
{
    const struct timespec pause = {.tv_nsec = 40 * 1000 * 1000}; /* up to 5 MB a second */
    struct rewriter *rewriter = context;
    char *value = mem_alloc(BUSY_BYTES);
    memset(value, 'v', BUSY_BYTES);
    while (!atomic_load(&rewriter->stops)) {
        uint64_t put = atomic_load(&rewriter->puts);
        char key[32];
        struct skv_result result;
        size_t size = busy_key(put % BUSY_KEYS, key);
        memcpy(value, &put, sizeof(put));
        skv_put(rewriter->client, key, size, value, BUSY_BYTES, 60000, &result);
        CHECK_EQ(result.outcome, SKV_DONE);
        rewriter->newest[put % BUSY_KEYS] = put;
        atomic_store(&rewriter->puts, put + 1);
        (void)nanosleep(&pause, NULL);
    }
    free(value);
    return NULL;
}

static bool has_written_all(void *context)
{
    return atomic_load(&((struct rewriter *)context)->puts) >= BUSY_KEYS;
}

static void rewriter_start(struct rewriter *rewriter)
{
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_options options = {.controllers = cluster.controllers,
                                        .cluster = cluster.name};
    CHECK_EQ(skv_open(&options, &rewriter->client, why, sizeof(why)), SKV_OK);
    CHECK_EQ(pthread_create(&rewriter->thread, NULL, rewrite, rewriter), 0);
    CHECK(wait_until(has_written_all, rewriter, 60));
}

static void rewriter_stop(struct rewriter *rewriter)
{
    atomic_store(&rewriter->stops, true);
    CHECK_EQ(pthread_join(rewriter->thread, NULL), 0);
    for (uint32_t i = 0; i < BUSY_KEYS; i++) {
        char key[32];
        struct skv_result result;
        uint64_t put = 0;
        skv_get(rewriter->client, key, busy_key(i, key), 30000, &result);
        CHECK_EQ(result.outcome, SKV_DONE);
        CHECK_EQ(result.value_size, BUSY_BYTES);
        memcpy(&put, result.value, sizeof(put));
        CHECK_EQ(put, rewriter->newest[i]);
        skv_result_free(&result);
    }
    skv_close(rewriter->client);
}

static int64_t owner_of(int64_t shard)
{
    int code;
    json_t *config = cluster_ctl_json(&cluster, 30, &code, "query", NULL);
    CHECK_EQ(code, 0);
    int64_t owner =
        json_integer_value(json_array_get(json_object_get(config, "owners"), (size_t)shard));
    json_decref(config);
    return owner;
}

static void wait_for_all(void)
{
    CHECK_EQ(cluster_ctl(&cluster, 150, NULL, "wait", "--timeout=120s", NULL), 0);
}

/* A shard is written several times as fast as a limit lets it be copied, and arrives. Then it changes places with
 * another one, and the group that it goes to next leaves before it has it. */
static void busy_shard_arrives(void)
{
    char busy[16], other[16];
    int64_t shard = shard_of_key(bytes_of_string("{busy}"), SHARDS);
    (void)snprintf(busy, sizeof(busy), "%lld", (long long)shard);
    (void)snprintf(other, sizeof(other), "%lld", (long long)((shard + 1) % SHARDS));
    cluster_create(&cluster, "busy", SHARDS);
    cluster.keep = true;
    for (uint64_t group = 1; group <= 3; group++) {
        cluster_start_group(&cluster, group);
        join(group);
    }
    run("move", busy, "1");
    run("move", other, "2");
    wait_for_all();
    struct append_load *load =
        append_load_start(&(struct append_load_options){.controllers = cluster.controllers,
                                                        .cluster = cluster.name,
                                                        .clients = 4,
                                                        .keys = 32,
                                                        .timeout_ms = 60000});
    struct rewriter rewriter = {0};
    rewriter_start(&rewriter);

    run("moves", "limit", "1MB/s");
    run("move", busy, "2");
    wait_for_all();
    CHECK_EQ(owner_of(shard), 2);

    run("moves", "limit", "none");
    run("move", busy, "1");
    run("move", other, "1");
    run("move", other, "2"); /* he has changed his mind */
    wait_for_all();
    CHECK_EQ(owner_of(shard), 1);

    run("moves", "limit", "1MB/s");
    run("move", busy, "3");
    (void)wait_for(shard, "");
    run("leave", "3", NULL);
    run("moves", "limit", "none");
    wait_for_all();
    CHECK_CMP(owner_of(shard), !=, 3);

    rewriter_stop(&rewriter);
    struct append_load_report report;
    append_load_stop(load, &report);
    printf("%llu appends, the slowest took %.0f ms; %llu large puts\n",
           (unsigned long long)report.acknowledged, report.slowest_seconds * 1000,
           (unsigned long long)rewriter.puts);
    CHECK_CMP(report.acknowledged, >, 0);
    if (report.error[0] != '\0') {
        FAIL("%s", report.error);
    }
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* ---- a slow copy, from its plan to its end ---- */

/* At the limit they take 40 s, so that no slow machine sees their end. */
enum { SLOW_KEYS = 100, SLOW_BYTES_PER_S = 500 * 1000 };

static int64_t number_of(const json_t *object, const char *name)
{
    CHECK(json_is_integer(json_object_get(object, name)));
    return json_integer_value(json_object_get(object, name));
}

/* The same for the same key, and not to be compressed. Until the next call. */
static const uint64_t *slow_value(uint32_t number)
{
    static uint64_t value[BUSY_BYTES / sizeof(uint64_t)];
    uint64_t next = number;
    for (size_t i = 0; i < sizeof(value) / sizeof(value[0]); i++) {
        next = next * 6364136223846793005ull + 1442695040888963407ull;
        value[i] = next;
    }
    return value;
}

static void check_slow_keys(struct skv_client *client, uint32_t first)
{
    for (uint32_t i = first; i < SLOW_KEYS; i++) {
        char key[32];
        struct skv_result result;
        skv_get(client, key, busy_key(i, key), 30000, &result);
        CHECK_EQ(result.outcome, SKV_DONE);
        CHECK_EQ(result.value_size, BUSY_BYTES);
        CHECK_EQ(memcmp(result.value, slow_value(i), BUSY_BYTES), 0);
        skv_result_free(&result);
    }
}

/* takes `out` */
static void expect_words(struct buf *out, const char *words)
{
    buf_append(out, "", 1);
    printf("%s", (const char *)out->data);
    CHECK(strstr((const char *)out->data, words) != NULL);
    buf_deinit(out);
}

static void check_planned_time(const char *shard, int64_t bytes_per_s, const char *words)
{
    int code;
    struct buf out = {0};
    json_t *plan = cluster_ctl_json(&cluster, 30, &code, "move", "--dry-run", shard, "2", NULL);
    int64_t bytes = number_of(json_array_get(json_object_get(plan, "moves"), 0), "bytes");
    CHECK_EQ(number_of(plan, "seconds"), (bytes + bytes_per_s - 1) / bytes_per_s);
    CHECK_EQ(json_is_null(json_object_get(plan, "assumed_bytes_per_s")),
             bytes_per_s == SLOW_BYTES_PER_S);
    json_decref(plan);
    CHECK_EQ(cluster_ctl(&cluster, 30, &out, "move", "--dry-run", shard, "2", NULL), 0);
    expect_words(&out, words);
}

/* Two lines of --watch, which ends when nobody reads on. False: the copy made no step between them. */
static bool is_watched_growing(void *context)
{
    (void)context;
    char shell[] = "/bin/sh", flag[] = "-c";
    char script[] =
        "\"$0/shardctl\" --controllers=$1 --cluster=$2 moves --watch --json | head -n 2";
    char *const argv[] = {shell,        flag, script, cluster.bin_dir, cluster.controllers,
                          cluster.name, NULL};
    struct buf out = {0};
    CHECK_EQ(program_run(argv, 30, &out), 0);
    buf_append(&out, "", 1);
    const char *text = (const char *)out.data;
    CHECK(strchr(text, '\n') != NULL);
    json_t *first = json_loads(text, JSON_DISABLE_EOF_CHECK, NULL);
    json_t *second = json_loads(strchr(text, '\n'), 0, NULL);
    const json_t *before = json_array_get(json_object_get(first, "moves"), 0);
    const json_t *move = json_array_get(json_object_get(second, "moves"), 0);
    bool grows = number_of(move, "copied_bytes") > number_of(before, "copied_bytes") &&
                 json_is_integer(json_object_get(move, "bytes_per_s"));
    if (grows) {
        CHECK_EQ(json_is_integer(json_object_get(move, "seconds_left")),
                 number_of(move, "total_bytes") > number_of(move, "copied_bytes"));
        CHECK(json_is_null(json_object_get(move, "waits_for")));
        CHECK_CMP(number_of(move, "bytes_per_s"), >, 0);
        CHECK_CMP(number_of(move, "bytes_per_s"), <, 3 * SLOW_BYTES_PER_S);
    }
    json_decref(first);
    json_decref(second);
    expect_words(&out, "seconds_left");
    return grows;
}

/* A replica tells a shard until the last row of it is deleted. */
static bool group_two_has_nothing_of(void *context)
{
    bool nothing = true;
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        struct msg_status_response status = {0};
        if (!process_status(&cluster, cluster_find(&cluster, 2, id), false, &status)) {
            return false;
        }
        for (uint32_t i = 0; i < status.shard_count; i++) {
            nothing = nothing && status.shards[i].shard != *(const uint32_t *)context;
        }
        msg_status_response_deinit(&status);
    }
    return nothing;
}

static void cancelled_halfway(void)
{
    char word[16], key[32], why[SKV_ERROR_TEXT_BYTES];
    uint32_t shard = shard_of_key(bytes_of_string("{busy}"), SHARDS);
    (void)snprintf(word, sizeof(word), "%u", (unsigned)shard);
    cluster_create(&cluster, "halfway", SHARDS);
    cluster.keep = true;
    for (uint64_t group = 1; group <= 2; group++) {
        cluster_start_group(&cluster, group);
        join(group);
    }
    run("move", word, "1");
    wait_for_all();
    struct skv_client *client = NULL;
    const struct skv_options options = {.controllers = cluster.controllers,
                                        .cluster = cluster.name};
    CHECK_EQ(skv_open(&options, &client, why, sizeof(why)), SKV_OK);
    for (uint32_t i = 0; i < SLOW_KEYS; i++) {
        struct skv_result result;
        skv_put(client, key, busy_key(i, key), slow_value(i), BUSY_BYTES, 60000, &result);
        CHECK_EQ(result.outcome, SKV_DONE);
    }
    check_planned_time(word, 30 * 1000 * 1000, "at an assumed 30 MB/s");
    run("moves", "limit", "500KB/s");
    check_planned_time(word, SLOW_BYTES_PER_S, "at the configured rate limits");

    run("move", word, "2");
    (void)wait_for(shard, "copying");
    CHECK(wait_until(is_watched_growing, NULL, 20));
    struct buf out = {0};
    CHECK_EQ(cluster_ctl(&cluster, 30, &out, "moves", NULL), 0);
    expect_words(&out, "eta  state");
    CHECK(!group_two_has_nothing_of(&shard));
    run("moves", "cancel", NULL);
    CHECK(wait_until(group_two_has_nothing_of, &shard, 30));
    CHECK_EQ(owner_of(shard), 1);
    check_slow_keys(client, 0);

    /* The first key had been copied: were it left there, it would be back. */
    run("delete", "{busy}0", NULL);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "moves", "limit", "max", "--to=2", NULL), 2);
    run("moves", "limit", "max");
    check_planned_time(word, 30 * 1000 * 1000, "at an assumed 30 MB/s");
    run("move", word, "2");
    wait_for_all();
    CHECK_EQ(owner_of(shard), 2);
    CHECK_EQ(cluster_ctl(&cluster, 30, NULL, "get", "{busy}0", NULL), 4);
    check_slow_keys(client, 1);
    skv_close(client);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* ---- the disk of a group that has given a shard away ---- */

enum { HEAVY_KEYS = 3072, HEAVY_BYTES = 4096 };

/* Of the replica of group 1 that has most. */
static uint64_t bytes_in_tables(void)
{
    uint64_t most = 0;
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        char pattern[sizeof(cluster.dir) + 32];
        glob_t tables = {0};
        uint64_t bytes = 0;
        (void)snprintf(pattern, sizeof(pattern), "%s/g1-%u/state/*.sst", cluster.dir, (unsigned)id);
        bool any = glob(pattern, 0, NULL, &tables) == 0;
        for (size_t i = 0; any && i < tables.gl_pathc; i++) {
            struct stat table;
            bytes += stat(tables.gl_pathv[i], &table) == 0 ? (uint64_t)table.st_size : 0;
        }
        globfree(&tables);
        most = bytes > most ? bytes : most;
    }
    return most;
}

static bool has_room_again(void *context)
{
    (void)context;
    return bytes_in_tables() < HEAVY_KEYS * HEAVY_BYTES / 8;
}

/* Though nobody writes to it any more. */
static void source_gets_its_disk_back(void)
{
    char why[SKV_ERROR_TEXT_BYTES];
    cluster_create(&cluster, "room", 1);
    cluster.keep = true;
    cluster_add_group_of(&cluster, 1, CLUSTER_REPLICAS);
    for (uint32_t id = 1; id <= CLUSTER_REPLICAS; id++) {
        cluster_find(&cluster, 1, id)->arguments[0] = "--flush-log-size=1MiB";
    }
    for (uint64_t group = 1; group <= 2; group++) {
        cluster_start_group(&cluster, group);
        join(group);
    }
    CHECK_EQ(owner_of(0), 1);
    struct skv_client *client = NULL;
    const struct skv_options options = {.controllers = cluster.controllers,
                                        .cluster = cluster.name};
    CHECK_EQ(skv_open(&options, &client, why, sizeof(why)), SKV_OK);
    struct rng rng;
    rng_init(&rng, 1);
    for (uint32_t i = 0; i < HEAVY_KEYS; i++) {
        uint8_t noise[HEAVY_BYTES];
        struct skv_result result;
        for (size_t at = 0; at < sizeof(noise); at++) {
            noise[at] = (uint8_t)rng_below(&rng, 256);
        }
        CHECK_EQ(skv_put(client, &i, sizeof(i), noise, sizeof(noise), 60000, &result), SKV_OK);
    }
    skv_close(client);
    CHECK_CMP(bytes_in_tables(), >, HEAVY_KEYS * HEAVY_BYTES / 2);
    run("move", "0", "2");
    wait_for_all();
    CHECK(wait_until(has_room_again, NULL, 60));
    cluster.keep = false;
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"BalanceGoesByBytes", balance_goes_by_bytes},
        {"BusyShardArrives", busy_shard_arrives},
        {"CancelledHalfway", cancelled_halfway},
        {"DeadDestinationHoldsUpNobody", dead_destination_holds_up_nobody},
        {"SourceGetsItsDiskBack", source_gets_its_disk_back},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
