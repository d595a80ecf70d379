/* skv_scan_... over real processes: rows are read while shards move, leaders are killed and others write.
 * Rows that were there all the time come exactly once and in order, and none that never was. */
#include "base/rng.h"
#include "client/shardkv.h"
#include "backup/formats/jsonl.h"
#include "support/cluster/harness.h"
#include "support/ports.h"
#include "support/suite.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARDS = 16, ROWS = 24000, TIMEOUT_MS = 60000, PAGE_ROWS = 3000, KINDS = 6 };

static struct cluster cluster;
static atomic_bool stop;
static atomic_uint moves, scans, rows_given;

/* ---- the rows ---- */

enum life { STAYS, IS_REWRITTEN, COMES_AND_GOES };

static enum life life_of(uint32_t i)
{
    return i % 8 == 3 ? IS_REWRITTEN : i % 8 == 7 ? COMES_AND_GOES : STAYS;
}

/* Beginnings with the first and the last byte there is, and a tag. */
static struct bytes key_of(uint32_t i, char out[32])
{
    static const char *const beginnings[] = {"", "\xff\xff", "{tag}", "\xff", ""};
    int size = snprintf(out, 32, "%s%crow-%05u", beginnings[i % 5], i % 5 == 4 ? 0 : 'k', i);
    return bytes_of(out, (size_t)size);
}

static int value_of(uint32_t i, uint64_t round, char out[32])
{
    return snprintf(out, 32, "%u in round %llu", i, (unsigned long long)round);
}

static void load_rows(void)
{
    char path[300], key[32], text[32];
    snprintf(path, sizeof(path), "%s/in.jsonl", cluster.dir);
    FILE *file = fopen(path, "we");
    CHECK(file != NULL);
    for (uint32_t i = 0; i < ROWS; i++) {
        struct bytes value = bytes_of(text, (size_t)value_of(i, 0, text));
        CHECK_EQ(jsonl_print(file, key_of(i, key), &value), 0);
    }
    CHECK_EQ(fclose(file), 0);
    CHECK_EQ(cluster_ctl(&cluster, 120, NULL, "load", path, NULL), 0);
}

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

/* ---- who disturbs ---- */

static void *write_rows(void *context)
{
    struct skv_client *client = open_client();
    struct rng rng;
    rng_init(&rng, 1);
    (void)context;
    for (uint64_t round = 1; !atomic_load(&stop); round++) {
        char key_text[32], value[32];
        uint32_t i = (uint32_t)rng_below(&rng, ROWS / 8) * 8 + (round % 2 == 0 ? 3 : 7);
        struct bytes key = key_of(i, key_text);
        struct skv_result result = {0};
        if (life_of(i) == COMES_AND_GOES && rng_below(&rng, 2) == 0) {
            (void)skv_delete(client, key.data, key.size, TIMEOUT_MS, &result);
        } else {
            (void)skv_put(client, key.data, key.size, value, (size_t)value_of(i, round, value),
                          TIMEOUT_MS, &result);
        }
        CHECK_EQ(result.outcome, SKV_DONE);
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
        /* While leaders die a move may not be settled in time: it goes on, and is not counted. */
        int code = cluster_ctl(&cluster, 90, NULL, "move", "--wait", "--timeout=30s", shard,
                               i / SHARDS % 2 == 0 ? "2" : "1", NULL);
        atomic_fetch_add(&moves, code == 0);
    }
    return NULL;
}

/* ---- who reads ---- */

struct reading {
    struct skv_scan_options options;
    uint8_t seen[ROWS];
    uint8_t last[32];
    size_t last_size;
    uint32_t count;
};

