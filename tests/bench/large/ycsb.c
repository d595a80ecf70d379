/* Runs one YCSB core workload (Cooper et al., 2010) through the library, and prints JSON.
 * The cluster must hold the keys that `shardkv-bench --preload-only` writes.
 *
 * Each worker has one operation in flight. Scans and transactions block, so their workers are
 * threads. The other workers start their next operation from the callback of the last one.
 * SHARDKV_TLS_CA, SHARDKV_TLS_CERT and SHARDKV_TLS_KEY enable TLS. */
#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/flags/flags.h"
#include "base/interpose/server_abseil.h"
#include "bench/load/histogram.h"
#include "bench/load/keys.h"
#include "client/shardkv.h"
#include "proto/shard_hash.h"
#include <inttypes.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEY_BYTES = 16, VALUE_BYTES = 128, VALUE_SPREAD = 4096, TIMEOUT_MS = 30000 };
enum operation {
    READ,
    READ_LATEST,
    UPDATE,
    INSERT,
    READ_MODIFY_WRITE,
    SCAN,
    SCAN_TEN,
    SCAN_FIRST,
    SCAN_FIFTY,
    TXN_ONE_GROUP,
    TXN_TWO_GROUPS
};

struct workload {
    const char *name;
    enum operation main, other;
    uint32_t main_percent;
    uint32_t worker_count;
};

static const struct workload workloads[] = {
    {"A", READ, UPDATE, 50, 1000},
    {"B", READ, UPDATE, 95, 1000},
    {"C", READ, READ, 100, 1000},
    {"D", READ_LATEST, INSERT, 95, 1000},
    {"E", SCAN, INSERT, 95, 16},
    {"F", READ, READ_MODIFY_WRITE, 50, 1000},
    {"ten", SCAN_TEN, SCAN_TEN, 100, 1},       /* not in YCSB: the latency of a short scan */
    {"first", SCAN_FIRST, SCAN_FIRST, 100, 1}, /* the same from the first key */
    {"fifty", SCAN_FIFTY, SCAN_FIFTY, 100, 16},
    {"fifty64", SCAN_FIFTY, SCAN_FIFTY, 100, 64},
    {"one-group", TXN_ONE_GROUP, TXN_ONE_GROUP, 100, 1}, /* two puts in different shards */
    {"two-groups", TXN_TWO_GROUPS, TXN_TWO_GROUPS, 100, 1},
};

struct run {
    const struct workload *workload;
    struct skv_client *client;
    struct zipf zipf;
    uint64_t key_count;
    char **owners; /* the group of each shard */
    uint32_t shard_count;
    uint64_t start_ns, end_ns; /* the measured interval */
    uint8_t values[VALUE_BYTES + VALUE_SPREAD];
    atomic_uint_fast64_t inserts_started, inserts_done;
    sem_t finished;
    pthread_mutex_t mutex;
    struct histogram latency;
};

struct worker {
    struct run *run;
    struct rng rng;
    enum operation operation;
    uint64_t started_ns;
    char key[KEY_BYTES];
};

static void check(int code)
{
    if (code != SKV_OK) {
        (void)fprintf(stderr, "error: an operation failed with code %d\n", code);
        _Exit(1);
    }
}

static uint64_t choose_key(struct worker *worker)
{
    struct run *run = worker->run;
    if (worker->operation == INSERT) {
        return run->key_count + atomic_fetch_add(&run->inserts_started, 1);
    }
    if (worker->operation >= SCAN_TEN) {
        return rng_below(&worker->rng, run->key_count);
    }
    uint64_t rank = zipf_next(&run->zipf, &worker->rng);
    if (worker->operation == READ_LATEST) {
        return run->key_count + atomic_load(&run->inserts_done) - 1 - rank;
    }
    return key_scatter(rank, run->key_count);
}

