/* See server_flags.h. */
#include "server/server_flags.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/flags/secrets.h"
#include "base/log.h"
#include "base/min_max.h"
#include "server/server_reload.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    WHY_BYTES = 512,
    ELECTION_TICKS_MIN = 5,
    SEGMENT_BYTES_MIN = 64 * 1024, /* wal.h */
    FLUSH_LOG_BYTES_MIN = 1024 * 1024,
    SNAPSHOT_BYTES_PER_S_MIN = 1024 * 1024,
};
#define WHOLE_SECONDS(ns) ((double)(ns) / (double)NS_PER_S)

/* ---- peers ---- */

static int peer_add(struct server_peers *out, const char *part, size_t size, char *why,
                    size_t why_size)
{
    const char *equals = memchr(part, '=', size);
    char id_text[24];
    uint64_t id = 0;
    size_t id_size = equals == NULL ? 0 : (size_t)(equals - part);
    if (id_size == 0 || id_size >= sizeof(id_text)) {
        snprintf(why, why_size, "\"%.*s\" is not ID=HOST:PORT", (int)size, part);
        return ERR_INVALID;
    }
    memcpy(id_text, part, id_size);
    id_text[id_size] = '\0';
    if (parse_uint(id_text, &id) != 0 || id == 0) {
        snprintf(why, why_size, "\"%s\" is not a replica id: use a positive integer", id_text);
        return ERR_INVALID;
    }
    if (out->count == RAFT_MEMBERS_MAX) {
        snprintf(why, why_size, "more than %d members", (int)RAFT_MEMBERS_MAX);
        return ERR_TOO_LARGE;
    }
    char *address = out->addresses[out->count];
    size_t address_size = size - id_size - 1;
    if (address_size >= RAFT_ADDRESS_BYTES_MAX) {
        snprintf(why, why_size, "the address of replica %s is longer than %d bytes", id_text,
                 RAFT_ADDRESS_BYTES_MAX - 1);
        return ERR_TOO_LARGE;
    }
    memcpy(address, equals + 1, address_size);
    address[address_size] = '\0';
    if (parse_address(address) != 0) {
        snprintf(why, why_size, "\"%s\" is not HOST:PORT with a port from 1 to 65535%s", address,
                 address_hint(address));
        return ERR_INVALID;
    }
    for (size_t i = 0; i < out->count; i++) {
        if (out->members[i].id == id || strcmp(out->addresses[i], address) == 0) {
            snprintf(why, why_size, "replica %llu: its id or its address %s is listed twice",
                     (unsigned long long)id, address);
            return ERR_INVALID;
        }
    }
    out->members[out->count] = (struct node_member){.id = id, .address = address};
    out->count++;
    return 0;
}

int server_peers_parse(const char *text, struct server_peers *out, char *why, size_t why_size)
{
    memset(out, 0, sizeof(*out));
    const char *at = text == NULL ? "" : text;
    while (*at != '\0') {
        size_t size = strcspn(at, ",");
        int error = peer_add(out, at, size, why, why_size);
        if (error != 0) {
            return error;
        }
        at += size;
        if (*at == ',') {
            at++;
            if (*at == '\0') {
                snprintf(why, why_size, "a member is missing after the last comma");
                return ERR_INVALID;
            }
        }
    }
    return 0;
}

const char *server_peers_address(const struct server_peers *peers, uint64_t id)
{
    for (size_t i = 0; i < peers->count; i++) {
        if (peers->members[i].id == id) {
            return peers->members[i].address;
        }
    }
    return NULL;
}

/* ---- flags ---- */

static void settings_default(struct server_settings *settings)
{
    struct node_options node = node_options_default();
    *settings = (struct server_settings){
        .log_level = "info",
        .log_format = "text",
        .slow_ns = NS_PER_S,
        .tick_ns = node.tick_ns,
        .election_timeout_ns = node.tick_ns * node.election_ticks,
        .heartbeat_ns = node.tick_ns * node.heartbeat_ticks,
        .lease_reads = node.lease_reads,
        .keep_way_back = true,
        .mailbox_bytes = node.mailbox_bytes_max,
        .log_cache_bytes = node.cache_bytes_max,
        .segment_bytes = node.segment_bytes,
        .disk_reserve_bytes = SERVER_DISK_RESERVE_DEFAULT,
        .stop_grace_ns = 2 * NS_PER_S,
        .cpu_priority = 10,
    };
}

