/* See settings.h. */
#include "node/settings.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/flags/secrets.h"
#include "base/host.h"
#include "base/log.h"
#include "base/text/utf8.h"

#include <arpa/inet.h>
#include <jansson.h>
#include <netdb.h>
#include <unistd.h>

enum { FLAG_COUNT = 25, WHY_BYTES = 2048 };
#define MEMORY_BYTES_MIN (TOPOLOGY_NODE_OVERHEAD_BYTES + TOPOLOGY_REPLICA_BYTES_MIN)

static const char EXAMPLES[] =
    "shardkv node --data ./data\n"
    "shardkv node --data /var/lib/shardkv/node --join a,b,c --token \"$TOKEN\" --zone east\n"
    "shardkv node --config /etc/shardkv/node.conf";
static const char DETAILS[] =
    "With only --data, the node is a single-machine cluster on 127.0.0.1:7400, without TLS.\n"
    "For several machines, run the second example on each, and then `shardctl init` once.\n"
    "A node uses 50 ports, from that of its address. Space nodes on one address 100 ports apart.\n"
    "If a majority of the machines is lost, see `shardkv node recover --help`.";

struct texts {
    const char *join;
    const char *token;
};

static void describe_flags(struct agent_settings *s, struct texts *texts,
                           struct flag rows[FLAG_COUNT])
{
    struct gateway_settings *redis = &s->gateways[NODE_GATEWAY_REDIS];
    struct gateway_settings *etcd = &s->gateways[NODE_GATEWAY_ETCD];
    const struct flag flags[] = {
        {"data", FLAG_STRING, &s->data, 0, 0, true, "SHARDKV_DATA", "DIR",
         "directory for all data and credentials of this node, created if missing"},
        {"join", FLAG_STRING, &texts->join, 0, 0, false, "SHARDKV_JOIN", "LIST",
         "addresses of some nodes, HOST[:PORT],... For a new cluster, use the same list "
         "everywhere"},
        {"token", FLAG_STRING, &texts->token, 0, 0, false, "SHARDKV_JOIN_TOKEN", "SECRET",
         "join token, for which the cluster issues this node's certificate. Create the first one "
         "with `openssl rand -hex 16`; later ones come from `shardctl node token`"},
        {"zone", FLAG_STRING, &s->zone, 0, 0, false, "SHARDKV_ZONE", "NAME",
         "failure domain of this machine; a group's replicas are spread over zones"},
        {"listen", FLAG_STRING, &s->listen, 0, 0, false, "SHARDKV_LISTEN", "ADDR",
         "this node's address, HOST[:PORT]; defaults to its entry in --join, or to the IP address "
         "through which it reaches the others"},
        {"moved-from", FLAG_STRING, &s->moved_from, 0, 0, false, "SHARDKV_MOVED_FROM", "ADDR",
         "this node's previous address, if its disk or machine has changed too. Confirms that "
         "--data is not a clone whose original may still start"},
        {"memory", FLAG_BYTES, &s->memory_bytes, 0, (uint64_t)4 << 40, false, "SHARDKV_MEMORY",
         "SIZE",
         "memory budget of all the node's processes; 0: half of the machine's memory, and at most "
         "three quarters of the cgroup's limit"},
        {"web", FLAG_STRING, &s->web, 0, 0, false, "SHARDKV_WEB", "ADDR",
         "HOST:PORT on which to serve the read-only status page; disabled if not set"},
        {"metrics", FLAG_STRING, &s->metrics, 0, 0, false, "SHARDKV_METRICS", "ADDR",
         "HOST:PORT on which to serve the Prometheus metrics of all replicas; disabled if not set. "
         "Beyond loopback, scrapers use HTTPS and a client certificate or token"},
        {"metrics-tls", FLAG_BOOL, &s->metrics_tls, 0, 0, false, "SHARDKV_METRICS_TLS", NULL,
         "serve metrics over HTTPS also on loopback or with --insecure, where scrapers need no "
         "credentials"},
        {"tls-ca", FLAG_STRING, &s->tls.ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
         "instead of --token: PEM certificates of your own CA"},
        {"tls-cert", FLAG_STRING, &s->tls.certificate, 0, 0, false, "SHARDKV_TLS_CERT", "FILE",
         "with --tls-ca: PEM certificate that names this node's host"},
        {"tls-key", FLAG_STRING, &s->tls.key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
         "with --tls-ca: PEM private key"},
        EXPOSURE_FLAG(&s->insecure),
        {"server-config", FLAG_STRING, &s->server_config, 0, 0, false, NULL, "FILE",
         "further settings for the data replicas, in the format of `shardkv --config`"},
        {"controller-config", FLAG_STRING, &s->controller_config, 0, 0, false, NULL, "FILE",
         "further settings for a controller, in the format of `shardctrler --config`"},
        {"redis-listen", FLAG_STRING, &redis->listen, 0, 0, false, "SHARDKV_REDIS_LISTEN", "ADDR",
         "HOST:PORT on which to run a gateway for Redis clients; disabled if not set. In a secure "
         "cluster, it requires TLS and AUTH"},
        {"redis-config", FLAG_STRING, &redis->config, 0, 0, false, NULL, "FILE",
         "further settings for that gateway, in the format of `shardkv-redis --config`"},
        {"etcd-listen", FLAG_STRING, &etcd->listen, 0, 0, false, "SHARDKV_ETCD_LISTEN", "ADDR",
         "HOST:PORT on which to run a gateway for etcd clients; disabled if not set. In a secure "
         "cluster, clients need a certificate from the cluster's CA"},
        {"etcd-config", FLAG_STRING, &etcd->config, 0, 0, false, NULL, "FILE",
         "further settings for that gateway, in the format of `shardkv-etcd --config`"},
        {"log-level", FLAG_STRING, &s->log_level, 0, 0, false, "SHARDKV_LOG_LEVEL", "WORD",
         "log level of the node and its replicas: debug, info, warn or error"},
        {"log-format", FLAG_STRING, &s->log_format, 0, 0, false, "SHARDKV_LOG_FORMAT", "WORD",
         "log format: text, json or journal"},
        {"cpu-priority", FLAG_UINT, &s->cpu_priority, 0, 20, false, NULL, "N",
         "raise the scheduling priority by this many nice levels, if the system permits"},
        {"config", FLAG_STRING, &s->config.path, 0, 0, false, NULL, "FILE",
         "config file with one `name = value` line per flag; environment variables and the command "
         "line override it"},
        {"check", FLAG_BOOL, &s->config.check, 0, 0, false, NULL, NULL,
         "validate the settings and exit without opening anything"},
    };
    static_assert(sizeof(flags) / sizeof(flags[0]) == FLAG_COUNT, "FLAG_COUNT counts them");
    memcpy(rows, flags, sizeof(flags));
}

