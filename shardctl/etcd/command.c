/* See command.h. */
#include "shardctl/etcd/command.h"

#include "client/access/writer.h"
#include "cluster/control/issuer.h"
#include "shardctl/etcd/users.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

struct request {
    const char *verb;
    const char *name;
    char **words;
    char **argv;
    int argc;
    bool yes;
    bool wait;
    uint64_t quota_bytes;
    const char *retention_text; /* NULL: unchanged */
    struct etcd_retention retention;
    struct keyspace_user user;
    char default_user[2 * ETCD_NAME_BYTES_MAX];
    struct config *config;
    struct roles roles;
};

static bool is_verb(const struct request *request, const char *verb)
{
    return strcmp(request->verb, verb) == 0;
}

/* ---- create ---- */

static int create_head(struct keyspace *keyspace)
{
    struct skv_scan *scan;
    int code =
        keyspace_scan(keyspace, (struct skv_scan_options){.limit = 1, .keys_only = 1}, &scan);
    const struct skv_row *row = keyspace_next(keyspace, scan, &code);
    /* A gateway may have left a row with a TTL in a deleted keyspace. */
    bool has_keys = row != NULL && row->ttl_ms == 0;
    skv_scan_close(scan);
    code = code != CTL_DONE ? code
           : has_keys       ? keyspace_read_head(keyspace)
                            : keyspace_ensure(keyspace);
    if (code == CTL_DONE && !keyspace->exists) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "other keys start with 'etcd:{%s}'; choose another name", keyspace->name);
    }
    if (code == CTL_DONE && keyspace_is_deleting(&keyspace->head)) {
        return ctl_fail(keyspace->ctl, CTL_NOT_DONE,
                        "the keyspace is partly deleted; run 'shardctl etcd delete %s' first",
                        keyspace->name);
    }
    return code;
}

static void print_created(const struct keyspace *keyspace, const struct keyspace_user *user,
                          bool is_new, bool has_certificate)
{
    if (keyspace->ctl->json) {
        json_t *json =
            json_pack("{s:s, s:s, s:b, s:s, s:b}", "outcome", "done", "name", keyspace->name,
                      "created", is_new, "user", user->name, "read_only", user->read_only);
        if (has_certificate) {
            (void)json_object_set_new(json, "ca", json_sprintf("%s/ca.pem", user->dir));
            (void)json_object_set_new(json, "certificate",
                                      json_sprintf("%s/%s.pem", user->dir, user->stem));
            (void)json_object_set_new(json, "key",
                                      json_sprintf("%s/%s.key", user->dir, user->stem));
        }
        ctl_print_json(json);
        return;
    }
    printf("keyspace:  %s%s\nuser:      %s%s\n", keyspace->name,
           is_new ? "" : " (it exists already)", user->name, user->read_only ? ", read-only" : "");
    if (has_certificate) {
        printf("etcdctl:   --cacert=%s/ca.pem --cert=%s/%s.pem --key=%s/%s.key\n", user->dir,
               user->dir, user->stem, user->dir, user->stem);
    } else if (keyspace->ctl->tls_ca != NULL) {
        printf("Issue a client certificate with the common name '%s' from your CA.\n", user->name);
    } else {
        printf("The cluster has no TLS. Serve the keyspace with 'shardkv-etcd --keyspace=%s'.\n",
               keyspace->name);
    }
}

static int run_create(struct request *request, struct keyspace *keyspace)
{
    const struct roles_change quota = {.kind = ROLES_QUOTA_SET,
                                       .prefix = buf_view(&keyspace->prefix),
                                       .bytes = request->quota_bytes};
    bool is_new = !keyspace->exists;
    bool has_certificate = false;
    int code = keyspace_choose_user(keyspace, &request->roles, &request->user);
    code = code == CTL_DONE ? keyspace_check_cluster(keyspace) : code;
    code = code == CTL_DONE ? keyspace_check_retention(keyspace, request->retention) : code;
    code = code == CTL_DONE ? create_head(keyspace) : code;
    code = code == CTL_DONE && quota.bytes != 0 ? ctl_change_roles(keyspace->ctl, &quota) : code;
    code = code == CTL_DONE && request->retention_text != NULL
               ? keyspace_set_retention(keyspace, request->retention)
               : code;
    code = code == CTL_DONE
               ? keyspace_add_user(keyspace, &request->roles, &request->user, &has_certificate)
               : code;
    if (code == CTL_DONE) {
        print_created(keyspace, &request->user, is_new, has_certificate);
    }
    return code;
}

/* ---- delete and move ---- */

