/* See options.h. */
#include "gateway/etcd/server/options.h"

#include "base/clock.h"
#include "proto/etcd/rows.h"

#include <string.h>

#define KIB UINT64_C(1024)

static struct etcd_options parsed = {
    .keyspace = ETCD_DEFAULT_KEYSPACE,
    .request_bytes_max = 1536 * KIB,
    .txn_ops_max = 128,
    .progress_interval_ns = 5 * NS_PER_S,
    .keyspace_idle_ns = 300 * NS_PER_S,
};

static const struct flag flags[] = {
    {"keyspace", FLAG_STRING, &parsed.keyspace, 0, 0, false, NULL, "NAME",
     "keyspace of clients whose certificate selects no other; created on first use"},
    {"keyspace-idle-timeout", FLAG_DURATION, &parsed.keyspace_idle_ns, NS_PER_S,
     365 * NS_PER_S * 86400, false, NULL, "TIME",
     "how long a keyspace without connections and leases stays in memory"},
    {"advertise-client-url", FLAG_STRING, &parsed.advertise_url, 0, 0, false, NULL, "URL",
     "where clients reach this gateway, for the member list; derived from --listen if not set"},
    {"allow-anonymous", FLAG_BOOL, &parsed.allow_anonymous, 0, 0, false, NULL, NULL,
     "in a cluster with TLS, let clients without a certificate read and write --keyspace"},
    {"max-request-bytes", FLAG_BYTES, &parsed.request_bytes_max, KIB, 8192 * KIB, false, NULL,
     "SIZE", "maximum size of a request"},
    {"max-txn-ops", FLAG_UINT, &parsed.txn_ops_max, 1, 16384, false, NULL, "N",
     "maximum number of operations in a transaction"},
    {"watch-progress-notify-interval", FLAG_DURATION, &parsed.progress_interval_ns, 100 * NS_PER_MS,
     86400 * NS_PER_S, false, NULL, "TIME",
     "interval between notifications to idle watches that ask for progress"},
};

static bool is_url(const char *url)
{
    size_t scheme_size = strncmp(url, "http://", 7) == 0    ? 7
                         : strncmp(url, "https://", 8) == 0 ? 8
                                                            : 0;
    return scheme_size > 0 && parse_address(url + scheme_size) == 0;
}

static const char *check(void)
{
    const struct gateway_options *options = gateway_options();
    if (!etcd_name_is_valid(bytes_of_string(parsed.keyspace))) {
        return "--keyspace: use 1 to 63 letters, digits, '-', '_' and '.'";
    }
    if (parsed.advertise_url != NULL && !is_url(parsed.advertise_url)) {
        return "--advertise-client-url: expected http://HOST:PORT or https://HOST:PORT";
    }
    if (options->cluster_tls.ca != NULL && options->listen_tls.ca == NULL &&
        !parsed.allow_anonymous) {
        return "in a cluster with TLS, clients need credentials: set --listen-tls-ca, "
               "--listen-tls-cert and --listen-tls-key, or --allow-anonymous";
    }
    if (options->listen_tls.ca != NULL && parsed.allow_anonymous) {
        return "--allow-anonymous cannot be used with --listen-tls-ca, which requires a "
               "certificate or a password";
    }
    return NULL;
}

const struct gateway_program etcd_program = {
    .name = "etcd",
    .subcommands = "`import`",
    .listen = "127.0.0.1:2379",
    .listen_variable = "SHARDKV_ETCD_LISTEN",
    .metrics_variable = "SHARDKV_ETCD_METRICS",
    .timeout_ns = 7 * NS_PER_S,
    .check = check,
    .flags.program = "shardkv-etcd",
    .flags.summary = "Serve etcd v3 clients from a shardkv cluster.",
    .flags.usage = "",
    .flags.details =
        "The gateway stores nothing, and any number of gateways can serve the same data.\n"
        "It opens its port once it has reached the cluster. If the cluster uses TLS,\n"
        "a client's certificate or password selects its keyspace.\n\n"
        "`shardkv-etcd import` copies a running etcd into a keyspace.",
    .flags.examples = "shardkv-etcd --controllers=127.0.0.1:7001",
    .flags.flags = flags,
    .flags.count = sizeof(flags) / sizeof(flags[0]),
};

const struct etcd_options *etcd_options(void)
{
    return &parsed;
}
