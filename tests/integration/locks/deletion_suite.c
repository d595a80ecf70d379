/* skv_deletion on a cluster of real processes. */
#include "client/embedded.h"
#include "integration/locks/two_groups.h"
#include "support/suite.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEY_BYTES = 10, CHUNK = 1000, BATCH_KEYS_DEFAULT = 512 };

static const struct skv_deletion_options all_keys = {
    .size = sizeof(all_keys), .prefix = "k/", .prefix_size = 2, .timeout_ms = HANG_MS};

static void put_keys(uint32_t count)
{
    static char keys[CHUNK][16];
    static struct skv_command commands[CHUNK];
    static struct skv_result results[CHUNK];
    for (uint32_t first = 0; first < count; first += CHUNK) {
        for (uint32_t i = 0; i < CHUNK; i++) {
            (void)snprintf(keys[i], sizeof(keys[i]), "k/%08u", first + i);
            commands[i] = (struct skv_command){SKV_PUT, keys[i], KEY_BYTES, "v", 1, 0, HANG_MS};
        }
        CHECK_EQ(skv_run_many(client, commands, CHUNK, results), SKV_OK);
    }
}

static uint64_t count_keys(void)
{
    struct skv_deletion_options options = all_keys;
    struct skv_deletion_progress progress;
    options.dry_run = 1;
    CHECK_EQ(skv_delete_range(client, &options, &progress, NULL, 0), SKV_OK);
    return progress.deleted;
}

static struct skv_deletion *open_deletion(struct skv_client *owner,
                                          struct skv_deletion_options options)
{
    struct skv_deletion *deletion;
    CHECK_EQ(skv_deletion_open(owner, &options, &deletion, NULL, 0), SKV_OK);
    return deletion;
}

/* Steps until `goal` keys are deleted, or to the end. */
static void advance(struct skv_deletion *deletion, uint64_t goal,
                    struct skv_deletion_progress *progress)
{
    while (progress->deleted < goal && !progress->finished) {
        uint64_t before = progress->deleted;
        CHECK_EQ(skv_deletion_step(deletion, 1, progress), SKV_OK);
        CHECK_CMP(progress->deleted - before, <=, BATCH_KEYS_DEFAULT);
    }
}

/* A thread that expects one deletion of each key. */
struct watcher {
    struct skv_watch *watch;
    uint32_t count;
    pthread_t thread;
};

static void *expect_deletions(void *context)
{
    struct watcher *watcher = context;
    bool *seen = mem_calloc(watcher->count, sizeof(*seen));
    for (uint32_t i = 0; i < watcher->count; i++) {
        const struct skv_change *change = skv_watch_next(watcher->watch, HANG_MS);
        CHECK_EQ(change->code, SKV_OK);
        CHECK_EQ(change->kind, SKV_CHANGE_DELETE);
        char key[KEY_BYTES + 1] = "";
        memcpy(key, change->key, KEY_BYTES);
        unsigned long number = strtoul(key + 2, NULL, 10);
        CHECK(number < watcher->count && !seen[number]);
        seen[number] = true;
    }
    free(seen);
    skv_watch_close(watcher->watch);
    return NULL;
}

static void start_watcher(struct watcher *watcher, uint32_t count)
{
    const struct skv_watch_options options = {
        .size = sizeof(options), .prefix = "k/", .prefix_size = 2};
    watcher->count = count;
    CHECK_EQ(skv_watch_open(client, &options, HANG_MS, &watcher->watch, NULL, 0), SKV_OK);
    CHECK_EQ(pthread_create(&watcher->thread, NULL, expect_deletions, watcher), 0);
}

static void check_refusals(void)
{
    const size_t size = sizeof(all_keys);
    const struct skv_deletion_options invalid[] = {
        {.size = size},
        {.size = size, .prefix = ""},
        {.size = size, .from = "a", .from_size = 1},
        {.size = size, .to = "z", .to_size = 1},
        {.size = size, .prefix_size = 1},
        {.size = size, .unbounded = 1, .batch_keys = 4097},
        {.unbounded = 1},
    };
    struct skv_deletion_progress progress;
    for (size_t i = 0; i < sizeof(invalid) / sizeof(invalid[0]); i++) {
        CHECK_EQ(skv_delete_range(client, &invalid[i], &progress, NULL, 0), SKV_INVALID);
    }
    CHECK_EQ(skv_delete_range(client, NULL, &progress, NULL, 0), SKV_INVALID);
}

