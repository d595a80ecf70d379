/* See options.h. */
#include "gateway/redis/server/options.h"

#include "base/clock.h"
#include "client/controller/controller_client.h"
#include "gateway/redis/storage/layout.h"

#include <stdlib.h>
#include <string.h>

#define MIB     (1024ULL * 1024)
#define HOUR_NS (3600 * NS_PER_S)

enum { MESSAGE_BYTES = 4096 };

static const struct gateway_options defaults = {
    .listen = "127.0.0.1:6379",
    .key_prefix = LAYOUT_PREFIX_DEFAULT,
    .timeout_ns = 60 * NS_PER_S,
    .sweep_interval_ns = 600 * NS_PER_S,
    .stop_grace_ns = 5 * NS_PER_S,
    .clients_max = 10000,
    .client_bytes_max = 1024 * MIB,
    .all_clients_bytes_max = 2048 * MIB,
    .script_timeout_ns = 5 * NS_PER_S,
    .script_bytes_max = 256 * MIB,
    .log_level = "info",
    .log_format = "text",
};

static struct gateway_options loaded;
static struct gateway_options parsed; /* a reload must not disturb `loaded` */
static int argument_count;
static char **arguments;

static const struct flag flags[] = {
    {"config", FLAG_STRING, &parsed.config.path, 0, 0, false, NULL, "FILE",
     "config file with one `name = value` line per flag; environment variables and the command "
     "line override it"},
    {"check", FLAG_BOOL, &parsed.config.check, 0, 0, false, NULL, NULL,
     "validate the settings and exit"},
    {"listen", FLAG_STRING, &parsed.listen, 0, 0, false, "SHARDKV_REDIS_LISTEN", "ADDR",
     "HOST:PORT on which to accept Redis clients"},
    {"controllers", FLAG_STRING, &parsed.controllers, 0, 0, true, "SHARDKV_CONTROLLERS", "ADDR,...",
     "addresses of the controllers"},
    {"cluster", FLAG_STRING, &parsed.cluster, 0, 0, false, "SHARDKV_CLUSTER", "NAME",
     "expected cluster name; not checked if unset"},
    {"key-prefix", FLAG_STRING, &parsed.key_prefix, 0, 0, false, NULL, "PREFIX",
     "prefix of the shardkv keys that hold Redis data; gateways with the same prefix serve the "
     "same data"},
    {"timeout", FLAG_DURATION, &parsed.timeout_ns, 100 * NS_PER_MS, HOUR_NS, false, NULL, "TIME",
     "how long a command waits for the cluster"},
    {"sweep-interval", FLAG_DURATION, &parsed.sweep_interval_ns, 10 * NS_PER_MS, 720 * HOUR_NS,
     false, NULL, "TIME",
     "interval between scans that free the space of expired and overwritten large values"},
    {"tls-ca", FLAG_STRING, &parsed.cluster_tls.ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
     "PEM CA certificates for verifying the cluster's servers"},
    {"tls-cert", FLAG_STRING, &parsed.cluster_tls.certificate, 0, 0, false, "SHARDKV_TLS_CERT",
     "FILE", "PEM certificate that the gateway presents to the cluster"},
    {"tls-key", FLAG_STRING, &parsed.cluster_tls.key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
     "PEM private key for --tls-cert"},
    {"token-file", FLAG_STRING, &parsed.token_file, 0, 0, false, NULL, "FILE",
     "file with the token of the gateway's own user; alternatively, set SHARDKV_TOKEN to the token "
     "itself"},
    {"allow-anonymous", FLAG_BOOL, &parsed.allow_anonymous, 0, 0, false, NULL, NULL,
     "in a cluster with TLS, let clients without AUTH act as the gateway's own user"},
    {"listen-tls-cert", FLAG_STRING, &parsed.listen_tls.certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate that the gateway presents to Redis clients, which must then use TLS; renewed "
     "files apply to new connections"},
    {"listen-tls-key", FLAG_STRING, &parsed.listen_tls.key, 0, 0, false, NULL, "FILE",
     "PEM private key for --listen-tls-cert"},
    {"listen-tls-ca", FLAG_STRING, &parsed.listen_tls.ca, 0, 0, false, NULL, "FILE",
     "require Redis clients to present a certificate from one of these PEM CAs; it does not "
     "replace AUTH"},
    {"max-clients", FLAG_UINT, &parsed.clients_max, 1, 1000000, false, NULL, "N",
     "maximum number of connections; lowered if the limit on open files requires it"},
    {"memory", FLAG_BYTES, &parsed.memory_bytes, 0, 1ULL << 50, false, NULL, "SIZE",
     "memory budget of the whole process; less than 64MiB counts as 64MiB; 0: only the other "
     "limits apply"},
    {"client-memory", FLAG_BYTES, &parsed.client_bytes_max, 8 * MIB, 65536 * MIB, false, NULL,
     "SIZE", "disconnect a client whose buffered requests and replies exceed this size"},
    {"total-client-memory", FLAG_BYTES, &parsed.all_clients_bytes_max, 8 * MIB, 1048576 * MIB,
     false, NULL, "SIZE",
     "disconnect the client with the largest buffers when those of all clients exceed this size"},
    {"script-timeout", FLAG_DURATION, &parsed.script_timeout_ns, NS_PER_MS, HOUR_NS, false, NULL,
     "TIME", "time limit of a Lua script"},
    {"script-memory", FLAG_BYTES, &parsed.script_bytes_max, MIB, 65536 * MIB, false, NULL, "SIZE",
     "memory limit of a Lua script"},
    {"stop-grace", FLAG_DURATION, &parsed.stop_grace_ns, 0, HOUR_NS, false, NULL, "TIME",
     "how long in-flight commands may run after a shutdown request"},
    {"metrics", FLAG_STRING, &parsed.metrics, 0, 0, false, "SHARDKV_REDIS_METRICS", "ADDR",
     "HOST:PORT on which to serve Prometheus metrics, at /metrics; disabled if not set"},
    {"metrics-tls", FLAG_BOOL, &parsed.metrics_tls, 0, 0, false, NULL, NULL,
     "serve metrics over HTTPS, using --tls-cert and --tls-key"},
    {"log-level", FLAG_STRING, &parsed.log_level, 0, 0, false, "SHARDKV_LOG_LEVEL", "WORD",
     "log level: debug, info, warn or error; reloaded on SIGHUP"},
    {"log-format", FLAG_STRING, &parsed.log_format, 0, 0, false, "SHARDKV_LOG_FORMAT", "WORD",
     "log format: text, json or journal"},
};

