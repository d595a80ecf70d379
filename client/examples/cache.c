/* A cache that stays fresh: all rows under a prefix in memory, and every change of them as it is made.
 *
 *     cc cache.c -o cache $(pkg-config --cflags --libs shardkv)
 *     export SHARDKV_CONTROLLERS=127.0.0.1:7001
 *     ./cache PREFIX          # then a key a line on standard input: its value, from memory
 *
 * An empty line prints how many rows there are. On standard error it says when it has read the rows.
 *
 * How. The watch begins before the rows are read, so no change can fall between the two. A change that the rows have
 * already is left out by its version: versions of a key only grow. When the servers do not keep some changes any more,
 * because this program was paused or cut off for long, the watch says that something is lost, and goes on from now:
 * then the rows are read anew, in the same way.
 *
 * What it answers was true a moment ago, not now: other programs write meanwhile. Where that matters, ask the cluster
 * (skv_get), or let the write depend on the version that was seen (skv_cas).
 *
 * Copy it, and put your own map in the place of this one, which is a sorted array. */
#define _GNU_SOURCE
#include <err.h>
#include <poll.h>
#include <shardkv.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { ANSWER_MS = 10000, LOOK_MS = 20 };

struct row {
    char *key, *value;
    size_t key_size, value_size;
    uint64_t version;
    /* one that was deleted stays, with the version of that: an older change must not bring it back */
    bool present;
};

struct cache {
    struct row *rows;
    size_t count, capacity, present;
};

/* ---- the map ---- */

static int compare(const struct row *row, const void *key, size_t size)
{
    size_t both = row->key_size < size ? row->key_size : size;
    int order = memcmp(row->key, key, both);
    return order != 0 ? order : (row->key_size > size) - (row->key_size < size);
}

/* Where the key is, or belongs. */
static size_t place_of(const struct cache *cache, const void *key, size_t size)
{
    size_t low = 0, high = cache->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (compare(&cache->rows[middle], key, size) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static struct row *find(const struct cache *cache, const void *key, size_t size)
{
    size_t at = place_of(cache, key, size);
    return at < cache->count && compare(&cache->rows[at], key, size) == 0 ? &cache->rows[at] : NULL;
}

static char *copy(const void *bytes, size_t size)
{
    char *made = malloc(size + 1);
    if (made == NULL) {
        err(1, "cannot allocate a row");
    }
    if (size > 0) {
        memcpy(made, bytes, size);
    }
    return made;
}

static struct row *add(struct cache *cache, const void *key, size_t size)
{
    if (cache->count == cache->capacity) {
        cache->capacity = cache->capacity == 0 ? 64 : 2 * cache->capacity;
        cache->rows = realloc(cache->rows, cache->capacity * sizeof(*cache->rows));
        if (cache->rows == NULL) {
            err(1, "cannot allocate %zu rows", cache->capacity);
        }
    }
    size_t at = place_of(cache, key, size);
    memmove(&cache->rows[at + 1], &cache->rows[at], (cache->count - at) * sizeof(*cache->rows));
    cache->rows[at] = (struct row){.key = copy(key, size), .key_size = size};
    cache->count++;
    return &cache->rows[at];
}

/* `value` NULL: the key is gone. What the cache has in a newer version stays. */
static void learn(struct cache *cache, const void *key, size_t key_size, uint64_t version,
                  const void *value, size_t value_size)
{
    struct row *row = find(cache, key, key_size);
    row = row != NULL ? row : add(cache, key, key_size);
    if (row->version >= version) {
        return;
    }
    free(row->value);
    cache->present -= row->present;
    row->version = version;
    row->present = value != NULL;
    row->value = value != NULL ? copy(value, value_size) : NULL;
    row->value_size = value_size;
    cache->present += row->present;
}

static void forget_all(struct cache *cache)
{
    for (size_t i = 0; i < cache->count; i++) {
        free(cache->rows[i].key);
        free(cache->rows[i].value);
    }
    free(cache->rows);
    *cache = (struct cache){0};
}

/* ---- the cluster ---- */

/* With the watch open. */
static void read_rows(struct cache *cache, struct skv_client *client, const char *prefix)
{
    struct skv_scan_options options = {.size = sizeof(options)};
    options.prefix = prefix;
    options.prefix_size = strlen(prefix);
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_scan_open(client, &options, &scan, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    const struct skv_row *row;
    while ((row = skv_scan_next(scan, ANSWER_MS))->code == SKV_OK) {
        learn(cache, row->key, row->key_size, row->version, row->value, row->value_size);
    }
    if (row->code != SKV_NOT_FOUND) {
        errx(1, "cannot read the rows: %s", skv_code_text(row->code));
    }
    skv_scan_close(scan);
    fprintf(stderr, "%zu rows\n", cache->present);
}

/* Until there are no more just now. */
static void take_changes(struct cache *cache, struct skv_client *client, struct skv_watch *watch,
                         const char *prefix, uint32_t wait_ms)
{
    const struct skv_change *change;
    while ((change = skv_watch_next(watch, wait_ms))->outcome == SKV_DONE) {
        if (change->kind == SKV_CHANGE_LOST) {
            forget_all(cache);
            read_rows(cache, client, prefix);
        } else {
            const void *value = change->kind == SKV_CHANGE_PUT ? change->value : NULL;
            learn(cache, change->key, change->key_size, change->version, value, change->value_size);
        }
        wait_ms = 0;
    }
    if (change->code == SKV_DENIED) { /* final, so the cache would become stale */
        fprintf(stderr, "the watch has ended: %s\n", skv_code_text(change->code));
        exit(1);
    }
}

static void answer(const struct cache *cache, const char *key, size_t size)
{
    const struct row *row = size > 0 ? find(cache, key, size) : NULL;
    if (size == 0) {
        printf("%zu\n", cache->present);
    } else if (row == NULL || !row->present) {
        printf("(none)\n");
    } else {
        printf("%.*s\n", (int)row->value_size, row->value);
    }
    fflush(stdout);
}

int main(int argc, char **argv)
{
    if (argc != 2) {
        fprintf(stderr, "usage: %s PREFIX\n", argv[0]);
        return 2;
    }
    struct skv_client *client;
    struct skv_watch *watch;
    char why[SKV_ERROR_TEXT_BYTES];
    if (skv_open(NULL, &client, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    struct skv_watch_options options = {.size = sizeof(options)};
    options.prefix = argv[1];
    options.prefix_size = strlen(argv[1]);
    if (skv_watch_open(client, &options, ANSWER_MS, &watch, why, sizeof(why)) != SKV_OK) {
        errx(1, "%s", why);
    }
    setvbuf(stdin, NULL, _IONBF, 0); /* poll() does not see what lies in a buffer */
    struct cache cache = {0};
    read_rows(&cache, client, argv[1]);
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};
    char *line = NULL;
    size_t capacity = 0;
    ssize_t size = 0;
    while (size >= 0) {
        take_changes(&cache, client, watch, argv[1], LOOK_MS);
        if (poll(&input, 1, 0) > 0) {
            size = getline(&line, &capacity, stdin);
            if (size > 0) {
                answer(&cache, line, (size_t)size - (line[size - 1] == '\n'));
            }
        }
    }
    free(line);
    forget_all(&cache);
    skv_watch_close(watch);
    skv_close(client);
    return 0;
}
