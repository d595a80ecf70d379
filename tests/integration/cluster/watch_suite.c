/* skv_watch_... over real processes: keys that are written all the time are watched while shards move and leaders are
 * killed. Each key's writer counts, so a watcher knows which change has to be the next: one that is missing, comes
 * twice or comes out of order is seen at once. */
#include "base/rng.h"
#include "client/shardkv.h"
#include "support/cluster/harness.h"
#include "support/suite.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SHARDS = 16,
    KEYS = 32,
    WRITERS = 4,
    /* of all keys; of all, from a token in another client again and again; of one key */
    WATCHERS = 3,
    TIMEOUT_MS = 60000,
    VALUE_NUMBERS = 40, /* then it begins anew */
    KILLS = 8,
    MOVES = 6,
    TOLD = 20000,
};

static struct cluster cluster;
static atomic_bool stop, all_written;
static atomic_uint moves, told;
static uint32_t written[KEYS]; /* by its writer, read when that has ended */

struct watcher {
    uint32_t number;
    uint32_t next[KEYS];
    uint64_t versions[KEYS];
    struct buf token;
};

static struct skv_client *open_client(void)
{
    struct skv_client *client;
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_options options = {
        .controllers = cluster.controllers, .cluster = cluster.name, .open_timeout_ms = TIMEOUT_MS};
    if (skv_open(&options, &client, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    return client;
}

static void *write_keys(void *context)
{
    struct skv_client *client = open_client();
    uint32_t first = *(const uint32_t *)context;
    for (uint32_t round = 0; !atomic_load(&stop); round++) {
        uint32_t i = first + round % (KEYS / WRITERS) * WRITERS;
        char key[16], value[16];
        int key_size = snprintf(key, sizeof(key), "count-%02u", i);
        int size = snprintf(value, sizeof(value), "%u;", written[i]);
        struct skv_result result;
        int code =
            written[i] % VALUE_NUMBERS == 0
                ? skv_put(client, key, (size_t)key_size, value, (size_t)size, TIMEOUT_MS, &result)
                : skv_append(client, key, (size_t)key_size, value, (size_t)size, TIMEOUT_MS,
                             &result);
        CHECK_EQ(code, SKV_OK);
        written[i]++;
    }
    skv_close(client);
    return NULL;
}

static void *move_shards(void *context)
{
    (void)context;
    for (uint32_t i = 0; !atomic_load(&stop); i++) {
        char shard[16];
        snprintf(shard, sizeof(shard), "%u", i * 7 % SHARDS);
        int code = cluster_ctl(&cluster, 90, NULL, "move", "--wait", "--timeout=30s", shard,
                               i / SHARDS % 2 == 0 ? "2" : "1", NULL);
        atomic_fetch_add(&moves, code == 0);
    }
    return NULL;
}

static void take(struct watcher *watcher, const struct skv_change *change)
{
    uint32_t i = KEYS;
    char text[1024], wanted[1024];
    CHECK_EQ(change->kind, SKV_CHANGE_PUT);
    snprintf(text, sizeof(text), "%.*s", (int)change->key_size, (const char *)change->key);
    CHECK_EQ(sscanf(text, "count-%u", &i), 1);
    CHECK_CMP(i, <, KEYS);
    size_t size = 0;
    uint32_t number = watcher->next[i]++;
    for (uint32_t j = number - number % VALUE_NUMBERS; j <= number; j++) {
        size += (size_t)snprintf(wanted + size, sizeof(wanted) - size, "%u;", j);
    }
    snprintf(text, sizeof(text), "%.*s", (int)change->value_size, (const char *)change->value);
    if (strcmp(text, wanted) != 0) {
        FAIL("watcher %u: key %u became '%s', the next was '%s'", watcher->number, i, text, wanted);
    }
    CHECK_CMP(change->version, >, watcher->versions[i]);
    watcher->versions[i] = change->version;
    atomic_fetch_add(&told, 1);
}

static uint32_t keys_of(const struct watcher *watcher)
{
    return watcher->number == 2 ? 1 : KEYS;
}

static bool has_all(const struct watcher *watcher)
{
    return atomic_load(&all_written) &&
           memcmp(watcher->next, written, keys_of(watcher) * sizeof(written[0])) == 0;
}

/* Until `count` more have come, or none comes any more once everything has stopped. */
static void watch_on(struct watcher *watcher, uint32_t count)
{
    struct skv_client *client = open_client();
    struct skv_watch *watch;
    char why[SKV_ERROR_TEXT_BYTES];
    struct skv_watch_options options = {
        .size = sizeof(options), .token = watcher->token.data, .token_size = watcher->token.size};
    if (watcher->number == 2) {
        options.key = "count-00";
        options.key_size = 8;
    } else {
        options.prefix = "count-";
        options.prefix_size = 6;
    }
    if (skv_watch_open(client, &options, TIMEOUT_MS, &watch, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    while (count > 0) {
        bool stopped = atomic_load(&stop);
        /* One who has all may still be told something twice. */
        const struct skv_change *change =
            skv_watch_next(watch, stopped && !has_all(watcher) ? 5000 : 100);
        if (change->outcome == SKV_DONE) {
            take(watcher, change);
            count--;
        } else if (stopped && change->code == SKV_TIMEOUT) {
            break;
        }
    }
    size_t size;
    const void *token = skv_watch_token(watch, &size);
    buf_clear(&watcher->token);
    buf_append(&watcher->token, token, size);
    skv_watch_close(watch);
    skv_close(client);
}

static void *watch_keys(void *context)
{
    struct watcher *watcher = context;
    while (!atomic_load(&stop)) {
        watch_on(watcher, watcher->number == 1 ? 500 : UINT32_MAX);
    }
    watch_on(watcher, UINT32_MAX); /* the rest */
    return NULL;
}

static bool more_was_told(void *context)
{
    return atomic_load(&told) >= *(uint32_t *)context;
}

static uint32_t kill_leaders(void)
{
    struct rng rng;
    uint32_t kills = 0;
    double limit = now_seconds() + 300;
    rng_init(&rng, 3);
    while (kills < KILLS || atomic_load(&moves) < MOVES || atomic_load(&told) < TOLD) {
        CHECK_CMP(now_seconds(), <, limit);
        uint32_t until = atomic_load(&told) + 1000 + (uint32_t)rng_below(&rng, 2000);
        CHECK(wait_until(more_was_told, &until, 120));
        struct process *leader = cluster_leader(&cluster, 1 + kills % 2, 60);
        CHECK(leader != NULL);
        process_kill(leader);
        process_start(&cluster, leader);
        kills++;
    }
    return kills;
}

static void start(pthread_t *thread, void *(*run)(void *), void *context)
{
    CHECK_EQ(pthread_create(thread, NULL, run, context), 0);
}

static void each_change_once(void)
{
    char one[512], two[512];
    pthread_t mover, writers[WRITERS], threads[WATCHERS];
    uint32_t numbers[WRITERS];
    struct watcher *watchers = calloc(WATCHERS, sizeof(*watchers));
    cluster_create(&cluster, "watches", SHARDS);
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 1);
    cluster_start_group(&cluster, 2);
    cluster_group_spec(&cluster, 1, one, sizeof(one));
    cluster_group_spec(&cluster, 2, two, sizeof(two));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", one, two, NULL), 0);
    for (uint32_t i = 0; i < WATCHERS; i++) {
        watchers[i].number = i;
        watch_on(&watchers[i], 0); /* from here on, before anything is written */
        start(&threads[i], watch_keys, &watchers[i]);
    }
    for (uint32_t i = 0; i < WRITERS; i++) {
        numbers[i] = i;
        start(&writers[i], write_keys, &numbers[i]);
    }
    start(&mover, move_shards, NULL);
    uint32_t kills = kill_leaders();
    atomic_store(&stop, true);
    CHECK_EQ(pthread_join(mover, NULL), 0);
    for (uint32_t i = 0; i < WRITERS; i++) {
        CHECK_EQ(pthread_join(writers[i], NULL), 0);
    }
    atomic_store(&all_written, true);
    for (uint32_t i = 0; i < WATCHERS; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
        watch_on(&watchers[i],
                 UINT32_MAX); /* what was written since it had heard nothing for long */
        for (uint32_t key = 0; key < keys_of(&watchers[i]); key++) {
            CHECK_EQ(watchers[i].next[key], written[key]);
        }
        buf_deinit(&watchers[i].token);
    }
    free(watchers);
    printf("%u changes told, while %u shards moved and %u leaders were killed\n",
           atomic_load(&told), atomic_load(&moves), kills);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"EachChangeOnce", each_change_once},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
