/* INFO, and other commands about the server's state. The gateway appears as a standalone primary.
 * INFO omits what it does not measure. */
#include "base/clock.h"
#include "base/rng.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/groups.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/server/gateway.h"
#include "gateway/redis/server/listener.h"
#include "gateway/redis/storage/cluster_time.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/utsname.h>
#include <unistd.h>

/* The counters at the last CONFIG RESETSTAT. The metrics are never reset. */
static struct connection_totals reset_connections;
static struct session_totals reset_sessions;

static void add_text(struct buf *out, const char *name, const char *value)
{
    buf_printf(out, "%s:%s\r\n", name, value);
}

static void add_number(struct buf *out, const char *name, uint64_t value)
{
    buf_printf(out, "%s:%" PRIu64 "\r\n", name, value);
}

static void add_size(struct buf *out, const char *name, uint64_t bytes)
{
    const char *unit = "BKMGTPE";
    uint64_t unit_bytes = 1;
    for (; bytes / unit_bytes >= 1024; unit++) {
        unit_bytes *= 1024;
    }
    add_number(out, name, bytes);
    buf_printf(out, "%s_human:%.*f%c\r\n", name, *unit == 'B' ? 0 : 2,
               (double)bytes / (double)unit_bytes, *unit);
}

static const char *process_run_id(void)
{
    static char id[41];
    if (id[0] == '\0') {
        snprintf(id, sizeof(id), "%016" PRIx64 "%016" PRIx64 "%08" PRIx32, rng_seed_from_system(),
                 rng_seed_from_system(), (uint32_t)rng_seed_from_system());
    }
    return id;
}

static void write_server(struct buf *out)
{
    uint64_t uptime_s = redis_gateway_uptime_ms() / 1000;
    struct utsname system;
    add_text(out, "redis_version", GATEWAY_REDIS_VERSION);
    add_text(out, "shardkv_version", SHARDKV_VERSION);
    add_text(out, "redis_mode", "standalone");
    if (uname(&system) == 0) {
        buf_printf(out, "os:%s %s %s\r\n", system.sysname, system.release, system.machine);
    }
    add_number(out, "arch_bits", 8 * sizeof(void *));
    add_number(out, "process_id", (uint64_t)getpid());
    add_text(out, "run_id", process_run_id());
    add_number(out, "tcp_port", redis_listener_port());
    add_number(out, "server_time_usec", (uint64_t)cluster_time_us());
    add_number(out, "uptime_in_seconds", uptime_s);
    add_number(out, "uptime_in_days", uptime_s / (24 * 3600));
}

static void write_clients(struct buf *out)
{
    add_number(out, "connected_clients", connections_totals().clients);
    add_number(out, "maxclients", connections_totals().clients_max);
    add_number(out, "blocked_clients", session_totals().blocked);
}

static void write_memory(struct buf *out)
{
    FILE *status = fopen("/proc/self/status", "re");
    if (status != NULL) {
        char line[256];
        while (fgets(line, sizeof(line), status) != NULL) {
            if (strncmp(line, "VmRSS:", 6) == 0) {
                uint64_t bytes = strtoull(line + 6, NULL, 10) * 1024;
                add_size(out, "used_memory", bytes);
                add_size(out, "used_memory_rss", bytes);
            } else if (strncmp(line, "VmHWM:", 6) == 0) {
                add_size(out, "used_memory_peak", strtoull(line + 6, NULL, 10) * 1024);
            }
        }
        (void)fclose(status);
    }
    add_number(out, "number_of_cached_scripts", script_cached_count());
    add_size(out, "maxmemory", 0);
    add_text(out, "maxmemory_policy", "noeviction");
    add_number(out, "mem_clients_normal",
               connections_totals().buffer_bytes + session_totals().queued_bytes);
    add_text(out, "mem_allocator", "libc");
}

static void write_persistence(struct buf *out)
{
    add_number(out, "loading", 0);
    add_number(out, "async_loading", 0);
    add_number(out, "rdb_bgsave_in_progress", 0);
    add_number(out, "aof_enabled", 1); /* the Raft log has that role */
    add_number(out, "aof_rewrite_in_progress", 0);
    add_number(out, "aof_rewrite_scheduled", 0);
}

static void write_stats(struct buf *out)
{
    const struct connection_totals now = connections_totals();
    const struct connection_totals *reset = &reset_connections;
    const struct pubsub_counts subscriptions = pubsub_gateway_counts();
    add_number(out, "total_connections_received", now.accepted - reset->accepted);
    add_number(out, "total_commands_processed",
               session_totals().commands - reset_sessions.commands);
    add_number(out, "total_net_input_bytes", now.received_bytes - reset->received_bytes);
    add_number(out, "total_net_output_bytes", now.sent_bytes - reset->sent_bytes);
    add_number(out, "rejected_connections", now.rejected - reset->rejected);
    add_number(out, "evicted_keys", 0);
    add_number(out, "evicted_clients", now.evicted - reset->evicted);
    add_number(out, "pubsub_channels", subscriptions.channels);
    add_number(out, "pubsub_patterns", subscriptions.patterns);
    add_number(out, "pubsubshard_channels", subscriptions.shard_channels);
    add_number(out, "total_forks", 0);
}