static const struct flag_set flag_set = {
    .program = "shardkv-redis",
    .summary = "Serve Redis clients from a shardkv cluster.",
    .usage = "",
    .details = "The gateway stores nothing, and any number of gateways can serve the same data.\n"
               "It opens its port once it has reached the cluster. If the cluster uses TLS,\n"
               "clients authenticate with AUTH and a token from `shardctl user token`.\n\n"
               "`shardkv-redis import` copies a running Redis into a gateway.\n"
               "`shardkv-redis export` writes a gateway's data as an RDB file.\n"
               "`shardkv-redis commands` lists the supported Redis commands.",
    .examples = "shardkv-redis --controllers=127.0.0.1:7001",
    .flags = flags,
    .count = sizeof(flags) / sizeof(flags[0]),
    .file = &parsed.config,
};

/* NULL: the TLS flags are consistent. */
static const char *find_tls_error(void)
{
    const struct rpc_tls_files *cluster = &parsed.cluster_tls;
    const struct rpc_tls_files *listen = &parsed.listen_tls;
    int count = (cluster->ca != NULL) + (cluster->certificate != NULL) + (cluster->key != NULL);
    if (count != 0 && count != 3) {
        return "--tls-ca, --tls-cert and --tls-key must be used together: set all three or none";
    }
    if (parsed.token_file != NULL && count == 0) {
        return "--token-file requires --tls-ca, --tls-cert and --tls-key";
    }
    if (parsed.metrics_tls && (parsed.metrics == NULL || count == 0)) {
        return "--metrics-tls requires --metrics, --tls-ca, --tls-cert and --tls-key";
    }
    if ((listen->certificate == NULL) != (listen->key == NULL)) {
        return "--listen-tls-cert and --listen-tls-key must be used together";
    }
    if (listen->ca != NULL && listen->key == NULL) {
        return "--listen-tls-ca requires --listen-tls-cert and --listen-tls-key";
    }
    return NULL;
}

