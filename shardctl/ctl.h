/* What the commands of shardctl share: flags, connections, errors, output. One thread; callbacks of
 * rpc only fill in what a command waits for. */
#ifndef CLIENT_CTL_CTL_H
#define CLIENT_CTL_CTL_H

#include "base/bytes.h"
#include "base/clock.h"
#include "base/flags/flags.h"
#include "client/controller/controller_client.h"
#include "client/shardkv.h"
#include "proto/messages/messages.h"
#include "base/rpc/rpc.h"
#include <jansson.h>
#include <stdio.h>

/* Documented in --help; scripts rely on them. */
enum ctl_exit {
    CTL_DONE = 0,
    CTL_NOT_DONE = 1,
    CTL_USAGE = 2,
    CTL_UNKNOWN = 3,
    CTL_NOT_FOUND = 4,
    CTL_VERSION_MISMATCH = 5,
    CTL_UNREACHABLE = 6,
    CTL_NOT_SETTLED = 7,
};

struct ctl {
    const char *controllers;
    const char *cluster;
    uint64_t timeout_ns;
    bool json;
    const char *tls_ca, *tls_certificate, *tls_key;
    const char *token_file;

    const char *command; /* for messages */
    bool quiet;          /* failures are not said: they will be tried again, or do not matter */
    bool completing;     /* ctl_parse only prints the candidates for shell completion */
    const char *suggested_subcommand; /* for usage errors, if the given one looks mistyped */
    const struct clock *clock;
    uint64_t cluster_id;                  /* of --cluster, or adopted from the controllers */
    struct cluster_identity identity;     /* as the controllers reported it; 0: they have not */
    bool asks_one_server;                 /* whatever its cluster, so no identity is adopted */
    struct rpc *rpc;                      /* made by ctl_connect */
    struct controller_client *controller; /* likewise */
    const char *profile;                  /* the directory of the TLS files, if it supplied them */
    bool ignores_profile;
    bool has_default_address;
    /* In a cluster of nodes, `controllers` lists nodes, and this is the controllers' addresses as of
     * the last query. Otherwise "". An array, because copies of this struct query on their own. */
    char controller_members[GROUP_REPLICAS_MAX * ADDRESS_BYTES_MAX];
};

enum { CTL_COMMON_FLAG_COUNT = 8, CTL_FLAGS_MAX = 24 };
#define CTL_TIMEOUT_DEFAULT_NS (5 * NS_PER_S)

/* A command's own description; flags may be NULL. */
struct ctl_spec {
    const char *name;
    const char *summary;
    const char *usage;
    const char *details;
    const struct flag *flags;
    size_t flag_count;
    int positional_min, positional_max;
    const char *examples;           /* complete command lines separated by "\n" */
    const char *const *subcommands; /* CTL_NAMES, or NULL; accepted in any letter case */
    bool subcommand_needs_argument; /* a single argument is not a subcommand */
};
#define CTL_NAMES(...) ((const char *const[]){__VA_ARGS__, NULL})

typedef int (*ctl_run_fn)(struct ctl *ctl, int argc, char **argv);

struct ctl_command {
    const char *name;
    const char *summary;
    ctl_run_fn run;
};
enum { CTL_ADDED_MAX = 4 };
/* For rooms above this one, which it does not know: their files are linked into shardctl, and add their commands
 * before main() runs. `command` is static. (main.c) */
void ctl_add_command(const struct ctl_command *command);

/* True: go on with positional[0 .. count). False: end with *exit_code, all was said. `positional`
 * has room for argc. */
bool ctl_parse(struct ctl *ctl, const struct ctl_spec *spec, int argc, char **argv,
               char **positional, int *count, int *exit_code);
/* Tells how the command is used: when the words are too many or too few; returns CTL_USAGE. */
int ctl_want(const struct ctl *ctl, const struct ctl_spec *spec);
/* The common flags into `rows`, for main() to find the command behind them. */
void ctl_common_flags(struct ctl *ctl, struct flag rows[CTL_COMMON_FLAG_COUNT]);

/* How often `flag` occurs with a value attached, or with `bare` also without. */
int ctl_count_flag(int argc, char **argv, const char *flag, bool bare);
/* Does the word stand behind the -- that ends flags? `word` is one of argv's own. */
bool ctl_is_behind_dashes(int argc, char **argv, const char *word);

uint64_t ctl_deadline_ns(const struct ctl *ctl);
/* rpc and the controllers' client; CTL_DONE or what to exit with, said already. */
int ctl_connect(struct ctl *ctl);
void ctl_disconnect(struct ctl *ctl);
/* A client of the library over the same flags; the same return. */
int ctl_open(struct ctl *ctl, uint32_t outstanding_max, struct skv_client **out);

/* "error: put: ..." to standard error, and with --json an object to standard output; returns
 * `code`. */