static void flags_fill(struct server_settings *s, struct flag_file *config,
                       struct flag rows[SERVER_FLAG_COUNT])
{
    const uint64_t ms = NS_PER_MS;
    const uint64_t mib = 1024 * 1024;
    const struct flag common[] = {
        {"config", FLAG_STRING, &config->path, 0, 0, false, NULL, "FILE",
         "config file with one `name = value` line per flag and # comments; environment "
         "variables and the command line override it"},
        {"check", FLAG_BOOL, &config->check, 0, 0, false, NULL, NULL,
         "validate the settings and exit without opening anything"},
        {"cluster", FLAG_STRING, &s->cluster, 0, 0, true, "SHARDKV_CLUSTER", "NAME",
         "cluster name; the server rejects processes of other clusters"},
        {"id", FLAG_UINT, &s->id, 1, UINT64_MAX, true, "SHARDKV_ID", "N",
         "this replica's id within its group; never reuse the id of a removed replica"},
        {"listen", FLAG_STRING, &s->listen, 0, 0, false, "SHARDKV_LISTEN", "ADDR",
         "HOST:PORT to listen on, also for gRPC health checks and reflection; defaults to this "
         "replica's address in --peers"},
        {"peers", FLAG_STRING, &s->peers, 0, 0, false, "SHARDKV_PEERS", "LIST",
         "initial members of the group, including this replica: 1=HOST:PORT,2=HOST:PORT,... Used "
         "when --data is new, and to find the peers when all addresses have changed. Without it, "
         "a new replica waits to be added. Names are resolved for each connection"},
        {"data", FLAG_STRING, &s->data, 0, 0, true, "SHARDKV_DATA", "DIR",
         "directory for the Raft log and the state, created if missing. Its contents are not "
         "encrypted; use disk encryption"},
        {"log-level", FLAG_STRING, &s->log_level, 0, 0, false, "SHARDKV_LOG_LEVEL", "WORD",
         "log level: debug, info, warn or error; reloaded on SIGHUP"},
        {"log-format", FLAG_STRING, &s->log_format, 0, 0, false, "SHARDKV_LOG_FORMAT", "WORD",
         "log format: text, json (one object per line) or journal (systemd journal, with fields)"},
        {"slow", FLAG_DURATION, &s->slow_ns, 0, 3600 * NS_PER_S, false, "SHARDKV_SLOW", "TIME",
         "log calls and writes that take longer than this, with a latency breakdown; 0 disables"},
        {"metrics", FLAG_STRING, &s->metrics, 0, 0, false, "SHARDKV_METRICS", "ADDR",
         "HOST:PORT on which to serve Prometheus metrics, at /metrics; disabled if not set. Beyond "
         "loopback, scrapers use HTTPS and a client certificate or token"},
        {"metrics-tls", FLAG_BOOL, &s->metrics_tls, 0, 0, false, "SHARDKV_METRICS_TLS", NULL,
         "serve metrics over HTTPS also on loopback or with --insecure, where scrapers need no "
         "credentials"},
        {"tls-ca", FLAG_STRING, &s->tls_ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
         "PEM CA certificates for verifying peers and clients; requires --tls-cert and --tls-key"},
        {"tls-cert", FLAG_STRING, &s->tls_certificate, 0, 0, false, "SHARDKV_TLS_CERT", "FILE",
         "PEM certificate of this server; all three TLS files are reloaded every ten seconds and "
         "on SIGHUP"},
        {"tls-key", FLAG_STRING, &s->tls_key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
         "PEM private key of this server"},
        {"tls-mode", FLAG_STRING, &s->tls_mode, 0, 0, false, "SHARDKV_TLS_MODE", "WORD",
         "optional: also use plaintext, while a cluster switches to TLS; required: use only TLS. "
         "By default, a server that last ran without TLS uses plaintext until all servers have "
         "TLS. Beyond loopback, plaintext needs --insecure"},
        EXPOSURE_FLAG(&s->insecure),
        {"audit-log", FLAG_STRING, &s->audit_log, 0, 0, false, "SHARDKV_AUDIT_LOG", "FILE",
         "file that receives a JSON record for each administrative call and each refusal; - "
         "means standard error, the default after `shardctl auth enable`"},
        {"audit-writes", FLAG_BOOL, &s->audit_writes, 0, 0, false, NULL, NULL,
         "also audit each key that is written, without its value"},
        {"tick", FLAG_DURATION, &s->tick_ns, ms, 1000 * ms, false, NULL, "TIME",
         "Raft clock interval; --election-timeout and --heartbeat are rounded to it"},
        {"election-timeout", FLAG_DURATION, &s->election_timeout_ns, 10 * ms, 60 * NS_PER_S, false,
         NULL, "TIME",
         "minimum time without a leader's message before a replica starts an election; the maximum "
         "is twice this"},
        {"heartbeat", FLAG_DURATION, &s->heartbeat_ns, ms, 10 * NS_PER_S, false, NULL, "TIME",
         "interval between the leader's heartbeats; at most half of --election-timeout"},
        {"lease-reads", FLAG_BOOL, &s->lease_reads, 0, 0, false, NULL, NULL,
         "serve reads under a leader lease; assumes that clock rates differ by less than 10 "
         "percent. Set it on all replicas of a group or on none"},
        {"allow-downgrade", FLAG_BOOL, &s->keep_way_back, 0, 0, false, "SHARDKV_ALLOW_DOWNGRADE",
         NULL,
         "after an upgrade, keep the data readable by the previous version until `shardctl "
         "upgrade finish`"},
        {"rpc-threads", FLAG_UINT, &s->rpc_threads, 0, 16, false, NULL, "N",
         "number of threads that serve calls; 0 adds them as the load requires, up to one for "
         "every "
         "4 CPUs and at most 4"},
        {"mailbox-size", FLAG_BYTES, &s->mailbox_bytes, mib, 16384 * mib, false, NULL, "SIZE",
         "size limit of the queue of commands and Raft messages; when it is full, commands fail as "
         "busy"},
        {"log-cache-size", FLAG_BYTES, &s->log_cache_bytes, mib, 16384 * mib, false, NULL, "SIZE",
         "memory for Raft log entries that a follower still needs"},
        {"flush-log-size", FLAG_BYTES, &s->flush_log_bytes, 0, 1024 * 1024 * mib, false, NULL,
         "SIZE",
         "flush the state and compact the Raft log when the log reaches this size; 0: 64MiB, or "
         "a data server's memtable size if that is larger"},
        {"segment-size", FLAG_BYTES, &s->segment_bytes, SEGMENT_BYTES_MIN, 1024 * mib, false, NULL,
         "SIZE", "size of a Raft log segment file; two more segments are preallocated"},
        {"snapshot-rate", FLAG_BYTES, &s->snapshot_bytes_per_s, 0, 65536 * mib, false, NULL, "SIZE",
         "bytes per second for each Raft snapshot that this replica sends, and down to a quarter "
         "of that while write latency is higher than usual; 0: unlimited; reloaded on SIGHUP"},
        {"disk-reserve", FLAG_BYTES, &s->disk_reserve_bytes, 0, 1024 * 1024 * mib, false,
         "SHARDKV_DISK_RESERVE", "SIZE",
         "refuse writes when the data disk has less free space than this (a twentieth of a small "
         "disk); reads and deletes continue. With 0, the server exits when the disk is full"},
        {"stop-grace", FLAG_DURATION, &s->stop_grace_ns, 0, 600 * NS_PER_S, false, NULL, "TIME",
         "how long in-flight calls may run after a shutdown request"},
        {"cpu-priority", FLAG_UINT, &s->cpu_priority, 0, 20, false, NULL, "N",
         "raise the scheduling priority by this many nice levels, if the system permits; 0 "
         "disables"},
    };
    static_assert(sizeof(common) / sizeof(common[0]) == SERVER_FLAG_COUNT,
                  "server_main.h counts them");
    memcpy(rows, common, sizeof(common));
}

