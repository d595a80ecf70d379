/* See diagnostics.h. The handler runs on RPC threads, and leaves I/O to a worker. */
#include "node/diagnostics.h"

#include "base/metrics.h"
#include "base/threads/worker.h"
#include "node/agent_internal.h"
#include "node/child.h"
#include "node/recent_logs.h"
#include "node/web/metrics.h"
#include "proto/methods.h"

#include <inttypes.h>

enum { CONFIG_BYTES_MAX = 256 * 1024 };

struct diagnostics {
    struct agent *agent;
    struct rpc_server *server;
    struct worker *worker;
    json_t *stored; /* replaces agent->contact until the controllers answer; same mutex */
};

struct job {
    const struct diagnostics *diagnostics;
    struct rpc_call *call;
    char file[RECENT_LOGS_NAME_BYTES_MAX];
};

/* ---- the description ---- */

static json_t *list_files(const struct agent *agent)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    json_t *files = recent_logs_list();
    (void)json_array_append_new(files, json_string("node.prom"));
    for (size_t i = 0; i < count; i++) {
        const struct replica_name name = replicas[i].name;
        (void)json_array_append_new(
            files, json_sprintf("%" PRIu64 "-%" PRIu64 ".conf", name.group_id, name.id));
    }
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        if (agent->settings.gateways[id].listen != NULL) {
            (void)json_array_append_new(files, json_sprintf("%s.conf", node_gateways[id].file));
            (void)json_array_append_new(files, json_sprintf("%s.prom", node_gateways[id].file));
        }
    }
    return files;
}

static json_t *list_replicas(const struct agent *agent)
{
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    json_t *array = json_array();
    for (size_t i = 0; i < count; i++) {
        const struct replica_status *replica = &replicas[i];
        char address[ADDRESS_BYTES_MAX];
        topology_address(agent->address, replica->port_offset, address);
        (void)json_array_append_new(
            array, json_pack("{s:I, s:I, s:s, s:b, s:i, s:I}", "group",
                             (json_int_t)replica->name.group_id, "id", (json_int_t)replica->name.id,
                             "address", address, "running", replica->is_running, "last_exit_code",
                             replica->exit_code, "bytes", (json_int_t)replica->disk_bytes));
    }
    return array;
}

static json_t *describe(const struct diagnostics *diagnostics)
{
    struct agent *agent = diagnostics->agent;
    json_t *nodes = json_array();
    json_t *body = json_pack("{s:s, s:s, s:I, s:i, s:o, s:o, s:o}", "address", agent->address,
                             "version", SHARDKV_VERSION, "unix_ms",
                             (json_int_t)(clock_wall_ns(clock_system()) / NS_PER_MS), "cores",
                             (int)agent->cores, "settings", agent_settings_json(&agent->settings),
                             "replicas", list_replicas(agent), "files", list_files(agent));
    pthread_mutex_lock(&agent->mutex);
    const json_t *known = agent->contact != NULL ? agent->contact : diagnostics->stored;
    json_t *neighbors = json_deep_copy(json_object_get(known, "neighbors"));
    (void)json_object_set_new(body, "cluster", json_string(json_text(known, "cluster")));
    (void)json_object_set_new(body, "problem", json_string(agent->problem));
    pthread_mutex_unlock(&agent->mutex);
    (void)json_array_extend(nodes, neighbors);
    json_decref(neighbors);
    for (uint32_t i = 0; i < agent->settings.join_count; i++) {
        (void)json_array_append_new(nodes, json_string(agent->settings.join[i]));
    }
    (void)json_object_set_new(body, "nodes", nodes);
    return body;
}

/* ---- files ---- */

/* takes the memory of `text` */
static void reply_text(struct rpc_call *call, int error, struct buf *text)
{
    for (size_t i = 0; i < text->size; i++) {
        text->data[i] = text->data[i] == 0 || text->data[i] > '~' ? '?' : text->data[i];
    }
    json_reply(call, &(struct json_reply){.method = METHOD_NODE_DIAGNOSTICS,
                                          .error = error,
                                          .body = json_pack("{s:o}", "text", json_of_buf(text))});
    buf_deinit(text);
}

/* The children's settings refer to secrets only by file name, but a comment may contain anything. */
static int read_config(const struct agent *agent, const char *file, struct buf *out)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf text = {0};
    enum node_gateway_id gateway = node_gateway_of_file(file, ".conf");
    enum child_kind kind = strtoull(file, NULL, 10) == 0 ? CHILD_CONTROLLER : CHILD_SERVER;
    if (gateway < NODE_GATEWAY_COUNT) {
        kind = (enum child_kind)(CHILD_FIRST_GATEWAY + gateway);
    }
    child_settings_path(agent->dir, kind, path);
    int error = vfs_read_all(vfs_system(), path, CONFIG_BYTES_MAX, &text);
    buf_append(&text, "", 1);
    for (char *rest = (char *)text.data; error == 0 && rest != NULL;) {
        char *line = strsep(&rest, "\n");
        line[strcspn(line, "#")] = '\0';
        if (strstr(line, "key-prefix") != NULL) {
            buf_printf(out, "key-prefix = (redacted)\n");
        } else if (line[0] != '\0') {
            buf_printf(out, "%s\n", line);
        }
    }
    buf_deinit(&text);
    return error;
}

