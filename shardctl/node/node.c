/* shardctl node: the machines of a cluster of nodes, its jobs and its settings. Thread: main. */
#include "base/threads/thread.h"
#include "cluster/control/issuer.h"
#include "proto/methods.h"
#include "shardctl/node/names.h"
#include "shardctl/node/report.h"

#include <string.h>

#define DRAIN_TIMEOUT_NS  (60 * NS_PER_S)
#define HEARTBEAT_POLL_NS (200 * NS_PER_MS)
#define REPORT_AGE_MS_MAX 100 /* the controllers reuse their observations for so long */
#define UNSET             UINT64_MAX

struct command {
    struct ctl *ctl;
    const char *action;
    char **words; /* after the action */
    int count;
    /* Flags; a text is NULL and a number is 0 unless it is given. */
    uint64_t replicas;
    uint64_t repair_after_ns;
    const char *repair_rate;
    uint64_t certificate_ttl_ns;
    uint64_t ttl_ns;
    uint64_t wait_timeout_ns;
    bool waits;
    bool history;
};

/* takes `fields`, which may be NULL; gives *reply unless that is NULL. */
static int change(const struct command *command, json_t *fields, json_t **reply)
{
    json_t *body = json_pack("{s:s}", "action", command->action);
    json_t *result = NULL;
    (void)json_object_update_new(body, fields);
    int code = report_call(command->ctl, METHOD_CONTROLLER_CHANGE_NODES, body, &result);
    if (reply != NULL) {
        *reply = result;
    } else {
        json_decref(result);
    }
    return code;
}

static int say_done(const struct command *command, int code, const char *text)
{
    if (code == CTL_DONE && command->ctl->json) {
        ctl_print_json(json_pack("{s:s}", "outcome", "done"));
    } else if (code == CTL_DONE) {
        printf("%s\n", text);
    }
    return code;
}

static int await(const struct command *command, report_goal_fn goal, const void *context,
                 uint64_t default_timeout_ns)
{
    json_t *report = NULL;
    uint64_t timeout_ns =
        command->wait_timeout_ns != 0 ? command->wait_timeout_ns : default_timeout_ns;
    int code = report_await(command->ctl, goal, context, timeout_ns, &report);
    json_decref(report);
    return code;
}

/* ---- reading ---- */

static int show(const struct command *command)
{
    json_t *report = NULL;
    int code = report_fetch(command->ctl, &report);
    if (code != CTL_DONE) {
        return code;
    }
    bool lists_nodes = strcmp(command->action, "list") == 0 || strcmp(command->action, "ls") == 0;
    bool lists_jobs = strcmp(command->action, "jobs") == 0;
    json_t *part = lists_nodes ? report
                               : json_object_get(report, !lists_jobs        ? "settings"
                                                         : command->history ? "history"
                                                                            : "jobs");
    if (command->ctl->json) {
        ctl_print_json(json_incref(part));
    } else if (lists_nodes) {
        report_print_nodes(report);
    } else if (!lists_jobs) {
        report_print_settings(part);
    } else if (json_array_size(part) > 0) {
        report_print_jobs(part);
    } else {
        printf(command->history ? "no job has finished yet\n" : "no job is in progress\n");
    }
    json_decref(report);
    return CTL_DONE;
}

static bool is_settled(const json_t *report, const void *context, char *missing, size_t size)
{
    (void)context;
    report_activity(report, missing, size);
    return json_flag(report, "settled");
}

/* Whether a node counts as up only because of a heartbeat that is older than `age_ms`. */
static bool has_stale_node(const json_t *report, uint64_t age_ms)
{
    const json_t *nodes = json_object_get(report, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const json_t *node = json_array_get(nodes, i);
        if (strcmp(json_text(node, "state"), "up") == 0 &&
            json_uint(node, "silent_ms") + REPORT_AGE_MS_MAX > age_ms) {
            return true;
        }
    }
    return false;
}

/* A node that has just stopped still counts as up. This waits until each node has sent another
 * heartbeat or counts as silent, which takes a few seconds at most. */
static int await_heartbeats(struct ctl *ctl)
{
    uint64_t began_ns = clock_now_ns(ctl->clock);
    json_t *report = NULL;
    int code = report_fetch(ctl, &report); /* reports a wrong address at once */
    uint64_t waited_ms = 0;
    while (has_stale_node(report, waited_ms)) {
        json_decref(report);
        report = NULL;
        thread_rest(HEARTBEAT_POLL_NS, HEARTBEAT_POLL_NS);
        waited_ms = (clock_now_ns(ctl->clock) - began_ns) / NS_PER_MS;
        ctl->quiet = true;
        (void)report_fetch(ctl, &report); /* a new leader knows only new heartbeats */
        ctl->quiet = false;
    }
    json_decref(report);
    return code;
}

