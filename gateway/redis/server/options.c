/* See options.h. */
#include "gateway/redis/server/options.h"

#include "base/clock.h"
#include "gateway/redis/storage/layout.h"

#define MIB     (1024ULL * 1024)
#define HOUR_NS (3600 * NS_PER_S)

static struct redis_options parsed = {
    .key_prefix = LAYOUT_PREFIX_DEFAULT,
    .sweep_interval_ns = 600 * NS_PER_S,
    .client_bytes_max = 1024 * MIB,
    .all_clients_bytes_max = 2048 * MIB,
    .script_timeout_ns = 5 * NS_PER_S,
    .script_bytes_max = 256 * MIB,
};

static const struct flag flags[] = {
    {"key-prefix", FLAG_STRING, &parsed.key_prefix, 0, 0, false, NULL, "PREFIX",
     "prefix of the shardkv keys that hold Redis data; gateways with the same prefix serve the "
     "same data. Start a new prefix with 'redis:@', so that servers refuse native writes to it"},
    {"sweep-interval", FLAG_DURATION, &parsed.sweep_interval_ns, 10 * NS_PER_MS, 720 * HOUR_NS,
     false, NULL, "TIME",
     "interval between scans that free the space of expired and overwritten large values"},
    {"allow-anonymous", FLAG_BOOL, &parsed.allow_anonymous, 0, 0, false, NULL, NULL,
     "in a cluster with TLS, let clients without AUTH act as the gateway's own user"},
    {"client-memory", FLAG_BYTES, &parsed.client_bytes_max, 8 * MIB, 65536 * MIB, false, NULL,
     "SIZE", "disconnect a client whose buffered requests and replies exceed this size"},
    {"total-client-memory", FLAG_BYTES, &parsed.all_clients_bytes_max, 8 * MIB, 1048576 * MIB,
     false, NULL, "SIZE",
     "disconnect the client with the largest buffers when those of all clients exceed this size"},
    {"script-timeout", FLAG_DURATION, &parsed.script_timeout_ns, NS_PER_MS, HOUR_NS, false, NULL,
     "TIME", "time limit of a Lua script"},
    {"script-memory", FLAG_BYTES, &parsed.script_bytes_max, MIB, 65536 * MIB, false, NULL, "SIZE",
     "memory limit of a Lua script"},
};

static const char *check(void)
{
    static char message[64];
    snprintf(message, sizeof(message), "--key-prefix: use 1 to %d bytes without braces",
             LAYOUT_PREFIX_BYTES_MAX);
    return layout_set_prefix(parsed.key_prefix) ? NULL : message;
}

static bool requires_token(void)
{
    return gateway_options()->cluster_tls.ca != NULL && !parsed.allow_anonymous;
}

const struct gateway_program redis_program = {
    .name = "redis",
    .subcommands = "`import`, `export` or `commands`",
    .listen = "127.0.0.1:6379",
    .listen_variable = "SHARDKV_REDIS_LISTEN",
    .metrics_variable = "SHARDKV_REDIS_METRICS",
    .timeout_ns = 60 * NS_PER_S,
    .check = check,
    .requires_token = requires_token,
    .flags.program = "shardkv-redis",
    .flags.summary = "Serve Redis clients from a shardkv cluster.",
    .flags.usage = "",
    .flags.details =
        "The gateway stores nothing, and any number of gateways can serve the same data.\n"
        "It opens its port once it has reached the cluster. If the cluster uses TLS,\n"
        "clients authenticate with AUTH and a token from `shardctl user token`.\n\n"
        "`shardkv-redis import` copies a running Redis into a gateway.\n"
        "`shardkv-redis export` writes a gateway's data as an RDB file.\n"
        "`shardkv-redis commands` lists the supported Redis commands.",
    .flags.examples = "shardkv-redis --controllers=127.0.0.1:7001",
    .flags.flags = flags,
    .flags.count = sizeof(flags) / sizeof(flags[0]),
};

const struct redis_options *redis_options(void)
{
    return &parsed;
}
