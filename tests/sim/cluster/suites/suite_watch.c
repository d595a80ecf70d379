/* Watching keys in whole clusters whose leaders die and whose shards move: what a watcher is told, held against what
 * was written. Each write brings a token that no other brings, so that the value of every change says which write made
 * it: one that is missing, comes twice or comes out of order is seen. Thread: one. */
#include "sim/cluster/suites/kv_test.h"
#include "sim/cluster/suites/shard_test.h"
#include "sim/cluster/sometimes.h"
#include "sim/cluster/suites/suite.h"

#include "base/assert.h"
#include "sim/cluster/ranges/churn.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    KEYS = 12,
    WRITERS = 4,
    WATCHERS = 3,
    WRITES_MAX = 40000,
    FAULTS = 12,
    POLL_MS = 3,
    LAST_ROUNDS = 3,
    TTL_MIN_MS = 20,
    TTL_MAX_MS = 2000,
};

struct write {
    uint32_t key;
    enum skv_op op;
    bool ended;
    enum skv_outcome outcome;
    uint64_t version;
    uint8_t seen[WATCHERS];
};

/* What one watcher knows of a key. */
struct known {
    uint64_t version;
    bool present;
    bool may_expire;
    bool unsure; /* something was lost since */
    struct buf value;
    uint32_t deletes;
};

struct scene;

struct observer {
    struct scene *scene;
    uint32_t number;
    struct clerk clerk;
    struct skv_watch *watch;
    bool commutes; /* goes on from a token, in another process, again and again */
    struct buf token;
    struct known keys[KEYS];
    uint32_t lost;
    bool stopping;
    bool stopped;
};

struct test_writer {
    struct scene *scene;
    struct clerk clerk;
    uint32_t write; /* the one under way */
    bool stopping;
    bool ended;
};

struct scene {
    /* A watcher may be away until all replicas that had the changes have been restarted: connections break often, or a
     * replica comes back with a snapshot, and leads. */
    bool may_lose;
    struct cluster *cluster;
    char names[KEYS][SIM_NAME_BYTES_MAX];
    struct write *writes;
    uint32_t write_count;
    struct test_writer writers[WRITERS];
    struct observer observers[WATCHERS];
};

/* ---- writing --------------------------------------------------------------------------------- */

static void writer_next(struct test_writer *writer);

static void writer_resume(void *context, void *unused)
{
    (void)unused;
    writer_next(context);
}

static void writer_done(void *context, const struct skv_result *result)
{
    struct test_writer *writer = context;
    struct write *write = &writer->scene->writes[writer->write];
    write->ended = true;
    write->outcome = result->outcome;
    write->version = result->version;
    sim_after(writer->clerk.host, sim_between(0, 20) * SIM_MS, writer_resume, NULL, writer, NULL);
}

static uint32_t new_write(struct scene *scene, uint32_t key, enum skv_op op)
{
    SIM_CHECK_CMP(scene->write_count, <, WRITES_MAX);
    scene->writes[scene->write_count] = (struct write){.key = key, .op = op};
    return scene->write_count++;
}

static void writer_next(struct test_writer *writer)
{
    struct scene *scene = writer->scene;
    if (writer->stopping) {
        writer->ended = true;
        return;
    }
    uint32_t key = (uint32_t)sim_between(0, KEYS - 1);
    uint64_t dice = sim_between(0, 99);
    enum skv_op op = dice < 50   ? SKV_APPEND
                     : dice < 80 ? SKV_PUT
                     : dice < 90 ? SKV_DELETE
                                 : SKV_PUT_TTL;
    writer->write = new_write(scene, key, op);
    char token[16];
    (void)snprintf(token, sizeof(token), "%u;", writer->write);
    if (op == SKV_PUT_TTL) {
        clerk_start_put_ttl(&writer->clerk, scene->names[key], bytes_of_string(token),
                            (uint32_t)sim_between(TTL_MIN_MS, TTL_MAX_MS), writer_done, writer);
    } else {
        clerk_start(&writer->clerk, op, scene->names[key], token,
                    op == SKV_DELETE ? 0 : strlen(token), writer_done, writer);
    }
}

/* ---- judging --------------------------------------------------------------------------------- */

static uint32_t key_number(const struct scene *scene, const struct skv_change *change)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        if (bytes_equal(bytes_of_string(scene->names[i]),
                        bytes_of(change->key, change->key_size))) {
            return i;
        }
    }
    SIM_FAIL("a change of a key that nobody wrote: %.*s", (int)change->key_size,
             (const char *)change->key);
}