static int wait_until_settled(const struct command *command)
{
    json_t *report = NULL;
    uint64_t timeout_ns = command->wait_timeout_ns != 0 ? command->wait_timeout_ns : UNSET;
    int code = await_heartbeats(command->ctl);
    code =
        code != CTL_DONE ? code : report_await(command->ctl, is_settled, NULL, timeout_ns, &report);
    bool is_healthy = strcmp(json_text(report, "health"), "healthy") == 0;
    report_warn(report);
    json_decref(report);
    return say_done(command, code,
                    is_healthy ? "the cluster is healthy and balanced"
                               : "the cluster is balanced, but degraded");
}

/* ---- machines ---- */

static const json_t *find_node(const json_t *report, const json_t *name)
{
    const json_t *nodes = json_object_get(report, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        if (json_equal(json_object_get(json_array_get(nodes, i), "name"), name)) {
            return json_array_get(nodes, i);
        }
    }
    return NULL;
}

static bool is_drained(const json_t *report, const void *names, char *missing, size_t size)
{
    for (size_t i = 0; i < json_array_size(names); i++) {
        const json_t *node = find_node(report, json_array_get(names, i));
        if (json_text(node, "stop_blocker")[0] != '\0') {
            (void)snprintf(missing, size, "do not stop %s yet: %s%s", json_text(node, "name"),
                           json_text(node, "stop_blocker"),
                           json_flag(json_object_get(report, "settings"), "paused")
                               ? ", and jobs are paused"
                               : "");
            return false;
        }
    }
    return true;
}

static bool is_removed(const json_t *report, const void *names, char *missing, size_t size)
{
    report_activity(report, missing, size);
    for (size_t i = 0; i < json_array_size(names); i++) {
        if (find_node(report, json_array_get(names, i)) != NULL) {
            return false;
        }
    }
    return true;
}

static int set_mode(const struct command *command)
{
    json_t *names = json_array();
    json_t *reply = NULL;
    for (int i = 0; i < command->count; i++) {
        if (json_array_append_new(names, json_string(command->words[i])) != 0) {
            json_decref(names);
            return ctl_usage(command->ctl,
                             "a node's name is its address; see 'shardctl node list'");
        }
    }
    int code = node_names_resolve(command->ctl, names);
    code = code != CTL_DONE ? code : change(command, json_pack("{s:O}", "nodes", names), &reply);
    json_decref(names);
    const json_t *addresses = json_object_get(reply, "nodes");
    const char *result = "OK";
    if (code == CTL_DONE && command->waits && strcmp(command->action, "drain") == 0) {
        code = await(command, is_drained, addresses, DRAIN_TIMEOUT_NS);
        result = "drained: it is safe to restart the machine";
    } else if (code == CTL_DONE && command->waits && strcmp(command->action, "remove") == 0) {
        code = await(command, is_removed, addresses, UNSET);
        result = "removed: it is safe to switch the machine off";
    }
    json_decref(reply);
    return say_done(command, code, result);
}

static bool is_adopted(const json_t *report, const void *context, char *missing, size_t size)
{
    const json_t *groups = json_object_get(report, "groups");
    bool is_done = is_settled(report, context, missing, size);
    for (size_t i = 0; i < json_array_size(groups); i++) {
        const json_t *replicas = json_object_get(json_array_get(groups, i), "replicas");
        for (size_t k = 0; k < json_array_size(replicas); k++) {
            is_done = is_done && json_text(json_array_get(replicas, k), "node")[0] != '\0';
        }
    }
    return is_done;
}

static int adopt(const struct command *command)
{
    int code = change(command, NULL, NULL);
    if (code != CTL_DONE || !command->waits) {
        return say_done(command, code, "OK");
    }
    return say_done(command, await(command, is_adopted, NULL, UNSET),
                    "adopted: it is safe to stop the servers that were run by hand");
}

/* ---- jobs, settings and tokens ---- */

