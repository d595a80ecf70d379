/* Flags, connections, errors and output of all commands. Thread: main. */
#include "shardctl/ctl.h"

#include "base/assert.h"
#include "base/flags/empty_flags.h"
#include "base/flags/secrets.h"
#include "base/flags/suggestion.h"
#include "base/rng.h"
#include "client/client_rpc.h"
#include "client/settings/open.h"
#include "proto/methods.h"
#include "proto/shard_hash.h"
#include "shardctl/completion.h"
#include "shardctl/node/profile.h"
#include "shardctl/words.h"
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

/* ---- flags ---- */

void ctl_common_flags(struct ctl *ctl, struct flag rows[CTL_COMMON_FLAG_COUNT])
{
    const struct flag common[] = {
        {"controllers", FLAG_STRING, &ctl->controllers, 0, 0, false, "SHARDKV_CONTROLLERS",
         "ADDR,...",
         "Addresses of nodes or controllers, host:port. If unset, those of the profile, "
         "or " CLIENT_ADDRESS_DEFAULT "."},
        {"cluster", FLAG_STRING, &ctl->cluster, 0, 0, false, "SHARDKV_CLUSTER", "NAME",
         "Expected cluster name. Servers of another cluster reject the request. If unset, the "
         "name is not checked."},
        {"timeout", FLAG_DURATION, &ctl->timeout_ns, NS_PER_MS, 24 * 3600 * NS_PER_S, false, NULL,
         "TIME", "How long to try before giving up."},
        {"json", FLAG_BOOL, &ctl->json, 0, 0, false, NULL, NULL, "Print machine-readable JSON."},
        {"tls-ca", FLAG_STRING, &ctl->tls_ca, 0, 0, false, "SHARDKV_TLS_CA", "FILE",
         "PEM file of the CA that signed the server certificates."},
        {"tls-cert", FLAG_STRING, &ctl->tls_certificate, 0, 0, false, "SHARDKV_TLS_CERT", "FILE",
         "PEM file of this client's certificate."},
        {"tls-key", FLAG_STRING, &ctl->tls_key, 0, 0, false, "SHARDKV_TLS_KEY", "FILE",
         "PEM file of this client's private key."},
        {"token-file", FLAG_STRING, &ctl->token_file, 0, 0, false, NULL, "FILE",
         "File with a user's token, to authenticate as that user instead of the certificate's "
         "user. Alternatively, set SHARDKV_TOKEN to the token itself."},
    };
    static_assert(sizeof(common) / sizeof(common[0]) == CTL_COMMON_FLAG_COUNT, "ctl.h counts them");
    memcpy(rows, common, sizeof(common));
}

/* Whether there is a word that is neither a flag nor a flag's value. */
static bool has_words(const struct flag_set *set, int argc, char **argv)
{
    for (int i = 1; i < argc; i++) {
        if (argv[i][0] != '-' || argv[i][1] == '\0') {
            return true;
        }
        for (size_t k = 0; k < set->count; k++) {
            if (set->flags[k].kind != FLAG_BOOL && strcmp(argv[i] + 2, set->flags[k].name) == 0) {
                i++;
                break;
            }
        }
    }
    return false;
}

/* A flag that another tool has here, or that another command has with a value. The message is
 * flags_parse()'s: "unknown flag --ttl; ...", "--prefix=a: must be true or false". */
static const char *hint_for(const struct ctl_spec *spec, const char *message)
{
    char flag[64];
    if (sscanf(message, "unknown flag --%63[^; ]", flag) != 1 &&
        (strstr(message, ": must be true or false") == NULL ||
         sscanf(message, "--%63[^= ]", flag) != 1)) {
        return NULL;
    }
    return words_for_flag(spec->name, flag);
}

int ctl_want(const struct ctl *ctl, const struct ctl_spec *spec)
{
    return ctl_usage(ctl, "usage: shardctl %s %s (see shardctl %s --help)", spec->name, spec->usage,
                     spec->name);
}

int ctl_count_flag(int argc, char **argv, const char *flag, bool bare)
{
    int count = 0;
    size_t size = strlen(flag);
    for (int i = 1; i < argc && strcmp(argv[i], "--") != 0; i++) {
        count += strncmp(argv[i], flag, size) == 0 &&
                 (argv[i][size] == '=' || (bare && argv[i][size] == '\0'));
    }
    return count;
}

