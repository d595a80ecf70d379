/* INFO, and other commands about the server's state. The gateway appears as a standalone primary.
 * INFO omits what it does not measure. */
#include "gateway/redis/server/commands/info_commands.h"

#include "base/clock.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "gateway/common/net/listener.h"
#include "gateway/common/process/process.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/activity/statistics.h"
#include "gateway/redis/activity/visibility.h"
#include "gateway/redis/commands/arguments.h"
#include "gateway/redis/commands/server/common.h"
#include "gateway/redis/commands/server/info_keyspace.h"
#include "gateway/redis/commands/server/reference.h"
#include "gateway/redis/pubsub/pubsub.h"
#include "gateway/redis/script/script.h"
#include "gateway/redis/server/commands/groups.h"
#include "gateway/redis/server/connection.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/tracking/tracking.h"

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

static struct sample {
    uint64_t time_ms;
    uint64_t commands;
    uint64_t received_bytes;
    uint64_t sent_bytes;
} earlier, latest;

void info_tick(void)
{
    earlier = latest;
    latest = (struct sample){gateway_uptime_ms(), session_totals().commands,
                             connections_totals().received_bytes, connections_totals().sent_bytes};
}

static void add_text(struct buf *out, const char *name, const char *value)
{
    buf_printf(out, "%s:%s\r\n", name, value);
}

static void add_number(struct buf *out, const char *name, uint64_t value)
{
    buf_printf(out, "%s:%" PRIu64 "\r\n", name, value);
}

/* For what a gateway never has or does. Spaces separate the names. */
static void add_zeros(struct buf *out, const char *names)
{
    while (*names != '\0') {
        int size = (int)strcspn(names, " ");
        buf_printf(out, "%.*s:0\r\n", size, names);
        names += size + (names[size] == ' ');
    }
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
    uint64_t uptime_s = gateway_uptime_ms() / 1000;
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
    add_number(out, "tcp_port", gateway_listener_port());
    add_number(out, "server_time_usec", (uint64_t)cluster_time_us());
    add_number(out, "uptime_in_seconds", uptime_s);
    add_number(out, "uptime_in_days", uptime_s / (24 * 3600));
    add_zeros(out, "io_threads_active");
}

static void write_clients(struct buf *out)
{
    add_number(out, "connected_clients", connections_totals().clients);
    add_number(out, "maxclients", connections_totals().clients_max);
    add_number(out, "blocked_clients", session_totals().blocked);
    add_number(out, "tracking_clients", tracking_gateway_counts().clients);
    size_t input_bytes = 0;
    size_t output_bytes = 0;
    for (size_t i = 0; i < connections_count(); i++) {
        input_bytes = max_of(input_bytes, byte_queue_size(&connections_at(i)->input));
        output_bytes = max_of(output_bytes, byte_queue_size(&connections_at(i)->output));
    }
    add_number(out, "client_recent_max_input_buffer", input_bytes);
    add_number(out, "client_recent_max_output_buffer", output_bytes);
    add_zeros(out, "cluster_connections");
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
    add_size(out, "total_system_memory",
             (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE));
    add_zeros(out, "mem_replication_backlog mem_total_replication_buffers mem_clients_slaves "
                   "mem_cluster_links mem_aof_buffer active_defrag_running");
}

static void write_persistence(struct buf *out)
{
    /* The Raft log has the role of these files, and it holds every acknowledged write. */
    add_number(out, "aof_enabled", 1);
    add_number(out, "rdb_last_save_time", (uint64_t)cluster_time_ms() / 1000);
    add_zeros(out, "loading async_loading rdb_changes_since_last_save rdb_bgsave_in_progress "
                   "rdb_last_cow_size aof_rewrite_in_progress aof_rewrite_scheduled "
                   "aof_last_cow_size module_fork_in_progress module_fork_last_cow_size");
}

static void add_rates(struct buf *out)
{
    double seconds = (double)max_of(latest.time_ms - earlier.time_ms, 1) / 1000;
    buf_printf(out, "instantaneous_ops_per_sec:%.0f\r\n",
               (double)(latest.commands - earlier.commands) / seconds);
    buf_printf(out, "instantaneous_input_kbps:%.2f\r\n",
               (double)(latest.received_bytes - earlier.received_bytes) / 1024 / seconds);
    buf_printf(out, "instantaneous_output_kbps:%.2f\r\n",
               (double)(latest.sent_bytes - earlier.sent_bytes) / 1024 / seconds);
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
    const struct tracking_counts tracked = tracking_gateway_counts();
    add_number(out, "tracking_total_keys", tracked.keys);
    add_number(out, "tracking_total_items", tracked.items);
    add_number(out, "tracking_total_prefixes", tracked.prefixes);
    add_rates(out);
    statistics_write_totals(out);
    add_zeros(
        out,
        "total_forks latest_fork_usec sync_partial_ok slave_expires_tracked_keys "
        "migrate_cached_sockets active_defrag_hits active_defrag_misses active_defrag_key_hits "
        "active_defrag_key_misses io_threaded_reads_processed io_threaded_writes_processed");
}

