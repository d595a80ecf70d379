/* quota: how much users and prefixes may take. Thread: main. */
#include "shardctl/access/roles.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct quota_flags {
    const char *user;
    const char *prefix;
    const char *operations;
    const char *bytes;
    bool all_keys;
};

/* "5000/s", "5000" or "none". */
static bool parse_operations(const char *text, uint64_t *out)
{
    char number[32];
    size_t size = strlen(text);
    if (strcmp(text, "none") == 0) {
        *out = QUOTA_NONE;
        return true;
    }
    size -= size > 2 && strcmp(text + size - 2, "/s") == 0 ? 2 : 0;
    if (size >= sizeof(number)) {
        return false;
    }
    memcpy(number, text, size);
    number[size] = '\0';
    return parse_uint(number, out) == 0 && *out > 0 && *out <= QUOTA_OPERATIONS_MAX;
}

static bool parse_bytes(const char *text, uint64_t *out)
{
    if (strcmp(text, "none") == 0) {
        *out = QUOTA_NONE;
        return true;
    }
    return parse_size_bytes(text, out) == 0 && *out > 0 && *out <= QUOTA_BYTES_MAX;
}

static int read_change(const struct ctl *ctl, const char *verb, const struct quota_flags *flags,
                       struct roles_change *change)
{
    bool sets = strcmp(verb, "set") == 0;
    change->kind = sets ? ROLES_QUOTA_SET : ROLES_QUOTA_REMOVE;
    if ((flags->user != NULL) + (flags->prefix != NULL) + flags->all_keys != 1) {
        return ctl_usage(
            ctl, "'quota %s' requires either --user=NAME or --prefix=PREFIX, or --all-keys", verb);
    }
    if (sets != (flags->operations != NULL || flags->bytes != NULL)) {
        return ctl_usage(ctl, sets ? "'quota set' requires --ops=RATE, --bytes=SIZE or both"
                                   : "--ops and --bytes apply only to 'quota set'");
    }
    if (flags->user != NULL && strlen(flags->user) >= sizeof(change->user)) {
        return ctl_usage(ctl, "a user name must have 1 to %zu characters",
                         sizeof(change->user) - 1);
    }
    (void)snprintf(change->user, sizeof(change->user), "%s",
                   flags->user != NULL ? flags->user : "");
    change->prefix = bytes_of_string(flags->prefix != NULL ? flags->prefix : "");
    if (flags->operations != NULL && !parse_operations(flags->operations, &change->operations)) {
        return ctl_usage(ctl, "invalid --ops=%s: use a rate up to %llu, such as 5000/s, or 'none'",
                         flags->operations, QUOTA_OPERATIONS_MAX);
    }
    if (flags->bytes != NULL && !parse_bytes(flags->bytes, &change->bytes)) {
        return ctl_usage(ctl, "invalid --bytes=%s: use a size such as 10GiB, or 'none'",
                         flags->bytes);
    }
    return CTL_DONE;
}

/* ---- list ---- */

static json_t *quota_json(const struct quota *quota, const struct quota_use *use)
{
    json_t *json = json_object();
    json_t *prefix = ctl_json_text(quota_prefix(quota));
    bool by_user = quota->user[0] != '\0';
    (void)json_object_set_new(json, "user", by_user ? json_string(quota->user) : json_null());
    (void)json_object_set_new(json, "prefix", by_user || prefix == NULL ? json_null() : prefix);
    if (by_user) {
        json_decref(prefix);
    }
    (void)json_object_set_new(json, "ops",
                              quota->operations > 0 ? json_integer((json_int_t)quota->operations)
                                                    : json_null());
    (void)json_object_set_new(json, "ops_used",
                              use != NULL ? json_integer((json_int_t)use->done) : json_null());
    (void)json_object_set_new(json, "ops_refused",
                              use != NULL ? json_integer((json_int_t)(use->asked - use->done))
                                          : json_null());
    (void)json_object_set_new(
        json, "bytes", quota->bytes > 0 ? json_integer((json_int_t)quota->bytes) : json_null());
    bool counted = use != NULL && use->is_counted;
    (void)json_object_set_new(json, "bytes_used",
                              counted ? json_integer((json_int_t)use->bytes) : json_null());
    (void)json_object_set_new(json, "counted_ms_ago",
                              counted ? json_integer((json_int_t)use->counted_ms) : json_null());
    return json;
}

