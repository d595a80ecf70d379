/* The placement thread: its queue of requests, leadership, and replication of the topology.
 * proto/control.proto describes the requests and their callers.
 *
 * The leader changes groups through Admin.PlaceMember and Admin.PlaceLeader. They equal the
 * operator's methods, but require a server's certificate instead of the admin role. */
#include "shardctrler/placement/placement_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "shardctrler/certificates/issued.h"
#include "shardctrler/placement/moved_peers.h"
#include "shardctrler/watch.h"

#include <semaphore.h>
#include <stdarg.h>

enum { REQUESTS_MAX = TOPOLOGY_NODES_MAX };

int placement__refuse(struct request *request, int error, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(request->text, sizeof(request->text), format, arguments);
    va_end(arguments);
    return error;
}

/* ---- the log ---- */

struct waiter {
    sem_t done;
    int error;
};

static void read_done(void *context, int error)
{
    struct waiter *waiter = context;
    waiter->error = error;
    (void)sem_post(&waiter->done);
}

static void propose_done(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    struct msg_change_response response = {0};
    error = error != 0 ? error : msg_change_response_decode(result, &response);
    read_done(context, error != 0 ? error : response.header.error);
}

/* `error` is that of starting the operation. */
static int await(struct waiter *waiter, int error)
{
    while (error == 0 && sem_wait(&waiter->done) != 0) {
    }
    (void)sem_destroy(&waiter->done);
    return error != 0 ? error : waiter->error;
}

int placement__propose(struct placement *placement, enum config_command kind, struct buf *request)
{
    struct buf payload = {0};
    struct waiter waiter = {0};
    put_u8(&payload, (uint8_t)kind);
    buf_append_bytes(&payload, buf_view(request));
    buf_deinit(request);
    struct blob *owner = blob_take_buf(&payload);
    (void)sem_init(&waiter.done, 0, 0);
    int error =
        node_propose(placement->options.node, blob_view(owner), owner, propose_done, &waiter);
    blob_unref(owner);
    return await(&waiter, error);
}

json_t *placement__section(const struct placement *placement, enum topology_section section)
{
    const struct buf *text = &placement->topology.sections[section];
    json_t *object = json_loadb((const char *)text->data, text->size, 0, NULL);
    return object != NULL ? object : json_object();
}

int placement__set_section(struct placement *placement, enum topology_section section,
                           const json_t *object)
{
    char *text = json_dumps(object, JSON_COMPACT | JSON_SORT_KEYS);
    int error = text == NULL || strlen(text) > TOPOLOGY_SECTION_BYTES_MAX ? ERR_TOO_LARGE : 0;
    if (error == 0) {
        placement->topology.sections[section].size = 0;
        buf_append_bytes(&placement->topology.sections[section], bytes_of_string(text));
    }
    free(text);
    return error;
}

int placement__commit(struct placement *placement)
{
    return placement__commit_with(placement, BYTES_EMPTY);
}

int placement__commit_with(struct placement *placement, struct bytes edits)
{
    enum config_command kind =
        edits.size > 0 ? CONFIG_COMMAND_SET_TOPOLOGY_V0_5 : CONFIG_COMMAND_SET_TOPOLOGY;
    struct buf request = {0};
    put_varint(&request, placement->version);
    if (edits.size > 0) {
        put_sized(&request, edits);
    }
    topology_encode(&placement->topology, &request);
    int error = placement__propose(placement, kind, &request);
    placement->is_stale = error != 0;
    placement->version += error == 0;
    placement->next_round_ns = 0;
    return error == ERR_VERSION_MISMATCH ? ERR_BUSY : error;
}

/* ---- leadership ---- */

static void forget_term(struct placement *placement)
{
    for (size_t i = 0; i < placement->heartbeats.count; i++) {
        ARRAY_DEINIT(&placement->heartbeats.items[i].stored);
        json_decref(placement->heartbeats.items[i].faults);
    }
    ARRAY_DEINIT(&placement->heartbeats);
    placement__compare_clocks(placement);
    placement__forget_claims(placement);
    placement__forget_records(placement);
    placement__forget_backups(placement);
    ARRAY_DEINIT(&placement->node_views);
    placement__destroy_authority(placement->authority);
    placement->authority = NULL;
    observer_destroy(placement->observer);
    config_free(placement->config);
    plan_deinit(&placement->plan);
    topology_deinit(&placement->topology);
    placement->observer = NULL;
    placement->config = NULL;
    placement->view = (struct cluster_view){0};
    placement->view_ns = 0;
    placement->term = 0;
}

