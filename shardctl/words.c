/* See words.h. */
#include "shardctl/words.h"

#include "base/bytes.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Flags with a value that have another name here. */
static const struct {
    const char *theirs;
    const char *ours;
} same[] = {
    {"--endpoints", "--controllers"}, {"--command-timeout", "--timeout"},
    {"--dial-timeout", "--timeout"},  {"--request-timeout", "--timeout"},
    {"--cacert", "--tls-ca"},         {"--cert", "--tls-cert"},
    {"--key", "--tls-key"},
};

/* Flags that say in which form to print. */
static const char *const form_flags[] = {"-w", "-o", "--write-out", "--output"};

/* The value of `word` when it is the flag `name`, also as --name=value and -wjson; `next` when that
 * is where it stands. NULL: it is another flag. */
static const char *value_of(const char *word, const char *name, const char *next, bool *used_next)
{
    size_t size = strlen(name);
    *used_next = false;
    if (strncmp(word, name, size) != 0) {
        return NULL;
    }
    if (word[size] == '\0') {
        *used_next = next != NULL;
        return next != NULL ? next : "";
    }
    if (word[size] == '=') {
        return word + size + 1;
    }
    return name[1] != '-' && strcmp(word + size, "json") == 0 ? word + size : NULL;
}

static const struct flag *find_flag(const struct flag *flags, size_t count, const char *word)
{
    size_t size = strncmp(word, "--", 2) == 0 ? strcspn(word, "=") : 0;
    for (size_t i = 0; i < count && size > 2; i++) {
        if (strlen(flags[i].name) == size - 2 && strncmp(flags[i].name, word + 2, size - 2) == 0) {
            return &flags[i];
        }
    }
    return NULL;
}

struct translation {
    const struct flag *flags;
    size_t flag_count;
    char **out;
    int count;
    char *message;
    size_t message_size;
};

static void put(struct translation *to, const char *word)
{
    to->out[to->count++] = (char *)(uintptr_t)word; /* as argv's own, nobody writes to it */
}

/* -w json and the like. Where the command has an --output, that is a file and means itself. */
static int translate_form(struct translation *to, const char *flag, const char *form)
{
    bool has_output = find_flag(to->flags, to->flag_count, "--output") != NULL;
    if (strcmp(form, "json") == 0) {
        put(to, "--json");
        (void)snprintf(to->message, to->message_size, "treating %s json as --json", flag);
    } else if (has_output && strcmp(flag, "-o") == 0) {
        put(to, "--output");
        put(to, form);
    } else if (strcmp(form, "table") != 0 && strcmp(form, "simple") != 0 &&
               strcmp(form, "wide") != 0) {
        (void)snprintf(to->message, to->message_size,
                       "%s %s: unsupported output format; use --json or the default text output",
                       flag, form);
        return ERR_INVALID;
    }
    return 0;
}

/* One word of another tool, or 0 when it is none. `*taken`: how many words it was. */
static int translate_one(struct translation *to, const char *word, const char *next, int *taken)
{
    bool used_next;
    *taken = 0;
    for (size_t i = 0; i < sizeof(same) / sizeof(same[0]); i++) {
        const char *value = value_of(word, same[i].theirs, next, &used_next);
        if (value != NULL) {
            put(to, same[i].ours);
            put(to, value);
            *taken = used_next ? 2 : 1;
            return 0;
        }
    }
    for (size_t i = 0; i < sizeof(form_flags) / sizeof(form_flags[0]); i++) {
        const char *value = value_of(word, form_flags[i], next, &used_next);
        if (value != NULL) {
            *taken = used_next ? 2 : 1;
            return translate_form(to, form_flags[i], value);
        }
    }
    return 0;
}