/* Records the worker's last operation and chooses its next one. Returns false when time is up. */
static bool advance(struct worker *worker)
{
    struct run *run = worker->run;
    uint64_t now_ns = clock_now_ns(clock_system());
    if (now_ns >= run->end_ns) {
        sem_post(&run->finished);
        return false;
    }
    if (now_ns >= run->start_ns && worker->started_ns != 0) {
        pthread_mutex_lock(&run->mutex);
        histogram_record(&run->latency, now_ns - worker->started_ns);
        pthread_mutex_unlock(&run->mutex);
    }
    bool is_main = rng_below(&worker->rng, 100) < run->workload->main_percent;
    worker->operation = is_main ? run->workload->main : run->workload->other;
    worker->started_ns = now_ns;
    key_write(worker->key, KEY_BYTES, choose_key(worker));
    return true;
}

static const uint8_t *choose_value(struct worker *worker)
{
    return worker->run->values + rng_below(&worker->rng, VALUE_SPREAD);
}

static void on_done(void *context, const struct skv_result *result);

static void start(struct worker *worker)
{
    struct skv_command command = {
        .op = SKV_GET, .key = worker->key, .key_size = KEY_BYTES, .timeout_ms = TIMEOUT_MS};
    if (worker->operation == UPDATE || worker->operation == INSERT) {
        command.op = SKV_PUT;
        command.value = choose_value(worker);
        command.value_size = VALUE_BYTES;
    }
    check(skv_start(worker->run->client, &command, on_done, worker));
}

static void on_done(void *context, const struct skv_result *result)
{
    struct worker *worker = context;
    /* Inserts may complete out of order, so one of the latest keys may not exist yet. */
    if (worker->operation != READ_LATEST || result->code != SKV_NOT_FOUND) {
        check(result->code);
    }
    if (worker->operation == INSERT) {
        atomic_fetch_add(&worker->run->inserts_done, 1);
    }
    if (worker->operation == READ_MODIFY_WRITE) {
        worker->operation = UPDATE;
        start(worker);
    } else if (advance(worker)) {
        start(worker);
    }
}

static void scan_rows(struct worker *worker, uint64_t limit)
{
    struct skv_scan_options options = {
        .size = sizeof(options), .prefix = "0", .prefix_size = 1, .limit = limit};
    if (worker->operation != SCAN_FIRST) {
        options.from = worker->key;
        options.from_size = KEY_BYTES;
    }
    struct skv_scan *scan = NULL;
    char why[256];
    check(skv_scan_open(worker->run->client, &options, &scan, why, sizeof(why)));
    check(skv_scan_next(scan, TIMEOUT_MS)->code); /* the start key exists */
    int code = SKV_OK;
    while (code != SKV_NOT_FOUND) {
        check(code);
        code = skv_scan_next(scan, TIMEOUT_MS)->code;
    }
    skv_scan_close(scan);
}

static void choose_second_key(struct worker *worker, char key[KEY_BYTES])
{
    const struct run *run = worker->run;
    uint32_t first = shard_of_key(bytes_of(worker->key, KEY_BYTES), run->shard_count);
    for (int attempt = 0; attempt < 100000; attempt++) {
        key_write(key, KEY_BYTES, choose_key(worker));
        uint32_t second = shard_of_key(bytes_of(key, KEY_BYTES), run->shard_count);
        bool is_same_group = strcmp(run->owners[first], run->owners[second]) == 0;
        if (second != first && is_same_group == (worker->operation == TXN_ONE_GROUP)) {
            return;
        }
    }
    (void)fputs("error: the cluster has too few shards or groups for this workload\n", stderr);
    _Exit(1);
}

static void put_pair(struct worker *worker)
{
    char second[KEY_BYTES];
    choose_second_key(worker, second);
    const struct skv_step steps[] = {
        {SKV_THEN_PUT, worker->key, KEY_BYTES, choose_value(worker), VALUE_BYTES, 0},
        {SKV_THEN_PUT, second, KEY_BYTES, choose_value(worker), VALUE_BYTES, 0}};
    struct skv_result result;
    check(skv_txn(worker->run->client, steps, 2, sizeof(steps[0]), TIMEOUT_MS, &result));
    skv_result_free(&result);
}

