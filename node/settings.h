/* The flags of `shardkv node`, and the address that follows from them. Main thread. */
#ifndef AGENT_SETTINGS_H
#define AGENT_SETTINGS_H

#include "base/flags/flags.h"
#include "base/rpc/rpc.h"
#include "cluster/control/join_token.h"
#include "cluster/placement/topology.h"
#include "node/gateways/gateways.h"
#include "server/server_main.h"

#include <jansson.h>

enum { AGENT_JOIN_MAX = 16 };

struct gateway_settings {
    const char *listen; /* NULL: it does not run */
    const char *config;
};

struct agent_settings {
    struct flag_file config; /* some of the texts point into it */
    const char *data;
    const char *listen; /* NULL: chosen by agent_choose_address */
    const char *moved_from;
    const char *zone;
    uint64_t memory_bytes;
    const char *web;
    const char *metrics;
    bool metrics_tls;
    struct rpc_tls_files tls; /* the operator's own; all NULL without them */
    bool insecure;
    const char *server_config;
    const char *controller_config;
    struct gateway_settings gateways[NODE_GATEWAY_COUNT];
    const char *log_level;
    const char *log_format;
    uint64_t cpu_priority;
    bool has_token;
    bool is_token_guessable;
    struct join_key token_key;
    uint32_t join_count;
    char join[AGENT_JOIN_MAX][ADDRESS_BYTES_MAX];
};

/* False: exit with *code; the message or the help is printed. Erases the token from `argv`.
 * `settings` holds the defaults, and its `config` must be deinitialized in any case. */
bool agent_settings_parse(int argc, char **argv, struct agent_settings *settings,
                          enum server_exit *code) MUST_USE;

/* gives the flags by name, without --token. Any thread. */
json_t *agent_settings_json(const struct agent_settings *settings);

/* The address of a new node: --listen, or this machine's entry in --join, or else the IP address
 * through which it reaches the others. False: the message is printed. */
bool agent_choose_address(const struct agent_settings *settings,
                          char out[ADDRESS_BYTES_MAX]) MUST_USE;
/* Where to listen for `address` with a port offset. A name other than localhost means all interfaces,
 * because it may resolve differently on this machine. */
void agent_listen_address(const char *address, uint32_t offset, char out[ADDRESS_BYTES_MAX]);

#endif