/* The number at the value's end: of the write that made it. */
static uint32_t last_write(struct bytes value)
{
    SIM_CHECK(value.size >= 2 && value.data[value.size - 1] == ';');
    size_t at = value.size - 1;
    while (at > 0 && value.data[at - 1] != ';') {
        at--;
    }
    return (uint32_t)strtoul((const char *)value.data + at, NULL, 10);
}

static void judge_put(struct observer *observer, struct known *known, uint32_t key,
                      const struct skv_change *change)
{
    struct scene *scene = observer->scene;
    struct buf text = {0}; /* with a NUL for strtoul */
    buf_append(&text, change->value, change->value_size);
    buf_append(&text, "", 1);
    struct bytes value = bytes_of(text.data, change->value_size);
    uint32_t number = last_write(value);
    SIM_CHECK_CMP(number, <, scene->write_count);
    struct write *write = &scene->writes[number];
    char token[16];
    (void)snprintf(token, sizeof(token), "%u;", number);
    bool alone = bytes_equal(value, bytes_of_string(token));
    struct buf appended = {0};
    buf_append_bytes(&appended, buf_view(&known->value));
    buf_append(&appended, token, strlen(token));
    bool fits = write->op == SKV_APPEND
                    ? bytes_equal(value, buf_view(&appended)) || (alone && known->may_expire)
                    : alone;
    if (write->key != key || !(fits || known->unsure)) {
        SIM_FAIL("watcher %u: %s became '%s' at version %" PRIu64 ", behind '%.*s' at %" PRIu64,
                 observer->number, scene->names[key], (const char *)text.data, change->version,
                 (int)known->value.size, (const char *)known->value.data, known->version);
    }
    if (write->ended && write->outcome == SKV_DONE && write->version != change->version) {
        SIM_FAIL("watcher %u: write %u made version %" PRIu64 ", told was %" PRIu64,
                 observer->number, number, write->version, change->version);
    }
    if (write->seen[observer->number]++ > 0) {
        SIM_FAIL("watcher %u was told twice of write %u", observer->number, number);
    }
    known->unsure = false;
    known->may_expire = write->op == SKV_PUT_TTL || (write->op == SKV_APPEND && known->may_expire);
    buf_clear(&known->value);
    buf_append_bytes(&known->value, value);
    buf_deinit(&appended);
    buf_deinit(&text);
}

static void judge(struct observer *observer, const struct skv_change *change)
{
    if (change->kind == SKV_CHANGE_LOST) {
        if (!observer->scene->may_lose) {
            SIM_FAIL("watcher %u lost something, though nothing was too old", observer->number);
        }
        observer->lost++;
        for (uint32_t i = 0; i < KEYS; i++) {
            observer->keys[i].unsure = true;
            observer->keys[i].may_expire = true;
        }
        return;
    }
    uint32_t key = key_number(observer->scene, change);
    struct known *known = &observer->keys[key];
    if (change->version <= known->version) {
        SIM_FAIL("watcher %u: version %" PRIu64 " of %s behind %" PRIu64, observer->number,
                 change->version, observer->scene->names[key], known->version);
    }
    if (change->kind == SKV_CHANGE_PUT) {
        judge_put(observer, known, key, change);
    } else {
        SIM_CHECK(change->kind == SKV_CHANGE_DELETE || known->may_expire);
        known->deletes += change->kind == SKV_CHANGE_DELETE;
        known->may_expire = false;
        buf_clear(&known->value);
    }
    known->version = change->version;
    known->present = change->kind == SKV_CHANGE_PUT;
}

/* ---- watching -------------------------------------------------------------------------------- */

static void observer_open(struct observer *observer)
{
    char why[SKV_ERROR_TEXT_BYTES] = "";
    struct skv_watch_options options = {.size = sizeof(options),
                                        .token = observer->token.data,
                                        .token_size = observer->token.size,
                                        .bytes_max = observer->number == 1 ? 20000 : 0};
    struct sim_host *former = sim_enter(observer->clerk.host);
    int code =
        skv_watch_open(observer->clerk.client, &options, 30000, &observer->watch, why, sizeof(why));
    sim_leave(former);
    if (code != SKV_OK) {
        SIM_FAIL("a watch cannot begin: %s: %s", skv_code_text(code), why);
    }
}

