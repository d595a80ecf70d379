/* shardctl init: creates the cluster on nodes that are waiting for it. See node/join.c for their
 * side. Thread: main. */
#include "base/flags/secrets.h"
#include "base/rng.h"
#include "base/threads/thread.h"
#include "client/client_rpc.h"
#include "cluster/control/issuer.h"
#include "cluster/control/probe.h"
#include "cluster/control/settings.h"
#include "proto/methods.h"
#include "server/auth/certificate.h"
#include "shardctl/node/profile.h"
#include "shardctl/node/report.h"

#include <unistd.h>

enum { ADDRESSES_MAX = 32 };
#define PAUSE_NS (100 * NS_PER_MS)

struct init {
    struct ctl *ctl;
    const char *join;
    const char *token;
    bool insecure;
    uint64_t replicas;
    uint64_t shards;
    uint64_t repair_after_ns;
    uint64_t token_ttl_ns;
    uint64_t wait_timeout_ns;

    struct join_key key;
    struct buf addresses; /* with ports, as for --controllers */
    struct probe probes[ADDRESSES_MAX];
    size_t probe_count;
    char profile[VFS_PATH_BYTES_MAX];
    struct buf private_key;
    struct rpc *rpc;
    bool was_initialized;
};

static int parse_addresses(struct init *init, const char *list)
{
    for (const char *at = list; at != NULL; at = *at == ',' ? at + 1 : NULL) {
        at += strspn(at, " ");
        size_t size = strcspn(at, ", ");
        char *address = init->probes[init->probe_count % ADDRESSES_MAX].address;
        if (init->probe_count++ == ADDRESSES_MAX ||
            topology_parse_address(bytes_of(at, size), address) != 0 ||
            strchr(",", at[size + strspn(at + size, " ")]) == NULL) {
            return ctl_usage(init->ctl,
                             "invalid node list '%s': use up to %d of HOST[:PORT], "
                             "separated by commas",
                             list, ADDRESSES_MAX);
        }
        buf_printf(&init->addresses, "%s%s", init->addresses.size > 0 ? "," : "", address);
        at += strcspn(at, ",");
    }
    buf_append(&init->addresses, "", 1);
    return CTL_DONE;
}

/* Nodes that have not answered yet count as average ones. */
static uint64_t shard_count(const struct init *init)
{
    uint64_t weight = 0;
    size_t answer_count = 0;
    for (size_t i = 0; i < init->probe_count; i++) {
        const struct probe *probe = &init->probes[i];
        const struct topology_node node = {.cores = probe->cores,
                                           .memory_bytes = probe->memory_bytes};
        if (probe->error == 0) {
            weight += topology_node_weight(&node, (uint32_t)init->replicas);
            answer_count++;
        }
    }
    return settings_shard_count(answer_count > 0 ? weight * init->probe_count / answer_count : 0);
}

static json_t *request_body(const struct init *init)
{
    const char *cluster = init->ctl->cluster;
    return json_pack("{s:s, s:I, s:I, s:I, s:I}", "cluster",
                     cluster != NULL ? cluster : SETTINGS_CLUSTER_DEFAULT, "shards",
                     (json_int_t)(init->shards != 0 ? init->shards : shard_count(init)), "replicas",
                     (json_int_t)init->replicas, "repair_after_ms",
                     (json_int_t)(init->repair_after_ns / NS_PER_MS), "token_ttl_ms",
                     (json_int_t)(init->token_ttl_ns / NS_PER_MS));
}

static int prepare(struct init *init)
{
    struct ctl *ctl = init->ctl;
    struct topology defaults;
    char why[512] = "";
    const char *list = init->join != NULL ? init->join : ctl->controllers;
    json_t *body = request_body(init);
    topology_init(&defaults);
    const char *problem = body == NULL || json_text(body, "cluster")[0] == '\0'
                              ? "the cluster's name must be UTF-8 text"
                              : settings_apply(&defaults.settings, body);
    json_decref(body);
    if (problem == NULL && list == NULL) {
        problem = "no nodes specified: use --join=HOST,... as on the nodes";
    } else if (problem == NULL && init->insecure && (init->token != NULL || ctl->tls_ca != NULL)) {
        problem = "use only one of --token, --tls-ca and --insecure; note that "
                  "SHARDKV_JOIN_TOKEN and SHARDKV_TLS_CA set the first two";
    } else if (problem == NULL && init->token != NULL &&
               (join_token_is_guessable(init->token) ||
                join_token_derive(init->token, &init->key) != 0)) {
        problem = JOIN_TOKEN_ADVICE;
    }
    if (problem != NULL) {
        return ctl_usage(ctl, "%s", problem);
    }
    if (init->token != NULL && client_profile_check_dir(why, sizeof(why)) != 0) {
        return ctl_usage(ctl, "%s", why);
    }
    if (init->token != NULL &&
        (!client_profile_dir(init->profile) || vfs_make_dirs(vfs_system(), init->profile) != 0 ||
         access(init->profile, W_OK) != 0)) {
        return ctl_usage(ctl,
                         "cannot save credentials in '%s'; set SHARDKV_PROFILE to a writable "
                         "directory",
                         init->profile);
    }
    const struct client_tls_files own = {
        .ca = ctl->tls_ca, .certificate = ctl->tls_certificate, .key = ctl->tls_key};
    const struct client_tls_files none = {.ignores_token_variable = true};
    if (client__rpc_create(init->token != NULL ? &none : &own, &init->rpc, why, sizeof(why)) != 0) {
        return ctl_usage(ctl, "%s", why);
    }
    issuer_create_key(&init->private_key);
    return parse_addresses(init, list);
}

