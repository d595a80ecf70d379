/* Forks in each state that a parent can be in. Every child and grandchild opens its own client.
 *
 *     fork_user ROUNDS
 *
 * Reads SHARDKV_CONTROLLERS and SHARDKV_TLS_*. Prints how many increments the descendants made. */
#include <shardkv.h>

#include <err.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { TIMEOUT_MS = 30000, HANG_GUARD_S = 60, INCREMENTS = 5 };

#define CHECK(condition) ((condition) ? (void)0 : errx(1, "line %d: %s", __LINE__, #condition))

static struct skv_client *shared;
static struct skv_watch *watch;
static struct skv_scan *scan;
static struct skv_lock *lock;
static atomic_bool stopping;

static struct skv_client *open_client(void)
{
    const struct skv_options options = {.open_timeout_ms = TIMEOUT_MS,
                                        .tls_ca_file = getenv("SHARDKV_TLS_CA"),
                                        .tls_certificate_file = getenv("SHARDKV_TLS_CERT"),
                                        .tls_key_file = getenv("SHARDKV_TLS_KEY")};
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(&options, &client, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    return client;
}

static int64_t add(struct skv_client *client, const char *key, int64_t delta)
{
    struct skv_result result;
    CHECK(skv_incr(client, key, strlen(key), delta, NULL, TIMEOUT_MS, &result) == SKV_OK);
    return skv_result_counter(&result);
}

static void check_inherited(void)
{
    struct skv_result result;
    struct skv_watch *refused;
    char why[SKV_ERROR_TEXT_BYTES];
    CHECK(skv_put(shared, "k", 1, "v", 1, TIMEOUT_MS, &result) == SKV_SHUTDOWN);
    CHECK(result.outcome == SKV_NOT_DONE);
    CHECK(skv_watch_open(shared, NULL, TIMEOUT_MS, &refused, why, sizeof(why)) == SKV_SHUTDOWN);
    CHECK(strstr(why, "fork") != NULL);
    CHECK(skv_watch_next(watch, TIMEOUT_MS)->code == SKV_SHUTDOWN);
    CHECK(skv_scan_next(scan, TIMEOUT_MS)->code == SKV_SHUTDOWN);
    CHECK(skv_lock_remaining_ms(lock) == 0);
    skv_lock_close(lock);
    skv_watch_close(watch);
    skv_scan_close(scan);
    skv_close(shared);
}

static void reap(pid_t child)
{
    int status = 0;
    CHECK(child > 0 && waitpid(child, &status, 0) == child);
    if (status != 0) {
        errx(1, "a child exited with wait status %d", status);
    }
}

static void run_child_and_grandchild(void)
{
    pid_t child = fork();
    if (child != 0) {
        reap(child);
        return;
    }
    alarm(HANG_GUARD_S);
    if (shared != NULL) {
        check_inherited();
    }
    struct skv_client *client = open_client();
    pid_t grandchild = fork();
    if (grandchild == 0) {
        alarm(HANG_GUARD_S);
        client = open_client();
    }
    for (int i = 0; i < INCREMENTS; i++) {
        (void)add(client, "children", 1);
    }
    skv_close(client);
    if (grandchild != 0) {
        reap(grandchild);
    }
    exit(0);
}

static void *write_and_watch(void *unused)
{
    for (int64_t last = add(shared, "parent", 0); !atomic_load(&stopping); last++) {
        CHECK(add(shared, "parent", 1) == last + 1);
        CHECK(skv_watch_next(watch, TIMEOUT_MS)->outcome == SKV_DONE);
    }
    return unused;
}

static void *open_and_close(void *unused)
{
    while (!atomic_load(&stopping)) {
        struct skv_client *client = open_client();
        (void)add(client, "reopened", 1);
        skv_close(client);
    }
    return unused;
}

static void fork_during(void *(*work)(void *), long rounds)
{
    pthread_t thread;
    atomic_store(&stopping, false);
    CHECK(pthread_create(&thread, NULL, work, NULL) == 0);
    for (long i = 0; i < rounds; i++) {
        run_child_and_grandchild();
    }
    atomic_store(&stopping, true);
    CHECK(pthread_join(thread, NULL) == 0);
}

int main(int argc, char **argv)
{
    CHECK(argc == 2);
    long rounds = strtol(argv[1], NULL, 10);
    run_child_and_grandchild();
    skv_close(open_client());
    run_child_and_grandchild();
    fork_during(open_and_close, rounds);

    const struct skv_watch_options watched = {
        .size = sizeof(watched), .key = "parent", .key_size = 6};
    const struct skv_lock_options locked = {
        .size = sizeof(locked), .name = "c", .name_size = 1, .ttl_ms = 2 * TIMEOUT_MS};
    shared = open_client();
    CHECK(skv_watch_open(shared, &watched, TIMEOUT_MS, &watch, NULL, 0) == SKV_OK);
    CHECK(skv_scan_open(shared, NULL, &scan, NULL, 0) == SKV_OK);
    CHECK(skv_lock_acquire(shared, &locked, &lock, NULL, 0) == SKV_OK);
    fork_during(write_and_watch, rounds);

    CHECK(skv_resign(lock) == SKV_OK);
    printf("%lld\n", (long long)add(shared, "children", 0));
    skv_scan_close(scan);
    skv_watch_close(watch);
    skv_close(shared);
    return 0;
}