/* `set` ends with the global flags. They are only named here; `shardctl --help` describes them. */
static void print_command_help(const struct ctl *ctl, struct flag_set set)
{
    set.count -= CTL_COMMON_FLAG_COUNT;
    flags_help(&set, stdout);
    printf("\nGlobal flags (see 'shardctl --help'):\n");
    flags_help_names(set.flags + set.count, CTL_COMMON_FLAG_COUNT, stdout);
    if (ctl->timeout_ns != CTL_TIMEOUT_DEFAULT_NS) {
        printf("For this command, --timeout defaults to %llus.\n",
               (unsigned long long)(ctl->timeout_ns / NS_PER_S));
    }
}

/* Converts `word` to lower case if it is a subcommand. Otherwise remembers the closest one. */
static void match_subcommand(struct ctl *ctl, const char *const *names, char *word)
{
    struct suggestion suggestion = {.typed = bytes_of_string(word)};
    for (; *names != NULL; names++) {
        suggestion_offer(&suggestion, *names);
    }
    if (suggestion.name != NULL && suggestion.distance == 0) {
        memcpy(word, suggestion.name, suggestion.typed.size);
    } else {
        ctl->suggested_subcommand = suggestion.name;
    }
}

/* An unset shell variable must not select all keys, the newest backup or the default cluster. The
 * exceptions are commands that only read, or whose arguments are data. They check their own
 * arguments and flags: an empty key is an error, and `delete` asks for --unbounded. */
static bool takes_empty_text(const char *command)
{
    const char *const *name = CTL_NAMES("get", "ls", "count", "watch", "put", "put_ttl", "append",
                                        "cas", "delete", "lock");
    while (*name != NULL && strcmp(*name, command) != 0) {
        name++;
    }
    return *name != NULL;
}

/* `set` ends with the global flags, which are never empty. */
static int refuse_empty_flags(const char *command, struct flag_set set, int argc, char **argv,
                              char *message, size_t message_size)
{
    if (takes_empty_text(command)) {
        set.flags += set.count - CTL_COMMON_FLAG_COUNT;
        set.count = CTL_COMMON_FLAG_COUNT;
    }
    return flags_refuse_empty(&set, argc, argv, message, message_size);
}

bool ctl_parse(struct ctl *ctl, const struct ctl_spec *spec, int argc, char **argv,
               char **positional, int *count, int *exit_code)
{
    char **words = NULL;
    int word_count = 0;
    struct flag rows[CTL_FLAGS_MAX];
    char program[64];
    char message[512];
    ASSERT_CMP(spec->flag_count, <=, CTL_FLAGS_MAX - CTL_COMMON_FLAG_COUNT);
    for (size_t i = 0; i < spec->flag_count; i++) {
        rows[i] = spec->flags[i];
    }
    ctl_common_flags(ctl, rows + spec->flag_count);
    (void)snprintf(program, sizeof(program), "shardctl %s", spec->name);
    struct flag_set set = {
        .program = program,
        .summary = spec->summary,
        .usage = spec->usage,
        .details = spec->details,
        .examples = spec->examples,
        .flags = rows,
        .count = spec->flag_count + CTL_COMMON_FLAG_COUNT,
    };
    ctl->command = spec->name;
    if (ctl->completing) {
        (void)completion_print(rows, set.count,
                               has_words(&set, argc, argv) ? NULL : spec->subcommands,
                               argv[argc - 1]);
        *exit_code = CTL_DONE;
        return false;
    }
    int error =
        words_translate(rows, set.count, argc, argv, &words, &word_count, message, sizeof(message));
    if (error == 0) {
        if (message[0] != '\0' && !ctl->json) { /* once, if a command parses twice */
            fprintf(stderr, "note: %s\n", message);
        }
        error = flags_parse(&set, word_count, words, positional, count, message, sizeof(message));
        if (error == 0) {
            error =
                refuse_empty_flags(spec->name, set, word_count, words, message, sizeof(message));
        }
        free(words); /* the words themselves live on */
    }
    if (error == ERR_EXISTS) {
        print_command_help(ctl, set);
        /* Behind a word it may have been meant for a value, as in `put KEY -h`: a script must not
         * take that for done. */
        *exit_code = has_words(&set, argc, argv) ? CTL_USAGE : CTL_DONE;
        return false;
    }
    if (error != 0) {
        const char *hint = hint_for(spec, message);
        *exit_code = hint != NULL
                         ? ctl_usage(ctl, "%.*s; %s", (int)strcspn(message, ";"), message, hint)
                         : ctl_usage(ctl, "%s", message);
        return false;
    }
    for (int i = 0; i < *count && !takes_empty_text(spec->name); i++) {
        if (positional[i][0] == '\0') {
            *exit_code = ctl_usage(ctl, "argument %d is empty; usage: shardctl %s %s", i + 1,
                                   spec->name, spec->usage);
            return false;
        }
    }
    if (spec->subcommands != NULL && *count > (int)spec->subcommand_needs_argument) {
        match_subcommand(ctl, spec->subcommands, positional[0]);
    }
    if (*count < spec->positional_min || *count > spec->positional_max) {
        *exit_code = ctl_want(ctl, spec);
        return false;
    }
    return true;
}