static int control_jobs(const struct command *command)
{
    uint64_t id = 0;
    if (command->count > 0 &&
        (parse_uint(command->words[0], &id) != 0 || id == 0 || id > INT64_MAX)) {
        return ctl_usage(command->ctl, "'%s' is not a job's number; see 'shardctl node jobs'%s",
                         command->words[0],
                         strcmp(command->action, "resume") == 0
                             ? ". To end a drain, use 'shardctl node activate'"
                             : "");
    }
    return say_done(command, change(command, json_pack("{s:I}", "job", (json_int_t)id), NULL),
                    "OK");
}

static int set(const struct command *command)
{
    uint64_t rate = 0;
    if (command->repair_rate != NULL && parse_bytes_per_s(command->repair_rate, &rate) != 0) {
        return ctl_usage(command->ctl, "invalid rate '%s': use a size per second, as in 100MiB/s",
                         command->repair_rate);
    }
    const struct {
        const char *name;
        uint64_t value;
    } values[] = {{"replicas", command->replicas},
                  {"repair_after_ms", command->repair_after_ns / NS_PER_MS},
                  {"repair_bytes_per_s", rate < INT64_MAX ? rate : INT64_MAX},
                  {"certificate_ttl_ms", command->certificate_ttl_ns / NS_PER_MS}};
    json_t *fields = json_object();
    for (size_t i = 0; i < sizeof(values) / sizeof(values[0]); i++) {
        if (values[i].value != 0) {
            (void)json_object_set_new(fields, values[i].name,
                                      json_integer((json_int_t)values[i].value));
        }
    }
    bool changes = json_object_size(fields) > 0;
    int code = changes ? change(command, json_incref(fields), NULL) : CTL_DONE;
    json_decref(fields);
    return changes ? say_done(command, code, "OK") : show(command);
}

static int create_token(const struct command *command)
{
    char token[JOIN_TOKEN_BYTES];
    char key_text[2 * JOIN_KEY_BYTES + 1];
    struct join_key key;
    json_t *reply = NULL;
    join_token_create(token);
    (void)!join_token_derive(token, &key); /* it is long enough */
    join_key_format(&key, key_text);
    uint64_t ttl_ms = command->ttl_ns != 0 ? command->ttl_ns / NS_PER_MS : ISSUER_DAY_MS;
    /* The audit log omits a last field whose name ends in "_key". */
    int code = change(command,
                      json_pack("{s:I, s:s}", "ttl_ms", (json_int_t)ttl_ms, "token_key", key_text),
                      &reply);
    if (code == CTL_DONE && command->ctl->json) {
        ctl_print_json(json_pack("{s:s, s:s, s:I}", "outcome", "done", "token", token,
                                 "expires_at_ms", (json_int_t)json_uint(reply, "expires_at_ms")));
    } else if (code == CTL_DONE) {
        printf("%s\n", token);
    }
    json_decref(reply);
    return code;
}

static int revoke_tokens(const struct command *command)
{
    return say_done(command, change(command, NULL, NULL), "OK");
}

/* ---- dispatch ---- */

enum { SETTINGS = 1, TTL = 2, WAITS = 4, HISTORY = 8, MANY = 4096 };

static const struct {
    const char *name;
    const char *usage;
    int words_min;
    int words_max;
    unsigned flags; /* that it accepts */
    int (*run)(const struct command *command);
} actions[] = {
    {"list", "", 0, 0, 0, show},
    {"ls", "", 0, 0, 0, show},
    {"drain", " NAME...", 1, MANY, WAITS, set_mode},
    {"remove", " NAME...", 1, MANY, WAITS, set_mode},
    {"activate", " NAME...", 1, MANY, 0, set_mode},
    {"jobs", " [--history]", 0, 0, HISTORY, show},
    {"pause", " [JOB]", 0, 1, 0, control_jobs},
    {"resume", " [JOB]", 0, 1, 0, control_jobs},
    {"step", " JOB", 1, 1, 0, control_jobs},
    {"wait", " [--wait-timeout=TIME]", 0, 0, WAITS, wait_until_settled},
    {"set", " [--replicas=N] [--repair-after=TIME] [--repair-rate=RATE] [--certificate-ttl=TIME]",
     0, 0, SETTINGS, set},
    {"token", " [--ttl=TIME]", 0, 0, TTL, create_token},
    {"revoke-tokens", "", 0, 0, 0, revoke_tokens},
    {"adopt", "", 0, 0, WAITS, adopt},
};