static void print_quota(const struct quota *quota, const struct quota_use *use)
{
    char name[QUOTA_NAME_TEXT_BYTES];
    quota_name(quota, name);
    printf("%s\n", name);
    if (quota->operations > 0) {
        printf("    %llu operation%s per second", (unsigned long long)quota->operations,
               quota->operations == 1 ? "" : "s");
        if (use != NULL) {
            printf("; currently %llu served, %llu throttled", (unsigned long long)use->done,
                   (unsigned long long)(use->asked - use->done));
        }
        printf("\n");
    }
    if (quota->bytes > 0) {
        char bound[32];
        char used[32];
        printf("    %s", ctl_size_text(quota->bytes, bound));
        if (use != NULL && use->is_counted) {
            printf("; %s used, measured %llu s ago", ctl_size_text(use->bytes, used),
                   (unsigned long long)(use->counted_ms / 1000));
        } else {
            printf("; usage is being measured");
        }
        printf("\n");
    }
}

static int list(struct ctl *ctl)
{
    struct roles roles;
    struct quota_uses uses = {0};
    uint32_t silent = 0;
    roles_init(&roles);
    int code = ctl_fetch_roles(ctl, &roles, &uses, &silent);
    json_t *all = json_array();
    for (uint32_t i = 0; i < roles.quotas.count; i++) {
        const struct quota *quota = &roles.quotas.all[i];
        const struct quota_use *use = quota_uses_find(&uses, quota->user, quota_prefix(quota));
        if (ctl->json) {
            (void)json_array_append_new(all, quota_json(quota, use));
        } else {
            print_quota(quota, use);
        }
    }
    if (code == CTL_DONE && ctl->json) {
        ctl_print_json(json_pack("{s:o, s:i}", "quotas", all, "silent_groups",
                                 roles.quotas.count > 0 ? (int)silent : 0));
    } else {
        json_decref(all);
    }
    if (code == CTL_DONE && !ctl->json && roles.quotas.count > 0 && silent > 0) {
        printf("usage may be outdated or missing for %u group%s (no report yet, or no leader)\n",
               silent, silent == 1 ? "" : "s");
    }
    quota_uses_deinit(&uses);
    roles_deinit(&roles);
    return code;
}

static int run(struct ctl *ctl, const char *verb, const struct quota_flags *flags)
{
    struct roles_change change = {0};
    bool lists = strcmp(verb, "list") == 0 || strcmp(verb, "ls") == 0;
    if (!lists && strcmp(verb, "set") != 0 && strcmp(verb, "remove") != 0 &&
        strcmp(verb, "rm") != 0) {
        return ctl_usage(ctl, "unknown action '%s': use set, list or remove", verb);
    }
    int code = lists ? CTL_DONE : read_change(ctl, verb, flags, &change);
    code = code == CTL_DONE ? ctl_connect(ctl) : code;
    if (code != CTL_DONE || lists) {
        return code == CTL_DONE ? list(ctl) : code;
    }
    code = ctl_change_roles(ctl, &change);
    return code == CTL_DONE ? ctl_say_done(ctl) : code;
}

int ctl_quota(struct ctl *ctl, int argc, char **argv)
{
    struct quota_flags given = {0};
    const struct flag rows[] = {
        {"user", FLAG_STRING, &given.user, 0, 0, false, NULL, "NAME",
         "The user to whom the quota applies."},
        {"prefix", FLAG_STRING, &given.prefix, 0, 0, false, NULL, "PREFIX",
         "The key prefix to which the quota applies."},
        {"all-keys", FLAG_BOOL, &given.all_keys, 0, 0, false, NULL, NULL,
         "The quota applies to all keys together."},
        {"ops", FLAG_STRING, &given.operations, 0, 0, false, NULL, "RATE",
         "With set: the rate limit, such as 5000/s; 'none' removes it."},
        {"bytes", FLAG_STRING, &given.bytes, 0, 0, false, NULL, "SIZE",
         "With set: the limit on stored keys and values, such as 10GiB; 'none' removes it."},
    };
    const struct ctl_spec spec = {
        .name = "quota",
        .subcommands = CTL_NAMES("set", "list", "ls", "remove", "rm"),
        .summary = "manage rate limits and storage quotas of users and prefixes",
        .usage = "set|list|remove",
        .examples = "shardctl quota set --prefix=orders/ --ops=5000/s --bytes=10GiB\n"
                    "shardctl quota set --user=shop --ops=200/s\n"
                    "shardctl quota list\n"
                    "shardctl quota remove --user=shop",
        .details = "Actions:\n"
                   "  set     Set the limits of a user or a prefix. A limit that you omit keeps "
                   "its value.\n"
                   "  list    List the quotas and their current usage.\n"
                   "  remove  Remove the quota of a user or a prefix.\n\n"
                   "Clients that exceed a rate limit are throttled. The servers refuse a write "
                   "that would\n"
                   "exceed a storage limit, but still serve gets and deletes.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 1,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        code = run(ctl, words[0], &given);
    }
    free(words);
    return code;
}