int words_translate(const struct flag *flags, size_t flag_count, int argc, char **argv, char ***out,
                    int *out_count, char *message, size_t message_size)
{
    struct translation to = {.flags = flags,
                             .flag_count = flag_count,
                             .out = mem_calloc(2 * (size_t)argc + 1, sizeof(char *)),
                             .message = message,
                             .message_size = message_size};
    int error = 0;
    bool ended = false;
    message[0] = '\0';
    for (int i = 0; i < argc && error == 0; i++) {
        const char *word = argv[i];
        const char *next = i + 1 < argc ? argv[i + 1] : NULL;
        const struct flag *own = find_flag(flags, flag_count, word);
        int taken = 0;
        ended = ended || (i > 0 && strcmp(word, "--") == 0);
        if (i > 0 && !ended && own == NULL && word[0] == '-') {
            error = translate_one(&to, word, next, &taken);
        }
        if (taken > 0) {
            i += taken - 1;
            continue;
        }
        put(&to, word);
        if (!ended && own != NULL && own->kind != FLAG_BOOL && strchr(word, '=') == NULL &&
            next != NULL) {
            put(&to, next); /* its value, whatever it looks like */
            i++;
        }
    }
    if (error != 0) {
        free(to.out);
        return error;
    }
    *out = to.out;
    *out_count = to.count;
    return 0;
}

bool words_takes_next(const char *word)
{
    for (size_t i = 0; i < sizeof(same) / sizeof(same[0]); i++) {
        if (strcmp(word, same[i].theirs) == 0) {
            return true;
        }
    }
    for (size_t i = 0; i < sizeof(form_flags) / sizeof(form_flags[0]); i++) {
        if (strcmp(word, form_flags[i]) == 0) {
            return true;
        }
    }
    return false;
}

bool words_names_a_server(const char *word)
{
    static const char *const prefixes[] = {"-h", "-p", "-u", "--host", "--port", "--url", "--addr"};
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(prefixes[0]); i++) {
        if (strncmp(word, prefixes[i], strlen(prefixes[i])) == 0) {
            return strcmp(word, "-help") != 0;
        }
    }
    return false;
}

#define EXPORT_HINT                                                                                \
    "shardctl export prints all rows; add --keys-only to omit values, or --prefix=TEXT to "        \
    "filter by prefix"
#define KEEP_HINT                                                                                  \
    "there is no need to keep a copy: shardctl moves undo ID reverses a migration at any time "   \
    "and preserves later writes"
#define STATUS_HINT "use shardctl status to list the servers, or shardctl health to check them"

const char *words_for_command(const char *name)
{
    static const struct {
        const char *name;
        const char *hint;
    } hints[] = {
        {"dump", EXPORT_HINT},
        {"snapshot", "use shardctl backup to create a backup, and shardctl restore to restore it"},
        {"import", "use shardctl load to import rows from a file"},
        {"endpoint", STATUS_HINT},
        {"info", STATUS_HINT},
        {"ping", STATUS_HINT},
        {"nodes", STATUS_HINT},
        {"exists", "shardctl get exits with 4 if the key does not exist"},
        {"subscribe", "shardctl watch KEY prints the key's changes"},
        {"rebalance", "use shardctl balance to rebalance the groups, or shardctl move to move "
                      "one shard"},
    };
    for (size_t i = 0; i < sizeof(hints) / sizeof(hints[0]); i++) {
        if (strcasecmp(name, hints[i].name) == 0) {
            return hints[i].hint;
        }
    }
    return NULL;
}

const char *words_for_flag(const char *command, const char *flag)
{
    static const struct {
        const char *command;
        const char *flag;
        const char *hint;
    } hints[] = {
        {"get", "prefix", "this flag takes no value: shardctl get --prefix KEY"},
        {"get", "from-key", "this flag takes no value: shardctl get --from-key KEY"},
        {"get", "order", "rows are sorted by ascending key; use --reverse for descending order"},
        {"get", "sort-by", "rows are sorted by ascending key; use --reverse for descending order"},
        {"get", "count-only", "shardctl count PREFIX counts keys"},
        {"delete", "from-key", "use shardctl delete --start=KEY --unbounded"},
        {"move", "keep", KEEP_HINT},
        {"moves", "keep", KEEP_HINT},
        {"join", "keep", KEEP_HINT},
        {"leave", "keep", KEEP_HINT},
        {"balance", "keep", KEEP_HINT},
        {"put", "lease", "set a TTL on each key instead: shardctl put --ttl=60s KEY VALUE"},
    };
    for (size_t i = 0; i < sizeof(hints) / sizeof(hints[0]); i++) {
        if (strcmp(command, hints[i].command) == 0 && strcmp(flag, hints[i].flag) == 0) {
            return hints[i].hint;
        }
    }
    return NULL;
}
