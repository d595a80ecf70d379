/* The command line of `shardkv node recover`. It reads the node's directory, and writes no file. */
#include "node/recovery/procedure.h"

#include "base/flags/secrets.h"
#include "base/interpose/server_verify.h"
#include "base/log.h"
#include "base/rpc/tls/file_watch.h"

#include <inttypes.h>
#include <signal.h>

struct command {
    const char *data;
    const char *confirm;
    bool dry_run;
    bool abandons_shards;
    bool uses_superseded;
    struct rpc_tls_files tls;
    json_t *lost; /* addresses; NULL without the flag, as the next */
    json_t *nodes;
};

/* --lost must name exactly the nodes that do not answer. */
static bool check_named(const json_t *named, const struct survey *survey)
{
    for (size_t i = 0; i < json_array_size(named); i++) {
        const char *address = json_string_value(json_array_get(named, i));
        if (json_object_get(survey->nodes, address) != NULL) {
            server_main_complain("node %s answers, so it is not lost; take it out of --lost",
                                 address);
            return false;
        }
    }
    for (size_t i = 0; named != NULL && i < json_array_size(survey->lost); i++) {
        const char *address = json_string_value(json_array_get(survey->lost, i));
        if (!recovery__has_text(named, address)) {
            server_main_complain("node %s does not answer; start it, or add it to --lost", address);
            return false;
        }
    }
    return true;
}

static bool check_doubts(const struct command *command, const struct survey *survey)
{
    const char *address;
    json_t *text;
    json_object_foreach(survey->doubts, address, text)
    {
        server_main_complain("node %s %s", address, json_string_value(text));
    }
    if (json_object_size(survey->doubts) == 0 || command->lost != NULL ||
        !procedure_is_needed(survey)) {
        return true;
    }
    server_main_complain("a node that seems lost may still have its data; repair it, or give it up "
                         "by naming all lost nodes in --lost");
    return false;
}

static bool check_address(const json_t *state)
{
    const char *former = recovery__registered_address(state);
    if (strcmp(former, json_text(state, "address")) == 0) {
        return true;
    }
    server_main_complain("the controllers have not registered this node's new address; start it at "
                         "%s, and change the address after the recovery",
                         former);
    return false;
}

/* A stale controller needs no consent, because the rebuild updates it from the groups. */
static bool check_superseded(const struct command *command, const struct survey *survey)
{
    for (size_t i = 1; i < survey->groups.count && !command->uses_superseded; i++) {
        const struct survey_replica *best = survey->groups.items[i].best;
        if (best != NULL && best->aside != NULL) {
            server_main_complain(
                "the best copy of group %" PRIu64 " is superseded/%s on %s, which "
                "lacks all writes since an earlier recovery; add --use-superseded, "
                "or move that directory away",
                best->name.group_id, best->aside, best->node);
            return false;
        }
    }
    return true;
}

static bool take_survey(const struct command *command, struct survey *survey)
{
    return check_address(survey->state) && survey_nodes(survey, command->nodes) &&
           check_named(command->lost, survey) && survey_groups(survey) &&
           check_doubts(command, survey) && check_superseded(command, survey);
}

/* Machines may return while the prompt waits. */
static bool survey_again(const struct command *command, struct survey *survey)
{
    struct survey shown = *survey;
    *survey = (struct survey){.rpc = shown.rpc, .state = shown.state};
    bool is_same = take_survey(command, survey);
    if (is_same && !procedure_is_same(&shown, survey)) {
        server_main_complain("the cluster has changed since the plan was shown, so nothing was "
                             "recovered; repeat this command");
        is_same = false;
    }
    survey_deinit(&shown);
    return is_same;
}

static bool recover(const struct command *command, struct survey *survey)
{
    if (!take_survey(command, survey)) {
        return false;
    }
    procedure_show(survey);
    if (!procedure_is_needed(survey)) {
        printf("There is nothing to recover.%s\n",
               json_array_size(survey->lost) > 0
                   ? " To give up a lost node, run 'shardctl node remove'."
                   : "");
        return command->dry_run || procedure_await_shards(survey, command->abandons_shards);
    }
    if (command->dry_run) {
        printf("\ndry run: nothing was changed\n");
        return true;
    }
    if (!recover_confirm(command->confirm, stdin)) {
        server_main_complain("not confirmed: nothing was changed");
        return false;
    }
    if (command->confirm == NULL && !survey_again(command, survey)) {
        return false;
    }
    printf("\n");
    if (!procedure_run(survey, command->abandons_shards)) {
        server_main_complain("the recovery is incomplete; repeat this command to continue it");
        return false;
    }
    if (!procedure_await_shards(survey, command->abandons_shards)) {
        return false;
    }
    printf("\nDone. Check 'shardctl status', and take the lost nodes out of your clients' address\n"
           "lists. Add new nodes to restore the replication factor.\n");
    return true;
}

/* The command authenticates as this machine's node. */
static bool open_rpc(const struct command *command, const char *security, struct rpc **out)
{
    static const char *const names[] = {"ca.pem", "node.pem", "node.key"};
    char paths[3][VFS_PATH_BYTES_MAX];
    for (size_t i = 0; i < 3; i++) {
        (void)snprintf(paths[i], sizeof(paths[i]), "%s/tls/%s", command->data, names[i]);
    }
    const struct rpc_tls_files files = strcmp(security, "own-ca") == 0
                                           ? command->tls
                                           : (struct rpc_tls_files){paths[0], paths[1], paths[2]};
    if (files.ca == NULL || files.certificate == NULL || files.key == NULL) {
        server_main_complain("this node uses your own CA; add its --tls-ca, --tls-cert and "
                             "--tls-key");
        return false;
    }
    bool uses_tls = strcmp(security, "none") != 0;
    struct tls_texts texts = {0};
    int error = uses_tls ? tls_texts_read(&files, &texts) : 0;
    const struct rpc_tls tls = tls_texts_view(&texts);
    struct rpc_options options = rpc_options_default();
    options.tls = uses_tls ? &tls : NULL;
    if (error != 0) {
        server_main_complain("cannot read %s: %s", texts.failed_path, err_text(error));
    } else if ((error = rpc_create(&options, out)) != 0) {
        server_main_complain("cannot start: %s", err_text(error));
    }
    tls_texts_deinit(&texts);
    return error == 0;
}

