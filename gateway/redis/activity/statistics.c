/* See statistics.h. */
#include "gateway/redis/activity/statistics.h"

#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/activity/groups.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/introspection.h"

#include <ctype.h>
#include <inttypes.h>

enum {
    STEP_BITS = 3, /* each doubling of the latency has eight buckets */
    STEPS = 1 << STEP_BITS,
    BUCKETS = 32 * STEPS,
    ERROR_CODES_MAX = 128,
    ERROR_CODE_BYTES = 32,
    ERROR_GENERIC = 1,
};

struct command_counters {
    const struct command *command;
    uint64_t calls;
    uint64_t failed;
    uint64_t rejected;
    uint64_t total_us;
    uint64_t buckets[BUCKETS];
};

static struct hash_table commands; /* never shrinks */
/* Scripts can invent codes, which must not displace those that alerts depend on. */
static char error_codes[ERROR_CODES_MAX][ERROR_CODE_BYTES] = {
    "",           "ERR",      "CLUSTERDOWN", "EXECABORT", "NOAUTH",    "NOPERM",
    "OOM",        "TRYAGAIN", "WRONGPASS",   "WRONGTYPE", "BUSYGROUP", "BUSYKEY",
    "INVALIDOBJ", "NOGROUP",  "NOPROTO",     "NOSCRIPT",  "NOTBUSY",   "UNBLOCKED"};
static struct {
    uint64_t errors[ERROR_CODES_MAX];
    uint64_t hits;
    uint64_t misses;
} totals;

static bool is_for(const void *counters, const void *command)
{
    return ((const struct command_counters *)counters)->command == command;
}

static struct command_counters *counters_of(const struct command *command)
{
    struct command_counters *counters =
        hash_table_find(&commands, (uintptr_t)command, is_for, command);
    if (counters == NULL) {
        counters = mem_calloc(1, sizeof(*counters));
        counters->command = command;
        hash_table_add(&commands, (uintptr_t)command, counters);
    }
    return counters;
}

static size_t bucket_of(uint64_t duration_us)
{
    if (duration_us < STEPS) {
        return duration_us;
    }
    size_t shift = (size_t)(63 - __builtin_clzll(duration_us) - STEP_BITS);
    return min_of(shift * STEPS + (duration_us >> shift), BUCKETS - 1);
}

static uint64_t bucket_end_us(size_t bucket)
{
    return bucket < STEPS ? bucket + 1
                          : (uint64_t)(STEPS + bucket % STEPS + 1) << (bucket / STEPS - 1);
}

/* All users see the codes, so any other first word, which may be a script's data, counts as ERR. */
uint32_t statistics_error_of(struct bytes text)
{
    char code[ERROR_CODE_BYTES] = "";
    size_t size = 0;
    for (; size < min_of(text.size, sizeof(code) - 1) &&
           (isupper(text.data[size]) || text.data[size] == '_');
         size++) {
        code[size] = (char)text.data[size];
    }
    if (size == 0 || size == text.size || text.data[size] != ' ') {
        return ERROR_GENERIC;
    }
    for (uint32_t i = ERROR_GENERIC; i < ERROR_CODES_MAX; i++) {
        if (error_codes[i][0] == '\0' || strcmp(error_codes[i], code) == 0) {
            memcpy(error_codes[i], code, sizeof(code));
            return i;
        }
    }
    return ERROR_GENERIC;
}

void statistics_add(const struct tally *tally, uint64_t duration_us)
{
    struct command_counters *counters = counters_of(tally->command);
    counters->calls += tally->calls;
    counters->failed += tally->failures;
    counters->total_us += tally->calls * duration_us;
    counters->buckets[bucket_of(duration_us)] += tally->calls;
    totals.errors[tally->error] += tally->failures;
    totals.hits += tally->hits;
    totals.misses += tally->misses;
}

void statistics_reject(const struct command *command, const char *error)
{
    if (command != NULL) {
        counters_of(command)->rejected++;
    }
    totals.errors[statistics_error_of(bytes_of_string(error))]++;
}

void statistics_reset(void)
{
    memset(&totals, 0, sizeof(totals));
    for (size_t i = 0; i < hash_table_count(&commands); i++) {
        struct command_counters *counters = hash_table_at(&commands, i);
        *counters = (struct command_counters){.command = counters->command};
    }
}

/* ---- INFO ---- */

void statistics_write_totals(struct buf *out)
{
    uint64_t errors = 0;
    for (size_t i = ERROR_GENERIC; i < ERROR_CODES_MAX; i++) {
        errors += totals.errors[i];
    }
    buf_printf(out, "keyspace_hits:%" PRIu64 "\r\n", totals.hits);
    buf_printf(out, "keyspace_misses:%" PRIu64 "\r\n", totals.misses);
    buf_printf(out, "total_error_replies:%" PRIu64 "\r\n", errors);
}