static void take_row(struct reading *reading, const struct skv_row *row)
{
    char wanted[32], text[64];
    struct bytes key = bytes_of(row->key, row->key_size);
    CHECK_CMP(key.size, >=, 10);
    snprintf(text, sizeof(text), "%.5s", (const char *)key.data + key.size - 5);
    uint32_t i = (uint32_t)strtoul(text, NULL, 10);
    CHECK_CMP(i, <, ROWS);
    CHECK(bytes_equal(key, key_of(i, wanted))); /* or it never was */
    if (reading->last_size > 0) {
        int order = bytes_compare(bytes_of(reading->last, reading->last_size), key);
        CHECK(reading->options.backward ? order > 0 : order < 0);
    }
    memcpy(reading->last, key.data, key.size);
    reading->last_size = key.size;
    if (reading->options.keys_only) {
        CHECK_EQ(row->value_size, 0);
    } else {
        uint32_t number = ROWS;
        unsigned long long round = 0;
        snprintf(text, sizeof(text), "%.*s", (int)row->value_size, (const char *)row->value);
        CHECK_EQ(sscanf(text, "%u in round %llu", &number, &round), 2);
        CHECK_EQ(number, i);
        CHECK(round == 0 || life_of(i) != STAYS);
    }
    CHECK_CMP(row->version, >, 0);
    CHECK_EQ(reading->seen[i], 0);
    reading->seen[i] = 1;
    reading->count++;
    atomic_fetch_add(&rows_given, 1);
}

/* Up to the end or the limit. */
static void read_on(struct skv_client *client, struct reading *reading, struct buf *cursor)
{
    struct skv_scan *scan;
    char why[SKV_ERROR_TEXT_BYTES];
    const struct skv_row *row;
    if (skv_scan_open(client, &reading->options, &scan, why, sizeof(why)) != SKV_OK) {
        FAIL("%s", why);
    }
    while ((row = skv_scan_next(scan, TIMEOUT_MS))->code == SKV_OK) {
        CHECK_EQ(row->outcome, SKV_DONE);
        take_row(reading, row);
    }
    CHECK_EQ(row->code, SKV_NOT_FOUND);
    size_t size;
    const void *bytes = skv_scan_cursor(scan, &size);
    buf_clear(cursor);
    buf_append(cursor, bytes, size);
    skv_scan_close(scan);
}

/* Page after page, each by a client of its own, as if by another process. */
static void read_pages(struct reading *reading)
{
    struct buf cursors[2] = {{0}, {0}};
    uint32_t before;
    reading->options.limit = PAGE_ROWS;
    for (uint32_t page = 0;; page++) {
        struct skv_client *client = open_client();
        before = reading->count;
        read_on(client, reading, &cursors[page % 2]);
        skv_close(client);
        if (reading->count - before < PAGE_ROWS) {
            break;
        }
        reading->options.cursor = cursors[page % 2].data;
        reading->options.cursor_size = cursors[page % 2].size;
    }
    buf_deinit(&cursors[0]);
    buf_deinit(&cursors[1]);
}

static void check_reading(const struct reading *reading, bool tagged)
{
    for (uint32_t i = 0; i < ROWS; i++) {
        bool wanted = !tagged || i % 5 == 2;
        if (reading->seen[i] > wanted ||
            (!reading->seen[i] && wanted && life_of(i) != COMES_AND_GOES)) {
            FAIL("row %u was given %u times", i, reading->seen[i]);
        }
    }
}

static void read_once(struct skv_client *client, uint32_t kind)
{
    struct reading *reading = calloc(1, sizeof(*reading));
    struct buf cursor = {0};
    reading->options = (struct skv_scan_options){.size = sizeof(reading->options)};
    reading->options.backward = kind % 2;
    reading->options.keys_only = kind == 2;
    reading->options.bytes_max = kind == 2 || kind == 3 ? 200000 : 0; /* little is fetched ahead */
    if (kind == 4) {
        reading->options.tag = "tag";
        reading->options.tag_size = 3;
    }
    if (kind == 0 || kind == 5) {
        read_pages(reading);
    } else {
        read_on(client, reading, &cursor);
    }
    check_reading(reading, kind == 4);
    buf_deinit(&cursor);
    free(reading);
    atomic_fetch_add(&scans, 1);
}

static void *read_rows(void *context)
{
    struct skv_client *client = open_client();
    (void)context;
    for (uint32_t i = 0; !atomic_load(&stop); i++) {
        read_once(client, i % KINDS);
    }
    skv_close(client);
    return NULL;
}

