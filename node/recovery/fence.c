/* See fence.h. */
#include "node/recovery/fence.h"

#include "base/log.h"
#include "base/threads/thread.h"
#include "node/recovery/recovery_internal.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <sys/stat.h>

#define PREPARED_FILE "supersedes"
#define POLL_NS       (3 * NS_PER_S)
#define IDLE_POLL_NS  (600 * NS_PER_S)
enum { SUPERSEDED_MAX = 16384 };

struct fence {
    struct agent *agent;
    json_t *neighbors; /* that `channels` lead to */
    ARRAY(struct rpc_channel *) channels;
    uint64_t polled_ns;
    _Atomic uint64_t cluster_uid;
    atomic_uint call_count; /* in flight */
    atomic_bool has_news;
    pthread_mutex_t mutex; /* guards `superseded` */
    json_t *superseded;
};

/* Any thread. */
static void add(struct fence *fence, uint64_t id)
{
    pthread_mutex_lock(&fence->mutex);
    if (id != 0 && !recovery__has_id(fence->superseded, id) &&
        json_array_size(fence->superseded) < SUPERSEDED_MAX) {
        (void)json_array_append_new(fence->superseded, json_integer((json_int_t)id));
        atomic_store(&fence->has_news, true);
    }
    pthread_mutex_unlock(&fence->mutex);
}

static void add_all(struct fence *fence, const json_t *ids)
{
    for (size_t i = 0; i < json_array_size(ids); i++) {
        add(fence, (uint64_t)json_integer_value(json_array_get(ids, i)));
    }
}

static json_t *copy_list(struct fence *fence)
{
    pthread_mutex_lock(&fence->mutex);
    json_t *copy = json_deep_copy(fence->superseded);
    pthread_mutex_unlock(&fence->mutex);
    return copy;
}

/* ---- this node's replicas ---- */

int fence_prepare(const char *dir, uint64_t instance_id)
{
    uint8_t bytes[sizeof(instance_id)];
    store_u64(bytes, instance_id);
    return vfs_write_atomic(vfs_system(), dir, PREPARED_FILE, bytes_of(bytes, sizeof(bytes)));
}

static void add_prepared(struct fence *fence, const char *dir)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf bytes = {0};
    if (vfs_path(path, dir, PREPARED_FILE) == 0 &&
        vfs_read_all(vfs_system(), path, sizeof(uint64_t), &bytes) == 0 &&
        bytes.size == sizeof(uint64_t)) {
        uint64_t present = recovery__instance_of(dir);
        add(fence, present != 0 && present != load_u64(bytes.data) ? load_u64(bytes.data) : 0);
    }
    buf_deinit(&bytes);
}

static void set_aside(struct agent *agent, struct replica_name name, const char *dir)
{
    const struct vfs *vfs = vfs_system();
    char parent[VFS_PATH_BYTES_MAX];
    char to[VFS_PATH_BYTES_MAX];
    (void)supervisor_interrupt(agent->supervisor, name);
    (void)snprintf(parent, sizeof(parent), "%.3900s/superseded", agent->dir);
    (void)snprintf(to, sizeof(to), "%.3950s/%" PRIu64 "-%" PRIu64 "-%" PRIu64, parent,
                   name.group_id, name.id, (uint64_t)(clock_wall_ns(clock_system()) / NS_PER_S));
    int error = vfs_make_dirs(vfs, parent);
    /* A controller's directory holds the CA's key. */
    error = error == 0 && chmod(parent, S_IRWXU) != 0 ? ERR_IO : error;
    error = error != 0 ? error : vfs->rename(vfs->context, dir, to);
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_DISK,
                    "%s must not run, because its group was recovered without it, but it cannot be "
                    "moved to %s: %s",
                    dir, parent, err_text(error));
        return;
    }
    supervisor_delete(agent->supervisor, name);
    log_event(LOG_WARN, "node.replica_superseded",
              "group=%" PRIu64 " replica=%" PRIu64 " moved_to=%s text=\"'shardkv node recover' has "
              "replaced this group; delete the directory when you no longer need it\"",
              name.group_id, name.id, to);
}

void fence_enforce(struct fence *fence, const json_t *instance_ids)
{
    struct agent *agent = fence->agent;
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    char dir[VFS_PATH_BYTES_MAX];
    add_all(fence, instance_ids);
    for (size_t i = 0; i < count; i++) {
        recovery__replica_dir(agent, replicas[i].name, dir);
        add_prepared(fence, dir);
    }
    if (!atomic_exchange(&fence->has_news, false) &&
        json_object_get(agent->state, "superseded") == NULL) {
        return;
    }
    json_t *superseded = copy_list(fence);
    (void)json_object_set_new(agent->state, "superseded", superseded);
    (void)!agent__save_state(agent);
    for (size_t i = 0; i < count; i++) {
        recovery__replica_dir(agent, replicas[i].name, dir);
        if (recovery__has_id(superseded, recovery__instance_of(dir))) {
            set_aside(agent, replicas[i].name, dir);
        }
    }
}

