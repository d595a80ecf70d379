/* Finds the surviving nodes, and calls them. A node's list may be stale, so the survey follows those
 * of all survivors, and then tries the hosts in the access rules. */
#include "node/recovery/survey.h"

#include "base/rng.h"
#include "base/threads/thread.h"
#include "node/recovery/record.h"
#include "proto/methods.h"

#include <netdb.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#define STEP_NS (120 * NS_PER_S) /* a replica may need a minute to stop */
enum { BUSY_ATTEMPTS = 50, PROBE_ATTEMPTS = 3 };

json_t *survey_step(struct survey *survey, const char *node, const char *step, json_t *request)
{
    struct rpc_channel *channel = NULL;
    struct msg_json_response response = {};
    char *why = response.header.message;
    json_t *reply = NULL;
    (void)json_object_set_new(request, "step", json_string(step));
    (void)json_object_set(request, "cluster_uid", json_object_get(survey->state, "cluster_uid"));
    (void)json_object_set(request, "lost", survey->lost);
    if (strcmp(step, "describe") != 0) { /* check_one_cluster comes first */
        (void)json_object_set(request, "records", survey->records);
    }
    int error = rpc_channel_create(survey->rpc, node, &channel);
    error = error != 0 ? error : ERR_BUSY;
    for (int i = 0; i < BUSY_ATTEMPTS && error == ERR_BUSY; i++) {
        struct buf bytes = {0};
        struct buf answer = {0};
        thread_sleep_ns(i > 0 ? 200 * NS_PER_MS : 0);
        json_request_encode(METHOD_NODE_RECOVER, request, &bytes);
        error = rpc_call_wait(channel, METHOD_NODE_RECOVER, &bytes,
                              clock_now_ns(clock_system()) + STEP_NS, &answer, why,
                              sizeof(response.header.message));
        error = error != 0 ? error
                           : json_response_parse(METHOD_NODE_RECOVER, buf_view(&answer), &response,
                                                 &reply);
        buf_deinit(&bytes);
        buf_deinit(&answer);
    }
    if (channel != NULL) {
        rpc_channel_destroy(channel);
    }
    json_decref(request);
    if (error != 0) {
        server_main_complain("node %s: %s", node,
                             error == ERR_UNSUPPORTED ? "restart it with this version of shardkv"
                             : why[0] != '\0'         ? why
                                                      : err_text(error));
    }
    (void)json_object_update_missing(survey->records, json_object_get(reply, "records"));
    json_decref(survey->superseded);
    survey->superseded = records_superseded(survey->records);
    return reply;
}

int survey_call_controllers(const struct survey *survey, const char *address,
                            struct json_call *call)
{
    struct controller_client *client = NULL;
    int error =
        controller_client_create(survey->rpc, clock_system(), address, 0, rng_seed_from_system(),
                                 &client, call->text, sizeof(call->text));
    error = error != 0 ? error : json_call(client, call);
    controller_client_destroy(client);
    json_decref(call->body);
    return error;
}

/* ---- addresses to try ---- */

static void add_address(json_t *known, const char *text)
{
    char address[ADDRESS_BYTES_MAX];
    if (text != NULL && topology_parse_address(bytes_of_string(text), address) == 0 &&
        !recovery__has_text(known, address) && json_array_size(known) < TOPOLOGY_NODES_MAX) {
        (void)json_array_append_new(known, json_string(address));
    }
}

static void add_addresses(json_t *known, const json_t *addresses)
{
    for (size_t i = 0; i < json_array_size(addresses); i++) {
        add_address(known, json_string_value(json_array_get(addresses, i)));
    }
}

static void add_reported(struct survey *survey, json_t *known, const char *node)
{
    struct json_call call = {.method = METHOD_CONTROLLER_REPORT,
                             .deadline_ns = clock_now_ns(clock_system()) + 3 * NS_PER_S};
    if (survey_call_controllers(survey, node, &call) == 0) {
        survey->report = call.reply;
    }
    const json_t *nodes = json_object_get(survey->report, "nodes");
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        add_address(known, json_text(json_array_get(nodes, i), "name"));
    }
}

/* The rules have no ports, so a host that is not known yet gets the port of this machine's node. */
static void add_hosts(const struct survey *survey, json_t *known, const struct hosts *hosts)
{
    const char *port = strrchr(json_text(survey->state, "address"), ':');
    for (uint32_t i = 0; i < hosts->count; i++) {
        const struct host *host = &hosts->items[i];
        char address[2 * ADDRESS_BYTES_MAX];
        (void)snprintf(address, sizeof(address), "%s%s", host->name, port);
        bool is_new = host->group_id == HOSTS_GROUP_NODES && host->left_version == 0;
        for (size_t k = 0; k < json_array_size(known) && is_new; k++) {
            is_new = strncasecmp(json_string_value(json_array_get(known, k)), address,
                                 strlen(host->name) + 1) != 0;
        }
        add_address(known, is_new ? address : NULL);
    }
}

static void take_newest_rules(struct survey *survey, json_t *known)
{
    const json_t *newest = NULL;
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        if (json_uint(node, "rules_version") >= json_uint(newest, "rules_version")) {
            newest = node;
        }
    }
    struct roles rules;
    if (recovery__rules(newest, &rules) == 0) {
        json_decref(survey->rules);
        survey->rules = json_incref(json_object_get(newest, "rules"));
        add_hosts(survey, known, &rules.hosts);
    }
    roles_deinit(&rules);
}

/* ---- nodes ---- */