json_t *agent_settings_json(const struct agent_settings *settings)
{
    struct agent_settings copy = *settings;
    struct texts texts = {.token = settings->has_token ? "(redacted)" : NULL};
    struct flag rows[FLAG_COUNT];
    json_t *json = json_object();
    json_t *join = json_array();
    describe_flags(&copy, &texts, rows);
    for (const struct flag *row = rows; row < rows + FLAG_COUNT; row++) {
        json_t *value = row->kind == FLAG_STRING ? json_string(*(const char **)row->value)
                        : row->kind == FLAG_BOOL ? json_boolean(*(bool *)row->value)
                                                 : json_integer(*(int64_t *)row->value);
        (void)json_object_set_new(json, row->name, value); /* omits an unset string */
    }
    for (uint32_t i = 0; i < settings->join_count; i++) {
        (void)json_array_append_new(join, json_string(settings->join[i]));
    }
    (void)json_object_set_new(json, "join", join);
    return json;
}

static int parse_join(struct agent_settings *s, const char *list, char *why)
{
    for (const char *at = list; at != NULL; at = *at == ',' ? at + 1 : NULL) {
        at += strspn(at, " ");
        size_t size = strcspn(at, ",");
        char address[ADDRESS_BYTES_MAX];
        size_t trimmed = size;
        while (trimmed > 0 && at[trimmed - 1] == ' ') {
            trimmed--;
        }
        if (topology_parse_address(bytes_of(at, trimmed), address) != 0) {
            (void)snprintf(why, WHY_BYTES,
                           "--join: '%.*s' is not HOST or HOST:PORT with a port up to 65436",
                           (int)(size < 200 ? size : 200), at);
            return ERR_INVALID;
        }
        uint32_t slot = 0;
        while (slot < s->join_count && strcmp(s->join[slot], address) != 0) {
            slot++;
        }
        if (slot == AGENT_JOIN_MAX) {
            (void)snprintf(why, WHY_BYTES, "--join: list at most %d nodes; three are enough",
                           AGENT_JOIN_MAX);
            return ERR_INVALID;
        }
        memcpy(s->join[slot], address, sizeof(address));
        s->join_count += slot == s->join_count;
        at += size;
    }
    return 0;
}

