/* See reference.h. */
#include "gateway/redis/commands/server/reference.h"

#include "gateway/redis/commands/server/introspection.h"

#include <string.h>

enum { LINE_COLUMNS = 120 };

/* Each table ends with an empty row. */
struct reference_row {
    const char *subject;
    const char *text;
};

static const struct reference_row general_differences[] = {
    {"Topology", "The gateway appears as one standalone Redis. Do not use a client's cluster or "
                 "Sentinel mode."},
    {"Unknown outcome", "If the gateway cannot learn within `--timeout` whether a write was "
                        "committed, it closes the connection."},
    {"Expiry", "Expiry and `TIME` follow the median of the controllers' clocks, not the "
               "gateway's clock."},
    {"Blocked clients", "They are served in order on each gateway, but not across gateways. A "
                        "command that closely follows a push can take the element first."},
    {"Rate limits", "They count cluster operations. A command can need several, and combined "
                    "commands share them."},
    {"Eviction", "Keys are never evicted."},
    {"Access control", "shardkv's users, permissions and quotas replace ACLs. Key `K` of database "
                       "0 is the shardkv key `redis:0:K`."},
    {"Notifications", "Each database has its own `notify-keyspace-events`. See [keyspace "
                      "notifications](../guide/redis-notifications.md)."},
    {0},
};

static const struct reference_row limits[] = {
    {"Databases", "16"},
    {"Key", "4,000 bytes, where a zero byte counts twice"},
    {"Element of a collection", "about 8 MB"},
    {"Memory for running one command, transaction or script",
     "1 GiB, within `--memory`; 1 MiB for the heaviest user while other commands hold more than "
     "`--total-client-memory`"},
    {"Rows in one write: keys read, plus keys and pages written", "4,194,304"},
    {"Missing keys in one read", "4,194,304"},
    {"Argument or reply", "512 MiB"},
    {"Arguments of a command", "8,388,608"},
    {"Inline command", "64 KiB"},
    {"Request before `AUTH`", "10 arguments of 16 KiB"},
    {"Buffered requests and replies",
     "1 GiB for a client (`--client-memory`) and 2 GiB for all (`--total-client-memory`); beyond "
     "that, the client with the most is disconnected"},
    {"Connections to a gateway", "10,000 (`--max-clients`)"},
    {"Tokens in use on a gateway", "256"},
    {0},
};

static const struct reference_row unsupported[] = {
    {"Modules", "`MODULE LOAD`"},
    {"HyperLogLog", "`PFSELFTEST`"},
    {"Moving data", "`MIGRATE`, `SWAPDB`"},
    {"Persistence", "`BGREWRITEAOF`, `BGSAVE`, `SAVE`"},
    {"Replication", "`FAILOVER`, `PSYNC`"},
    {"Redis Cluster", "`ASKING`, `CLUSTER`, `READONLY`, `READWRITE`"},
    {"Administration", "`DEBUG`, `SHUTDOWN`, `ACL SETUSER`"},
    {0},
};

bool reference_is_unsupported(const char *title)
{
    char quoted[COMMAND_TITLE_BYTES + 2];
    snprintf(quoted, sizeof(quoted), "`%s`", title);
    for (const struct reference_row *row = unsupported; row->subject != NULL; row++) {
        if (strstr(row->text, quoted) != NULL) {
            return true;
        }
    }
    return false;
}

static void print_table(FILE *out, const char *columns, const struct reference_row *rows)
{
    fprintf(out, "\n|%s|\n|---|---|\n", columns);
    for (; rows->subject != NULL; rows++) {
        fprintf(out, "|%s|%s|\n", rows->subject, rows->text);
    }
}

static void print_names(FILE *out, const char *group)
{
    size_t column = 0;
    for (const struct catalog_entry *entry = command_catalog(); entry->command != NULL; entry++) {
        if (strcmp(entry->group, group) != 0) {
            continue;
        }
        size_t width = strlen(entry->title) + strlen("``, ");
        bool wraps = column + width > LINE_COLUMNS;
        if (column > 0) {
            fputs(wraps ? ",\n" : ", ", out);
        }
        fprintf(out, "`%s`", entry->title);
        column = wraps ? width : column + width;
    }
    fputc('\n', out);
}

/* The first entry from `entry` on with the group and the difference of `model`, or NULL. */
static const struct catalog_entry *find_alike(const struct catalog_entry *entry,
                                              const struct catalog_entry *model)
{
    for (; entry->command != NULL; entry++) {
        const char *difference = entry->command->difference;
        if (difference != NULL && strcmp(difference, model->command->difference) == 0 &&
            strcmp(entry->group, model->group) == 0) {
            return entry;
        }
    }
    return NULL;
}

/* Commands with the same difference share a row. */
static void print_differences(FILE *out, const char *group)
{
    const char *header = "\n|Command|Difference from Redis|\n|---|---|\n";
    for (const struct catalog_entry *entry = command_catalog(); entry->command != NULL; entry++) {
        if (strcmp(entry->group, group) != 0 || entry->command->difference == NULL ||
            find_alike(command_catalog(), entry) != entry) {
            continue;
        }
        fputs(header, out);
        header = "";
        for (const struct catalog_entry *at = entry; at != NULL; at = find_alike(at + 1, entry)) {
            fprintf(out, "%s`%s`", at == entry ? "|" : ", ", at->title);
        }
        fprintf(out, "|%s|\n", entry->command->difference);
    }
}

static bool is_first_with_title(const struct command_group *group)
{
    const struct command_group *first = command_groups();
    while (strcmp(first->title, group->title) != 0) {
        first++;
    }
    return first == group;
}

void reference_print(FILE *out)
{
    fputs("# Redis commands\n\n"
          "<!-- Generated by `shardkv-redis commands`. Do not edit. -->\n\n"
          "`shardkv-redis` supports these commands in RESP2 and RESP3. Replies and errors are "
          "those of Redis " GATEWAY_REDIS_VERSION ",\n"
          "except as noted.\n\n"
          "## General differences\n",
          out);
    print_table(out, "Topic|Difference from Redis", general_differences);
    fputs("\n## Limits\n", out);
    print_table(out, "Item|Maximum", limits);
    for (const struct command_group *group = command_groups(); group->title != NULL; group++) {
        if (is_first_with_title(group)) {
            fprintf(out, "\n## %s\n\n", group->title);
            print_names(out, group->title);
            print_differences(out, group->title);
        }
    }
    fputs("\n## Unsupported commands\n\n"
          "Any command or subcommand that is not listed above returns an error.\n",
          out);
    print_table(out, "Family|Commands", unsupported);
}