/* ---- Node.Superseded ---- */

static void handle_superseded(void *context, struct rpc_call *call, struct bytes request,
                              struct blob *owner)
{
    (void)request;
    (void)owner;
    struct fence *fence = context;
    json_t *body =
        json_pack("{s:I, s:o}", "cluster_uid", (json_int_t)atomic_load(&fence->cluster_uid),
                  "superseded", copy_list(fence));
    json_reply(call, &(struct json_reply){.body = body});
}

static void answered(void *context, const struct rpc_result *result)
{
    struct fence *fence = context;
    char why[TEXT_BYTES_MAX];
    json_t *reply = NULL;
    if (result->error == 0 && recovery__parse_reply(result->reply, &reply, why) == 0 &&
        json_uint(reply, "cluster_uid") == atomic_load(&fence->cluster_uid)) {
        add_all(fence, json_object_get(reply, "superseded"));
    }
    json_decref(reply);
    if (atomic_load(&fence->has_news)) {
        agent__wake();
    }
    atomic_fetch_sub(&fence->call_count, 1);
}

/* The channels stay open between frequent polls, which saves the TLS handshakes. */
static void poll_neighbors(struct fence *fence, uint64_t timeout_ns)
{
    const json_t *neighbors = json_object_get(fence->agent->state, "neighbors");
    uint64_t now_ns = clock_now_ns(clock_system());
    fence->polled_ns = now_ns;
    if (!json_equal(neighbors, fence->neighbors)) {
        fence_stop(fence);
        fence->neighbors = json_deep_copy(neighbors);
        for (size_t i = 0; i < json_array_size(neighbors); i++) {
            const char *address = json_string_value(json_array_get(neighbors, i));
            struct rpc_channel *channel = NULL;
            if (address != NULL && rpc_channel_create(fence->agent->rpc, address, &channel) == 0) {
                ARRAY_PUSH(&fence->channels, channel);
            }
        }
    }
    for (size_t i = 0; i < fence->channels.count; i++) {
        struct buf request = {0};
        atomic_fetch_add(&fence->call_count, 1);
        if (rpc_call_start(fence->channels.items[i], METHOD_NODE_SUPERSEDED, &request,
                           now_ns + timeout_ns, answered, fence, NULL) != 0) {
            atomic_fetch_sub(&fence->call_count, 1);
        }
    }
}

/* ---- life cycle ---- */

struct fence *fence_create(struct agent *agent)
{
    struct fence *fence = mem_calloc(1, sizeof(*fence));
    fence->agent = agent;
    fence->superseded = json_array();
    pthread_mutex_init(&fence->mutex, NULL);
    return fence;
}

static void publish_cluster(struct fence *fence)
{
    atomic_store(&fence->cluster_uid, json_uint(fence->agent->state, "cluster_uid"));
}

int fence_add_methods(struct fence *fence, struct rpc_server *server)
{
    publish_cluster(fence);
    add_all(fence, json_object_get(fence->agent->state, "superseded"));
    return rpc_server_add_unary(server, METHOD_NODE_SUPERSEDED, handle_superseded, fence);
}

void fence_start(struct fence *fence)
{
    poll_neighbors(fence, NS_PER_S);
    while (atomic_load(&fence->call_count) > 0) { /* agent__wait would start the replicas */
        thread_sleep_ns(5 * NS_PER_MS);
    }
    fence_enforce(fence, NULL);
}

void fence_tend(struct fence *fence)
{
    const struct agent *agent = fence->agent;
    bool is_idle = agent->was_in_contact && json_flag(agent->contact, "all_steady") &&
                   json_text(agent->contact, "attention")[0] == '\0';
    bool is_due =
        clock_now_ns(clock_system()) - fence->polled_ns >= (is_idle ? IDLE_POLL_NS : POLL_NS);
    publish_cluster(fence);
    /* An empty replica may have joined a superseded group since the last check. */
    if (atomic_load(&fence->has_news) ||
        (is_due && json_object_get(fence->agent->state, "superseded") != NULL)) {
        fence_enforce(fence, NULL);
    }
    if (is_due) {
        poll_neighbors(fence, POLL_NS);
    } else if (is_idle && atomic_load(&fence->call_count) == 0) {
        fence_stop(fence);
    }
}

void fence_stop(struct fence *fence)
{
    for (size_t i = 0; i < fence->channels.count; i++) {
        rpc_channel_destroy(fence->channels.items[i]);
    }
    ARRAY_DEINIT(&fence->channels);
    json_decref(fence->neighbors);
    fence->neighbors = NULL;
}

void fence_destroy(struct fence *fence)
{
    json_decref(fence->superseded);
    pthread_mutex_destroy(&fence->mutex);
    free(fence);
}