static bool add_survivor(struct survey *survey, json_t *known, const char *address)
{
    json_t *node = survey_step(survey, address, "describe", json_object());
    if (node == NULL) {
        return false;
    }
    (void)json_object_set_new(survey->nodes, address, node);
    add_addresses(known, json_object_get(node, "nodes"));
    add_addresses(known, json_object_get(node, "neighbors"));
    if (survey->report == NULL && json_flag(node, "in_contact")) {
        add_reported(survey, known, address);
    }
    return true;
}

/* gRPC reports a failed TLS handshake with the same code as a machine that is off. */
static bool accepts_connections(const char *address)
{
    const struct timeval timeout = {.tv_sec = 1};
    struct addrinfo *found = NULL;
    char host[ADDRESS_BYTES_MAX];
    topology_host(address, host);
    if (getaddrinfo(host, strrchr(address, ':') + 1, &(struct addrinfo){.ai_socktype = SOCK_STREAM},
                    &found) != 0) {
        return false;
    }
    bool accepts = false;
    for (const struct addrinfo *at = found; at != NULL && !accepts; at = at->ai_next) {
        int fd = socket(at->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
        if (fd >= 0) {
            accepts = setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) == 0 &&
                      connect(fd, at->ai_addr, at->ai_addrlen) == 0;
            (void)close(fd);
        }
    }
    freeaddrinfo(found);
    return accepts;
}

static void note_moved(struct survey *survey, const json_t *moved)
{
    for (size_t i = 0; i < json_array_size(moved); i++) {
        const char *address = json_string_value(json_array_get(moved, i));
        if (address != NULL && json_object_get(survey->nodes, address) == NULL) {
            (void)json_object_set_new(
                survey->doubts, address,
                json_string("is a survivor with a new address; start it at its old one"));
        }
    }
}

/* Visits the addresses from `first` on. A node that has not joined has an empty disk, so it is lost. */
static bool visit(struct survey *survey, json_t *known, size_t first)
{
    size_t count = json_array_size(known) - first;
    struct probe *probes = mem_calloc(count, sizeof(*probes));
    bool is_usable = true;
    for (size_t i = 0; i < count; i++) {
        (void)snprintf(probes[i].address, sizeof(probes[i].address), "%s",
                       json_string_value(json_array_get(known, first + i)));
    }
    for (int attempt = 0; attempt < PROBE_ATTEMPTS && is_usable; attempt++) {
        size_t silent = 0;
        /* A survivor has the load of the lost machines too, and must not count as one of them. */
        recovery__probe(survey->rpc, 0, survey->state, probes, count, NS_PER_S << attempt);
        for (size_t i = 0; i < count && is_usable; i++) {
            if (probes[i].error == 0 && probes[i].is_member) {
                is_usable = add_survivor(survey, known, probes[i].node);
            } else {
                probes[silent++] = probes[i];
            }
        }
        count = silent;
    }
    for (size_t i = 0; i < count && is_usable; i++) {
        (void)json_array_append_new(survey->lost, json_string(probes[i].address));
        if (strcmp(probes[i].address, json_text(survey->state, "address")) == 0) {
            server_main_complain("this machine's node, %s, does not answer (%s); start all "
                                 "surviving nodes as usual, and repeat this command",
                                 probes[i].address, probes[i].text);
            is_usable = false;
        } else if (probes[i].error != 0 && accepts_connections(probes[i].address)) {
            (void)json_object_set_new(survey->doubts, probes[i].address,
                                      json_string("accepts connections, but no calls; check its "
                                                  "certificate, its clock and its log"));
        }
    }
    free(probes);
    return is_usable;
}

/* Each side's records would stop the groups that the other side did not have to recover. */
static bool check_one_cluster(const struct survey *survey)
{
    const char *keys[2];
    json_t *a;
    json_t *b;
    json_object_foreach(survey->records, keys[0], a)
    {
        json_object_foreach(survey->records, keys[1], b)
        {
            const char *first = json_text(record_body(a), "node");
            const char *second = json_text(record_body(b), "node");
            if (record_ignores(a, b) && record_ignores(b, a) &&
                json_object_get(survey->nodes, first) != NULL &&
                json_object_get(survey->nodes, second) != NULL) {
                server_main_complain("nodes %s and %s were recovered separately, and are now two "
                                     "clusters; switch off the nodes of one",
                                     first, second);
                return false;
            }
        }
    }
    return true;
}

/* A survivor that learns of a recovery in this step sets replicas aside, so it is described again. */
static bool check_lost(struct survey *survey, const char *address, json_t *node)
{
    json_t *reply = survey_step(survey, address, "check-lost", json_object());
    bool is_usable = reply != NULL;
    note_moved(survey, json_object_get(reply, "moved"));
    json_decref(reply);
    return is_usable && (json_object_size(survey->records) == 0 ||
                         json_object_update_new(
                             node, survey_step(survey, address, "describe", json_object())) == 0);
}

bool survey_nodes(struct survey *survey, const json_t *hints)
{
    json_t *known = json_array();
    bool is_usable = true;
    survey->nodes = json_object();
    survey->lost = json_array();
    survey->doubts = json_object();
    survey->records = json_object();
    add_address(known, json_text(survey->state, "address"));
    add_addresses(known, hints);
    for (size_t visited = 0; is_usable && visited < json_array_size(known);) {
        size_t first = visited;
        visited = json_array_size(known);
        is_usable = visit(survey, known, first);
        if (visited == json_array_size(known)) {
            take_newest_rules(survey, known);
        }
    }
    json_decref(known);
    is_usable = is_usable && check_one_cluster(survey);
    const char *address;
    json_t *node;
    json_object_foreach(survey->nodes, address, node)
    {
        is_usable = is_usable && check_lost(survey, address, node);
    }
    return is_usable;
}