struct parse_result {
    enum log_level log_level;
    enum log_format log_format;
    char message[MESSAGE_BYTES];
};

static int check_values(struct parse_result *result)
{
    char *message = result->message;
    char why[256];
    if (!log_level_parse(parsed.log_level, &result->log_level)) {
        snprintf(message, MESSAGE_BYTES, "--log-level: use one of debug, info, warn, error");
    } else if (!log_format_parse(parsed.log_format, &result->log_format)) {
        snprintf(message, MESSAGE_BYTES, "--log-format: use one of text, json, journal");
    } else if (parse_listen_address(parsed.listen) != 0) {
        snprintf(message, MESSAGE_BYTES, "--listen=%s: expected HOST:PORT%s", parsed.listen,
                 address_hint(parsed.listen));
    } else if (parsed.metrics != NULL && parse_listen_address(parsed.metrics) != 0) {
        snprintf(message, MESSAGE_BYTES, "--metrics=%s: expected HOST:PORT%s", parsed.metrics,
                 address_hint(parsed.metrics));
    } else if (controller_addresses_check(parsed.controllers, why, sizeof(why)) != 0) {
        snprintf(message, MESSAGE_BYTES, "--controllers: %s", why);
    } else if (find_tls_error() != NULL) {
        snprintf(message, MESSAGE_BYTES, "%s", find_tls_error());
    } else {
        return 0;
    }
    flag_file_locate(&flag_set, message, MESSAGE_BYTES);
    return ERR_INVALID;
}

static int parse(struct parse_result *result)
{
    parsed = defaults;
    int count = 0;
    char **words = mem_calloc((size_t)argument_count + 1, sizeof(*words));
    int error = flags_parse(&flag_set, argument_count, arguments, words, &count, result->message,
                            MESSAGE_BYTES);
    if (error == 0 && count > 0) {
        snprintf(
            result->message, MESSAGE_BYTES,
            "unexpected argument '%s'; `import`, `export` or `commands` must be the first argument",
            words[0]);
        error = ERR_INVALID;
    }
    free(words);
    return error != 0 ? error : check_values(result);
}

bool gateway_options_load(int argc, char **argv, int *exit_code)
{
    argument_count = argc;
    arguments = argv;
    struct parse_result result = {0};
    int error = parse(&result);
    if (error == ERR_EXISTS) {
        flags_help(&flag_set, stdout);
        *exit_code = EXIT_SUCCESS;
        return false;
    }
    if (error != 0) {
        fprintf(stderr, "shardkv-redis: %s\n", result.message);
        *exit_code = GATEWAY_EXIT_USAGE;
        return false;
    }
    loaded = parsed;
    log_set_level(result.log_level);
    log_set_format(result.log_format, NULL);
    return true;
}

const struct gateway_options *gateway_options(void)
{
    return &loaded;
}

void gateway_options_reload(void)
{
    struct parse_result result = {0};
    if (parse(&result) == 0) {
        log_set_level(result.log_level);
        log_event(LOG_INFO, "redis.reloaded", "log_level=%s", parsed.log_level);
    } else {
        log_event(LOG_WARN, "redis.reload_failed", "why=\"%s\"", result.message);
    }
    flag_file_deinit(&parsed.config);
}
