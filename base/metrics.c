/* The process's metrics: a list sorted by name, built by constructors before main() and never
 * changed after, so that reading and updating need no lock. Every name gets the prefix "shardkv_"
 * in the text. */
#include "base/metrics.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/threads/scope.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define METRIC_PREFIX       "shardkv_"
#define METRIC_COUNT_SUFFIX "_count"
enum { METRIC_NAME_BYTES_MAX = 128 };

static const uint64_t bounds_ns[METRIC_TIMES_BOUNDS] = {
    50 * NS_PER_US,   100 * NS_PER_US, 250 * NS_PER_US, 500 * NS_PER_US, 1 * NS_PER_MS,
    2500 * NS_PER_US, 5 * NS_PER_MS,   10 * NS_PER_MS,  25 * NS_PER_MS,  50 * NS_PER_MS,
    100 * NS_PER_MS,  250 * NS_PER_MS, 500 * NS_PER_MS, 1 * NS_PER_S,    2500 * NS_PER_MS,
    5 * NS_PER_S,     10 * NS_PER_S,
};

static struct metric *metrics_first;
static _Atomic uint64_t process_numbers[METRIC_NUMBERS_MAX];

static void assign_slot(struct metric *metric)
{
    static uint32_t number_count;
    static uint32_t histogram_count;
    if (metric->kind == METRIC_HISTOGRAM) {
        metric->times->slot = ++histogram_count;
    } else {
        metric->slot = number_count++;
    }
    ASSERT_CMP(number_count, <=, METRIC_NUMBERS_MAX);
    ASSERT_CMP(histogram_count, <, METRIC_HISTOGRAMS_MAX);
}

void metric_register(struct metric *metric)
{
    ASSERT(!metric->registered);
    struct metric **at = &metrics_first;
    while (*at != NULL && strcmp((*at)->name, metric->name) < 0) {
        at = &(*at)->next;
    }
    /* Two of one name would make the whole text unreadable to Prometheus. */
    ASSERT(*at == NULL || strcmp((*at)->name, metric->name) != 0);
    metric->next = *at;
    metric->registered = true;
    *at = metric;
    assign_slot(metric);
}

static _Atomic uint64_t *number_of(const struct metric *metric)
{
    struct scope *scope = scope_current();
    return &(scope != NULL ? scope_metrics(scope)->numbers : process_numbers)[metric->slot];
}

void metric_add(struct metric *metric, uint64_t count)
{
    atomic_fetch_add_explicit(number_of(metric), count, memory_order_relaxed);
}

void metric_set(struct metric *metric, uint64_t value)
{
    atomic_store_explicit(number_of(metric), value, memory_order_relaxed);
}

uint64_t metric_get(const struct metric *metric)
{
    return *number_of(metric) + (scope_current() != NULL ? process_numbers[metric->slot] : 0);
}

void metric_values_reset(struct metric_values *values)
{
    for (size_t i = 0; i < METRIC_NUMBERS_MAX; i++) {
        values->numbers[i] = 0;
    }
    for (size_t i = 0; i < METRIC_HISTOGRAMS_MAX; i++) {
        for (size_t k = 0; k <= METRIC_TIMES_BOUNDS; k++) {
            values->histograms[i].counts[k] = 0;
        }
        values->histograms[i].sum_ns = 0;
    }
}

/* NULL: the process's own histogram counts. */
static struct metric_times *scoped_times(const struct metric_times *times)
{
    struct scope *scope = times->slot != 0 ? scope_current() : NULL;
    return scope != NULL ? &scope_metrics(scope)->histograms[times->slot] : NULL;
}

static const char *metric_kind_word(enum metric_kind kind)
{
    switch (kind) {
    case METRIC_COUNTER:
        return "counter";
    case METRIC_GAUGE:
        return "gauge";
    case METRIC_HISTOGRAM:
        return "histogram";
    }
    UNREACHABLE();
}