static int dispatch(const struct command *command)
{
    bool has_settings = command->replicas != 0 || command->repair_after_ns != 0 ||
                        command->repair_rate != NULL || command->certificate_ttl_ns != 0;
    unsigned given = (has_settings ? SETTINGS : 0) | (command->ttl_ns != 0 ? TTL : 0) |
                     (command->wait_timeout_ns != 0 || !command->waits ? WAITS : 0) |
                     (command->history ? HISTORY : 0);
    for (size_t i = 0; i < sizeof(actions) / sizeof(actions[0]); i++) {
        if (strcmp(actions[i].name, command->action) != 0) {
            continue;
        }
        if (command->count < actions[i].words_min || command->count > actions[i].words_max ||
            (given & ~actions[i].flags) != 0) {
            return ctl_usage(command->ctl, "usage: shardctl node %s%s", actions[i].name,
                             actions[i].usage);
        }
        return actions[i].run(command);
    }
    return ctl_usage(command->ctl, "unknown action '%s'; see 'shardctl node --help'",
                     command->action);
}

static const char DETAILS[] =
    "Actions:\n"
    "  list           List the nodes. With --json, print the whole cluster report.\n"
    "  drain NAME     Move leadership away, and wait until a restart is safe. The restart ends "
    "it.\n"
    "  remove NAME    Move all replicas away, and wait until the machine may be switched off.\n"
    "  activate NAME  End a drain, or cancel a removal.\n"
    "  jobs           List the jobs that place replicas, with their reasons.\n"
    "  pause [JOB]    Pause one job, or all present and future ones.\n"
    "  resume [JOB]   Resume one job, or all.\n"
    "  step JOB       Run one step of a job, and pause it again.\n"
    "  wait           Wait until all nodes and replicas are healthy, and nothing has to move.\n"
    "  set            Change the settings, or show them.\n"
    "  token          Create a join token for new nodes.\n"
    "  revoke-tokens  Invalidate all join tokens. Nodes that have joined are not affected.\n"
    "  adopt          Move the replicas of a cluster that is run by hand to the nodes.\n\n"
    "NAME is a node's address, its host, or a host name that resolves to its IP address.";

int ctl_node(struct ctl *ctl, int argc, char **argv)
{
    const uint64_t most_ns = ISSUER_TTL_MS_MAX * NS_PER_MS;
    struct command command = {.ctl = ctl, .waits = true};
    const struct flag rows[] = {
        {"replicas", FLAG_UINT, &command.replicas, 1, 5, false, NULL, "N",
         "With set: the replication factor, 1, 3 or 5."},
        {"repair-after", FLAG_DURATION, &command.repair_after_ns, 3 * NS_PER_S, most_ns, false,
         NULL, "TIME",
         "With set: how long a node may be silent before its replicas are re-created."},
        {"repair-rate", FLAG_STRING, &command.repair_rate, 0, 0, false, NULL, "RATE",
         "With set: the limit for copying one replica, as in 100MiB/s."},
        {"certificate-ttl", FLAG_DURATION, &command.certificate_ttl_ns, 15 * NS_PER_S, most_ns,
         false, NULL, "TIME", "With set: the lifetime of the nodes' certificates."},
        {"ttl", FLAG_DURATION, &command.ttl_ns, NS_PER_S, most_ns, false, NULL, "TIME",
         "With token: how long it is valid; 24h unless given."},
        {"history", FLAG_BOOL, &command.history, 0, 0, false, NULL, NULL,
         "With jobs: list the last 100 finished ones instead."},
        {"wait", FLAG_BOOL, &command.waits, 0, 0, false, NULL, NULL,
         "With drain, remove and adopt: wait for the result."},
        {"wait-timeout", FLAG_DURATION, &command.wait_timeout_ns, NS_PER_MS, most_ns, false, NULL,
         "TIME",
         "Exit with code 7 after waiting so long. Unless given, only drain gives up, after 1m."},
    };
    const struct ctl_spec spec = {
        .name = "node",
        .subcommands =
            CTL_NAMES("list", "ls", "drain", "remove", "activate", "jobs", "pause", "resume",
                      "step", "wait", "set", "token", "revoke-tokens", "adopt"),
        .summary = "manage the machines of a cluster of nodes, and its repairs",
        .usage = "ACTION [NAME...|JOB]",
        .examples = "shardctl node list\n"
                    "shardctl node drain b\n"
                    "shardctl node remove d e\n"
                    "shardctl node set --replicas=5 --repair-after=10m",
        .details = DETAILS,
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
        .positional_min = 1,
        .positional_max = MANY,
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        command.action = words[0];
        command.words = words + 1;
        command.count = count - 1;
        code = dispatch(&command);
    }
    free(words);
    return code;
}