static uint32_t port_offset(const struct init *init)
{
    return init->token != NULL ? TOPOLOGY_PORT_ENROLL : 0;
}

/* Returns the answer of a member if there is one, or else that of the node that initializes. It may
 * be a failure. */
static struct probe probe_all(struct init *init)
{
    struct probe best = {0};
    probe_nodes(init->rpc, port_offset(init), init->probes, init->probe_count);
    for (size_t i = 0; i < init->probe_count; i++) {
        const struct probe *probe = &init->probes[i];
        if (probe->error == ERR_UNSUPPORTED || (probe->error == 0 && probe->is_member)) {
            return *probe;
        }
        if (i == 0 ||
            (probe->error == 0 && (best.error != 0 || strcmp(best.node, best.seed) != 0))) {
            best = *probe;
        }
    }
    if (best.error == 0 && strcmp(best.node, best.seed) != 0) {
        memcpy(best.address, best.seed, sizeof(best.address));
        probe_nodes(init->rpc, port_offset(init), &best, 1);
    }
    return best;
}

static int find_target(struct init *init, char out[ADDRESS_BYTES_MAX])
{
    uint64_t until_ns = ctl_deadline_ns(init->ctl);
    for (;; thread_rest(PAUSE_NS, PAUSE_NS)) {
        const struct probe probe = probe_all(init);
        if (probe.error == 0) {
            memcpy(out, probe.address, ADDRESS_BYTES_MAX);
            init->was_initialized = probe.is_member;
            return CTL_DONE;
        }
        if (probe.error == ERR_UNSUPPORTED) {
            return ctl_fail(init->ctl, CTL_NOT_DONE,
                            "%s is not a node; a cluster that is run by hand needs no init, but "
                            "'shardctl node adopt'",
                            probe.address);
        }
        if (clock_now_ns(init->ctl->clock) >= until_ns) {
            return ctl_fail(
                init->ctl, CTL_UNREACHABLE,
                "node %s does not answer (%s); start it first, and use the same kind of "
                "credentials as it does: --token, your own certificates, or --insecure",
                probe.address, probe.text);
        }
    }
}

/* A certificate whose key is about to be overwritten must not hold up a CA rotation. */
static void name_replaced_certificate(const struct init *init, json_t *body)
{
    char path[VFS_PATH_BYTES_MAX];
    struct certificate certificate;
    if (init->token != NULL && vfs_path(path, init->profile, ISSUER_ADMIN ".pem") == 0 &&
        certificate_read(path, &certificate) == 0) {
        (void)json_object_set_new(body, "replaces", json_string(certificate.id.serial));
    }
}

