/* See op_metrics.h. Operations of a block that follow each other and ended alike are added
 * together: a busy leader answers some hundred thousand a second. */
#include "shardkv/service/metrics/op_metrics.h"

#include "base/assert.h"
#include "base/outcomes.h"
#include "proto/answered.h"
#include "proto/limits.h"

#include <stdlib.h>

#define OPERATIONS_TOTAL  "shardkv_operations_total"
#define OPERATION_SECONDS "shardkv_operation_seconds"

static_assert(OPERATION_TIMES_COUNT == METRIC_TIMES_BOUNDS + 1, "the .proto has the same classes");

struct op_metrics {
    _Atomic uint64_t wanted_until_ns;    /* 0: nobody wants them */
    struct outcomes kinds[OP_KINDS_END]; /* whose `seconds` cover only answers */
    struct metric_times unanswered[OP_KINDS_END];
    _Atomic uint64_t failed;
    _Atomic uint64_t shards[SHARD_COUNT_MAX];
    struct hot_keys *hot_keys;
};

struct op_metrics *op_metrics_create(void)
{
    struct op_metrics *metrics = mem_calloc(1, sizeof(*metrics));
    metrics->hot_keys = hot_keys_create();
    return metrics;
}

struct hot_keys *op_metrics_hot_keys(struct op_metrics *metrics)
{
    return metrics->hot_keys;
}

void op_metrics_destroy(struct op_metrics *metrics)
{
    if (metrics != NULL) {
        hot_keys_destroy(metrics->hot_keys);
        free(metrics);
    }
}

void op_metrics_want(struct op_metrics *metrics, uint64_t until_ns)
{
    uint64_t before = atomic_load_explicit(&metrics->wanted_until_ns, memory_order_relaxed);
    while (before < until_ns &&
           !atomic_compare_exchange_weak_explicit(&metrics->wanted_until_ns, &before, until_ns,
                                                  memory_order_relaxed, memory_order_relaxed)) {
    }
}

uint64_t op_metrics_begin(struct op_metrics *metrics, const struct clock *clock)
{
    uint64_t until_ns = atomic_load_explicit(&metrics->wanted_until_ns, memory_order_relaxed);
    if (until_ns == 0) {
        return 0;
    }
    uint64_t now_ns = clock_now_ns(clock);
    if (now_ns <= until_ns) {
        return now_ns;
    }
    /* Without a look at the clock from now on; unless somebody has just asked again. */
    (void)atomic_compare_exchange_strong_explicit(&metrics->wanted_until_ns, &until_ns, 0,
                                                  memory_order_relaxed, memory_order_relaxed);
    return 0;
}

static bool is_answer(int error)
{
    return error == 0 || error == ERR_NOT_FOUND || error == ERR_VERSION_MISMATCH ||
           error == ERR_NOT_INTEGER || error == ERR_OVERFLOW;
}

/* Migrations, splits, merges and leader changes cause these. The client repeats the operation, or
 * already has. */
static bool is_redirect(int error)
{
    return error == ERR_NOT_LEADER || error == ERR_LEADER_LOST || error == ERR_SHUTDOWN ||
           error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING || error == ERR_CONFIG_BEHIND ||
           error == ERR_SHARD_RANGE || error == ERR_SEQUENCE_STALE;
}

void op_metrics_add_refused(struct op_metrics *metrics, enum op_kind kind, int error,
                            uint64_t count)
{
    ASSERT(op_is_known(kind));
    atomic_fetch_add_explicit(&metrics->kinds[kind].counts[err_to_wire(error)], count,
                              memory_order_relaxed);
    bool is_delayed = error == ERR_BUSY || error == ERR_SLOW_DOWN; /* by a lock or a throttle */
    if (!is_redirect(error) && !is_delayed) {
        atomic_fetch_add_explicit(&metrics->failed, count, memory_order_relaxed);
    }
}