int ctl_fail(const struct ctl *ctl, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* The same for an error of the house: exit code and words follow from it. `read_only`: nothing can
 * be unknown. */
int ctl_fail_error(const struct ctl *ctl, int error, bool read_only, const char *text);
/* The text of this thread's last failure. */
const char *ctl_last_failure(void);
/* The exit code that stands for how a command of the library ended. */
int ctl_exit_of_result(enum skv_outcome outcome, int code);
/* Why a command of the library was not done: skv_code_text, or which right is missing. `out` is
 * returned. */
const char *ctl_reason(struct skv_client *client, int code, char out[SKV_ERROR_TEXT_BYTES]);
/* True, and said, when nothing answers because nobody owns the key's shard, or with NULL any: that is
 * for a person to mend. (kv.c) */
bool ctl_tell_no_owner(struct ctl *ctl, const struct bytes *key);
int ctl_usage(const struct ctl *ctl, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* A call to the controllers: appends the response to `reply` and returns its error, as of
 * controller_client.h. */
int ctl_call(struct ctl *ctl, const char *method, struct buf *request, struct buf *reply,
             char *text, size_t text_size);
/* The config `number`, or the newest with UINT64_MAX: CTL_DONE (gives *out), or said already. */
int ctl_query(struct ctl *ctl, uint64_t number, struct config **out);
/* The same with all that the controllers say; the header is filled in. *out is to be deinited in any case. */
int ctl_query_more(struct ctl *ctl, struct msg_query_request query, struct msg_query_response *out);

/* Ends the process as SIGPIPE would, without a word, when `out` failed with `write_errno` since
 * nobody reads it any more: whoever runs `... | head` has what was wanted. */
void ctl_end_if_unread(FILE *out, int write_errno);
/* takes `request`'s memory. A call to the leader of a group (0: the controllers), found through all
 * that know it: CTL_DONE and what became of it in *error, or said already. `moved`: members are
 * there, and perhaps nobody knows it: addresses with commas between; NULL: none. (member.c) */
int ctl_call_group(struct ctl *ctl, uint64_t group_id, const char *moved, const char *method,
                   struct buf *request, int *error, char *text, size_t text_size);

/* Prints and frees: one line. */
void ctl_print_json(json_t *json);
/* A JSON string of bytes, or NULL when they are not UTF-8. */
json_t *ctl_json_text(struct bytes bytes);
/* "12.3 MiB" in `out`, which is returned. */
const char *ctl_size_text(uint64_t bytes, char out[32]);

/* A positive number; false: said already. */
bool ctl_number(const struct ctl *ctl, const char *text, const char *what, uint64_t *out);

/* Commands: one file a family. */
int ctl_operate(struct ctl *ctl, int argc, char **argv); /* kv.c: each of proto/operations.h */
int ctl_incr(struct ctl *ctl, int argc, char **argv);    /* counter.c: incr and decr */
int ctl_ls(struct ctl *ctl, int argc, char **argv);      /* list.c */
int ctl_count(struct ctl *ctl, int argc, char **argv);
int ctl_watch(struct ctl *ctl, int argc, char **argv);  /* watch.c */
int ctl_txn(struct ctl *ctl, int argc, char **argv);    /* txn.c */
int ctl_lock(struct ctl *ctl, int argc, char **argv);   /* lock.c */
int ctl_load(struct ctl *ctl, int argc, char **argv);   /* load.c */
int ctl_export(struct ctl *ctl, int argc, char **argv); /* export.c */
int ctl_backup(struct ctl *ctl, int argc, char **argv); /* backup/command.c */
int ctl_restore(struct ctl *ctl, int argc, char **argv);
int ctl_join(struct ctl *ctl, int argc, char **argv); /* shards.c */
int ctl_leave(struct ctl *ctl, int argc, char **argv);
int ctl_move(struct ctl *ctl, int argc, char **argv);
int ctl_query_command(struct ctl *ctl, int argc, char **argv);
int ctl_config(struct ctl *ctl, int argc, char **argv);  /* config.c */
int ctl_wait(struct ctl *ctl, int argc, char **argv);    /* settle.c */
int ctl_moves(struct ctl *ctl, int argc, char **argv);   /* moves.c */
int ctl_top(struct ctl *ctl, int argc, char **argv);     /* top.c */
int ctl_balance(struct ctl *ctl, int argc, char **argv); /* balance.c */
int ctl_init(struct ctl *ctl, int argc, char **argv);    /* init.c */
int ctl_node(struct ctl *ctl, int argc, char **argv);    /* node.c */
int ctl_status(struct ctl *ctl, int argc, char **argv);  /* status.c */
int ctl_health(struct ctl *ctl, int argc, char **argv);  /* health.c */
int ctl_scrub(struct ctl *ctl, int argc, char **argv);   /* scrub.c */
int ctl_compact(struct ctl *ctl, int argc, char **argv); /* compact.c */
int ctl_member(struct ctl *ctl, int argc, char **argv);  /* member.c */
int ctl_transfer(struct ctl *ctl, int argc, char **argv);
int ctl_auth(struct ctl *ctl, int argc, char **argv); /* roles.c */
int ctl_user(struct ctl *ctl, int argc, char **argv);
int ctl_role(struct ctl *ctl, int argc, char **argv);
int ctl_cert(struct ctl *ctl, int argc, char **argv);    /* cert.c */
int ctl_quota(struct ctl *ctl, int argc, char **argv);   /* quota.c */
int ctl_upgrade(struct ctl *ctl, int argc, char **argv); /* upgrade.c */

#endif
