/* See options.h. */
#include "gateway/common/process/options.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/exposure.h"
#include "base/flags/secrets.h"
#include "client/controller/controller_client.h"
#include "gateway/common/process/log.h"

#include <stdlib.h>
#include <string.h>

#define HOUR_NS (3600 * NS_PER_S)

enum { MESSAGE_BYTES = 4096 };

static const struct gateway_options defaults = {
    .stop_grace_ns = 5 * NS_PER_S,
    .clients_max = 10000,
    .log_level = "info",
    .log_format = "text",
};

static const struct gateway_program *gateway;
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
    {"listen", FLAG_STRING, &parsed.listen, 0, 0, false, NULL, "ADDR",
     "HOST:PORT on which to accept clients"},
    {"controllers", FLAG_STRING, &parsed.controllers, 0, 0, true, "SHARDKV_CONTROLLERS", "ADDR,...",
     "addresses of the controllers"},
    {"cluster", FLAG_STRING, &parsed.cluster, 0, 0, false, "SHARDKV_CLUSTER", "NAME",
     "expected cluster name; not checked if unset"},
    {"timeout", FLAG_DURATION, &parsed.timeout_ns, 100 * NS_PER_MS, HOUR_NS, false, NULL, "TIME",
     "how long a request waits for the cluster"},
    {"tls-ca", FLAG_STRING, &parsed.cluster_tls.ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
     "PEM CA certificates for verifying the cluster's servers"},
    {"tls-cert", FLAG_STRING, &parsed.cluster_tls.certificate, 0, 0, false, "SHARDKV_TLS_CERT",
     "FILE", "PEM certificate that the gateway presents to the cluster"},
    {"tls-key", FLAG_STRING, &parsed.cluster_tls.key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
     "PEM private key for --tls-cert"},
    {"token-file", FLAG_STRING, &parsed.token_file, 0, 0, false, NULL, "FILE",
     "file with the token of the gateway's own user; alternatively, set SHARDKV_TOKEN to the token "
     "itself"},
    {"listen-tls-cert", FLAG_STRING, &parsed.listen_tls.certificate, 0, 0, false, NULL, "FILE",
     "PEM certificate that the gateway presents to clients, which must then use TLS; renewed "
     "files apply to new connections"},
    {"listen-tls-key", FLAG_STRING, &parsed.listen_tls.key, 0, 0, false, NULL, "FILE",
     "PEM private key for --listen-tls-cert"},
    {"listen-tls-ca", FLAG_STRING, &parsed.listen_tls.ca, 0, 0, false, NULL, "FILE",
     "PEM CAs of the clients' certificates; a client needs one, or else an etcd password"},
    EXPOSURE_FLAG(&parsed.insecure),
    {"max-clients", FLAG_UINT, &parsed.clients_max, 1, 1000000, false, NULL, "N",
     "maximum number of connections; lowered if the limit on open files requires it"},
    {"memory", FLAG_BYTES, &parsed.memory_bytes, 0, 1ULL << 50, false, NULL, "SIZE",
     "memory budget of the whole process; less than 64MiB counts as 64MiB; 0: only the other "
     "limits apply"},
    {"stop-grace", FLAG_DURATION, &parsed.stop_grace_ns, 0, HOUR_NS, false, NULL, "TIME",
     "how long in-flight requests may run after a shutdown request"},
    {"metrics", FLAG_STRING, &parsed.metrics, 0, 0, false, NULL, "ADDR",
     "HOST:PORT on which to serve Prometheus metrics, at /metrics; disabled if not set. Beyond "
     "loopback, scrapers use HTTPS and a client certificate of --tls-ca"},
    {"metrics-tls", FLAG_BOOL, &parsed.metrics_tls, 0, 0, false, NULL, NULL,
     "serve metrics over HTTPS also on loopback or with --insecure, where scrapers need no "
     "credentials"},
    {"log-level", FLAG_STRING, &parsed.log_level, 0, 0, false, "SHARDKV_LOG_LEVEL", "WORD",
     "log level: debug, info, warn or error; reloaded on SIGHUP"},
    {"log-format", FLAG_STRING, &parsed.log_format, 0, 0, false, "SHARDKV_LOG_FORMAT", "WORD",
     "log format: text, json or journal"},
};

enum { COMMON_FLAGS = sizeof(flags) / sizeof(flags[0]), LEADING_FLAGS = 5 };

static struct flag all_flags[FLAG_FILE_FLAGS_MAX];
static struct flag_set flag_set;

