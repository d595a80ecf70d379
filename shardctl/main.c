/* shardctl: the table of commands, and finding the command's name among the common flags. Thread:
 * main. */
#include "shardctl/ctl.h"
#include "shardctl/words.h"

#include "base/assert.h"
#include "base/log.h"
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
    {"txn", "change several keys at once, if conditions hold", ctl_txn},
    {"ls", "list keys in their order", ctl_ls},
    {"count", "count keys", ctl_count},
    {"watch", "print changes of keys as they are made", ctl_watch},
    {"load", "put many rows from a file", ctl_load},
    {"export", "print all rows as JSON lines", ctl_export},
    {"backup", "save all rows, or what changed since the last time, in a folder or bucket", ctl_backup},
    {"restore", "put the rows of a backup into the cluster", ctl_restore},
    {"join", "add groups; shards move to them", ctl_join},
    {"leave", "remove groups; their shards move away", ctl_leave},
    {"move", "give one shard to a group", ctl_move},
    {"balance", "even out what groups store and are asked", ctl_balance},
    {"query", "show a config: which group owns which shard", ctl_query_command},
    {"config", "save the controllers' configs, or bring them back", ctl_config},
    {"top", "show what the cluster does, live", ctl_top},
    {"moves", "show the shards that are on their way", ctl_moves},
    {"wait", "wait until no shard is moving", ctl_wait},
    {"status", "show controllers, groups, replicas and moving shards", ctl_status},
    {"health", "judge all servers, or one", ctl_health},
    {"scrub", "compare the rows that replicas have on their disks", ctl_scrub},
    {"compact", "free the disk space of deleted and overwritten rows now", ctl_compact},
    {"member", "list and change the replicas of a group, and where they are", ctl_member},
    {"upgrade", "see how far an upgrade is, and finish one", ctl_upgrade},
    {"transfer", "hand a group's leadership to another replica", ctl_transfer},
    {"auth", "switch users' rights on and off", ctl_auth},
    {"user", "add and remove users, their roles and tokens", ctl_user},
    {"role", "say what a role may do with which keys", ctl_role},
    {"cert", "revoke certificates", ctl_cert},
    {"quota", "bound what users and prefixes may take", ctl_quota},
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

static void print_help(FILE *out)
{
    fprintf(out, "shardctl %s: the command line of shardkv\n\n", SHARDKV_VERSION);
    fprintf(out, "Usage: shardctl [FLAGS] COMMAND ...\n\nCommands:\n");
    for (size_t i = 0; i < COMMAND_COUNT; i++) {
        fprintf(out, "  %-9s %s\n", commands[i].name, commands[i].summary);
    }
    for (size_t i = 0; added[i] != NULL; i++) {
        fprintf(out, "  %-9s %s\n", added[i]->name, added[i]->summary);
    }
    fprintf(out, "\nshardctl COMMAND --help tells all of a command. Every command takes\n"
                 "  --controllers=ADDR,...  the controllers (environment SHARDKV_CONTROLLERS)\n"
                 "  --cluster=NAME          checked by every server (environment SHARDKV_CLUSTER)\n"
                 "  --timeout=5s            how long to try\n"
                 "  --json                  output for programs\n"
                 "  --tls-ca, --tls-cert, --tls-key=FILE\n"
                 "  --token-file=FILE       who asks, if not the certificate (or SHARDKV_TOKEN)\n"
                 "\nExit codes:\n"
                 "  0  done\n"
                 "  1  not done: refused, surely not executed; the reason is on standard error\n"
                 "  2  the command line is wrong\n"
                 "  3  outcome unknown: the deadline passed while it may have been executed\n"
                 "  4  there is no such key, group or config\n"
                 "  5  the key's version is not the expected one\n"
                 "  6  no server could be reached, or none leads; surely not executed\n"
                 "  7  waiting ended while shards were moving or rows compared; that goes on\n");
}

/* The command that people mean by another word. */
static const char *meant_by(const char *name)
{
    static const char *const words[][2] = {
#define OTHER_WORDS(NAME, number, word, Method, access, arguments, level, others, help, more)      \
    {#word, others " "},
        OPERATIONS(OTHER_WORDS){"ls", " list keys scan "}, {"count", " dbsize "}};
    char whole[32];
    (void)snprintf(whole, sizeof(whole), " %s ", name);
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++) {
        if (strstr(words[i][1], whole) != NULL) {
            return words[i][0];
        }
    }
    return name;
}

static const struct ctl_command *find_command(const char *name)
{
    const char *meant = meant_by(name);
    for (size_t i = 0; i < COMMAND_COUNT; i++) {
        if (strcmp(commands[i].name, meant) == 0) {
            return &commands[i];
        }
    }
    for (size_t i = 0; added[i] != NULL; i++) {
        if (strcmp(added[i]->name, meant) == 0) {
            return added[i];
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

static int complain_command(const char *name)
{
    if (name == NULL) {
        fprintf(stderr, "error: no command; shardctl --help lists them\n");
        return CTL_USAGE;
    }
    const char *hint = words_for_command(name);
    fprintf(stderr, "error: there is no command '%s'; %s\n", name,
            hint != NULL ? hint : "shardctl --help lists them");
    return CTL_USAGE;
}

int main(int argc, char **argv)
{
    (void)signal(SIGPIPE, SIG_IGN); /* a closed pipe is a failed write, and that is looked at */
    log_set_level(LOG_ERROR);
    rpc_take_core_log();
    int at = find_name(argc, argv);
    const char *name = at > 0 ? argv[at] : NULL;
    bool help = false;
    for (int i = 1; i < argc && (at == 0 || i < at); i++) {
        if (strcmp(argv[i], "--version") == 0) {
            printf("shardctl %s\n", SHARDKV_VERSION);
            return CTL_DONE;
        }
        help = help || strcmp(argv[i], "--help") == 0;
    }
    if (name != NULL && (strcmp(name, "-h") == 0 || strcmp(name, "help") == 0)) {
        name = strcmp(name, "help") == 0 && at + 1 < argc ? argv[at + 1] : NULL;
        help = true;
    }
    if (help && name == NULL) {
        print_help(stdout);
        return CTL_DONE;
    }
    const struct ctl_command *command = name != NULL ? find_command(name) : NULL;
    if (command == NULL) {
        return complain_command(name);
    }
    struct ctl ctl = {
        .command = command->name, .timeout_ns = 5 * NS_PER_S, .clock = clock_system()};
    if (help) {
        char flag[] = "--help";
        char *help_argv[] = {argv[0], flag, NULL};
        return command->run(&ctl, 2, help_argv);
    }
    /* The rest, without the name: flags may stand on both sides of it. */
    char **rest = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    for (int i = 0; i < argc; i++) {
        if (i != at) {
            rest[count++] = argv[i];
        }
    }
    int code = command->run(&ctl, count, rest);
    ctl_disconnect(&ctl);
    free(rest);
    if (fflush(stdout) != 0 || ferror(stdout)) {
        const char *reason = strerror(errno);
        ctl_end_if_unread(stdout, errno);
        if (code == CTL_DONE) {
            fprintf(stderr, "error: %s: done, but the output cannot be written: %s\n",
                    command->name, reason);
            code = CTL_NOT_DONE;
        }
    }
    return code;
}