/* ---- the test ---- */

static bool rows_have_come(void *context)
{
    return atomic_load(&rows_given) >= *(uint32_t *)context;
}

/* In the midst of scans: each time some more rows have been given. */
static uint32_t kill_leaders(uint32_t scans_min, uint32_t moves_min, uint32_t kills_min)
{
    struct rng rng;
    uint32_t kills = 0;
    double limit = now_seconds() + 300;
    rng_init(&rng, 2);
    while (atomic_load(&scans) < scans_min || atomic_load(&moves) < moves_min ||
           kills < kills_min) {
        CHECK_CMP(now_seconds(), <, limit);
        uint32_t rows = atomic_load(&rows_given) + (uint32_t)rng_below(&rng, 2 * ROWS);
        CHECK(wait_until(rows_have_come, &rows, 120));
        struct process *leader = cluster_leader(&cluster, 1 + kills % 2, 60);
        CHECK(leader != NULL);
        process_kill(leader);
        process_start(&cluster, leader);
        kills++;
    }
    return kills;
}

static void scans_while_everything_moves(void)
{
    char one[512], two[512];
    void *(*const disturbers[])(void *) = {write_rows, move_shards, read_rows};
    enum { COUNT = sizeof(disturbers) / sizeof(disturbers[0]) };
    pthread_t threads[COUNT];
    cluster_create(&cluster, "scans", SHARDS);
    cluster.keep = true; /* until it has passed */
    cluster_start_group(&cluster, 1);
    cluster_start_group(&cluster, 2);
    cluster_group_spec(&cluster, 1, one, sizeof(one));
    cluster_group_spec(&cluster, 2, two, sizeof(two));
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=30s", one, two, NULL), 0);
    load_rows();
    for (int i = 0; i < COUNT; i++) {
        CHECK_EQ(pthread_create(&threads[i], NULL, disturbers[i], NULL), 0);
    }
    uint32_t kills = kill_leaders(2 * KINDS, 6, 8);
    atomic_store(&stop, true);
    for (int i = 0; i < COUNT; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
    }
    printf("%u scans, %u rows, while %u shards moved and %u leaders were killed\n",
           atomic_load(&scans), atomic_load(&rows_given), atomic_load(&moves), kills);
    cluster.keep = false;
    cluster_destroy(&cluster);
}

/* ---- the number of calls ---- */

enum { GROUPS = 2 };
static char metrics_addresses[GROUPS][PORT_ADDRESS_BYTES];

static uint64_t count_scan_calls(void)
{
    static const char name[] = "shardkv_rpc_calls_total{method=\"shardkv.v1.Kv/Scan\"";
    static char fetch[] = "import http.client, sys\n"
                          "server = http.client.HTTPConnection(sys.argv[1])\n"
                          "server.request('GET', '/metrics')\n"
                          "print(server.getresponse().read().decode())";
    uint64_t count = 0;
    for (int i = 0; i < GROUPS; i++) {
        struct buf text = {0};
        char *const argv[] = {"/usr/bin/env", "python3", "-c", fetch, metrics_addresses[i], NULL};
        CHECK_EQ(program_run(argv, 60, &text), 0);
        buf_append(&text, "", 1);
        for (char *at = strstr((char *)text.data, name); at != NULL; at = strstr(at + 1, name)) {
            count += strtoull(strchr(at, '}') + 1, NULL, 10);
        }
        buf_deinit(&text);
    }
    return count;
}

/* Reads the first ten rows of those that begin with "k". gives */
static struct skv_scan *read_ten(struct skv_client *client, struct skv_scan_options options)
{
    struct skv_scan *scan;
    options.size = sizeof(options);
    options.prefix = "k";
    options.prefix_size = 1;
    CHECK_EQ(skv_scan_open(client, &options, &scan, NULL, 0), SKV_OK);
    for (uint32_t i = 0; i < 10; i++) {
        char key[32];
        const struct skv_row *row = skv_scan_next(scan, TIMEOUT_MS);
        CHECK_EQ(row->code, SKV_OK);
        CHECK(bytes_equal(bytes_of(row->key, row->key_size),
                          key_of(options.backward ? ROWS - 5 * (i + 1) : 5 * i, key)));
    }
    return scan;
}