static void write_replication(struct buf *out)
{
    add_text(out, "role", "master");
    add_number(out, "connected_slaves", 0);
}

static void write_cpu(struct buf *out)
{
    struct rusage used;
    if (getrusage(RUSAGE_SELF, &used) == 0) {
        buf_printf(out, "used_cpu_sys:%ld.%06ld\r\nused_cpu_user:%ld.%06ld\r\n",
                   (long)used.ru_stime.tv_sec, (long)used.ru_stime.tv_usec,
                   (long)used.ru_utime.tv_sec, (long)used.ru_utime.tv_usec);
    }
}

static void write_cluster(struct buf *out)
{
    add_number(out, "cluster_enabled", 0);
}

static const struct {
    const char *title;
    void (*write)(struct buf *out); /* NULL: the section is empty */
} sections[] = {
    {"Server", write_server},   {"Clients", write_clients},
    {"Memory", write_memory},   {"Persistence", write_persistence},
    {"Stats", write_stats},     {"Replication", write_replication},
    {"CPU", write_cpu},         {"Modules", NULL},
    {"Cluster", write_cluster}, {"Keyspace", NULL},
};

static bool is_requested(const struct call *call, const char *title)
{
    for (size_t i = 1; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        struct bytes name = call->argv[i];
        if (argument_is(name, title) || argument_is(name, "default") || argument_is(name, "all") ||
            argument_is(name, "everything")) {
            return true;
        }
    }
    return call->argc == 1;
}

static void run_info(struct call *call)
{
    struct buf *text = call_text_buffer(call);
    for (size_t i = 0; i < sizeof(sections) / sizeof(sections[0]); i++) {
        if (!is_requested(call, sections[i].title)) {
            continue;
        }
        buf_printf(text, "%s# %s\r\n", text->size > 0 ? "\r\n" : "", sections[i].title);
        if (sections[i].write != NULL) {
            sections[i].write(text);
        }
    }
    call_reply_text_buffer(call, text);
}

static void run_resetstat(struct call *call)
{
    reset_connections = connections_totals();
    reset_sessions = session_totals();
    reply_ok(call->reply);
}

static void run_time(struct call *call)
{
    int64_t now_us = cluster_time_us();
    reply_array(call->reply, 2);
    reply_bulk(call->reply, text_of_integer(call->tx, now_us / 1000000));
    reply_bulk(call->reply, text_of_integer(call->tx, now_us % 1000000));
}

static void run_role(struct call *call)
{
    reply_array(call->reply, 3);
    reply_text(call->reply, "master");
    reply_integer(call->reply, 0);
    reply_array(call->reply, 0);
}

/* Clients compare the reply with their argument to learn whether a write survives a failover. */
static void run_wait(struct call *call)
{
    int64_t replicas = 0;
    int64_t timeout_ms = 0;
    if (!call_integer(call, 1, &replicas) ||
        !call_integer_between(call, 2, INT64_MIN, INT64_MAX,
                              "ERR timeout is not an integer or out of range", &timeout_ms)) {
        return;
    }
    if (timeout_ms < 0) {
        reply_error(call->reply, "ERR timeout is negative");
    } else {
        reply_integer(call->reply, replicas > 0 ? replicas : 0);
    }
}

/* Clients that detect the topology recognize a standalone server by this text. */
static void refuse_cluster_command(struct call *call)
{
    reply_error(call->reply, "ERR This instance has cluster support disabled");
}

const struct command info_commands[] = {
    {"asking", refuse_cluster_command, .arity = 1},
    {"cluster", refuse_cluster_command, -2, .flags = COMMAND_NO_SCRIPT},
    {"config|resetstat", run_resetstat, 2, .flags = COMMAND_ALONE | COMMAND_NO_SCRIPT},
    {"info", run_info, -1, COMMAND_ALONE,
     .difference = "Describes this gateway: `used_memory` is its resident memory. It has no "
                   "statistics on keys, errors or individual commands."},
    {"readonly", refuse_cluster_command, .arity = 1},
    {"readwrite", refuse_cluster_command, .arity = 1},
    {"role", run_role, 1, COMMAND_NO_SCRIPT, .difference = "Always a primary without replicas."},
    {"time", run_time, 1, .difference = "Uses this gateway's clock."},
    {"wait", run_wait, 3, COMMAND_NO_SCRIPT,
     .difference = "Returns the requested number at once, without counting replicas: a majority "
                   "has already synced every acknowledged write."},
    {0},
};