bool ctl_is_behind_dashes(int argc, char **argv, const char *word)
{
    bool behind = false;
    for (int i = 1; i < argc; i++) {
        if (argv[i] == word) {
            return behind;
        }
        behind = behind || strcmp(argv[i], "--") == 0; /* a flag's value never begins so */
    }
    return false;
}

uint64_t ctl_deadline_ns(const struct ctl *ctl)
{
    return clock_now_ns(ctl->clock) + ctl->timeout_ns;
}

bool ctl_number(const struct ctl *ctl, const char *text, const char *what, uint64_t *out)
{
    if (parse_uint(text, out) != 0) {
        (void)ctl_usage(ctl, "'%s' is not a %s: expected a number", text, what);
        return false;
    }
    return true;
}

/* ---- errors ---- */

static _Thread_local char last_failure[1024];

const char *ctl_last_failure(void)
{
    return last_failure;
}

static int say_failure(const struct ctl *ctl, int code, const char *text)
{
    static const char *const outcomes[] = {
        [CTL_DONE] = "done",
        [CTL_NOT_DONE] = "not_done",
        [CTL_USAGE] = "usage",
        [CTL_UNKNOWN] = "unknown",
        [CTL_NOT_FOUND] = "not_found",
        [CTL_VERSION_MISMATCH] = "version_mismatch",
        [CTL_UNREACHABLE] = "unreachable",
        [CTL_NOT_SETTLED] = "not_settled",
    };
    (void)snprintf(last_failure, sizeof(last_failure), "%s", text);
    if (ctl->quiet) {
        return code;
    }
    (void)fflush(stdout);
    fprintf(stderr, "error: %s: %s\n", ctl->command, text);
    if (code == CTL_UNREACHABLE && ctl->has_default_address) {
        fprintf(stderr, "note: the connection used " CLIENT_ADDRESS_DEFAULT
                        "; " CLIENT_ADDRESS_DEFAULT_HINT "\n");
    }
    if (code == CTL_UNREACHABLE && ctl->profile != NULL) {
        fprintf(stderr, "note: the connection used TLS with the credentials in %s\n", ctl->profile);
    }
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:s}", "outcome", outcomes[code], "message", text));
    }
    return code;
}

int ctl_fail(const struct ctl *ctl, int code, const char *format, ...)
{
    char text[1024];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    secret_hide_in_message(text);
    return say_failure(ctl, code, text);
}

int ctl_usage(const struct ctl *ctl, const char *format, ...)
{
    char text[1024];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    if (ctl->suggested_subcommand != NULL) {
        size_t size = strlen(text);
        (void)snprintf(text + size, sizeof(text) - size, "; did you mean '%s %s'?", ctl->command,
                       ctl->suggested_subcommand);
    }
    secret_hide_in_message(text);
    return say_failure(ctl, CTL_USAGE, text);
}

int ctl_fail_error(const struct ctl *ctl, int error, bool read_only, const char *text)
{
    int code;
    switch (error) {
    case ERR_NOT_FOUND:
    case ERR_CONFIG_UNKNOWN:
    case ERR_GROUP_UNKNOWN:
        code = CTL_NOT_FOUND;
        break;
    case ERR_UNAVAILABLE:
    case ERR_NOT_LEADER:
    case ERR_NO_QUORUM:
        code = CTL_UNREACHABLE;
        break;
    case ERR_VERSION_MISMATCH:
        code = CTL_VERSION_MISMATCH;
        break;
    default:
        code = err_outcome(error) != OUTCOME_UNKNOWN ? CTL_NOT_DONE
               : read_only                           ? CTL_UNREACHABLE
                                                     : CTL_UNKNOWN;
        break;
    }
    if (text == NULL || text[0] == '\0') {
        text = err_text(error);
    }
    if (error == ERR_LAST_GROUP) {
        text = "this would leave no group: all shards would be unavailable, and their data "
               "frozen in place, until a group joins; use --force to proceed";
    }
    if (error == ERR_UNSUPPORTED && strstr(text, "no such method") != NULL) {
        return ctl_fail(ctl, code, "%s is not a shard controller (%s); check --controllers",
                        ctl->controllers, text);
    }
    if (error == ERR_WRONG_CLUSTER && ctl->cluster != NULL &&
        strstr(text, "different clusters") == NULL) {
        return ctl_fail(ctl, code,
                        "the servers at %s do not belong to cluster '%s'; check "
                        "--cluster and --controllers",
                        ctl->controllers, ctl->cluster);
    }
    return ctl_fail(ctl, code, "%s%s", code == CTL_UNKNOWN ? "outcome unknown: " : "", text);
}

