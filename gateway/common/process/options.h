/* The flags and the config file that every gateway has. */
#ifndef GATEWAY_PROCESS_OPTIONS_H
#define GATEWAY_PROCESS_OPTIONS_H

#include "base/flags/flags.h"
#include "base/log.h"
#include "base/rpc/rpc.h"

enum { GATEWAY_EXIT_USAGE = 2 };

struct gateway_options {
    struct flag_file config;
    const char *listen;
    const char *controllers;
    const char *cluster;
    struct rpc_tls_files cluster_tls;
    struct rpc_tls_files listen_tls;
    bool insecure;
    const char *token_file;
    uint64_t timeout_ns;
    uint64_t stop_grace_ns;
    uint64_t clients_max;
    uint64_t memory_bytes; /* 0: no budget */
    const char *metrics;
    bool metrics_tls;
    const char *log_level;
    const char *log_format;
};

struct gateway_program {
    const char *name;        /* "redis" */
    const char *subcommands; /* for an error message */
    const char *listen;      /* the default */
    const char *listen_variable, *metrics_variable;
    uint64_t timeout_ns;   /* the default */
    struct flag_set flags; /* with only its own flags, whose values hold their defaults */
    /* Validates those values after the first parse. Returns NULL, or what is wrong. */
    const char *(*check)(void);
    /* Whether each client must present a token. NULL: the protocol has no tokens. */
    bool (*requires_token)(void);
};

/* Also configures the log. False: it has printed help, the version, the result of --check or an error,
 * and the program should exit with *exit_code. The arguments must stay valid. */
bool gateway_options_load(const struct gateway_program *program, int argc, char **argv,
                          int *exit_code);
/* Any thread; constant once loaded. */
const struct gateway_options *gateway_options(void);
/* Whether clients need TLS, and a certificate or token. */
bool gateway_options_protect_clients(void);
/* False for a cluster without TLS, which has no users. */
static inline bool gateway_has_users(void)
{
    return gateway_options()->cluster_tls.ca != NULL;
}
/* Reads the config file again, and applies its log level. */
void gateway_options_reload(void);

#endif