static int load_topology(struct placement *placement)
{
    struct waiter waiter = {0};
    (void)sem_init(&waiter.done, 0, 0);
    int error = await(&waiter, node_read(placement->options.node, read_done, &waiter));
    if (error == 0 && config_machine_shard_count(placement->options.machine) == 0) {
        error = ERR_BUSY;
    }
    if (error == 0) {
        struct buf bytes = {0};
        placement->version = config_machine_topology(placement->options.machine, &bytes);
        placement__unload_authority(placement->authority);
        topology_deinit(&placement->topology);
        error = topology_decode(buf_view(&bytes), &placement->topology);
        buf_deinit(&bytes);
    }
    placement->is_stale = error != 0;
    return error;
}

/* OK: this replica leads, and has the replicated topology. */
static int prepare(struct placement *placement)
{
    struct node_status status;
    node_status(placement->options.node, &status);
    if (status.role != NODE_LEADER || status.raft.term != placement->term) {
        forget_term(placement);
    }
    if (status.role != NODE_LEADER) {
        return ERR_NOT_LEADER;
    }
    if (placement->term == 0) {
        placement->term = status.raft.term;
        placement->authority = placement__create_authority();
        placement->leading_since_ns = clock_now_ns(clock_system());
        placement->observer =
            observer_create(placement->options.rpc, placement->options.cluster_id);
        placement->is_stale = true;
    }
    return placement->is_stale ? load_topology(placement) : 0;
}

/* ---- requests ---- */

/* takes `request` */
static void finish(struct placement *placement, struct request *request, int error)
{
    struct node_status status;
    node_status(placement->options.node, &status);
    struct msg_response_header header = {0};
    watch_list_controllers(placement->options.node, &header);
    memcpy(header.route.leader_address, status.leader_address, sizeof(status.leader_address));
    json_reply(request->call, &(struct json_reply){
                                  .method = request->method,
                                  .error = error,
                                  .text = request->text,
                                  .body = request->reply,
                                  .route = &header.route,
                                  .key = request->is_signed ? &request->key : NULL,
                                  .request_mac = request->message.mac,
                              });
    json_decref(request->body);
    blob_unref(request->bytes);
    charge_release(&request->slot);
    free(request);
}

static int serve(struct placement *placement, struct request *request)
{
    /* A restore imports a CA together with the records of its certificates. */
    struct json_request parsed = {.method = request->method,
                                  .bytes_max =
                                      request->handler == placement__issue ? ISSUED_BYTES_MAX : 0};
    int error = json_request_parse(blob_view(request->bytes), &parsed);
    if (error != 0) {
        return placement__refuse(request, error, "%s", parsed.text);
    }
    request->message = parsed.message;
    request->body = parsed.body;
    uint64_t cluster_id = request->message.header.cluster_id;
    if (cluster_id != 0 && cluster_id != placement->options.cluster_id) {
        error = ERR_WRONG_CLUSTER;
    }
    /* A node names its version when it enrolls and in each heartbeat. Nodes began with 0.3. */
    if (error == 0 && strncmp(json_text(request->body, "version"), "0.3.", 4) == 0) {
        return placement__refuse(request, ERR_UNSUPPORTED,
                                 "a node of version 0.3 cannot run in this cluster; install "
                                 "version " SHARDKV_VERSION
                                 " on its machine, and restart the node");
    }
    error = error != 0 ? error : prepare(placement);
    if (error == 0 && placement->topology.nodes.count == 0 &&
        request->handler != placement__heartbeat) {
        return placement__refuse(
            request, ERR_NOT_FOUND,
            "this cluster is run by hand, and no 'shardkv node' has joined it");
    }
    return error != 0 ? error : request->handler(placement, request);
}