void metric_times_add(struct metric_times *times, uint64_t ns, uint64_t count)
{
    struct metric_times *scoped = scoped_times(times);
    times = scoped != NULL ? scoped : times;
    size_t i = 0;
    while (i < METRIC_TIMES_BOUNDS && ns > bounds_ns[i]) {
        i++;
    }
    atomic_fetch_add_explicit(&times->counts[i], count, memory_order_relaxed);
    atomic_fetch_add_explicit(&times->sum_ns, ns * count, memory_order_relaxed);
}

uint64_t metric_times_bound_ns(size_t i)
{
    ASSERT_CMP(i, <, METRIC_TIMES_BOUNDS);
    return bounds_ns[i];
}

void metrics_head(struct buf *out, const char *name, enum metric_kind kind, const char *help)
{
    buf_printf(out, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, metric_kind_word(kind));
}

void metrics_line(struct buf *out, const char *name, const char *labels, double value)
{
    bool has_labels = labels[0] != '\0';
    buf_printf(out, "%s%s%s%s %.15g\n", name, has_labels ? "{" : "", labels, has_labels ? "}" : "",
               value);
}

void metrics_one(struct buf *out, const char *name, enum metric_kind kind, const char *help,
                 double value)
{
    metrics_head(out, name, kind, help);
    metrics_line(out, name, "", value);
}

/* The count is that of the buckets, so that the two agree while others go on adding. */
void metrics_histogram(struct buf *out, const char *name, const char *labels,
                       const struct metric_times *times)
{
    const char *comma = labels[0] != '\0' ? "," : "";
    static const struct metric_times none;
    const struct metric_times *scoped = scoped_times(times);
    scoped = scoped != NULL ? scoped : &none;
    uint64_t count = 0;
    for (size_t i = 0; i < METRIC_TIMES_BOUNDS; i++) {
        count += times->counts[i] + scoped->counts[i];
        buf_printf(out, "%s_bucket{%s%sle=\"%g\"} %" PRIu64 "\n", name, labels, comma,
                   (double)bounds_ns[i] / (double)NS_PER_S, count);
    }
    count += times->counts[METRIC_TIMES_BOUNDS] + scoped->counts[METRIC_TIMES_BOUNDS];
    buf_printf(out, "%s_bucket{%s%sle=\"+Inf\"} %" PRIu64 "\n", name, labels, comma, count);
    uint64_t sum_ns = times->sum_ns + scoped->sum_ns;
    char part[METRIC_NAME_BYTES_MAX];
    (void)snprintf(part, sizeof(part), "%s_sum", name);
    metrics_line(out, part, labels, (double)sum_ns / (double)NS_PER_S);
    (void)snprintf(part, sizeof(part), "%s_count", name);
    metrics_line(out, part, labels, (double)count);
}

/* Prometheus has a word of its own for how many: a counter ends in _total, behind its unit. */
static void metric_told_name(const struct metric *metric, char out[METRIC_NAME_BYTES_MAX])
{
    size_t size = strlen(metric->name);
    size_t count_size = strlen(METRIC_COUNT_SUFFIX);
    bool is_counter = metric->kind == METRIC_COUNTER;
    if (is_counter && size > count_size &&
        strcmp(metric->name + size - count_size, METRIC_COUNT_SUFFIX) == 0) {
        size -= count_size;
    }
    int written = snprintf(out, METRIC_NAME_BYTES_MAX, METRIC_PREFIX "%.*s%s", (int)size,
                           metric->name, is_counter ? "_total" : "");
    ASSERT_CMP(written, <, METRIC_NAME_BYTES_MAX);
}

void metrics_text(struct buf *out)
{
    for (const struct metric *metric = metrics_first; metric != NULL; metric = metric->next) {
        char name[METRIC_NAME_BYTES_MAX];
        metric_told_name(metric, name);
        metrics_head(out, name, metric->kind, metric->help);
        if (metric->kind == METRIC_HISTOGRAM) {
            metrics_histogram(out, name, "", metric->times);
        } else {
            buf_printf(out, "%s %" PRIu64 "\n", name, metric_get(metric));
        }
    }
}