/* A refusal is fast, so it would lower the latency of the answers. */
static void add_outcome(struct op_metrics *metrics, enum op_kind kind, int error, uint64_t ns,
                        uint64_t count)
{
    if (is_answer(error)) {
        outcomes_add(&metrics->kinds[kind], error, ns, count);
    } else {
        op_metrics_add_refused(metrics, kind, error, count);
        metric_times_add(&metrics->unanswered[kind], ns, count);
    }
}

static void add_to_shard(struct op_metrics *metrics, uint32_t shard, int error)
{
    if (is_answer(error) && shard < SHARD_COUNT_MAX) {
        atomic_fetch_add_explicit(&metrics->shards[shard], 1, memory_order_relaxed);
    }
}

/* A block's operations by shard. Threads share the counters of all shards, so each is added to once for a
 * block, not for every operation. */
enum { TALLY_SHARDS = 64 };
struct tally {
    uint64_t used; /* a bit for each that has a count */
    uint32_t shards[TALLY_SHARDS];
    uint32_t counts[TALLY_SHARDS];
};

static void tally_end_one(struct op_metrics *metrics, const struct tally *tally, uint32_t at)
{
    atomic_fetch_add_explicit(&metrics->shards[tally->shards[at]], tally->counts[at],
                              memory_order_relaxed);
}

static inline void tally_add(struct op_metrics *metrics, struct tally *tally, uint32_t shard)
{
    uint32_t at = shard % TALLY_SHARDS;
    bool used = (tally->used >> at & 1) != 0;
    if (used && tally->shards[at] == shard) {
        tally->counts[at]++;
        return;
    }
    if (used) {
        tally_end_one(metrics, tally, at);
    }
    tally->used |= 1ull << at;
    tally->shards[at] = shard;
    tally->counts[at] = 1;
}

static void tally_end(struct op_metrics *metrics, struct tally *tally)
{
    for (; tally->used != 0; tally->used &= tally->used - 1) {
        tally_end_one(metrics, tally, (uint32_t)__builtin_ctzll(tally->used));
    }
}

void op_metrics_see_key(struct op_metrics *metrics, struct bytes key)
{
    if (hot_keys_pick(metrics->hot_keys, 1) == 0) {
        hot_keys_take(metrics->hot_keys, key);
    }
}

void op_metrics_add(struct op_metrics *metrics, enum op_kind kind, uint32_t shard, int error,
                    uint64_t ns)
{
    ASSERT(op_is_known(kind));
    add_to_shard(metrics, shard, error);
    add_outcome(metrics, kind, error, ns, 1);
}

/* Operations that follow each other and ended alike are added together. */
struct run {
    struct op_metrics *metrics;
    const struct shard_map *map;
    uint64_t ns; /* that each of them took */
    uint64_t count;
    enum op_kind kind;
    int error;
    uint64_t picked; /* the key of the operation before which so many came is looked at */
    uint64_t came;
    struct tally tally;
};

static void run_end(struct run *run)
{
    if (run->count > 0) {
        add_outcome(run->metrics, run->kind, run->error, run->ns, run->count);
    }
    run->count = 0;
}

static inline void run_add(struct run *run, const struct answered_op *op)
{
    uint32_t shard = op_shard(&(struct op){.shard = op->shard, .key = op->key}, run->map);
    if (is_answer(op->error) && shard < SHARD_COUNT_MAX) {
        tally_add(run->metrics, &run->tally, shard);
    }
    if (run->came++ == run->picked) {
        hot_keys_take(run->metrics->hot_keys, op->key);
    }
    if (op->kind != run->kind || op->error != run->error) {
        run_end(run);
    }
    run->kind = op->kind;
    run->error = op->error;
    run->count++;
}