/* Mutex held. */
static int add_request(struct placement *placement, struct request *request)
{
    if (request->handler != placement__report) {
        if (placement->requests.count >= REQUESTS_MAX) {
            return ERR_BUSY;
        }
        ARRAY_PUSH(&placement->requests, request);
        return 0;
    }
    if (blob_view(request->bytes).size > READ_REQUEST_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    if (!charge_set(&request->slot, 1)) {
        return ERR_BUSY;
    }
    fair_queue_push(&placement->reports, &request->item);
    return 0;
}

static void enqueue(struct placement *placement, const char *method, placement_handler_fn handler,
                    struct rpc_call *call, struct blob *bytes)
{
    struct request *request = mem_calloc(1, sizeof(*request));
    uint64_t account = rpc_call_account(call);
    *request = (struct request){.call = call,
                                .method = method,
                                .handler = handler,
                                .bytes = blob_ref(bytes),
                                .item = {.account = account, .context = request},
                                .slot = {.budget = &placement->report_slots, .account = account}};
    pthread_mutex_lock(&placement->mutex);
    int error = placement->stopping ? ERR_SHUTDOWN : add_request(placement, request);
    pthread_cond_signal(&placement->wake);
    pthread_mutex_unlock(&placement->mutex);
    if (error != 0) {
        finish(placement, request, error);
    }
}

#define DEFINE_HANDLER(NAME, word, path, by, needs, whom)                                          \
    static void handle_##word(void *context, struct rpc_call *call, struct bytes request,          \
                              struct blob *owner)                                                  \
    {                                                                                              \
        (void)request;                                                                             \
        enqueue(context, path, placement__##word, call, owner);                                    \
    }
METHODS_PLACEMENT(DEFINE_HANDLER)
#undef DEFINE_HANDLER

/* ---- the thread ---- */

static bool has_rounds(const struct placement *placement)
{
    return placement->term != 0 && placement->topology.nodes.count > 0;
}

/* False: none is waiting. */
static bool serve_report(struct placement *placement, bool stopping)
{
    pthread_mutex_lock(&placement->mutex);
    const struct fair_item *item = fair_queue_pop(&placement->reports);
    pthread_mutex_unlock(&placement->mutex);
    if (item == NULL) {
        return false;
    }
    struct request *request = item->context;
    int error = stopping ? ERR_SHUTDOWN : rpc_call_is_abandoned(request->call) ? ERR_BUSY : 0;
    finish(placement, request, error != 0 ? error : serve(placement, request));
    return true;
}

static void *run(void *context)
{
    struct placement *placement = context;
    for (bool stopping = false; !stopping;) {
        pthread_mutex_lock(&placement->mutex);
        uint64_t now_ns = clock_now_ns(clock_system());
        if (placement->requests.count == 0 && placement->reports.count == 0 &&
            !placement->stopping) {
            if (!has_rounds(placement)) {
                pthread_cond_wait(&placement->wake, &placement->mutex);
            } else if (now_ns < placement->next_round_ns) {
                condition_wait_for(&placement->wake, &placement->mutex,
                                   placement->next_round_ns - now_ns);
            }
        }
        struct request **requests = placement->requests.items;
        size_t count = placement->requests.count;
        placement->requests.items = NULL;
        ARRAY_DEINIT(&placement->requests);
        stopping = placement->stopping;
        pthread_mutex_unlock(&placement->mutex);

        for (size_t i = 0; i < count; i++) {
            finish(placement, requests[i], stopping ? ERR_SHUTDOWN : serve(placement, requests[i]));
        }
        free(requests);
        (void)serve_report(placement, stopping);
        now_ns = clock_now_ns(clock_system());
        if (!stopping && has_rounds(placement) && now_ns >= placement->next_round_ns) {
            placement->next_round_ns = now_ns + 100 * NS_PER_MS;
            if (prepare(placement) == 0) {
                placement__run_round(placement);
            }
        }
    }
    while (serve_report(placement, true)) {
    }
    forget_term(placement);
    return NULL;
}

int placement_create(const struct placement_options *options, struct rpc_server *server,
                     struct placement **out)
{
    struct placement *placement = mem_calloc(1, sizeof(*placement));
    placement->options = *options;
    placement->report_slots = (struct budget)BUDGET_INITIALIZER(REQUESTS_MAX);
    pthread_mutex_init(&placement->mutex, NULL);
    condition_init(&placement->wake);
    int error = 0;
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error = error != 0 ? error                                                                     \
                       : rpc_server_add_unary(server, METHOD_##NAME, handle_##word, placement);
    METHODS_PLACEMENT(ADD)
#undef ADD
    error = error != 0 ? error : moved_peers_start(&placement->options, &placement->moved_peers);
    error = error != 0 ? error : thread_start(&placement->thread, "placement", run, placement);
    if (error != 0) {
        placement->stopping = true;
        placement_destroy(placement);
        return error;
    }
    *out = placement;
    return 0;
}

void placement_stop(struct placement *placement)
{
    if (placement == NULL) {
        return;
    }
    pthread_mutex_lock(&placement->mutex);
    bool was_running = !placement->stopping;
    placement->stopping = true;
    pthread_cond_signal(&placement->wake);
    pthread_mutex_unlock(&placement->mutex);
    if (was_running) {
        int failed = pthread_join(placement->thread, NULL);
        ASSERT(failed == 0);
    }
}

void placement_destroy(struct placement *placement)
{
    if (placement != NULL) {
        placement_stop(placement);
        routine_destroy(placement->moved_peers);
        pthread_cond_destroy(&placement->wake);
        pthread_mutex_destroy(&placement->mutex);
        free(placement);
    }
}