static int confirm(const struct keyspace *keyspace)
{
    char answer[2 * ETCD_NAME_BYTES_MAX] = "";
    if (isatty(STDIN_FILENO) == 0) {
        return ctl_usage(
            keyspace->ctl,
            "standard input is not a terminal; confirm with --yes. Nothing was deleted");
    }
    fprintf(stderr, "This deletes all keys and users of the keyspace. Type '%s' to confirm: ",
            keyspace->name);
    bool has_answer = fgets(answer, sizeof(answer), stdin) != NULL;
    /* NOLINTNEXTLINE(clang-analyzer-security.ArrayBound): strcspn() stays within the string */
    answer[strcspn(answer, "\n")] = '\0';
    return has_answer && strcmp(answer, keyspace->name) == 0
               ? CTL_DONE
               : ctl_fail(keyspace->ctl, CTL_NOT_DONE, "not confirmed. Nothing was deleted");
}

static int run_delete(const struct request *request, struct keyspace *keyspace)
{
    int code =
        keyspace_has_policy(keyspace, &request->roles) ? CTL_DONE : keyspace_require(keyspace);
    code = code == CTL_DONE && !request->yes ? confirm(keyspace) : code;
    code = code == CTL_DONE && keyspace->exists ? keyspace_delete(keyspace) : code;
    code = code == CTL_DONE ? keyspace_remove_policy(keyspace, &request->roles) : code;
    return code == CTL_DONE ? ctl_say_done(keyspace->ctl) : code;
}

/* Runs `shardctl move SHARD GROUP` with the same flags. */
static int run_move(const struct request *request, const struct keyspace *keyspace)
{
    char shard[16];
    char **argv = (char **)mem_calloc((size_t)request->argc + 1, sizeof(char *));
    int count = 0;
    (void)snprintf(shard, sizeof(shard), "%" PRIu32,
                   shard_map_find(request->config->map, buf_view(&keyspace->head_key)));
    for (int i = 0; i < request->argc; i++) {
        if (request->argv[i] != request->words[0]) {
            argv[count++] = request->argv[i] == request->name ? shard : request->argv[i];
        }
    }
    int code = keyspace_require(keyspace);
    code = code == CTL_DONE ? ctl_move(keyspace->ctl, count, argv) : code;
    free((void *)argv);
    return code;
}

/* ---- the command line ---- */

static int run(struct ctl *ctl, struct request *request)
{
    struct skv_client *client = NULL;
    roles_init(&request->roles);
    int code = ctl_connect(ctl);
    code = code == CTL_DONE ? ctl_query(ctl, UINT64_MAX, &request->config) : code;
    code = code == CTL_DONE ? ctl_open(ctl, 0, &client) : code;
    if (code == CTL_DONE && is_verb(request, "list")) {
        code = etcd_list(ctl, client, request->config, request->name);
    } else if (code == CTL_DONE) {
        client_declare_gateway(client);
        struct keyspace *keyspace = keyspace_create(ctl, client, bytes_of_string(request->name));
        code = is_verb(request, "create")
                   ? keyspace_fetch_policy(keyspace, &request->user, &request->roles)
                   : ctl_fetch_roles(ctl, &request->roles, NULL, NULL);
        code = code == CTL_DONE ? keyspace_read_head(keyspace) : code;
        code = code != CTL_DONE             ? code
               : is_verb(request, "create") ? run_create(request, keyspace)
               : is_verb(request, "delete") ? run_delete(request, keyspace)
                                            : run_move(request, keyspace);
        keyspace_destroy(keyspace);
    }
    skv_close(client);
    config_free(request->config);
    roles_deinit(&request->roles);
    return code;
}

static int complete_user(const struct ctl *ctl, struct request *request)
{
    struct keyspace_user *user = &request->user;
    (void)snprintf(request->default_user, sizeof(request->default_user), "etcd-%s%s", request->name,
                   user->read_only ? "-reader" : "");
    user->stem = user->stem != NULL ? user->stem : request->default_user;
    user->dir = user->dir != NULL ? user->dir : ".";
    user->ttl_ns = user->ttl_ns != 0 ? user->ttl_ns : 365 * ISSUER_DAY_MS * NS_PER_MS;
    if (!etcd_name_is_valid(bytes_of_string(user->stem)) || strcmp(user->stem, "ca") == 0) {
        return ctl_usage(
            ctl,
            "invalid user name '%.80s': give --user up to %d letters, digits and -_., but not 'ca'",
            user->stem, ETCD_NAME_BYTES_MAX);
    }
    return CTL_DONE;
}

static int parse_retention(const struct ctl *ctl, const char *text, struct etcd_retention *out)
{
    uint64_t amount = 0;
    if (text == NULL || strcmp(text, "auto") == 0) {
        return CTL_DONE;
    }
    if (strcmp(text, "manual") == 0) {
        out->kind = ETCD_RETENTION_MANUAL;
        return CTL_DONE;
    }
    /* A bare number is refused, because etcd's flag would take it for hours. */
    char *unit = NULL;
    uint64_t count = strtoull(text, &unit, 10);
    if (text[0] >= '0' && text[0] <= '9' && strcmp(unit, "rev") == 0) {
        *out = (struct etcd_retention){ETCD_RETENTION_REVISIONS, count};
    } else if (parse_duration_ns(text, &amount) == 0 && amount >= NS_PER_S) {
        *out = (struct etcd_retention){ETCD_RETENTION_TIME, amount / NS_PER_MS};
    }
    if (out->amount == 0 || out->amount > ETCD_RETENTION_AMOUNT_MAX) {
        return ctl_usage(
            ctl,
            "invalid --retention '%.40s': use auto, manual, a time of at least 1s such "
            "as 12h, or a number of revisions such as 10000rev",
            text);
    }
    return CTL_DONE;
}