static bool is_zone(const char *zone)
{
    bool valid = utf8_is_valid(bytes_of_string(zone)) && strlen(zone) < TOPOLOGY_ZONE_BYTES_MAX;
    for (; *zone != '\0'; zone++) {
        valid = valid && (unsigned char)*zone >= ' ' && *zone != 0x7f;
    }
    return valid;
}

static const char *find_gateway_problem(const struct agent_settings *s)
{
    static char text[64];
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        const char *name = node_gateways[id].name;
        if (s->gateways[id].listen != NULL && parse_address(s->gateways[id].listen) != 0) {
            (void)snprintf(text, sizeof(text), "--%s-listen: expected HOST:PORT", name);
            return text;
        }
        if (s->gateways[id].config != NULL && s->gateways[id].listen == NULL) {
            (void)snprintf(text, sizeof(text), "--%s-config requires --%s-listen", name, name);
            return text;
        }
    }
    return NULL;
}

/* Returns a static sentence, or NULL. */
static const char *find_problem(const struct agent_settings *s)
{
    enum log_level level;
    enum log_format format;
    char address[ADDRESS_BYTES_MAX];
    int tls_count = (s->tls.ca != NULL) + (s->tls.certificate != NULL) + (s->tls.key != NULL);
    if (tls_count != 0 && tls_count != 3) {
        return "--tls-ca, --tls-cert and --tls-key must be used together: set all three or none";
    }
    if (s->has_token && tls_count > 0) {
        return "use only one of --token and --tls-ca; note that SHARDKV_TLS_CA sets --tls-ca";
    }
    if (s->listen != NULL && topology_parse_address(bytes_of_string(s->listen), address) != 0) {
        return "--listen: expected HOST or HOST:PORT with a port up to 65436";
    }
    if (s->listen != NULL && host_is_wildcard(address)) {
        return "--listen: other machines connect to this address, so use this machine's name or "
               "IP address; with a name, the node listens on all interfaces";
    }
    if (s->moved_from != NULL &&
        topology_parse_address(bytes_of_string(s->moved_from), address) != 0) {
        return "--moved-from: expected HOST or HOST:PORT with a port up to 65436";
    }
    if (s->web != NULL && parse_listen_address(s->web) != 0) {
        return "--web: expected HOST:PORT";
    }
    if (s->metrics != NULL && parse_listen_address(s->metrics) != 0) {
        return "--metrics: expected HOST:PORT";
    }
    if (find_gateway_problem(s) != NULL) {
        return find_gateway_problem(s);
    }
    if (s->zone != NULL && !is_zone(s->zone)) {
        return "--zone: use up to 63 bytes of UTF-8 text, without control characters";
    }
    if (s->memory_bytes != 0 && s->memory_bytes < MEMORY_BYTES_MIN) {
        return "--memory: use at least 192MiB, and 128MiB more for each further replica";
    }
    if (!log_level_parse(s->log_level, &level)) {
        return "--log-level: use one of debug, info, warn, error";
    }
    return log_format_parse(s->log_format, &format)
               ? NULL
               : "--log-format: use one of text, json, journal";
}

static int check(struct agent_settings *s, const struct texts *texts, char *why)
{
    s->has_token = texts->token != NULL;
    s->is_token_guessable = s->has_token && join_token_is_guessable(texts->token);
    const char *problem = s->has_token && join_token_derive(texts->token, &s->token_key) != 0
                              ? "--token: " JOIN_TOKEN_ADVICE
                              : find_problem(s);
    if (problem != NULL) {
        (void)snprintf(why, WHY_BYTES, "%s", problem);
        return ERR_INVALID;
    }
    return parse_join(s, texts->join, why);
}