/* ---- connections ---- */

static int need_controllers(struct ctl *ctl)
{
    if (!ctl->ignores_profile) {
        return profile_apply(ctl);
    }
    if (ctl->controllers == NULL || ctl->controllers[0] == '\0') {
        return ctl_usage(ctl, "no controllers specified: use --controllers=HOST:PORT,... or set "
                              "SHARDKV_CONTROLLERS");
    }
    return CTL_DONE;
}

static int need_tls_files(const struct ctl *ctl)
{
    int given = (ctl->tls_ca != NULL) + (ctl->tls_certificate != NULL) + (ctl->tls_key != NULL);
    if (given != 0 && given != 3) {
        return ctl_usage(ctl, "--tls-ca, --tls-cert and --tls-key must be used together: set all "
                              "three or none");
    }
    return CTL_DONE;
}

/* Adopts the identity of the cluster that most of the controllers' addresses belong to. */
static int identify(struct ctl *ctl)
{
    char why[SKV_ERROR_TEXT_BYTES];
    if (ctl->asks_one_server) {
        return CTL_DONE;
    }
    int error = controller_client_identify(ctl->controller, ctl_deadline_ns(ctl), &ctl->identity,
                                           why, sizeof(why));
    if (error != 0) {
        return ctl_fail_error(ctl, error, true, why);
    }
    ctl->cluster_id = ctl->identity.cluster_id != 0 ? ctl->identity.cluster_id : ctl->cluster_id;
    return CTL_DONE;
}

int ctl_connect(struct ctl *ctl)
{
    char why[512] = "";
    if (ctl->controller != NULL) {
        return CTL_DONE; /* it is connected */
    }
    int code = need_controllers(ctl);
    if (code != CTL_DONE) {
        return code;
    }
    if (need_tls_files(ctl) != CTL_DONE) {
        return CTL_USAGE;
    }
    struct client_tls_files files = {.ca = ctl->tls_ca,
                                     .certificate = ctl->tls_certificate,
                                     .key = ctl->tls_key,
                                     .token_file = ctl->token_file};
    ctl->cluster_id = ctl->cluster != NULL ? cluster_id_of_name(ctl->cluster) : 0;
    int error = client__rpc_create(&files, &ctl->rpc, why, sizeof(why));
    if (error != 0) {
        return ctl_usage(ctl, "%s", why);
    }
    error = controller_client_create(ctl->rpc, ctl->clock, ctl->controllers, ctl->cluster_id,
                                     rng_seed_from_system(), &ctl->controller, why, sizeof(why));
    return error != 0 ? ctl_usage(ctl, "%s", why) : identify(ctl);
}

void ctl_disconnect(struct ctl *ctl)
{
    controller_client_destroy(ctl->controller);
    if (ctl->rpc != NULL) {
        rpc_destroy(ctl->rpc);
    }
    ctl->identity = (struct cluster_identity){0};
    ctl->controller_members[0] = '\0';
    ctl->controller = NULL;
    ctl->rpc = NULL;
}

