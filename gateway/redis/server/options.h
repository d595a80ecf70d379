/* The gateway's flags and config file. */
#ifndef REDIS_SERVER_OPTIONS_H
#define REDIS_SERVER_OPTIONS_H

#include "base/flags/flags.h"
#include "base/log.h"
#include "base/rpc/rpc.h"

enum { GATEWAY_EXIT_USAGE = 2 };

struct gateway_options {
    struct flag_file config;
    const char *listen;
    const char *controllers;
    const char *cluster;
    const char *key_prefix;
    struct rpc_tls_files cluster_tls;
    struct rpc_tls_files listen_tls;
    const char *token_file;
    bool allow_anonymous;
    uint64_t timeout_ns;
    uint64_t sweep_interval_ns;
    uint64_t stop_grace_ns;
    uint64_t clients_max;
    uint64_t memory_bytes; /* 0: no budget */
    uint64_t client_bytes_max;
    uint64_t all_clients_bytes_max;
    uint64_t script_timeout_ns;
    uint64_t script_bytes_max;
    const char *metrics;
    bool metrics_tls;
    const char *log_level;
    const char *log_format;
};

/* Also configures the log. False: it has printed help or an error, and the program should exit with
 * *exit_code. `argv` must stay valid. */
bool gateway_options_load(int argc, char **argv, int *exit_code);
/* Any thread; constant once loaded. */
const struct gateway_options *gateway_options(void);
/* Reads the config file again, and applies its log level. */
void gateway_options_reload(void);

#endif
