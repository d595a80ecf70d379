/* shardctl: the table of commands, and finding the command's name among the common flags. Thread:
 * main. */
#include "base/flags/secrets.h"
#include "base/rpc/openssl_exit.h"
#include "shardctl/access/redis_app.h"
#include "shardctl/completion.h"
#include "shardctl/ctl.h"
#include "shardctl/etcd/command.h"
#include "shardctl/ordered/ordered.h"
#include "shardctl/support/bundle.h"
#include "shardctl/words.h"

#include "base/assert.h"
#include "base/flags/suggestion.h"
#include "base/log.h"
#include "base/terminal/terminal.h"
#include "proto/operations.h"
#include <errno.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>

/* clang-format off */
static const struct ctl_command commands[] = {
#define KEY_COMMAND(NAME, number, word, Method, access, arguments, level, others, help, more)             \
    {#word, help, ctl_operate},
    OPERATIONS(KEY_COMMAND)
    {"incr", "atomically add to a counter", ctl_incr},
    {"decr", "atomically subtract from a counter", ctl_incr},
    {"txn", "run an atomic transaction on several keys", ctl_txn},
    {"ls", "list keys in sorted order", ctl_ls},
    {"count", "count keys", ctl_count},
    {"watch", "stream changes to keys", ctl_watch},
    {"lock", "run a command while holding a distributed lock", ctl_lock},
    {"load", "import rows from a file", ctl_load},
    {"export", "export rows as JSON Lines", ctl_export},
    {"backup", "create and manage full, incremental and continuous backups", ctl_backup},
    {"restore", "restore a backup, optionally to a point in time", ctl_restore},
    {"config", "save or restore the controllers' configs", ctl_config},
    {"init", "create a cluster on new nodes", ctl_init},
    {"node", "list, drain and remove machines, and control repairs", ctl_node},
    {"join", "add groups and migrate shards to them", ctl_join},
    {"leave", "remove groups and migrate their shards away", ctl_leave},
    {"move", "move one shard to a group", ctl_move},
    {"balance", "rebalance data and load across groups", ctl_balance},
    {"ordered", "manage prefixes whose keys are partitioned by range", ctl_ordered},
    {"query", "show which group owns each shard", ctl_query_command},
    {"moves", "show and manage shard migrations", ctl_moves},
    {"wait", "wait for shard migrations to finish", ctl_wait},
    {"status", "show the cluster's health, nodes, groups and migrations", ctl_status},
    {"health", "check the health of the cluster or of one server", ctl_health},
    {"top", "show live cluster activity", ctl_top},
    {"support-bundle", "collect status, settings, metrics and recent logs", ctl_support_bundle},
    {"member", "list and change a group's replicas and their addresses", ctl_member},
    {"transfer", "transfer a group's leadership to another replica", ctl_transfer},
    {"upgrade", "show or finalize an upgrade", ctl_upgrade},
    {"scrub", "compare replicas to detect corruption", ctl_scrub},
    {"compact", "reclaim the disk space of deleted and overwritten rows", ctl_compact},
    {"completion", "print a completion script for bash or zsh", ctl_completion},
    {"auth", "enable or disable authorization", ctl_auth},
    {"user", "manage users, their roles and their tokens", ctl_user},
    {"role", "manage roles and their permissions", ctl_role},
    {"redis", "give an application a Redis database", ctl_redis},
    {"etcd", "manage the keyspaces of the etcd gateway", ctl_etcd},
    {"cert", "issue and revoke certificates", ctl_cert},
    {"quota", "manage storage quotas and rate limits", ctl_quota},
};

/* The headings of --help. A topic extends from its first command to the next topic. */
static const struct {
    const char *first_command;
    const char *title;
} topics[] = {
    {"get", "Keys and transactions"},
    {"ls", "Scans and watches"},
    {"lock", "Coordination"},
    {"load", "Import and export"},
    {"backup", "Backup and recovery"},
    {"init", "Machines"},
    {"join", "Shards and groups"},
    {"status", "Monitoring"},
    {"member", "Maintenance"},
    {"auth", "Access control"},
    {"job", "MapReduce"},
};
/* clang-format on */
enum { COMMAND_COUNT = sizeof(commands) / sizeof(commands[0]) };
static const struct ctl_command *added[CTL_ADDED_MAX + 1]; /* NULL ends them */

void ctl_add_command(const struct ctl_command *command)
{
    size_t count = 0;
    while (added[count] != NULL) {
        count++;
    }
    ASSERT_CMP(count, <, CTL_ADDED_MAX);
    added[count] = command;
}

/* Returns NULL after the last command. */
static const struct ctl_command *command_at(size_t index)
{
    return index < COMMAND_COUNT ? &commands[index] : added[index - COMMAND_COUNT];
}

static void print_command(const struct ctl_command *command, FILE *out)
{
    for (size_t i = 0; i < sizeof(topics) / sizeof(topics[0]); i++) {
        if (strcmp(topics[i].first_command, command->name) == 0) {
            fprintf(out, "\n%s:\n", topics[i].title);
        }
    }
    fprintf(out, "  %-14s %s\n", command->name, command->summary);
}

static void print_help(FILE *out)
{
    struct ctl defaults = {.timeout_ns = CTL_TIMEOUT_DEFAULT_NS};
    struct flag global_flags[CTL_COMMON_FLAG_COUNT];
    ctl_common_flags(&defaults, global_flags);
    fprintf(out, "shardctl %s: the command-line client for shardkv\n\n", SHARDKV_VERSION);
    fprintf(out, "Usage: shardctl [FLAGS] COMMAND ...\n\n"
                 "Run 'shardctl COMMAND --help' for a command's examples and flags.\n");
    for (size_t i = 0; command_at(i) != NULL; i++) {
        print_command(command_at(i), out);
    }
    fprintf(out, "\nGlobal flags:\n");
    flags_help_entries(global_flags, CTL_COMMON_FLAG_COUNT, out);
    fprintf(out, "\nExit codes:\n"
                 "  0  success\n"
                 "  1  failed or rejected; the reason is on standard error\n"
                 "  2  invalid command line\n"
                 "  3  outcome unknown: the request timed out and may have been executed\n"
                 "  4  key, group or config not found\n"
                 "  5  version mismatch, or a transaction's condition does not hold\n"
                 "  6  no server or no leader is reachable; the request was not executed\n"
                 "  7  timed out waiting for background work, such as a migration; it continues\n");
}

/* The command that people mean by another word. */
static const char *meant_by(const char *name)
{
    static const char *const words[][2] = {
#define OTHER_WORDS(NAME, number, word, Method, access, arguments, level, others, help, more)      \
    {#word, others " "},
        OPERATIONS(OTHER_WORDS){"ls", " list keys scan "},
        {"count", " dbsize "},
        {"incr", " incrby increment "},
        {"decr", " decrby decrement "}};
    char whole[32];
    (void)snprintf(whole, sizeof(whole), " %s ", name);
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++) {
        if (strcasestr(words[i][1], whole) != NULL) {
            return words[i][0];
        }
    }
    return name;
}

static const struct ctl_command *find_command(const char *name)
{
    const char *meant = meant_by(name);
    for (size_t i = 0; command_at(i) != NULL; i++) {
        if (strcasecmp(command_at(i)->name, meant) == 0) {
            return command_at(i);
        }
    }
    return NULL;
}

/* Where the command's name stands in argv: the first word that is no flag and no flag's value; 0:
 * nowhere. */
static int find_name(int argc, char **argv)
{
    struct ctl unused;
    struct flag rows[CTL_COMMON_FLAG_COUNT];
    ctl_common_flags(&unused, rows);
    for (int i = 1; i < argc; i++) {
        const char *argument = argv[i];
        if (words_takes_next(argument)) {
            i++;
            continue;
        }
        if (strncmp(argument, "--", 2) != 0 && strncmp(argument, "-o", 2) != 0 &&
            strncmp(argument, "-w", 2) != 0) {
            return i;
        }
        for (size_t k = 0; k < CTL_COMMON_FLAG_COUNT; k++) {
            if (rows[k].kind != FLAG_BOOL && strcmp(argument + 2, rows[k].name) == 0) {
                i++; /* its value */
                break;
            }
        }
    }
    return 0;
}

/* `previous` is the argument before the name. */
static int complain_command(const char *name, const char *previous)
{
    if (name == NULL) {
        fprintf(stderr, "error: no command given; see shardctl --help\n");
        return CTL_USAGE;
    }
    const char *hint = words_for_command(name);
    struct suggestion suggestion = {.typed = bytes_of_string(name)};
    for (size_t i = 0; command_at(i) != NULL; i++) {
        suggestion_offer(&suggestion, command_at(i)->name);
    }
    if (hint == NULL && name[0] != '-' && suggestion.name != NULL) {
        fprintf(stderr, "error: unknown command '%s'; did you mean '%s'?\n", name, suggestion.name);
    } else if (hint == NULL && previous[0] == '-' && strchr(previous, '=') == NULL &&
               (strstr(previous, "token") != NULL || strstr(previous, "pass") != NULL)) {
        fprintf(stderr, "error: unknown command after %s; see shardctl --help\n",
                secret_hide(previous));
    } else {
        const char *shown = secret_hide(name);
        fprintf(stderr, "error: unknown %s '%.*s'; %s\n", name[0] == '-' ? "flag" : "command",
                (int)strcspn(shown, "="), shown, hint != NULL ? hint : "see shardctl --help");
    }
    return CTL_USAGE;
}

static int complete_command(const char *previous)
{
    struct ctl unused;
    struct flag rows[CTL_COMMON_FLAG_COUNT];
    ctl_common_flags(&unused, rows);
    bool wanted = completion_print(rows, CTL_COMMON_FLAG_COUNT, NULL, previous);
    for (size_t i = 0; wanted && command_at(i) != NULL; i++) {
        printf("%s\n", command_at(i)->name);
    }
    return CTL_DONE;
}

/* `name` may be NULL. */
static int show_help(struct ctl *ctl, char *program, const char *name)
{
    if (name == NULL) {
        print_help(stdout);
        return CTL_DONE;
    }
    const struct ctl_command *command = find_command(name);
    if (command == NULL) {
        return complain_command(name, "");
    }
    char flag[] = "--help";
    ctl->command = command->name;
    return command->run(ctl, 2, (char *[]){program, flag, NULL});
}

/* Handles the flags up to the command at argv[at] that replace it: help, the version, and other
 * tools' ways to name a server. Returns an exit code, or -1 to run the command. */
static int run_leading_flags(struct ctl *ctl, int argc, char **argv, int at)
{
    for (int i = 1; i < argc && (at == 0 || i <= at); i++) {
        const char *next = argv[i + 1];
        bool dash_h = strcmp(argv[i], "-h") == 0;
        if (strcmp(argv[i], "--version") == 0) {
            printf("shardctl %s\n", SHARDKV_VERSION);
            return at > 0 && at + 1 < argc ? ctl_usage(ctl, "--version does not run a command")
                                           : CTL_DONE;
        }
        if (strcmp(argv[i], "--help") == 0) {
            return show_help(ctl, argv[0], at > 0 && argv[at][0] != '-' ? argv[at] : NULL);
        }
        if (i == at && (strcasecmp(argv[i], "help") == 0 ||
                        (dash_h && (next == NULL || (i + 2 == argc && find_command(next)))))) {
            return show_help(ctl, argv[0], next);
        }
        if (words_names_a_server(argv[i])) {
            return ctl_usage(ctl,
                             "%.*s does not select a server, and nothing was executed; use "
                             "--controllers=HOST:PORT or set SHARDKV_CONTROLLERS",
                             (int)strcspn(argv[i], "="), argv[i]);
        }
    }
    return -1;
}

int main(int argc, char **argv)
{
    terminal_filter_output();
    rpc_keep_openssl_at_exit();
    (void)signal(SIGPIPE, SIG_IGN); /* a closed pipe is a failed write, and that is looked at */
    log_set_level(LOG_ERROR);
    rpc_take_core_log();
    struct ctl ctl = {.command = "shardctl",
                      .completing = argc > 1 && strcmp(argv[1], COMPLETION_COMMAND) == 0,
                      .timeout_ns = CTL_TIMEOUT_DEFAULT_NS,
                      .clock = clock_system()};
    argc -= ctl.completing;
    argv += ctl.completing;
    int at = find_name(argc, argv);
    const char *name = at > 0 ? argv[at] : NULL;
    if (ctl.completing && (name == NULL || strcmp(name, "help") == 0)) {
        return complete_command(argv[argc - 1]);
    }
    int code = ctl.completing ? -1 : run_leading_flags(&ctl, argc, argv, at);
    if (code >= 0) {
        return code;
    }
    const struct ctl_command *command = name != NULL ? find_command(name) : NULL;
    if (command == NULL) {
        return complain_command(name, at > 0 ? argv[at - 1] : "");
    }
    ctl.command = command->name;
    /* The rest, without the name: flags may stand on both sides of it. */
    char **rest = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    for (int i = 0; i < argc; i++) {
        if (i != at) {
            rest[count++] = argv[i];
        }
    }
    code = command->run(&ctl, count, rest);
    ctl_disconnect(&ctl);
    free(rest);
    if (fflush(stdout) != 0 || ferror(stdout)) {
        const char *reason = strerror(errno);
        ctl_end_if_unread(stdout, errno);
        if (code == CTL_DONE) {
            fprintf(stderr,
                    "error: %s: the command succeeded, but its output cannot be written: "
                    "%s\n",
                    command->name, reason);
            code = CTL_NOT_DONE;
        }
    }
    return code;
}