/* The program's own flags follow the leading ones. */
static void merge_flags(void)
{
    size_t own_count = gateway->flags.count;
    ASSERT(COMMON_FLAGS + own_count <= FLAG_FILE_FLAGS_MAX);
    memcpy(all_flags + LEADING_FLAGS, gateway->flags.flags, own_count * sizeof(struct flag));
    for (size_t i = 0; i < COMMON_FLAGS; i++) {
        struct flag *flag = &all_flags[i < LEADING_FLAGS ? i : i + own_count];
        *flag = flags[i];
        if (flag->value == &parsed.listen) {
            flag->environment = gateway->listen_variable;
        } else if (flag->value == &parsed.metrics) {
            flag->environment = gateway->metrics_variable;
        }
    }
    flag_set = gateway->flags;
    flag_set.flags = all_flags;
    flag_set.count = COMMON_FLAGS + own_count;
    flag_set.file = &parsed.config;
}

/* A reload must not change the values of the program's own flags, which are in use. */
static void detach_own_flags(void)
{
    static union {
        uint64_t number;
        const char *text;
        bool is_set;
    } unused[FLAG_FILE_FLAGS_MAX];
    memset(unused, 0, sizeof(unused));
    for (size_t i = 0; i < gateway->flags.count; i++) {
        all_flags[LEADING_FLAGS + i].value = &unused[i];
    }
}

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
    parsed.listen = gateway->listen;
    parsed.timeout_ns = gateway->timeout_ns;
    int count = 0;
    char **words = mem_calloc((size_t)argument_count + 1, sizeof(*words));
    int error = flags_parse(&flag_set, argument_count, arguments, words, &count, result->message,
                            MESSAGE_BYTES);
    if (error == 0 && count > 0) {
        snprintf(result->message, MESSAGE_BYTES,
                 "unexpected argument '%s'; %s must be the first argument", secret_hide(words[0]),
                 gateway->subcommands);
        error = ERR_INVALID;
    }
    free(words);
    return error != 0 ? error : check_values(result);
}

static bool requires_token(void)
{
    return gateway->requires_token != NULL && gateway->requires_token();
}

bool gateway_options_protect_clients(void)
{
    return loaded.listen_tls.ca != NULL || (loaded.listen_tls.key != NULL && requires_token());
}

/* NULL, or `message`. */
static const char *find_exposure(char message[MESSAGE_BYTES])
{
    const struct listener listeners[] = {
        {"--listen", loaded.listen, gateway_options_protect_clients(),
         requires_token() ? "set --listen-tls-cert and --listen-tls-key"
                          : "set --listen-tls-ca, --listen-tls-cert and --listen-tls-key"},
        {"--metrics", loaded.metrics, loaded.cluster_tls.ca != NULL, EXPOSURE_SET_TLS_FILES},
    };
    if (exposure_check(listeners, sizeof(listeners) / sizeof(listeners[0]), loaded.insecure,
                       message, MESSAGE_BYTES) == 0) {
        return NULL;
    }
    flag_file_locate(&flag_set, message, MESSAGE_BYTES);
    return message;
}

bool gateway_options_load(const struct gateway_program *program, int argc, char **argv,
                          int *exit_code)
{
    const char *name = program->flags.program;
    *exit_code = EXIT_SUCCESS;
    if (argc > 1 && strcmp(argv[1], "--version") == 0) {
        printf("%s %s\n", name, SHARDKV_VERSION);
        return false;
    }
    gateway = program;
    gateway_log_set_name(program->name);
    merge_flags();
    argument_count = argc;
    arguments = argv;
    struct parse_result result = {0};
    int error = parse(&result);
    if (error == ERR_EXISTS) {
        flags_help(&flag_set, stdout);
        return false;
    }
    loaded = parsed;
    const char *problem = error != 0 ? result.message : program->check();
    problem = problem != NULL ? problem : find_exposure(result.message);
    if (problem != NULL) {
        fprintf(stderr, "%s: %s\n", name, problem);
        *exit_code = GATEWAY_EXIT_USAGE;
        return false;
    }
    if (loaded.config.check) {
        printf("%s: the settings are valid\n",
               loaded.config.path != NULL ? loaded.config.path : name);
        return false;
    }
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
    detach_own_flags();
    if (parse(&result) == 0) {
        log_set_level(result.log_level);
        log_event(LOG_INFO, gateway_event("reloaded"), "log_level=%s", parsed.log_level);
    } else {
        log_event(LOG_WARN, gateway_event("reload_failed"), "why=\"%s\"", result.message);
    }
    flag_file_deinit(&parsed.config);
}