/* The scan continues by shard, and still reports the one shard that changed since its start. */
static void check_long_scan(struct skv_client *client)
{
    struct skv_result result;
    struct skv_scan *scan = read_ten(client, (struct skv_scan_options){0});
    CHECK_EQ(skv_put(client, "kz", 2, "", 0, TIMEOUT_MS, &result), SKV_OK);
    for (uint32_t i = 10; i < ROWS / 5 + 1; i++) {
        CHECK_EQ(skv_scan_next(scan, TIMEOUT_MS)->code, SKV_OK);
    }
    CHECK_EQ(skv_scan_next(scan, TIMEOUT_MS)->code, SKV_NOT_FOUND);
    CHECK_EQ(skv_scan_changed(scan), 1);
    skv_scan_close(scan);
}

static uint64_t count_calls_for_rows(struct skv_client *client, const char *prefix, uint32_t limit)
{
    const struct skv_scan_options options = {
        .size = sizeof(options), .prefix = prefix, .prefix_size = strlen(prefix), .limit = limit};
    struct skv_scan *scan;
    uint64_t before = count_scan_calls();
    CHECK_EQ(skv_scan_open(client, &options, &scan, NULL, 0), SKV_OK);
    for (uint32_t i = 0; i <= limit; i++) {
        CHECK_EQ(skv_scan_next(scan, TIMEOUT_MS)->code, i < limit ? SKV_OK : SKV_NOT_FOUND);
    }
    skv_scan_close(scan);
    return count_scan_calls() - before;
}

/* Each group is asked for its share of the limit. One that has all the rows is asked again. */
static void check_shares(struct skv_client *client)
{
    enum { TAGGED_ROWS = 50 };
    CHECK_EQ(count_calls_for_rows(client, "k", 400), GROUPS);
    for (uint32_t i = 0; i < TAGGED_ROWS; i++) {
        char key[32];
        struct skv_result result;
        size_t size = (size_t)snprintf(key, sizeof(key), "z{one}%u", i);
        CHECK_EQ(skv_put(client, key, size, "", 0, TIMEOUT_MS, &result), SKV_OK);
    }
    CHECK_EQ(count_calls_for_rows(client, "z", TAGGED_ROWS), GROUPS + 1);
}

static void first_rows_take_one_call_per_group(void)
{
    static const struct skv_scan_options cases[] = {
        {.limit = 10}, {0}, {.backward = 1}, {.limit = 100, .keys_only = 1}, {.consistent = 1}};
    char specs[GROUPS][512];
    cluster_create(&cluster, "calls", 1024);
    for (uint32_t i = 0; i < GROUPS; i++) {
        cluster_add_group_of(&cluster, i + 1, 1);
        struct process *process = cluster_find(&cluster, i + 1, 1);
        process->arguments[0] = "--metrics";
        process->arguments[1] = port_take_address(metrics_addresses[i]);
        process_start(&cluster, process);
        cluster_group_spec(&cluster, i + 1, specs[i], sizeof(specs[i]));
    }
    CHECK_EQ(cluster_ctl(&cluster, 90, NULL, "join", "--wait", "--timeout=60s", specs[0], specs[1],
                         NULL),
             0);
    load_rows();
    struct skv_client *client = open_client();
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        uint64_t before = count_scan_calls();
        skv_scan_close(read_ten(client, cases[i]));
        CHECK_EQ(count_scan_calls() - before, GROUPS);
    }
    check_shares(client);
    check_long_scan(client);
    skv_close(client);
    cluster_destroy(&cluster);
}

int main(int argc, char **argv)
{
    const struct suite_test tests[] = {
        {"OneCallPerGroup", first_rows_take_one_call_per_group},
        {"RowsWhileShardsMoveAndLeadersDie", scans_while_everything_moves},
    };
    return suite_main(argc, argv, tests, sizeof(tests) / sizeof(tests[0]));
}