static void *run_blocking(void *context)
{
    struct worker *worker = context;
    while (advance(worker)) {
        if (worker->operation == INSERT) {
            struct skv_result result;
            check(skv_put(worker->run->client, worker->key, KEY_BYTES, choose_value(worker),
                          VALUE_BYTES, TIMEOUT_MS, &result));
        } else if (worker->operation >= TXN_ONE_GROUP) {
            put_pair(worker);
        } else if (worker->operation == SCAN_FIFTY) {
            scan_rows(worker, 50);
        } else {
            scan_rows(worker, worker->operation == SCAN ? 1 + rng_below(&worker->rng, 100) : 10);
        }
    }
    return NULL;
}

static void run_workers(struct run *run, struct rng *rng)
{
    uint32_t count = run->workload->worker_count;
    struct worker *workers = mem_calloc(count, sizeof(*workers));
    for (uint32_t i = 0; i < count; i++) {
        workers[i].run = run;
        rng_init(&workers[i].rng, rng_next(rng));
        if (run->workload->main >= SCAN) {
            pthread_t thread;
            int error = pthread_create(&thread, NULL, run_blocking, &workers[i]);
            ASSERT(error == 0);
            pthread_detach(thread);
        } else if (advance(&workers[i])) {
            start(&workers[i]);
        }
    }
    for (uint32_t i = 0; i < count; i++) {
        sem_wait(&run->finished);
    }
    free(workers);
}

int main(int argc, char **argv)
{
    static struct run run = {.mutex = PTHREAD_MUTEX_INITIALIZER};
    uint64_t seconds = 0;
    for (size_t i = 0; argc >= 5 && i < sizeof(workloads) / sizeof(workloads[0]); i++) {
        if (strcmp(argv[2], workloads[i].name) == 0) {
            run.workload = &workloads[i];
        }
    }
    if (run.workload == NULL || parse_uint(argv[3], &run.key_count) != 0 || run.key_count == 0 ||
        parse_uint(argv[4], &seconds) != 0 || seconds == 0 ||
        (run.workload->main >= TXN_ONE_GROUP && argc == 5)) {
        (void)fputs(
            "usage: shardkv-ycsb CONTROLLERS A|B|C|D|E|F|ten|first|fifty|fifty64 KEYS SECONDS\n"
            "       shardkv-ycsb CONTROLLERS one-group|two-groups KEYS SECONDS "
            "GROUP_OF_EACH_SHARD...\n",
            stderr);
        return 2;
    }
    server_abseil_disable_deadlock_detection();
    char why[256];
    run.owners = argv + 5;
    run.shard_count = (uint32_t)argc - 5;
    const struct skv_options options = {.controllers = argv[1],
                                        .tls_ca_file = getenv("SHARDKV_TLS_CA"),
                                        .tls_certificate_file = getenv("SHARDKV_TLS_CERT"),
                                        .tls_key_file = getenv("SHARDKV_TLS_KEY")};
    if (skv_open(&options, &run.client, why, sizeof(why))) {
        (void)fprintf(stderr, "error: %s\n", why);
        return 1;
    }
    struct rng rng;
    rng_init(&rng, 1);
    for (size_t i = 0; i < sizeof(run.values); i++) {
        run.values[i] = (uint8_t)rng_next(&rng);
    }
    zipf_init(&run.zipf, run.key_count, 0.99);
    histogram_init(&run.latency);
    sem_init(&run.finished, 0, 0);
    run.start_ns = clock_now_ns(clock_system()) + NS_PER_S / 2;
    run.end_ns = run.start_ns + seconds * NS_PER_S;
    run_workers(&run, &rng);
    skv_close(run.client);
    printf("{\"per_second\":%" PRIu64 ",\"p50_ns\":%" PRIu64 ",\"p99_ns\":%" PRIu64
           ",\"inserted\":%" PRIu64 "}\n",
           run.latency.count / seconds, histogram_quantile_ns(&run.latency, 50000),
           histogram_quantile_ns(&run.latency, 99000), (uint64_t)run.inserts_started);
    return 0;
}