void op_metrics_add_block(struct op_metrics *metrics, const struct shard_map *map,
                          struct bytes block, int error, struct bytes results, uint64_t ns)
{
    struct block_reader operations;
    struct reader reader = {0};
    uint32_t count = 0;
    bool all_well = error == 0 && results.size == 0;
    if (block_open(block, &operations) != 0 ||
        (error == 0 && !all_well && results_open(results, &reader, &count) != 0)) {
        return;
    }
    struct run run;
    run.metrics = metrics;
    run.map = map;
    run.ns = ns;
    run.count = 0;
    run.kind = 0;
    run.error = 0;
    run.picked = hot_keys_pick(metrics->hot_keys, operations.header.count);
    run.came = 0;
    run.tally.used = 0;
    /* Copies that nobody else knows stay in the processor's registers. */
    struct reader at = operations.reader, result_at = reader;
    struct answered_op answered;
    while (error == 0 && all_well && answered_next(&at, NULL, &answered)) {
        run_add(&run, &answered);
    }
    while (error == 0 && !all_well && answered_next(&at, &result_at, &answered)) {
        if (answered.error != ERR_NOT_LEADER) { /* else the leader serves and counts it */
            run_add(&run, &answered);
        }
    }
    struct op op;
    while (error != 0 && block_next(&operations, &op) == 0) { /* it may not have been checked */
        run_add(&run, &(struct answered_op){op.kind, op.shard, op.key, error});
    }
    if (error == ERR_BUSY) { /* of a whole block: the server is overloaded */
        atomic_fetch_add_explicit(&metrics->failed, run.came, memory_order_relaxed);
    }
    tally_end(metrics, &run.tally);
    run_end(&run);
}

uint64_t op_metrics_of_shard(const struct op_metrics *metrics, uint32_t shard)
{
    ASSERT_CMP(shard, <, SHARD_COUNT_MAX);
    return atomic_load_explicit(&metrics->shards[shard], memory_order_relaxed);
}

static void sum_kind(const struct outcomes *outcomes, struct msg_operation_times *times)
{
    times->total_ns += atomic_load_explicit(&outcomes->seconds.sum_ns, memory_order_relaxed);
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        times->counts[i] +=
            atomic_load_explicit(&outcomes->seconds.counts[i], memory_order_relaxed);
    }
}

void op_metrics_sum(const struct op_metrics *metrics, struct msg_operation_counts *out)
{
    out->reads = (struct msg_operation_times){0};
    out->writes = (struct msg_operation_times){0};
    out->failed = atomic_load_explicit(&metrics->failed, memory_order_relaxed);
    for (unsigned kind = 0; kind < OP_KINDS_END; kind++) {
        if (op_is_known((enum op_kind)kind)) {
            sum_kind(&metrics->kinds[kind],
                     op_reads((enum op_kind)kind) ? &out->reads : &out->writes);
        }
    }
}

static void write_latency(const struct op_metrics *metrics, enum op_kind kind, const char *label,
                          struct buf *out)
{
    const struct metric_times *answered = &metrics->kinds[kind].seconds;
    const struct metric_times *unanswered = &metrics->unanswered[kind];
    struct metric_times all = {.sum_ns = answered->sum_ns + unanswered->sum_ns};
    for (size_t i = 0; i < OPERATION_TIMES_COUNT; i++) {
        all.counts[i] = answered->counts[i] + unanswered->counts[i];
    }
    metrics_histogram(out, OPERATION_SECONDS, label, &all);
}

void op_metrics_text(const struct op_metrics *metrics, struct buf *out)
{
    metrics_one(out, "shardkv_operations_failed_total", METRIC_COUNTER,
                "key operations that failed, without redirects, lock waits and throttling",
                (double)metrics->failed);
    metrics_head(out, OPERATIONS_TOTAL, METRIC_COUNTER,
                 "key operations that this replica answered, including batched ones");
#define LINES(NAME, number, word, Method, access, arguments, level, others, help, more)            \
    outcomes_text(out, OPERATIONS_TOTAL, "operation=\"" #word "\"", &metrics->kinds[OP_##NAME]);
    OPERATIONS(LINES)
    OPERATIONS_BATCH_ONLY(LINES)
#undef LINES
    metrics_head(out, OPERATION_SECONDS, METRIC_HISTOGRAM, "latency of key operations");
#define LINES(NAME, number, word, Method, access, arguments, level, others, help, more)            \
    write_latency(metrics, OP_##NAME, "operation=\"" #word "\"", out);
    OPERATIONS(LINES)
    OPERATIONS_BATCH_ONLY(LINES)
#undef LINES
}