static int tls_mode_check(const struct server_settings *s, char *why, size_t why_size)
{
    if (s->tls_mode == NULL) {
        return 0;
    }
    if (strcmp(s->tls_mode, "optional") != 0 && strcmp(s->tls_mode, "required") != 0) {
        snprintf(why, why_size, "--tls-mode=%s: use optional or required", s->tls_mode);
        return ERR_INVALID;
    }
    if (s->tls_ca == NULL) {
        snprintf(why, why_size, "--tls-mode needs --tls-ca, --tls-cert and --tls-key");
        return ERR_INVALID;
    }
    return 0;
}

static int snapshot_rate_check(uint64_t bytes_per_s, char *why, size_t why_size)
{
    if (bytes_per_s != 0 && bytes_per_s < SNAPSHOT_BYTES_PER_S_MIN) {
        snprintf(why, why_size, "--snapshot-rate: use at least 1MiB, or 0 for no limit");
        return ERR_INVALID;
    }
    return 0;
}

/* What one flag cannot see alone. */
static int settings_check(struct server *server, char *why, size_t why_size)
{
    struct server_settings *s = &server->settings;
    enum log_level level;
    if (!log_level_parse(s->log_level, &level)) {
        snprintf(why, why_size, "--log-level=%s: use one of debug, info, warn, error",
                 s->log_level);
        return ERR_INVALID;
    }
    enum log_format format;
    if (!log_format_parse(s->log_format, &format)) {
        snprintf(why, why_size, "--log-format=%s: use one of text, json, journal", s->log_format);
        return ERR_INVALID;
    }
    if (s->flush_log_bytes != 0 && s->flush_log_bytes < FLUSH_LOG_BYTES_MIN) {
        snprintf(why, why_size, "--flush-log-size: use at least 1MiB, or 0 for an automatic size");
        return ERR_INVALID;
    }
    if (snapshot_rate_check(s->snapshot_bytes_per_s, why, why_size) != 0) {
        return ERR_INVALID;
    }
    char part[WHY_BYTES];
    int error = server_peers_parse(s->peers, &server->peers, part, sizeof(part));
    if (error != 0) {
        snprintf(why, why_size, "--peers: %s", part);
        return error;
    }
    const char *own = server_peers_address(&server->peers, s->id);
    if (server->peers.count > 0 && own == NULL) {
        snprintf(why, why_size,
                 "--peers: replica %llu (--id) is not in the list; include every member",
                 (unsigned long long)s->id);
        return ERR_INVALID;
    }
    server->listen = s->listen != NULL ? s->listen : own;
    if (server->listen == NULL) {
        snprintf(why, why_size, "--listen=HOST:PORT is required without --peers");
        return ERR_INVALID;
    }
    if (parse_listen_address(server->listen) != 0) {
        snprintf(why, why_size, "--listen=%s: expected HOST:PORT%s", server->listen,
                 address_hint(server->listen));
        return ERR_INVALID;
    }
    if (s->metrics != NULL && parse_listen_address(s->metrics) != 0) {
        snprintf(why, why_size, "--metrics=%s: expected HOST:PORT%s", s->metrics,
                 address_hint(s->metrics));
        return ERR_INVALID;
    }
    int tls_count = (s->tls_ca != NULL) + (s->tls_certificate != NULL) + (s->tls_key != NULL);
    if (tls_count != 0 && tls_count != 3) {
        snprintf(why, why_size,
                 "--tls-ca, --tls-cert and --tls-key must be used together: set all three or none");
        return ERR_INVALID;
    }
    if (s->metrics_tls && (s->metrics == NULL || tls_count == 0)) {
        snprintf(why, why_size,
                 "--metrics-tls requires --metrics, --tls-ca, --tls-cert and --tls-key");
        return ERR_INVALID;
    }
    if (s->heartbeat_ns > s->election_timeout_ns / 2) {
        snprintf(why, why_size,
                 "--heartbeat (%.3fs) is more than half of --election-timeout (%.3fs)",
                 WHOLE_SECONDS(s->heartbeat_ns), WHOLE_SECONDS(s->election_timeout_ns));
        return ERR_INVALID;
    }
    if (s->election_timeout_ns / s->tick_ns < ELECTION_TICKS_MIN || s->heartbeat_ns < s->tick_ns) {
        snprintf(why, why_size,
                 "--tick (%.3fs) is too long: it must not exceed --heartbeat, and "
                 "--election-timeout must be at least %d ticks",
                 WHOLE_SECONDS(s->tick_ns), (int)ELECTION_TICKS_MIN);
        return ERR_INVALID;
    }
    return tls_mode_check(s, why, why_size);
}