static int call_init(struct init *init, const char *target, json_t **reply)
{
    struct ctl *ctl = init->ctl;
    struct buf public_key = {0};
    struct controller_client *client = NULL;
    char address[ADDRESS_BYTES_MAX];
    struct json_call call = {.method = METHOD_NODE_INIT,
                             .body = request_body(init),
                             .key = init->token != NULL ? &init->key : NULL,
                             .deadline_ns = ctl_deadline_ns(ctl)};
    topology_address(target, port_offset(init), address);
    name_replaced_certificate(init, call.body);
    int error = issuer_public_key(buf_view(&init->private_key), &public_key);
    (void)json_object_update_new(
        call.body, json_pack("{s:b, s:o}", "admin", true, "public_key", json_of_buf(&public_key)));
    error = error != 0 ? error
                       : controller_client_create(init->rpc, ctl->clock, address, 0,
                                                  rng_seed_from_system(), &client, call.text,
                                                  sizeof(call.text));
    error = error != 0 ? error : json_call(client, &call);
    controller_client_destroy(client);
    json_decref(call.body);
    buf_deinit(&public_key);
    *reply = call.reply;
    bool is_revoked = error == ERR_DENIED && init->was_initialized && init->token != NULL;
    if (error == 0 || error == ERR_EXISTS || is_revoked) {
        return CTL_DONE; /* then the saved profile may still work */
    }
    if (error == ERR_DENIED || error == ERR_INVALID) {
        return ctl_fail(ctl, CTL_NOT_DONE, "%s: %s", target, call.text);
    }
    return ctl_fail(ctl, CTL_UNKNOWN,
                    "the initialization is not confirmed; it needs node %s and a majority of its "
                    "--join list. Repeat this command: %s",
                    target, call.text);
}

static int use_credentials(struct init *init, const json_t *reply)
{
    struct ctl *ctl = init->ctl;
    const struct profile_contents contents = {.controllers = (const char *)init->addresses.data,
                                              .ca = bytes_of_string(json_text(reply, "ca")),
                                              .certificate =
                                                  bytes_of_string(json_text(reply, "certificate")),
                                              .key = buf_view(&init->private_key)};
    ctl->controllers = contents.controllers;
    ctl->ignores_profile = init->token == NULL;
    if (init->token == NULL) {
        return CTL_DONE;
    }
    if (reply != NULL) {
        ctl->tls_ca = ctl->tls_certificate = ctl->tls_key = NULL;
        return profile_save(ctl, init->profile, &contents);
    }
    int code = profile_apply(ctl);
    return code != CTL_DONE || ctl->tls_ca != NULL
               ? code
               : ctl_fail(ctl, CTL_NOT_DONE,
                          "the cluster is already initialized, and this token does not grant the "
                          "administrator's certificate; copy an administrator's profile to %s, or "
                          "see 'shardctl cert --help'",
                          init->profile);
}

/* Faults come last among the reasons. Waiting ends only a lack of nodes, which is the first. */
static bool has_only_faults(const json_t *report)
{
    const json_t *fault = json_array_get(json_object_get(report, "faults"), 0);
    return strcmp(json_text(fault, "kind"), "replica_count") != 0 &&
           json_equal(json_array_get(json_object_get(report, "reasons"), 0),
                      json_object_get(fault, "text"));
}

static bool is_ready(const json_t *report, const void *context, char *missing, size_t size)
{
    const struct init *init = context;
    const char *health = json_text(report, "health");
    report_activity(report, missing, size);
    return strcmp(health, "healthy") == 0 || has_only_faults(report) ||
           (init->was_initialized && strcmp(health, "degraded") == 0);
}

static void print_result(const struct init *init, const json_t *report)
{
    const struct ctl *ctl = init->ctl;
    size_t nodes = json_array_size(json_object_get(report, "nodes"));
    report_warn(report);
    if (ctl->json) {
        ctl_print_json(json_pack("{s:s, s:b, s:s, s:s, s:s}", "outcome", "done", "created",
                                 !init->was_initialized, "cluster", json_text(report, "cluster"),
                                 "controllers", ctl->controllers, "profile",
                                 ctl->profile != NULL ? ctl->profile : ""));
        return;
    }
    printf("cluster '%s' %s, with %zu node%s\n", json_text(report, "cluster"),
           init->was_initialized ? "was already initialized, and its settings are unchanged"
                                 : "is ready",
           nodes, nodes == 1 ? "" : "s");
    if (ctl->profile != NULL) {
        printf("shardctl uses the administrator's credentials in %s\n", ctl->profile);
    }
    printf("clients connect with SHARDKV_CONTROLLERS=%s\n", ctl->controllers);
}