bool agent_settings_parse(int argc, char **argv, struct agent_settings *settings,
                          enum server_exit *code)
{
    struct texts texts = {0};
    struct flag rows[FLAG_COUNT];
    char why[WHY_BYTES] = "";
    describe_flags(settings, &texts, rows);
    const struct flag_set set = {
        .program = "shardkv node",
        .summary = "Run this machine's part of a cluster that places and repairs its replicas.",
        .usage = "",
        .details = DETAILS,
        .examples = EXAMPLES,
        .flags = rows,
        .count = FLAG_COUNT,
        .file = &settings->config,
    };
    int count = 0;
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int error = flags_parse(&set, argc, argv, words, &count, why, sizeof(why));
    free(words);
    if (error == ERR_EXISTS) {
        flags_help(&set, stdout);
    } else if (error == 0 && count > 0) {
        (void)snprintf(why, sizeof(why),
                       "shardkv node takes only flags (see --help); the commands list, drain and "
                       "remove belong to 'shardctl node'");
        error = ERR_INVALID;
    } else if (error == 0) {
        error = check(settings, &texts, why);
        flag_file_locate(&set, why, sizeof(why));
    }
    flags_erase_secret(argc, argv, "--token");
    *code = error == 0 || error == ERR_EXISTS ? SERVER_EXIT_OK : SERVER_EXIT_USAGE;
    if (*code != SERVER_EXIT_OK) {
        server_main_complain("%s", why);
    }
    return error == 0;
}

/* ---- addresses ---- */

/* Connecting a UDP socket sends nothing, but makes the kernel choose a route. */
static bool source_address(const char *target, char out[ADDRESS_BYTES_MAX])
{
    char host[ADDRESS_BYTES_MAX];
    struct addrinfo *found = NULL;
    struct sockaddr_storage own = {0};
    socklen_t size = sizeof(own);
    topology_host(target, host);
    if (getaddrinfo(host, "7400", &(struct addrinfo){.ai_socktype = SOCK_DGRAM}, &found) != 0) {
        return false;
    }
    int fd = socket(found->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool routed = fd >= 0 && connect(fd, found->ai_addr, found->ai_addrlen) == 0 &&
                  getsockname(fd, (struct sockaddr *)&own, &size) == 0 &&
                  getnameinfo((struct sockaddr *)&own, size, host, sizeof(host), NULL, 0,
                              NI_NUMERICHOST) == 0;
    (void)snprintf(out, ADDRESS_BYTES_MAX,
                   found->ai_family == AF_INET6 ? "[%.100s]:%d" : "%.100s:%d", host,
                   TOPOLOGY_PORT_DEFAULT);
    if (fd >= 0) {
        (void)close(fd);
    }
    freeaddrinfo(found);
    return routed;
}

bool agent_choose_address(const struct agent_settings *settings, char out[ADDRESS_BYTES_MAX])
{
    if (settings->listen != NULL || settings->join_count == 0) {
        const char *text = settings->listen != NULL ? settings->listen : "127.0.0.1";
        return topology_parse_address(bytes_of_string(text), out) == 0;
    }
    uint32_t own_count = 0;
    for (uint32_t i = 0; i < settings->join_count; i++) {
        if (host_scope_of(settings->join[i]) != HOST_REMOTE && own_count++ == 0) {
            memcpy(out, settings->join[i], ADDRESS_BYTES_MAX);
        }
    }
    for (uint32_t i = 0; i < settings->join_count && own_count == 0; i++) {
        own_count += source_address(settings->join[i], out);
    }
    if (own_count != 1) {
        server_main_complain("%s; set this node's address with --listen",
                             own_count == 0 ? "no host in --join can be resolved and reached"
                                            : "several addresses in --join are on this machine");
    }
    return own_count == 1;
}

void agent_listen_address(const char *address, uint32_t offset, char out[ADDRESS_BYTES_MAX])
{
    char host[ADDRESS_BYTES_MAX];
    char wildcard[ADDRESS_BYTES_MAX];
    struct in6_addr parsed;
    topology_host(address, host);
    bool is_exact = inet_pton(AF_INET, host, &parsed) == 1 ||
                    inet_pton(AF_INET6, host, &parsed) == 1 || strcmp(host, "localhost") == 0;
    /* gRPC binds this wildcard for both IPv4 and IPv6. */
    (void)snprintf(wildcard, sizeof(wildcard), "0.0.0.0%s", strrchr(address, ':'));
    topology_address(is_exact ? address : wildcard, offset, out);
}