/* worker_job_fn */
static bool run_job(void *context, bool stopping)
{
    struct job *job = context;
    const struct agent *agent = job->diagnostics->agent;
    struct buf text = {0};
    int error = 0;
    if (stopping) {
        error = ERR_SHUTDOWN;
    } else if (strcmp(job->file, "node.prom") == 0) {
        rpc_server_metrics(job->diagnostics->server, &text);
        metrics_text(&text);
    } else if (node_gateway_of_file(job->file, ".prom") < NODE_GATEWAY_COUNT) {
        enum node_gateway_id id = node_gateway_of_file(job->file, ".prom");
        uint16_t port = supervisor_metrics_port(agent->supervisor, (struct replica_name){id, 0});
        metrics_merge(&(struct metrics_source){.gateway = node_gateways[id].name, .port = port}, 1,
                      &text);
    } else {
        error = read_config(agent, job->file, &text);
    }
    reply_text(job->call, error, &text);
    free(job);
    return true;
}

/* Only a listed name may become part of a path. */
static bool is_listed(const struct agent *agent, const char *file)
{
    json_t *files = list_files(agent);
    bool found = false;
    for (size_t i = 0; i < json_array_size(files) && !found; i++) {
        found = strcmp(json_string_value(json_array_get(files, i)), file) == 0;
    }
    json_decref(files);
    return found;
}

static void serve_file(const struct diagnostics *diagnostics, struct rpc_call *call,
                       const char *file)
{
    struct buf text = {0};
    struct json_reply refusal = {0};
    if (recent_logs_read(file, &text)) {
        reply_text(call, 0, &text);
    } else if (!is_listed(diagnostics->agent, file)) {
        refusal = (struct json_reply){.error = ERR_NOT_FOUND, .text = "the node has no such file"};
    } else if (node_gateway_of_file(file, ".prom") < NODE_GATEWAY_COUNT &&
               diagnostics->agent->settings.metrics == NULL) {
        refusal = (struct json_reply){.error = ERR_NOT_FOUND,
                                      .text = "the gateway's metrics need --metrics on the node"};
    } else {
        struct job *job = mem_alloc(sizeof(*job));
        *job = (struct job){.diagnostics = diagnostics, .call = call};
        (void)snprintf(job->file, sizeof(job->file), "%s", file);
        refusal.error = worker_add(diagnostics->worker, run_job, job);
        if (refusal.error != 0) {
            free(job);
        }
    }
    if (refusal.error != 0) {
        json_reply(call, &refusal);
    }
}

static void handle_diagnostics(void *context, struct rpc_call *call, struct bytes request,
                               struct blob *owner)
{
    (void)owner;
    struct json_request parsed = {.method = METHOD_NODE_DIAGNOSTICS};
    int error = json_request_parse(request, &parsed);
    const char *file = json_text(parsed.body, "file");
    if (error != 0) {
        json_reply(call, &(struct json_reply){.error = error, .text = parsed.text});
    } else if (file[0] == '\0') {
        json_reply(call, &(struct json_reply){.method = parsed.method, .body = describe(context)});
    } else {
        serve_file(context, call, file);
    }
    json_decref(parsed.body);
}

int diagnostics_create(struct agent *agent, struct rpc_server *server, struct diagnostics **out)
{
    struct diagnostics *diagnostics = mem_calloc(1, sizeof(*diagnostics));
    diagnostics->agent = agent;
    diagnostics->server = server;
    diagnostics->stored =
        json_pack("{s:s, s:o*}", "cluster", json_text(agent->state, "cluster"), "neighbors",
                  json_deep_copy(json_object_get(agent->state, "neighbors")));
    *out = diagnostics;
    int error = worker_create(&diagnostics->worker);
    return error != 0 ? error
                      : rpc_server_add_unary(server, METHOD_NODE_DIAGNOSTICS, handle_diagnostics,
                                             diagnostics);
}

void diagnostics_destroy(struct diagnostics *diagnostics)
{
    if (diagnostics == NULL) {
        return;
    }
    if (diagnostics->worker != NULL) {
        worker_destroy(diagnostics->worker);
    }
    json_decref(diagnostics->stored);
    free(diagnostics);
}