static void write_replication(struct buf *out)
{
    add_text(out, "role", "master");
    add_zeros(out, "connected_slaves master_repl_offset repl_backlog_active repl_backlog_size "
                   "repl_backlog_first_byte_offset repl_backlog_histlen");
}

static void add_cpu(struct buf *out, int who, const char *suffix)
{
    struct rusage used;
    if (getrusage(who, &used) == 0) {
        buf_printf(out, "used_cpu_sys%s:%ld.%06ld\r\nused_cpu_user%s:%ld.%06ld\r\n", suffix,
                   (long)used.ru_stime.tv_sec, (long)used.ru_stime.tv_usec, suffix,
                   (long)used.ru_utime.tv_sec, (long)used.ru_utime.tv_usec);
    }
}

static void write_cpu(struct buf *out)
{
    add_cpu(out, RUSAGE_SELF, "");
    add_cpu(out, RUSAGE_CHILDREN, "_children");
    add_cpu(out, RUSAGE_THREAD, "_main_thread");
}

static void write_cluster(struct buf *out)
{
    add_number(out, "cluster_enabled", 0);
}

static const struct {
    const char *title;
    void (*write)(struct buf *out); /* NULL: the section is empty */
    bool is_optional;               /* the default reply omits it */
} sections[] = {
    {"Server", .write = write_server},
    {"Clients", .write = write_clients},
    {"Memory", .write = write_memory},
    {"Persistence", .write = write_persistence},
    {"Stats", .write = write_stats},
    {"Replication", .write = write_replication},
    {"CPU", .write = write_cpu},
    {"Modules", .write = NULL},
    {"Commandstats", .write = statistics_write_commands, .is_optional = true},
    {"Errorstats", .write = statistics_write_errors},
    {"Latencystats", .write = statistics_write_latencies, .is_optional = true},
    {"Cluster", .write = write_cluster},
};

static bool is_named(const struct call *call, const char *name)
{
    for (size_t i = 1; i < call->argc; i++) {
        fiber_work(FIBER_ITEM_WORK);
        if (argument_is(call->argv[i], name)) {
            return true;
        }
    }
    return false;
}

static bool is_requested(const struct call *call, const char *title, bool is_optional)
{
    return is_named(call, title) || is_named(call, "all") || is_named(call, "everything") ||
           (!is_optional && (call->argc == 1 || is_named(call, "default")));
}

static void add_title(struct buf *out, const char *title)
{
    buf_printf(out, "%s# %s\r\n", out->size > 0 ? "\r\n" : "", title);
}

static void run_info(struct call *call)
{
    struct buf *text = call_text_buffer(call);
    for (size_t i = 0; i < sizeof(sections) / sizeof(sections[0]); i++) {
        if (!is_requested(call, sections[i].title, sections[i].is_optional)) {
            continue;
        }
        add_title(text, sections[i].title);
        if (sections[i].write != NULL) {
            sections[i].write(text);
        }
    }
    if (is_requested(call, "Keyspace", false)) {
        add_title(text, "Keyspace");
        info_write_keyspace(call, is_named(call, "Keyspace"), text);
    }
    if (is_named(call, "Positions")) {
        add_title(text, "Positions");
        info_write_positions(call, text);
    }
    call_reply_text_buffer(call, text);
}

static void run_resetstat(struct call *call)
{
    if (visibility_permitted(call, true, SCOPE_ALL_DATA) == 0) {
        reply_error(call->reply, "NOPERM all users share the statistics, so resetting them needs "
                                 "permission to write the prefix 'redis:'");
        return;
    }
    reset_connections = connections_totals();
    reset_sessions = session_totals();
    statistics_reset();
    reply_ok(call->reply);
}

static void run_time(struct call *call)
{
    int64_t now_us = cluster_time_us();
    reply_array(call->reply, 2);
    reply_bulk(call->reply, text_of_integer(call->tx, now_us / 1000000));
    reply_bulk(call->reply, text_of_integer(call->tx, now_us % 1000000));
}

const struct command info_commands[] = {
    {"config|resetstat", run_resetstat, 2, COMMAND_ALONE | COMMAND_NO_SCRIPT,
     .difference = "The user needs permission to write all of `redis:`."},
    {"info", run_info, -1, COMMAND_ALONE,
     .difference =
         "Except for `keyspace`, it describes this gateway. `keyspace` omits uncommitted changes, "
         "and the databases that the user may not read or that the cluster cannot count in time."},
    {"time", run_time, .arity = 1},
    {0},
};