static void observer_look(void *context, void *unused)
{
    (void)unused;
    struct observer *observer = context;
    const struct skv_change *change = NULL;
    while ((change = skv_watch_next(observer->watch, 0))->outcome == SKV_DONE) {
        judge(observer, change);
    }
    if (observer->stopping) {
        observer->stopped = true;
        return;
    }
    uint64_t pause_ms = observer->number == 1 ? sim_between(1, 60) : POLL_MS;
    sim_after(observer->clerk.host, pause_ms * SIM_MS, observer_look, NULL, observer, NULL);
}

static bool observer_has_stopped(void *context)
{
    const struct observer *observer = context;
    return observer->stopped;
}

static void observer_stop(struct observer *observer)
{
    observer->stopping = true;
    bool stopped = sim_run_until(SETTLE_NS, observer_has_stopped, observer);
    SIM_CHECK(stopped);
    size_t size = 0;
    const void *token = skv_watch_token(observer->watch, &size);
    buf_clear(&observer->token);
    buf_append(&observer->token, token, size);
    struct sim_host *former = sim_enter(observer->clerk.host);
    skv_watch_close(observer->watch);
    sim_leave(former);
    clerk_close(&observer->clerk);
    observer->stopping = false;
    observer->stopped = false;
}

static void observer_start(struct observer *observer)
{
    clerk_open(&observer->clerk, observer->scene->cluster, NULL);
    observer_open(observer);
    observer_look(observer, NULL);
}

/* ---- the scene ------------------------------------------------------------------------------- */

static struct scene *scene_open(struct shard_test *test, bool may_lose)
{
    struct scene *scene = mem_calloc(1, sizeof(*scene));
    scene->cluster = test->cluster;
    scene->may_lose = may_lose;
    scene->writes = mem_calloc(WRITES_MAX, sizeof(*scene->writes));
    for (uint32_t i = 0; i < KEYS; i++) {
        clerk_key_in_shard(i % SHARD_TEST_SHARDS, SHARD_TEST_SHARDS, i / SHARD_TEST_SHARDS,
                           scene->names[i]);
    }
    for (uint32_t i = 0; i < WATCHERS; i++) {
        scene->observers[i] = (struct observer){.scene = scene, .number = i, .commutes = i == 2};
        observer_start(&scene->observers[i]);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        struct test_writer *writer = &scene->writers[i];
        writer->scene = scene;
        clerk_open(&writer->clerk, test->cluster, NULL);
        writer_next(writer);
    }
    return scene;
}

static bool writers_have_ended(void *context)
{
    const struct scene *scene = context;
    for (uint32_t i = 0; i < WRITERS; i++) {
        if (!scene->writers[i].ended) {
            return false;
        }
    }
    return true;
}

static bool all_know_the_last(void *context)
{
    const struct scene *scene = context;
    for (uint32_t i = 0; i < WATCHERS; i++) {
        for (uint32_t key = 0; key < KEYS; key++) {
            if (scene->writes[scene->write_count - KEYS + key].seen[i] == 0) {
                return false;
            }
        }
    }
    return true;
}

/* Each write that was done was told, and none that was not. */
static void judge_all(const struct scene *scene)
{
    uint32_t done[KEYS] = {0};
    uint32_t unknown[KEYS] = {0};
    for (uint32_t i = 0; i < scene->write_count; i++) {
        const struct write *write = &scene->writes[i];
        if (write->op == SKV_DELETE) {
            done[write->key] += write->outcome == SKV_DONE;
            unknown[write->key] += write->outcome == SKV_UNKNOWN;
            continue;
        }
        for (uint32_t j = 0; j < WATCHERS; j++) {
            bool missing = write->seen[j] == 0 && scene->observers[j].lost == 0;
            bool wrong = (write->outcome == SKV_DONE && missing) ||
                         (write->outcome == SKV_NOT_DONE && write->seen[j] != 0);
            if (wrong) {
                SIM_FAIL("watcher %u: write %u of %s, which ended as %d, was told %u times", j, i,
                         scene->names[write->key], (int)write->outcome, write->seen[j]);
            }
        }
    }
    for (uint32_t j = 0; j < WATCHERS; j++) {
        for (uint32_t key = 0; key < KEYS; key++) {
            uint32_t told = scene->observers[j].keys[key].deletes;
            if ((told < done[key] && scene->observers[j].lost == 0) ||
                told > done[key] + unknown[key]) {
                SIM_FAIL("watcher %u was told of %u deletes of %s, of %u to %u", j, told,
                         scene->names[key], done[key], done[key] + unknown[key]);
            }
        }
    }
}