/* Two deletions overlap, one of them on a client that has no room for a whole batch. */
static void test_each_key_counts_once(void)
{
    enum { KEYS = 8000 };
    two_groups_start();
    put_keys(KEYS);
    check_refusals();
    CHECK_EQ(count_keys(), KEYS);
    struct watcher watcher;
    start_watcher(&watcher, KEYS);
    struct skv_client *narrow = two_groups_connect(100);
    struct skv_deletion *deletions[] = {open_deletion(client, all_keys),
                                        open_deletion(narrow, all_keys)};
    struct skv_deletion_progress progress[2] = {0};
    advance(deletions[0], 1000, &progress[0]);
    advance(deletions[1], 1000, &progress[1]);
    two_groups_migrate();
    advance(deletions[0], 3000, &progress[0]);
    CHECK(cluster_wait_settled(&cluster, HANG_S));
    CHECK_EQ(skv_deletion_step(deletions[0], 0, &progress[0]), SKV_OK);
    two_groups_kill_leader(2);
    for (size_t i = 0; i < 2; i++) {
        advance(deletions[i], UINT64_MAX, &progress[i]);
        CHECK_EQ(progress[i].unknown, 0);
        skv_deletion_close(deletions[i]);
    }
    CHECK_EQ(progress[0].deleted + progress[1].deleted, KEYS);
    CHECK_EQ(count_keys(), 0);
    pthread_join(watcher.thread, NULL);
    skv_close(narrow);
    two_groups_stop();
}

static void test_resumes_after_an_outage(void)
{
    two_groups_start();
    put_keys(CHUNK);
    struct skv_deletion_options options = all_keys;
    options.timeout_ms = 1000;
    options.batch_keys = 10;
    struct skv_deletion *deletion = open_deletion(client, options);
    struct skv_deletion_progress progress = {0};
    double deadline = now_seconds() + HANG_S;
    while (skv_deletion_step(deletion, HANG_MS, &progress) != SKV_OK) {
        CHECK(now_seconds() < deadline);
    }
    two_groups_pause();
    uint64_t deleted = progress.deleted;
    while (skv_deletion_step(deletion, 10, &progress) == SKV_OK) {
        CHECK(now_seconds() < deadline);
    }
    CHECK_EQ(progress.deleted, deleted);
    CHECK_CMP(progress.unknown, >, 0);
    CHECK(!progress.finished);
    two_groups_resume();
    while (skv_deletion_step(deletion, HANG_MS, &progress) != SKV_OK || !progress.finished) {
        CHECK(now_seconds() < deadline);
    }
    CHECK_EQ(progress.deleted + progress.unknown, CHUNK);
    CHECK_EQ(count_keys(), 0);
    skv_deletion_close(deletion);

    /* The sanitizers check that a batch in flight frees a closed deletion. */
    put_keys(CHUNK);
    deletion = open_deletion(client, all_keys);
    do {
        CHECK_EQ(skv_deletion_step(deletion, 0, &progress), SKV_OK);
    } while (progress.unknown == 0 && !progress.finished);
    skv_deletion_close(deletion);
    two_groups_stop();
}

/* ---- a network that delays a request until after its deadline ---- */

static struct {
    bool rewrites;      /* another client writes the key before each delete */
    uint32_t countdown; /* the delete that takes it to 0 is delayed */
    struct buf steps;   /* of that delete */
} network;

static void put_late_key(const char *value)
{
    struct skv_result result;
    CHECK_EQ(skv_put(client, "k/late", 6, value, strlen(value), HANG_MS, &result), SKV_OK);
}

/* NOLINTNEXTLINE(bugprone-reserved-identifier): the linker's names for --wrap */
__typeof__(client_start_together) __real_client_start_together, __wrap_client_start_together;
int __wrap_client_start_together(struct skv_client *owner, const struct skv_command *commands,
                                 const struct request_tag *const *tags, uint32_t count,
                                 uint32_t manner, skv_done_fn done, void *const *contexts,
                                 atomic_uint *started)
{
    bool deletes = commands[0].op == SKV_TXN;
    if (deletes && network.rewrites) {
        put_late_key("hot");
    }
    if (!deletes || network.countdown == 0 || --network.countdown > 0) {
        return __real_client_start_together(owner, commands, tags, count, manner, done, contexts,
                                            started);
    }
    buf_clear(&network.steps);
    buf_append(&network.steps, commands[0].value, commands[0].value_size);
    *started = 1;
    done(contexts[0], &(struct skv_result){.outcome = SKV_UNKNOWN, .code = SKV_TIMEOUT});
    return 0;
}