int ctl_open(struct ctl *ctl, uint32_t outstanding_max, struct skv_client **out)
{
    char why[SKV_ERROR_TEXT_BYTES] = "";
    int code = need_controllers(ctl);
    if (code != CTL_DONE) {
        return code;
    }
    if (need_tls_files(ctl) != CTL_DONE) {
        return CTL_USAGE;
    }
    uint64_t timeout_ms = ctl->timeout_ns / NS_PER_MS;
    struct skv_options options = {
        .controllers = ctl->controllers,
        .cluster = ctl->cluster,
        .outstanding_max = outstanding_max,
        .open_timeout_ms = timeout_ms > UINT32_MAX ? UINT32_MAX : (uint32_t)timeout_ms,
        .tls_ca_file = ctl->tls_ca,
        .tls_certificate_file = ctl->tls_certificate,
        .tls_key_file = ctl->tls_key,
    };
    const struct skv_login login = {.size = sizeof(login), .token_file = ctl->token_file};
    int error = client_open_exact(&options, &login, out, why, sizeof(why));
    if (error == SKV_OK) {
        return CTL_DONE;
    }
    code = error == SKV_INVALID || error == SKV_IO ? CTL_USAGE
           : error == SKV_WRONG_CLUSTER || error == SKV_UNSUPPORTED || error == SKV_DENIED
               ? CTL_NOT_DONE
               : CTL_UNREACHABLE;
    if (error == SKV_WRONG_CLUSTER || error == SKV_UNSUPPORTED) {
        return ctl_fail_error(ctl, error == SKV_UNSUPPORTED ? ERR_UNSUPPORTED : ERR_WRONG_CLUSTER,
                              false, why);
    }
    return ctl_fail(ctl, code, "%s", why);
}

int ctl_call(struct ctl *ctl, const char *method, struct buf *request, struct buf *reply,
             char *text, size_t text_size)
{
    text[0] = '\0';
    return controller_client_call_wait(ctl->controller, method, request, ctl_deadline_ns(ctl),
                                       reply, text, text_size);
}

int ctl_query(struct ctl *ctl, uint64_t number, struct config **out)
{
    struct msg_query_response response;
    int code =
        ctl_query_more(ctl,
                       (struct msg_query_request){.number = number == UINT64_MAX ? 0 : number,
                                                  .latest = number == UINT64_MAX},
                       &response);
    if (code == CTL_DONE) {
        *out = config_clone(response.config);
    }
    msg_query_response_deinit(&response);
    return code;
}

static void note_members(struct ctl *ctl, const struct msg_route *route)
{
    struct buf list = {0};
    for (uint32_t i = 0; i < route->address_count; i++) {
        buf_printf(&list, "%s%s", i > 0 ? "," : "", route->addresses[i]);
    }
    buf_append(&list, "", 1);
    (void)snprintf(ctl->controller_members, sizeof(ctl->controller_members), "%s",
                   (const char *)list.data);
    buf_deinit(&list);
}

int ctl_query_more(struct ctl *ctl, struct msg_query_request query, struct msg_query_response *out)
{
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    *out = (struct msg_query_response){0};
    query.header.cluster_id = ctl->cluster_id;
    msg_query_request_encode(&query, &request);
    int error = ctl_call(ctl, METHOD_CONTROLLER_QUERY, &request, &reply, text, sizeof(text));
    if (error == 0) {
        error = msg_query_response_decode(buf_view(&reply), out);
        if (error == 0 && out->config == NULL) {
            error = ERR_PROTOCOL;
        }
    }
    buf_deinit(&request);
    buf_deinit(&reply);
    if (error != 0) {
        return ctl_fail_error(ctl, error, true, text);
    }
    if (out->has_nodes) {
        note_members(ctl, &out->header.route);
    }
    /* The controllers may have been unreachable when ctl_connect asked them. */
    return ctl->identity.cluster_id == 0 ? identify(ctl) : CTL_DONE;
}

/* ---- output ---- */

void ctl_end_if_unread(FILE *out, int write_errno)
{
    /* A stream that failed before may have lost its errno; the pipe still knows. */
    struct pollfd polled = {.fd = fileno(out), .events = POLLOUT};
    if (write_errno == EPIPE || (poll(&polled, 1, 0) == 1 && (polled.revents & POLLERR) != 0)) {
        (void)signal(SIGPIPE, SIG_DFL);
        (void)raise(SIGPIPE);
    }
}

void ctl_print_json(json_t *json)
{
    if (json != NULL) {
        (void)json_dumpf(json, stdout, JSON_COMPACT | JSON_ENSURE_ASCII);
        (void)fputc('\n', stdout);
        json_decref(json);
    }
}

json_t *ctl_json_text(struct bytes bytes)
{
    return json_stringn(bytes.size > 0 ? (const char *)bytes.data : "", bytes.size);
}

const char *ctl_size_text(uint64_t bytes, char out[32])
{
    static const char *const units[] = {"B", "KiB", "MiB", "GiB", "TiB"};
    double value = (double)bytes;
    size_t unit = 0;
    while (value >= 1024 && unit + 1 < sizeof(units) / sizeof(units[0])) {
        value /= 1024;
        unit++;
    }
    (void)snprintf(out, 32, unit == 0 ? "%.0f %s" : "%.1f %s", value, units[unit]);
    return out;
}