void statistics_write_commands(struct buf *out)
{
    for (size_t i = 0; i < hash_table_count(&commands); i++) {
        const struct command_counters *at = hash_table_at(&commands, i);
        if (at->calls + at->rejected > 0) {
            buf_printf(
                out,
                "cmdstat_%s:calls=%" PRIu64 ",usec=%" PRIu64
                ",usec_per_call=%.2f,rejected_calls=%" PRIu64 ",failed_calls=%" PRIu64 "\r\n",
                at->command->name, at->calls, at->total_us,
                (double)at->total_us / (double)max_of(at->calls, 1), at->rejected, at->failed);
        }
    }
}

void statistics_write_errors(struct buf *out)
{
    for (size_t i = ERROR_GENERIC; i < ERROR_CODES_MAX; i++) {
        if (totals.errors[i] > 0) {
            buf_printf(out, "errorstat_%s:count=%" PRIu64 "\r\n", error_codes[i], totals.errors[i]);
        }
    }
}

static double quantile_us(const struct command_counters *counters, double share)
{
    size_t bucket = 0;
    for (uint64_t below = counters->buckets[0]; (double)below < share * (double)counters->calls;) {
        below += counters->buckets[++bucket];
    }
    return (double)bucket_end_us(bucket);
}

void statistics_write_latencies(struct buf *out)
{
    for (size_t i = 0; i < hash_table_count(&commands); i++) {
        const struct command_counters *at = hash_table_at(&commands, i);
        if (at->calls > 0) {
            buf_printf(out, "latency_percentiles_usec_%s:p50=%.3f,p99=%.3f,p99.9=%.3f\r\n",
                       at->command->name, quantile_us(at, 0.5), quantile_us(at, 0.99),
                       quantile_us(at, 0.999));
        }
    }
}

/* ---- LATENCY ---- */

static bool is_selected(const struct call *call, const struct command *command)
{
    const struct command *parent =
        command_find(bytes_of(command->name, strcspn(command->name, "|")));
    for (size_t i = 2; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], command->name) || argument_is(call->argv[i], parent->name)) {
            return true;
        }
    }
    return call->argc == 2;
}

static void reply_histogram(struct reply *reply, const struct command_counters *counters)
{
    uint64_t points[BUCKETS / STEPS][2];
    size_t count = 0;
    uint64_t below = 0;
    for (size_t i = 0; i < BUCKETS; i++) {
        below += counters->buckets[i];
        if (i % STEPS == STEPS - 1 && below > (count > 0 ? points[count - 1][1] : 0)) {
            points[count][0] = bucket_end_us(i);
            points[count++][1] = below;
        }
    }
    reply_text(reply, counters->command->name);
    reply_map(reply, 2);
    reply_text(reply, "calls");
    reply_integer(reply, (int64_t)counters->calls);
    reply_text(reply, "histogram_usec");
    reply_map(reply, count);
    for (size_t i = 0; i < count; i++) {
        reply_integer(reply, (int64_t)points[i][0]);
        reply_integer(reply, (int64_t)points[i][1]);
    }
}

static void run_histogram(struct call *call)
{
    size_t known = hash_table_count(&commands);
    size_t *selected = tx_scratch(call->tx, known, sizeof(size_t));
    size_t count = 0;
    for (size_t i = 0; i < known; i++) {
        const struct command_counters *at = hash_table_at(&commands, i);
        if (at->calls > 0 && is_selected(call, at->command)) {
            selected[count++] = i;
        }
    }
    reply_map(call->reply, count);
    for (size_t i = 0; i < count; i++) {
        reply_histogram(call->reply, hash_table_at(&commands, selected[i]));
    }
}

/* As by default in Redis, latency-monitor-threshold is 0, so there are no events. */
static void list_events(struct call *call)
{
    reply_array(call->reply, 0);
}

static void reset_events(struct call *call)
{
    reply_integer(call->reply, 0);
}

const struct command latency_commands[] = {
    {"latency", NULL, .arity = -2},
    {"latency|help", call_list_subcommands, .arity = 2},
    {"latency|histogram", run_histogram, -2, .flags = COMMAND_ALONE | COMMAND_NO_SCRIPT},
    {"latency|history", list_events, 3, .flags = COMMAND_NO_SCRIPT},
    {"latency|latest", list_events, 2, COMMAND_NO_SCRIPT,
     .difference = "The latency monitor is always off."},
    {"latency|reset", reset_events, -2, .flags = COMMAND_NO_SCRIPT},
    {0},
};