/* All rows that the program's command line may have; their values are the server's. */
static size_t rows_fill(struct server *server, struct flag rows[SERVER_FLAGS_MAX])
{
    const struct server_program *program = server->program;
    ASSERT(program->flag_count <= SERVER_FLAGS_MAX - SERVER_FLAG_COUNT);
    flags_fill(&server->settings, &server->config, rows);
    memcpy(rows + SERVER_FLAG_COUNT, program->flags, program->flag_count * sizeof(rows[0]));
    return SERVER_FLAG_COUNT + program->flag_count;
}

bool server_main_parse(const struct server_program *program, int argc, char **argv,
                       struct server *server, enum server_exit *exit_code)
{
    struct flag rows[SERVER_FLAGS_MAX];
    memset(server, 0, sizeof(*server));
    server->program = program;
    server->argc = argc;
    server->argv = argv;
    settings_default(&server->settings);
    size_t row_count = rows_fill(server, rows);
    char details[2048];
    snprintf(details, sizeof(details), "%s%s%s%s", program->details == NULL ? "" : program->details,
             program->details == NULL ? "" : "\n\n",
             "If a group has lost a majority of its disks, see `recover --help`.\n\n",
             server_main_exit_help);
    struct flag_set set = {
        .program = program->name,
        .summary = program->summary,
        .usage = "",
        .details = details,
        .examples = program->examples,
        .flags = rows,
        .count = row_count,
        .file = &server->config,
    };
    *exit_code = SERVER_EXIT_OK;
    for (int i = 1; i < argc; i++) { /* before the required flags are asked for */
        if (strcmp(argv[i], "--version") == 0) {
            printf("%s %s\n", program->name, program->version);
            return false;
        }
    }
    char message[WHY_BYTES * 8]; /* --check has a line for each mistake */
    int positional_count = 0;
    char **positional = mem_calloc((size_t)argc + 1, sizeof(*positional));
    int error =
        flags_parse(&set, argc, argv, positional, &positional_count, message, sizeof(message));
    if (error == ERR_EXISTS) {
        flags_help(&set, stdout);
        free(positional);
        return false;
    }
    if (error == 0 && positional_count > 0) {
        snprintf(message, sizeof(message), "\"%s\" is not a flag; %s takes only flags (see --help)",
                 secret_hide(positional[0]), program->name);
        error = ERR_INVALID;
    }
    if (error == 0) {
        error = settings_check(server, message, sizeof(message));
        if (error == 0 && program->check != NULL) {
            error = program->check(program->check_context, message, sizeof(message));
        }
        if (error == 0) {
            server->controllers = program->controllers != NULL ? *program->controllers : NULL;
            error = server_listen_choose(server, message, sizeof(message));
        }
        if (error != 0) {
            flag_file_locate(&set, message, sizeof(message));
        }
    }
    free(positional);
    if (error != 0) {
        char *rest = message;
        for (const char *one = strsep(&rest, "\n"); one != NULL; one = strsep(&rest, "\n")) {
            server_main_complain("%s", one);
        }
        *exit_code = SERVER_EXIT_USAGE;
    } else if (server->config.check) {
        printf("%s: the settings are valid\n",
               server->config.path != NULL ? server->config.path : program->name);
    }
    if (error != 0 || server->config.check) {
        flag_file_deinit(&server->config);
        return false;
    }
    return true;
}

/* ---- reloading ---- */

/* server_live_flag.apply */
static int apply_snapshot_rate(void *node, uint64_t bytes_per_s, char *why, size_t why_size)
{
    int error = snapshot_rate_check(bytes_per_s, why, why_size);
    if (error == 0) {
        node_set_snapshot_rate(node, bytes_per_s);
    }
    return error;
}

void server_flags_apply(struct server *server, struct node *node)
{
    node_set_snapshot_rate(node, server->settings.snapshot_bytes_per_s);
    server_reload_add(server,
                      (struct server_live_flag){"snapshot-rate", apply_snapshot_rate, node});
}

void server_flags_reload(struct server *server)
{
    struct flag rows[SERVER_FLAGS_MAX];
    server_reload(server, rows, rows_fill(server, rows));
}
