/* See fence.h. */
#include "node/recovery/fence_internal.h"

#include "base/threads/routine.h"

#define PREPARED_FILE "supersedes"
#define RECORDS_FILE  "recoveries.json"
#define ENFORCE_NS    (3 * NS_PER_S)
enum { UNFENCED_REPORTED_MAX = 8 };

/* gives; NULL: the file is missing or corrupt. */
static json_t *load(const char *dir, const char *name)
{
    char path[VFS_PATH_BYTES_MAX];
    return vfs_path(path, dir, name) == 0 ? json_load_file(path, 0, NULL) : NULL;
}

static int save(const char *dir, const char *name, const json_t *json)
{
    struct buf text = {0};
    json_append(json, &text);
    int error = vfs_write_atomic(vfs_system(), dir, name, buf_view(&text));
    buf_deinit(&text);
    return error;
}

/* ---- records ---- */

json_t *fence_records(struct fence *fence)
{
    pthread_mutex_lock(&fence->mutex);
    json_t *copy = json_deep_copy(fence->records);
    pthread_mutex_unlock(&fence->mutex);
    return copy;
}

/* Returns the number of records. */
static size_t add_trusted(struct fence *fence, json_t *records)
{
    const char *key;
    json_t *record;
    pthread_mutex_lock(&fence->mutex);
    json_object_foreach(records, key, record)
    {
        (void)records_add(fence->records, record);
    }
    size_t count = json_object_size(fence->records);
    pthread_mutex_unlock(&fence->mutex);
    return count;
}

int fence_prepare(const char *dir, uint64_t instance_id, const json_t *request)
{
    json_t *plan =
        json_pack("{s:I, s:O*, s:O*}", "from", (json_int_t)instance_id, "lost",
                  json_object_get(request, "lost"), "kept", json_object_get(request, "kept"));
    int error = save(dir, PREPARED_FILE, plan);
    json_decref(plan);
    return error;
}

static void add_prepared(struct fence *fence, const char *dir)
{
    json_t *plan = load(dir, PREPARED_FILE);
    uint64_t present = plan != NULL ? recovery__instance_of(dir) : 0;
    pthread_mutex_lock(&fence->mutex);
    if (present != 0 && present != recovery__id(plan, "from") &&
        !records_have(fence->records, present)) {
        (void)records_create(fence->records, fence->agent, plan, present); /* or the next time */
    }
    pthread_mutex_unlock(&fence->mutex);
    json_decref(plan);
}

/* No survivor knows the instance ID of a group that was lost entirely, and whose shards have restarted
 * empty. Only new records count, and only on a machine that has followed the former controllers. */
static bool was_abandoned(const struct fence *fence, json_t *records, uint64_t group_id)
{
    const json_t *followed = json_object_get(fence->agent->state, "instances");
    size_t index = 0;
    const char *key;
    json_t *record;
    json_object_foreach(records, key, record)
    {
        const json_t *body = record_body(record);
        const json_t *kept = json_object_get(body, "kept");
        if (index++ >= fence->enforced_count && kept != NULL && !recovery__has_id(kept, group_id) &&
            record_lists_lost(record, recovery__registered_address(fence->agent->state)) &&
            recovery__has_id(followed, recovery__id(body, "from")) &&
            !recovery__has_id(fence->superseded, recovery__id(body, "to"))) {
            return true;
        }
    }
    return false;
}

void fence_enforce(struct fence *fence, json_t *records)
{
    struct agent *agent = fence->agent;
    struct replica_status replicas[TOPOLOGY_NODE_REPLICAS_MAX];
    size_t count = supervisor_list(agent->supervisor, replicas);
    char dir[VFS_PATH_BYTES_MAX];
    fence->enforced_ns = clock_now_ns(clock_system());
    for (size_t i = 0; i < count; i++) {
        recovery__replica_dir(agent, replicas[i].name, dir);
        add_prepared(fence, dir);
    }
    json_t *unsaved =
        add_trusted(fence, records) != fence->saved_count ? fence_records(fence) : NULL;
    if (unsaved != NULL) {
        json_decref(fence->superseded);
        fence->superseded = records_superseded(unsaved);
    }
    for (size_t i = 0; i < count && fence->superseded != NULL; i++) {
        recovery__replica_dir(agent, replicas[i].name, dir);
        uint64_t instance_id = recovery__instance_of(dir);
        if (instance_id != 0 && (recovery__has_id(fence->superseded, instance_id) ||
                                 was_abandoned(fence, unsaved, replicas[i].name.group_id))) {
            recovery__set_aside(agent, &replicas[i]);
        }
    }
    if (unsaved != NULL) {
        fence->enforced_count = json_object_size(unsaved);
        fence->saved_count =
            save(agent->dir, RECORDS_FILE, unsaved) == 0 ? fence->enforced_count : 0;
    }
    json_decref(unsaved);
}