static int check_request(const struct ctl *ctl, const struct ctl_spec *spec,
                         struct request *request, int count)
{
    const struct keyspace_user *user = &request->user;
    bool creates = is_verb(request, "create");
    bool deletes = is_verb(request, "delete");
    bool moves = is_verb(request, "move");
    if (creates || deletes ? count != 2
        : moves            ? count != 3
                           : !is_verb(request, "list") || count > 2) {
        return ctl_want(ctl, spec);
    }
    if (!creates &&
        (user->stem != NULL || user->dir != NULL || user->ttl_ns != 0 || user->read_only ||
         request->quota_bytes != 0 || request->retention_text != NULL)) {
        return ctl_usage(
            ctl, "--dir, --quota, --retention, --user, --read-only and --ttl apply only to create");
    }
    if ((request->yes && !deletes) || (request->wait && !moves)) {
        return ctl_usage(ctl, "--yes applies only to delete, and --wait only to move");
    }
    int code = count > 1 ? keyspace_check_name(ctl, request->name) : CTL_DONE;
    code = code == CTL_DONE ? parse_retention(ctl, request->retention_text, &request->retention)
                            : code;
    return code == CTL_DONE && creates ? complete_user(ctl, request) : code;
}

static const char details[] =
    "A keyspace is an independent etcd database. A client's certificate selects it.\n\n"
    "Subcommands:\n"
    "  create NAME      Create the keyspace and a user, and issue a client certificate.\n"
    "                   Repeat it to renew the certificate, add a user or change a setting.\n"
    "  list [NAME]      Show each keyspace's state, revision, retention, size and group.\n"
    "  move NAME GROUP  Move the keyspace's shard, with all its other keys, to a group.\n"
    "  delete NAME      Delete the keyspace with its users, roles and quota. Asks first.\n\n"
    "'shardctl backup' and 'shardctl restore' take --keyspace=NAME.";

int ctl_etcd(struct ctl *ctl, int argc, char **argv)
{
    struct request request = {.argc = argc, .argv = argv};
    const struct flag rows[] = {
        {"dir", FLAG_STRING, &request.user.dir, 0, 0, false, NULL, "DIR",
         "Where to write the TLS files, instead of the current directory."},
        {"quota", FLAG_BYTES, &request.quota_bytes, 1, QUOTA_BYTES_MAX, false, NULL, "SIZE",
         "Limit the keyspace's size, including its history."},
        {"retention", FLAG_STRING, &request.retention_text, 0, 0, false, NULL, "HISTORY",
         "The history to keep: auto (all that fits, as in a new keyspace), at most a time such as "
         "12h or a number such as 10000rev, or manual (only clients compact)."},
        {"user", FLAG_STRING, &request.user.stem, 0, 0, false, NULL, "USER",
         "The user's name, instead of etcd-NAME or etcd-NAME-reader. A new user gets a random "
         "suffix."},
        {"read-only", FLAG_BOOL, &request.user.read_only, 0, 0, false, NULL, NULL,
         "Let this user only read and watch."},
        {"ttl", FLAG_DURATION, &request.user.ttl_ns, NS_PER_S, ISSUER_TTL_MS_MAX * NS_PER_MS, false,
         NULL, "TIME", "The certificate's lifetime, instead of 365d."},
        {"wait", FLAG_BOOL, &request.wait, 0, 0, false, NULL, NULL,
         "With move: wait for the migration."},
        {"yes", FLAG_BOOL, &request.yes, 0, 0, false, NULL, NULL, "With delete: do not ask."},
    };
    const struct ctl_spec spec = {
        .name = "etcd",
        .subcommands = CTL_NAMES("create", "list", "move", "delete"),
        .summary = "manage the keyspaces of the etcd gateway",
        .usage = "create NAME | list [NAME] | move NAME GROUP | delete NAME",
        .examples = "shardctl etcd create prod --dir=certs --quota=20GiB\n"
                    "shardctl etcd create prod --dir=certs --user=audit --read-only\n"
                    "shardctl etcd list",
        .details = details,
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = 3,
    };
    int count = 0;
    int code = CTL_DONE;
    request.words = (char **)mem_calloc((size_t)argc + 1, sizeof(char *));
    if (ctl_parse(ctl, &spec, argc, argv, request.words, &count, &code)) {
        request.verb = request.words[0];
        request.name = request.words[1];
        code = check_request(ctl, &spec, &request, count);
        code = code == CTL_DONE ? run(ctl, &request) : code;
    }
    free((void *)request.words);
    return code;
}
