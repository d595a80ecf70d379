/* Process-wide counters, gauges and histograms, registered once, read as text: Prometheus'
 * exposition format. Updating is one or two relaxed atomics; no lock, no allocation. The table
 * of names is fixed when the process starts; a name defined twice stops it there.
 *
 * A scope (base/threads/scope.h) has values of its own. Reading in a scope adds the process's values to them.
 *
 * What has labels, or is only worked out when somebody asks, is told by its owner with
 * metrics_head and the functions behind it. */
#ifndef BASE_METRICS_H
#define BASE_METRICS_H

#include "base/bytes.h"
#include <stdatomic.h>

/* How long things took, as a histogram. The bounds are the same for all: from 50 microseconds to
 * 10 seconds. */
enum { METRIC_TIMES_BOUNDS = 17 };
struct metric_times {
    _Atomic uint64_t counts[METRIC_TIMES_BOUNDS + 1]; /* up to each bound, and above all of them */
    _Atomic uint64_t sum_ns;
    uint32_t slot; /* in metric_values; 0: it is not registered, and all scopes share it */
};
/* `count` things that took `ns` each. */
void metric_times_add(struct metric_times *times, uint64_t ns, uint64_t count);
uint64_t metric_times_bound_ns(size_t i); /* of counts[i], i < METRIC_TIMES_BOUNDS */

enum metric_kind { METRIC_COUNTER, METRIC_GAUGE, METRIC_HISTOGRAM };

struct metric {
    /* snake_case with unit last: wal_sync_count, wal_write_bytes. Told with the prefix
     * "shardkv_", and counters as Prometheus wants them: wal_sync_total, wal_write_bytes_total. */
    const char *name;
    const char *help;
    enum metric_kind kind;
    uint32_t slot;              /* in metric_values */
    struct metric_times *times; /* METRIC_HISTOGRAM */
    struct metric *next;
    bool registered;
};

/* Define at file scope: METRIC(wal_sync_count, COUNTER, "log syncs"); use
 * metric_add(&wal_sync_count, 1). */
#define METRIC(name_, kind_, help_)                                                                \
    static struct metric name_ = {.name = #name_, .help = help_, .kind = METRIC_##kind_};          \
    METRIC_REGISTER(name_, name_)
/* The same for a histogram: METRIC_TIMES(disk_sync_seconds, "...");
 * metric_times_add(&disk_sync_seconds, ns, 1). */
#define METRIC_TIMES(name_, help_)                                                                 \
    static struct metric_times name_;                                                              \
    static struct metric name_##_metric = {                                                        \
        .name = #name_, .help = help_, .kind = METRIC_HISTOGRAM, .times = &name_};                 \
    METRIC_REGISTER(name_, name_##_metric)
#define METRIC_REGISTER(name_, metric_)                                                            \
    __attribute__((constructor)) static void name_##_register(void)                                \
    {                                                                                              \
        metric_register(&metric_);                                                                 \
    }

void metric_register(struct metric *metric); /* static storage; before threads start */
void metric_add(struct metric *metric, uint64_t count);
void metric_set(struct metric *metric, uint64_t value);
uint64_t metric_get(const struct metric *metric);
void metrics_text(struct buf *out); /* appends all that are registered; sorted by name */

enum { METRIC_NUMBERS_MAX = 256, METRIC_HISTOGRAMS_MAX = 8 };
struct metric_values {
    _Atomic uint64_t numbers[METRIC_NUMBERS_MAX];
    struct metric_times histograms[METRIC_HISTOGRAMS_MAX];
};
void metric_values_reset(struct metric_values *values);

/* ---- families with labels: a head, then all of its lines, and only then the next family ---- */

/* `name` as it is told, with its prefix and its unit. */
void metrics_head(struct buf *out, const char *name, enum metric_kind kind, const char *help);
/* `labels`: `method="get",outcome="ok"`, whose values need no escape; "" for none. */
void metrics_line(struct buf *out, const char *name, const char *labels, double value);
void metrics_histogram(struct buf *out, const char *name, const char *labels,
                       const struct metric_times *times);
/* A family of one line. */
void metrics_one(struct buf *out, const char *name, enum metric_kind kind, const char *help,
                 double value);

#endif