/* ---- heartbeats ---- */

void fence_describe(struct fence *fence, json_t *body)
{
    if (fence == NULL || fence->enforced_count == 0) {
        return;
    }
    pthread_mutex_lock(&fence->mutex);
    json_t *unfenced = fence__keys(fence->unfenced);
    while (json_array_remove(unfenced, UNFENCED_REPORTED_MAX) == 0) {
    }
    (void)json_object_set_new(body, "unfenced", unfenced);
    (void)json_object_set_new(body, "record_keys", fence__keys(fence->records));
    const char *key = json_text(fence->agent->contact, "wanted_record");
    const json_t *record = json_object_get(fence->records, key);
    if (record != NULL && json_dumpb(body, NULL, 0, 0) + json_dumpb(record, NULL, 0, 0) <
                              JSON_REQUEST_BYTES_MAX - TEXT_BYTES_MAX) {
        (void)json_object_set_new(body, "records", json_pack("{s:o}", key, json_deep_copy(record)));
    }
    pthread_mutex_unlock(&fence->mutex);
}

/* gives. A node that sends heartbeats to the same controllers delivers its records there. */
static json_t *list_polled(const struct agent *agent)
{
    const json_t *silent = json_object_get(agent->contact, "silent");
    if (agent->was_in_contact && silent != NULL) {
        return json_deep_copy(silent);
    }
    json_t *known = json_array();
    (void)json_array_extend(known, json_object_get(agent->state, "nodes"));
    (void)json_array_extend(known, json_object_get(agent->state, "neighbors"));
    for (uint32_t i = 0; i < agent->settings.join_count; i++) {
        (void)json_array_append_new(known, json_string(agent->settings.join[i]));
    }
    json_t *copy = json_deep_copy(known);
    json_decref(known);
    return copy;
}

static void publish_state(struct fence *fence, bool is_running)
{
    const struct agent *agent = fence->agent;
    const json_t *members = json_object_get(agent->state, "nodes");
    pthread_mutex_lock(&fence->mutex);
    fence->cluster_uid = json_uint(agent->state, "cluster_uid");
    fence->is_running = is_running;
    fence->has_moved = strcmp(recovery__registered_address(agent->state), agent->address) != 0;
    if (!json_equal(members, fence->members)) {
        json_decref(fence->members);
        fence->members = json_deep_copy(members);
    }
    json_decref(fence->polled);
    fence->polled = list_polled(agent);
    pthread_mutex_unlock(&fence->mutex);
}

/* ---- life cycle ---- */

struct fence *fence_create(struct agent *agent)
{
    struct fence *fence = mem_calloc(1, sizeof(*fence));
    fence->agent = agent;
    fence->due_ns = json_object();
    fence->records = json_object();
    fence->moved = json_array();
    fence->unfenced = json_object();
    pthread_mutex_init(&fence->mutex, NULL);
    return fence;
}

void fence_start(struct fence *fence)
{
    struct agent *agent = fence->agent;
    json_t *stored = load(agent->dir, RECORDS_FILE);
    fence->enforced_count = add_trusted(fence, stored);
    json_decref(stored);
    fence_enforce(fence, NULL);
    publish_state(fence, false);
    if (json_array_size(json_object_get(agent->state, "neighbors")) > 0) {
        fence__exchange_at_start(fence);
        fence_enforce(fence, NULL);
    }
    publish_state(fence, true);
    if (fence__start_exchanges(fence) != 0) {
        agent__fail(agent, SERVER_EXIT_FAILURE, "cannot start; check the limit on threads");
    }
}

void fence_tend(struct fence *fence)
{
    size_t count = add_trusted(fence, json_object_get(fence->agent->contact, "records"));
    publish_state(fence, true);
    /* An empty replica may have joined a superseded group since the last check. */
    if (count != fence->enforced_count ||
        clock_now_ns(clock_system()) - fence->enforced_ns >= ENFORCE_NS) {
        fence_enforce(fence, NULL);
    }
}

void fence_stop(struct fence *fence)
{
    routine_destroy(fence->routine);
    if (fence->plaintext_rpc != NULL) {
        rpc_destroy(fence->plaintext_rpc);
    }
}

void fence_destroy(struct fence *fence)
{
    json_decref(fence->superseded);
    json_decref(fence->due_ns);
    json_decref(fence->records);
    json_decref(fence->members);
    json_decref(fence->polled);
    json_decref(fence->moved);
    json_decref(fence->unfenced);
    pthread_mutex_destroy(&fence->mutex);
    free(fence);
}