/* Only the controllers can renew certificates, so the command accepts an expired one as a node does. */
static void accept_expired_nodes(json_t *state)
{
    if (strcmp(json_text(state, "tls"), "built-in-ca") == 0 && node_link_create() == 0) {
        agent__take_node_keys(&(struct agent){.state = state}, state);
        node_link_set_builtin_ca();
        server_verify_install();
    }
}

static enum server_exit run(const struct command *command)
{
    json_t *state = agent__read_state(command->data);
    struct survey survey = {.state = state};
    enum server_exit code = SERVER_EXIT_USAGE;
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    (void)signal(SIGPIPE, SIG_IGN);
    log_set_level(LOG_ERROR);
    rpc_take_core_log();
    accept_expired_nodes(state);
    if (json_uint(state, "cluster_uid") == 0) {
        server_main_complain("--data=%s has no readable node.json of a cluster; use the --data of "
                             "a surviving node, as its user or as root",
                             command->data);
    } else if (open_rpc(command, json_text(state, "tls"), &survey.rpc)) {
        code = recover(command, &survey) ? SERVER_EXIT_OK : SERVER_EXIT_FAILURE;
        survey_deinit(&survey);
        rpc_destroy(survey.rpc);
    }
    json_decref(state);
    return code;
}

static bool parse_nodes(const char *list, json_t **out)
{
    *out = list != NULL ? json_array() : NULL;
    for (const char *at = list; at != NULL && *at != '\0'; at += *at == ',') {
        char address[ADDRESS_BYTES_MAX];
        size_t size = strcspn(at, ",");
        if (topology_parse_address(bytes_of(at, size), address) != 0) {
            server_main_complain("'%.*s' is not a node's address, HOST[:PORT]", (int)size, at);
            return false;
        }
        (void)json_array_append_new(*out, json_string(address));
        at += size;
    }
    return true;
}

static const char DETAILS[] =
    "Start all surviving nodes as usual, and run this command on one of them. It recovers each\n"
    "group without a majority from its best surviving log, rebuilds the controllers if needed,\n"
    "and removes the nodes that do not answer. It first shows what may be lost, and asks for a\n"
    "confirmation. If it is interrupted, repeat it.";

int recovery_main(int argc, char **argv)
{
    struct command command = {0};
    const char *lost = NULL;
    const char *nodes = NULL;
    const struct flag flags[] = {
        {"data", FLAG_STRING, &command.data, 0, 0, true, "SHARDKV_DATA", "DIR",
         "data directory of the node that runs on this machine"},
        {"dry-run", FLAG_BOOL, &command.dry_run, 0, 0, false, NULL, NULL,
         "only show what survives and what may be lost"},
        {"confirm", FLAG_STRING, &command.confirm, 0, 0, false, NULL, "WORD",
         "set to `recover` to skip the confirmation prompt"},
        {"lost", FLAG_STRING, &lost, 0, 0, false, NULL, "LIST",
         "the lost nodes, HOST[:PORT],...; refuse if one of them answers, or another does not"},
        {"nodes", FLAG_STRING, &nodes, 0, 0, false, NULL, "LIST",
         "surviving nodes that the command does not find by itself"},
        {"abandon-shards", FLAG_BOOL, &command.abandons_shards, 0, 0, false, NULL, NULL,
         "rebuild the shard map even if some shards have no surviving replica; they restart empty"},
        {"use-superseded", FLAG_BOOL, &command.uses_superseded, 0, 0, false, NULL, NULL,
         "if a group has no other copy, use one that an earlier recovery has set aside"},
        {"tls-ca", FLAG_STRING, &command.tls.ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
         "with your own CA: as for this machine's node"},
        {"tls-cert", FLAG_STRING, &command.tls.certificate, 0, 0, false, "SHARDKV_TLS_CERT", "FILE",
         "with --tls-ca: the node's certificate"},
        {"tls-key", FLAG_STRING, &command.tls.key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
         "with --tls-ca: the node's private key"},
    };
    const struct flag_set set = {
        .program = "shardkv node recover",
        .summary = "Recover a cluster of nodes after a permanent loss of quorum.",
        .usage = "",
        .examples = "shardkv node recover --data /var/lib/shardkv/node --dry-run\n"
                    "shardkv node recover --data /var/lib/shardkv/node --lost a,b",
        .details = DETAILS,
        .flags = flags,
        .count = sizeof(flags) / sizeof(flags[0]),
    };
    char why[512];
    int count = 0;
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int error = flags_parse(&set, argc, argv, words, &count, why, sizeof(why));
    enum server_exit code = SERVER_EXIT_USAGE;
    if (error == ERR_EXISTS) {
        flags_help(&set, stdout);
        code = SERVER_EXIT_OK;
    } else if (error != 0) {
        server_main_complain("%s", why);
    } else if (count > 0) {
        server_main_complain("'%s' is not a flag; name the lost nodes with --lost",
                             secret_hide(words[0]));
    } else if (parse_nodes(lost, &command.lost) && parse_nodes(nodes, &command.nodes)) {
        code = run(&command);
    }
    json_decref(command.lost);
    json_decref(command.nodes);
    free(words);
    return (int)code;
}