/* Retries after failures. Returns the code of the last step. */
static int delete_with_retries(struct skv_deletion_progress *progress)
{
    struct skv_deletion *deletion = open_deletion(client, all_keys);
    int code = SKV_TIMEOUT;
    for (int i = 0; i < 20 && (code != SKV_OK || !progress->finished); i++) {
        code = skv_deletion_step(deletion, HANG_MS, progress);
    }
    CHECK_EQ(progress->finished, code == SKV_OK);
    skv_deletion_close(deletion);
    return code;
}

static void test_late_attempt_spares_newer_value(void)
{
    struct skv_deletion_progress progress;
    struct skv_result result;
    two_groups_start();
    put_late_key("old");
    network.countdown = 1;
    CHECK_EQ(delete_with_retries(&progress), SKV_OK);
    CHECK_EQ(progress.deleted, 1);
    put_late_key("new");
    const struct skv_command late = {.op = SKV_TXN,
                                     .key = "k/late",
                                     .key_size = 6,
                                     .value = network.steps.data,
                                     .value_size = network.steps.size,
                                     .timeout_ms = HANG_MS};
    CHECK_EQ(skv_run_many(client, &late, 1, &result), SKV_VERSION_MISMATCH);
    CHECK_EQ(count_keys(), 1);

    /* A key that changes before every attempt is deleted too. */
    network.rewrites = true;
    CHECK_EQ(delete_with_retries(&progress), SKV_OK);
    CHECK_EQ(progress.deleted, 1);
    CHECK_EQ(count_keys(), 0);

    /* Its last attempt has no version. While that may still arrive, there is no success. */
    put_late_key("old");
    network.countdown = 4;
    CHECK_EQ(delete_with_retries(&progress), SKV_INVALID);
    CHECK_EQ(progress.unknown, 1);
    buf_deinit(&network.steps);
    two_groups_stop();
}

struct test_writer {
    atomic_bool stop;
    uint64_t puts;
    double slowest_s;
};

static void *write_other_key(void *context)
{
    struct test_writer *writer = context;
    struct skv_client *own = two_groups_connect(0);
    for (; !writer->stop; writer->puts++) {
        struct skv_result result;
        double began = now_seconds();
        CHECK_EQ(skv_put(own, "other", 5, "v", 1, HANG_MS, &result), SKV_OK);
        double took = now_seconds() - began;
        writer->slowest_s = took > writer->slowest_s ? took : writer->slowest_s;
    }
    skv_close(own);
    return NULL;
}

static void test_million_keys(void)
{
    enum { KEYS = 1000000 };
    two_groups_start();
    put_keys(KEYS);
    struct watcher watcher;
    start_watcher(&watcher, KEYS);
    struct test_writer writer = {0};
    pthread_t thread;
    CHECK_EQ(pthread_create(&thread, NULL, write_other_key, &writer), 0);
    double began = now_seconds();
    struct skv_deletion_progress progress;
    CHECK_EQ(skv_delete_range(client, &all_keys, &progress, NULL, 0), SKV_OK);
    writer.stop = true;
    pthread_join(thread, NULL);
    printf("deleted in %.1f s; another client made %llu puts, the slowest in %.0f ms\n",
           now_seconds() - began, (unsigned long long)writer.puts, writer.slowest_s * 1000);
    CHECK_EQ(progress.deleted, KEYS);
    CHECK_CMP(writer.puts, >, KEYS / BATCH_KEYS_DEFAULT / 4); /* a put waits for about one batch */
    CHECK_EQ(count_keys(), 0);
    pthread_join(watcher.thread, NULL);
    two_groups_stop();
}

int main(int argc, char **argv)
{
    static const struct suite_test tests[] = {
        {"EachKeyCountsOnce", test_each_key_counts_once},
        {"ResumesAfterAnOutage", test_resumes_after_an_outage},
        {"LateAttemptSparesNewerValue", test_late_attempt_spares_newer_value},
        {"MillionKeys", test_million_keys},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