static int run(struct init *init)
{
    char target[ADDRESS_BYTES_MAX];
    json_t *reply = NULL;
    json_t *report = NULL;
    int code = prepare(init);
    code = code != CTL_DONE ? code : find_target(init, target);
    code = code != CTL_DONE ? code : call_init(init, target, &reply);
    code = code != CTL_DONE ? code : use_credentials(init, reply);
    init->ctl->timeout_ns = init->ctl->timeout_ns < CTL_TIMEOUT_DEFAULT_NS ? init->ctl->timeout_ns
                                                                           : CTL_TIMEOUT_DEFAULT_NS;
    /* A node that has not enrolled yet would only delay the confirmation of the cluster. */
    init->ctl->asks_one_server = true;
    /* An existing cluster keeps its name, and would refuse calls that carry another. */
    const char *name = init->ctl->cluster;
    init->ctl->cluster = NULL;
    code = code != CTL_DONE
               ? code
               : report_await(init->ctl, is_ready, init, init->wait_timeout_ns, &report);
    if (code == CTL_DONE && init->ctl->tls_ca != NULL && !json_flag(report, "authorization")) {
        code = ctl_fail(init->ctl, CTL_NOT_DONE,
                        "the cluster is already initialized, but authorization is off; to turn it "
                        "on, see 'shardctl auth --help'");
    }
    const char *actual = json_text(report, "cluster");
    if (code == CTL_DONE && name != NULL && strcmp(name, actual) != 0) {
        code = ctl_fail(init->ctl, CTL_NOT_DONE,
                        "the cluster is already initialized with the name '%s', and cannot be "
                        "renamed to '%s'",
                        actual, name);
    }
    if (code == CTL_DONE) {
        print_result(init, report);
    }
    json_decref(reply);
    json_decref(report);
    return code;
}

int ctl_init(struct ctl *ctl, int argc, char **argv)
{
    struct topology defaults;
    topology_init(&defaults);
    struct init init = {.ctl = ctl,
                        .replicas = defaults.settings.replicas,
                        .repair_after_ns = defaults.settings.repair_after_ms * NS_PER_MS,
                        .token_ttl_ns = ISSUER_DAY_MS * NS_PER_MS,
                        .wait_timeout_ns = 120 * NS_PER_S};
    const struct flag rows[] = {
        {"join", FLAG_STRING, &init.join, 0, 0, false, "SHARDKV_JOIN", "HOST,...",
         "The nodes, as in their --join. Defaults to --controllers."},
        {"token", FLAG_STRING, &init.token, 0, 0, false, "SHARDKV_JOIN_TOKEN", "SECRET",
         "The join token that the nodes were started with."},
        {"insecure", FLAG_BOOL, &init.insecure, 0, 0, false, NULL, NULL,
         "For nodes with --insecure. Implied without --token and --tls-ca."},
        {"token-ttl", FLAG_DURATION, &init.token_ttl_ns, NS_PER_S, ISSUER_TTL_MS_MAX * NS_PER_MS,
         false, NULL, "TIME", "How long that token stays valid."},
        {"replicas", FLAG_UINT, &init.replicas, 0, 0, false, NULL, "N",
         "The replication factor: 1, 3 or 5."},
        {"shards", FLAG_UINT, &init.shards, 1, SHARD_COUNT_MAX, false, NULL, "N",
         "The number of hash shards, which cannot be changed. Defaults to 64 to 1024, by the "
         "nodes' size."},
        {"repair-after", FLAG_DURATION, &init.repair_after_ns, 0, 0, false, NULL, "TIME",
         "How long a node may be silent before its replicas are re-created."},
        {"wait-timeout", FLAG_DURATION, &init.wait_timeout_ns, 0, 0, false, NULL, "TIME",
         "How long to wait until all replicas are healthy."},
    };
    const struct ctl_spec spec = {
        .name = "init",
        .summary = "create a cluster on new nodes",
        .usage = "",
        .examples = "shardctl init --join=a,b,c --token=\"$TOKEN\"\n"
                    "shardctl init --join=a,b,c --token=\"$TOKEN\" --cluster=prod --shards=1024",
        .details =
            "With --token, the cluster creates its own CA and enables authorization. The command\n"
            "saves the certificate of the administrator 'root' in ~/.config/shardkv, or in\n"
            "$SHARDKV_PROFILE, where other commands find it. With your own CA, the user of\n"
            "--tls-cert becomes the administrator.\n\n"
            "Repeating the command is safe, and changes nothing.",
        .flags = rows,
        .flag_count = sizeof(rows) / sizeof(rows[0]),
    };
    char **words = mem_calloc((size_t)argc + 1, sizeof(char *));
    int count = 0;
    int code = CTL_DONE;
    ctl->timeout_ns = 30 * NS_PER_S; /* the nodes may still be starting */
    if (ctl_parse(ctl, &spec, argc, argv, words, &count, &code)) {
        char *token = init.token != NULL ? mem_strdup(init.token) : NULL;
        init.token = token;
        flags_erase_secret(argc, argv, "--token");
        code = run(&init);
        free(token);
    }
    ctl_disconnect(ctl);
    if (init.rpc != NULL) {
        rpc_destroy(init.rpc);
    }
    buf_deinit(&init.addresses);
    buf_deinit(&init.private_key);
    free(words);
    return code;
}