static void write_last(struct scene *scene, struct clerk *clerk)
{
    for (uint32_t key = 0; key < KEYS; key++) {
        uint32_t number = new_write(scene, key, SKV_PUT);
        char token[16];
        (void)snprintf(token, sizeof(token), "%u;", number);
        clerk_put(clerk, scene->names[key], token);
    }
}

static void scene_close(struct scene *scene, struct shard_test *test)
{
    for (uint32_t i = 0; i < WRITERS; i++) {
        scene->writers[i].stopping = true;
    }
    bool ended = sim_run_until(SETTLE_NS, writers_have_ended, scene);
    SIM_CHECK(ended);
    /* A watcher needs a round trip per transfer, which a lossy network can make slower than the churn. */
    churn_pause(test->cluster->churn);
    bool known = false;
    for (uint32_t i = 0; !known && i < (scene->may_lose ? LAST_ROUNDS : 1); i++) {
        write_last(scene,
                   &test->clerk); /* once more, where the last one may be among what is lost */
        known = sim_run_until(SETTLE_NS, all_know_the_last, scene);
    }
    for (uint32_t i = 0; !known && i < WATCHERS * KEYS; i++) {
        if (scene->writes[scene->write_count - KEYS + i % KEYS].seen[i / KEYS] == 0) {
            SIM_FAIL("watcher %u was not told of the last write of %s, in shard %u", i / KEYS,
                     scene->names[i % KEYS], i % KEYS % SHARD_TEST_SHARDS);
        }
    }
    judge_all(scene);
    for (uint32_t i = 0; i < WRITERS; i++) {
        clerk_close(&scene->writers[i].clerk);
    }
    for (uint32_t i = 0; i < WATCHERS; i++) {
        observer_stop(&scene->observers[i]);
        buf_deinit(&scene->observers[i].token);
        for (uint32_t key = 0; key < KEYS; key++) {
            buf_deinit(&scene->observers[i].keys[key].value);
        }
    }
    free(scene->writes);
    free(scene);
}

/* A leader dies, or a shard moves, or a watcher goes and comes back. */
static void disturb(struct shard_test *test, struct scene *scene)
{
    uint64_t dice = sim_between(0, 9);
    uint64_t id = 100 + sim_between(0, 1);
    if (dice < 4) {
        (void)cluster_move(test->cluster, (uint32_t)sim_between(0, SHARD_TEST_SHARDS - 1), id);
    } else if (dice < 8) {
        struct server *leader = group_wait_leader(shard_test_group(test, id));
        server_crash(leader);
        sim_run(sim_between(50, 1500) * SIM_MS);
        server_start(leader);
    } else {
        struct observer *commuter = &scene->observers[2];
        observer_stop(commuter);
        sim_run(sim_between(0, 1000) * SIM_MS);
        observer_start(commuter);
    }
}

static void watch_through_faults(void)
{
    bool unreliable = sim_between(0, 3) == 0;
    bool snapshots = sim_between(0, 3) == 0;
    struct shard_test *test = shard_test_open(
        &(struct shard_test_options){.snapshots = snapshots, .unreliable = unreliable});
    (void)cluster_join(test->cluster, (const uint64_t[]){100, 101}, 2);
    /* A watcher resumes with one message per shard. If each could break the stream by itself, the
     * chance to resume would fall exponentially with the number of ranges. */
    sim_world()->net.coalesces = churn_is_enabled();
    struct scene *scene = scene_open(test, unreliable || snapshots);
    for (uint32_t i = 0; i < FAULTS; i++) {
        sim_run(sim_between(100, 2500) * SIM_MS);
        disturb(test, scene);
    }
    scene_close(scene, test);
    sim_sometimes_read_metrics();
    shard_test_close(test);
}

struct suite_list suite_watch(void)
{
    static const struct suite_test tests[] = {
        {.name = "sim.WatchTellsEachChangeOnce",
         .run = watch_through_faults,
         .also_ordered = true,
         .seeds = 5,
         .searched = true},
    };
    return (struct suite_list){tests, sizeof(tests) / sizeof(tests[0])};
}
