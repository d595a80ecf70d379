/* See supervisor.h. */
#include "node/supervisor.h"

#include "base/backoff.h"
#include "base/log.h"
#include "base/rng.h"
#include "base/threads/thread.h"
#include "base/threads/worker.h"
#include "node/child.h"
#include "node/gateways/liveness.h"
#include "node/host_process.h"
#include "node/recent_logs.h"
#include "server/api/memory.h"

#include <errno.h>
#include <fts.h>
#include <inttypes.h>
#include <signal.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define RESTART_MIN_NS (100 * NS_PER_MS)
#define RESTART_MAX_NS (10 * NS_PER_S)
#define STABLE_NS      (60 * NS_PER_S) /* a process that ran so long restarts without delay */
#define STOP_NS        (60 * NS_PER_S)
#define MEASURE_NS     (2 * NS_PER_S)
enum { MEASURE_REST_TIMES = 1000 };

struct child {
    struct replica_status status;
    char *peers;
    uint32_t shard_count;
    pid_t pid; /* 0: not running; of a hosted replica, the host's */
    bool is_isolated;
    uint64_t return_ns; /* when an isolated replica that still runs returns to the host */
    bool runs_with_peers;
    bool is_deleted;
    uint64_t started_ns;
    uint64_t restart_delay_ns;
    uint64_t due_ns;                  /* for the next start */
    uint64_t stopped_ns;              /* when it got SIGTERM; 0: it has not */
    struct gateway_liveness liveness; /* only of a gateway */
};

struct supervisor {
    struct child_common common;
    bool must_reload;
    bool runs_backups;
    uint64_t missing_memory_bytes; /* as last logged */
    uint64_t measure_due_ns;
    struct worker *deleter;
    struct host_process *host;
    pthread_mutex_t mutex; /* held while the main thread changes the array or a status */
    ARRAY(struct child) children;
    /* Not among `children`, because the controllers do not assign them. */
    struct child gateways[NODE_GATEWAY_COUNT];
};

static struct child *find(struct supervisor *supervisor, struct replica_name name)
{
    for (size_t i = 0; i < supervisor->children.count; i++) {
        struct child *child = &supervisor->children.items[i];
        if (child->status.name.group_id == name.group_id && child->status.name.id == name.id) {
            return child;
        }
    }
    return NULL;
}

static bool is_gateway(const struct child *child)
{
    return child_is_gateway(child->status.name);
}

static bool is_hosted(const struct child *child)
{
    return child->status.is_hosted;
}

static void log_child(enum log_level level, const char *event, const struct child *child,
                      const char *more)
{
    if (is_gateway(child)) {
        log_event(level, event, "program=%s%s", node_gateways[child->status.name.group_id].program,
                  more);
        return;
    }
    log_event(level, event, "group=%" PRIu64 " replica=%" PRIu64 "%s", child->status.name.group_id,
              child->status.name.id, more);
}

/* ---- processes ---- */

static void request_stop(struct supervisor *supervisor, struct child *child, uint64_t now_ns)
{
    if (child->pid == 0) {
        return;
    }
    bool is_first = child->stopped_ns == 0;
    child->stopped_ns = is_first ? now_ns : child->stopped_ns;
    bool is_overdue = now_ns - child->stopped_ns >= STOP_NS;
    if (is_hosted(child) && is_first) {
        host_process_stop_replica(supervisor->host, child->status.name);
    } else if (is_hosted(child) && is_overdue) {
        host_process_signal(supervisor->host, SIGKILL);
    } else if (is_first || is_overdue) {
        (void)kill(child->pid, is_first ? SIGTERM : SIGKILL);
    }
}

static void delay_restart(struct child *child, uint64_t now_ns)
{
    bool starts_over = child->restart_delay_ns == 0 || now_ns - child->started_ns >= STABLE_NS;
    child->restart_delay_ns =
        starts_over ? RESTART_MIN_NS : backoff_delay(child->restart_delay_ns, RESTART_MAX_NS, 1);
    child->due_ns = now_ns + child->restart_delay_ns;
}

static void observe_gateway(struct child *gateway, uint64_t now_ns)
{
    const struct self_report report = recent_logs_report(gateway->status.name);
    gateway_liveness_observe(&gateway->liveness, &report, now_ns);
}

static bool take_hosted_exit(struct supervisor *supervisor, struct child *child, uint64_t now_ns)
{
    struct hosted_exit exit;
    if (!host_process_take_exit(supervisor->host, child->status.name, &exit)) {
        return false;
    }
    child->status.exit_code = exit.code;
    child->is_isolated = exit.is_host_crash && now_ns - child->started_ns < STABLE_NS;
    if (child->is_isolated) {
        log_child(LOG_WARN, "node.replica_isolated", child, "");
    }
    return true;
}

static bool take_exit(struct supervisor *supervisor, struct child *child, uint64_t now_ns)
{
    if (is_hosted(child)) {
        return take_hosted_exit(supervisor, child, now_ns);
    }
    int status = 0;
    bool has_exited = waitpid(child->pid, &status, WNOHANG) == child->pid;
    child->status.exit_code = has_exited ? child_exit_code(status) : child->status.exit_code;
    return has_exited;
}

/* After host_process_poll. */
static void reap(struct supervisor *supervisor, struct child *child, uint64_t now_ns)
{
    pthread_mutex_lock(&supervisor->mutex); /* so that no other thread signals a reaped process */
    if (child->pid == 0 || !take_exit(supervisor, child, now_ns)) {
        pthread_mutex_unlock(&supervisor->mutex);
        return;
    }
    child->status.is_running = false;
    pthread_mutex_unlock(&supervisor->mutex);
    if (child->stopped_ns == 0 && is_gateway(child)) {
        observe_gateway(child, now_ns);
        gateway_liveness_exit(&child->liveness, child->status.exit_code, now_ns);
    }
    if (child->stopped_ns == 0) {
        char more[64];
        delay_restart(child, now_ns);
        (void)snprintf(more, sizeof(more), " exit_code=%d restart_in_ms=%" PRIu64,
                       child->status.exit_code, (uint64_t)(child->restart_delay_ns / NS_PER_MS));
        log_child(LOG_WARN, is_gateway(child) ? "node.gateway_exited" : "node.replica_exited",
                  child, more);
    }
    child->pid = 0;
    child->stopped_ns = 0;
}

/* TOPOLOGY_PORT_TRUNK, unless a replica has that. */
static uint32_t trunk_offset(const struct supervisor *supervisor)
{
    uint64_t used = 0;
    for (size_t i = 0; i < supervisor->children.count; i++) {
        used |= UINT64_C(1) << supervisor->children.items[i].status.port_offset;
    }
    uint32_t offset = TOPOLOGY_PORT_TRUNK;
    while (offset > TOPOLOGY_PORT_FIRST && (used >> offset & 1) != 0) {
        offset--;
    }
    return offset;
}

/* The controllers assign a second replica of a group when the first does not respond. */
static bool replaces_hosted_replica(const struct supervisor *supervisor, const struct child *child)
{
    for (size_t i = 0; i < supervisor->children.count; i++) {
        const struct child *other = &supervisor->children.items[i];
        if (other->status.name.group_id == child->status.name.group_id &&
            other->status.name.id < child->status.name.id && other->pid != 0 && is_hosted(other)) {
            return true;
        }
    }
    return false;
}

static void start(struct supervisor *supervisor, struct child *child, uint64_t now_ns)
{
    const struct replica_spec spec = {child->status.name, child->status.port_offset, child->peers,
                                      child->shard_count};
    char more[160];
    /* With a settings file from before, it may start all the same. */
    int error = child_write_settings(&supervisor->common, child_kind_of(spec.name));
    if (error != 0) {
        (void)snprintf(more, sizeof(more), " error=%s", err_name(error));
        log_child(LOG_ERROR, "node.settings_not_written", child, more);
    }
    host_process_vacate_port(supervisor->host, spec.port_offset);
    child->is_isolated |= replaces_hosted_replica(supervisor, child);
    bool hosts = child_kind_of(spec.name) == CHILD_SERVER && !child->is_isolated;
    pid_t pid = hosts
                    ? host_process_start_replica(supervisor->host, &spec, trunk_offset(supervisor))
                    : child_start(&supervisor->common, &spec);
    child->started_ns = now_ns;
    /* At random, so that the replicas of a group do not restart together. */
    child->return_ns = now_ns + STABLE_NS + (rng_seed_from_system() % STABLE_NS);
    gateway_liveness_start(&child->liveness, now_ns);
    if (pid < 0) {
        (void)snprintf(more, sizeof(more), " error=\"%s\"", strerror(errno));
        log_child(LOG_ERROR,
                  is_gateway(child) ? "node.gateway_not_started" : "node.replica_not_started",
                  child, more);
        delay_restart(child, now_ns);
        return;
    }
    child->pid = pid;
    child->runs_with_peers = child->peers != NULL;
    pthread_mutex_lock(&supervisor->mutex);
    child->status.is_running = true;
    child->status.is_hosted = hosts;
    pthread_mutex_unlock(&supervisor->mutex);
    (void)snprintf(more, sizeof(more), " pid=%d", (int)pid);
    log_child(LOG_INFO, is_gateway(child) ? "node.gateway_started" : "node.replica_started", child,
              more);
}

/* Returns `wait_ns`, or the time until the child is due if that is shorter. */
static uint64_t start_if_due(struct supervisor *supervisor, struct child *child, uint64_t now_ns,
                             uint64_t wait_ns)
{
    if (child->pid == 0 && !child->is_deleted && now_ns >= child->due_ns) {
        start(supervisor, child, now_ns);
    }
    bool is_sooner = child->pid == 0 && child->due_ns > now_ns && child->due_ns - now_ns < wait_ns;
    return is_sooner ? child->due_ns - now_ns : wait_ns;
}

static void stop_and_wait(struct supervisor *supervisor, struct child *children, size_t count)
{
    for (bool is_running = true; is_running;) {
        uint64_t now_ns = clock_now_ns(clock_system());
        is_running = false;
        host_process_poll(supervisor->host);
        for (size_t i = 0; i < count; i++) {
            struct child *child = &children[i];
            request_stop(supervisor, child, now_ns);
            reap(supervisor, child, now_ns);
            is_running |= child->pid != 0;
        }
        thread_rest(is_running ? 20 * NS_PER_MS : 0, 20 * NS_PER_MS);
    }
}

/* ---- deletion ---- */

static void trash_path(const struct supervisor *supervisor, char out[VFS_PATH_BYTES_MAX])
{
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%s/trash", supervisor->common.options.dir);
}

/* vfs.list's callback; the context is the trash directory */
static void remove_entry(void *context, const char *name)
{
    const struct vfs *vfs = vfs_system();
    char path[VFS_PATH_BYTES_MAX];
    if (vfs_path(path, context, name) != 0 || vfs->remove_tree(vfs->context, path) != 0) {
        log_event(LOG_WARN, "node.not_deleted", "path=%s/%s", (const char *)context, name);
    }
}

/* worker_job_fn. What a shutdown leaves is deleted after the next start. */
static bool empty_trash(void *context, bool stopping)
{
    const struct vfs *vfs = vfs_system();
    char path[VFS_PATH_BYTES_MAX];
    bool exists = false;
    trash_path(context, path);
    if (!stopping && vfs->exists(vfs->context, path, &exists) == 0 && exists) {
        (void)vfs->list(vfs->context, path, remove_entry, path);
    }
    return true;
}

/* A rename is atomic, so a crash never leaves half of a replica to be started. */
static bool move_to_trash(struct supervisor *supervisor, const struct child *child)
{
    const struct vfs *vfs = vfs_system();
    char from[VFS_PATH_BYTES_MAX];
    char trash[VFS_PATH_BYTES_MAX];
    char to[VFS_PATH_BYTES_MAX];
    trash_path(supervisor, trash);
    (void)snprintf(to, sizeof(to), "%.4000s/%016" PRIx64, trash, rng_seed_from_system());
    child_path(&supervisor->common, child->status.name, "", from);
    int error = vfs_make_dirs(vfs, trash);
    error = error != 0 ? error : vfs->rename(vfs->context, from, to);
    if (error != 0 && error != ERR_NOT_FOUND) {
        return false;
    }
    (void)!worker_add(supervisor->deleter, empty_trash, supervisor); /* else one is queued */
    recent_logs_retire(child->status.name);
    log_child(LOG_INFO, "node.replica_deleted", child, "");
    return true;
}

/* ---- the set of replicas ---- */

void supervisor_configure(struct supervisor *supervisor, const char *cluster,
                          uint64_t snapshot_bytes_per_s)
{
    struct child_common *common = &supervisor->common;
    free(common->cluster);
    common->cluster = mem_strdup(cluster);
    supervisor->must_reload |= snapshot_bytes_per_s != common->snapshot_bytes_per_s;
    common->snapshot_bytes_per_s = snapshot_bytes_per_s;
}

void supervisor_assign(struct supervisor *supervisor, const struct replica_spec *spec)
{
    if (find(supervisor, spec->name) == NULL &&
        supervisor->children.count < TOPOLOGY_NODE_REPLICAS_MAX) {
        pthread_mutex_lock(&supervisor->mutex);
        ARRAY_PUSH(
            &supervisor->children,
            (struct child){.status = {.name = spec->name, .port_offset = spec->port_offset}});
        pthread_mutex_unlock(&supervisor->mutex);
        char path[VFS_PATH_BYTES_MAX]; /* a disk of 0.4.0 has a settings file for each replica */
        child_path(&supervisor->common, spec->name, ".conf", path);
        (void)unlink(path);
    }
    struct child *child = find(supervisor, spec->name);
    if (child != NULL) {
        free(child->peers);
        child->peers = spec->peers != NULL ? mem_strdup(spec->peers) : NULL;
        child->shard_count = spec->shard_count;
        child->is_deleted = false;
    }
}

void supervisor_delete(struct supervisor *supervisor, struct replica_name name)
{
    struct child *child = find(supervisor, name);
    if (child != NULL) {
        child->is_deleted = true;
    }
}

bool supervisor_interrupt(struct supervisor *supervisor, struct replica_name name)
{
    struct child *child = find(supervisor, name);
    if (child != NULL) {
        stop_and_wait(supervisor, child, 1);
        child->due_ns = 0;
    }
    return child != NULL;
}

void supervisor_reload(struct supervisor *supervisor)
{
    const struct buf *settings = &supervisor->common.extra_settings[CHILD_FIRST_GATEWAY];
    struct blob *former[NODE_GATEWAY_COUNT];
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        former[id] = blob_copy(buf_view(&settings[id]));
    }
    if (child_read_settings(&supervisor->common)) {
        self_report_clear(SELF_FAULT_SETTINGS);
    } else {
        self_report_fault(
            SELF_FAULT_SETTINGS,
            "keeps its previous settings, because a settings file is invalid; see its "
            "log, correct the file and send SIGHUP");
        log_event(LOG_ERROR, "reload.refused", "why=\"a settings file is invalid\"");
    }
    /* A gateway notices renewed certificates by itself, but reads its settings only once. */
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        if (!bytes_equal(blob_view(former[id]), buf_view(&settings[id]))) {
            request_stop(supervisor, &supervisor->gateways[id], clock_now_ns(clock_system()));
        }
        blob_unref(former[id]);
    }
    supervisor->must_reload = true;
}

/* Any thread. */
static void signal_replicas(struct supervisor *supervisor, int number)
{
    pthread_mutex_lock(&supervisor->mutex);
    for (size_t i = 0; i < supervisor->children.count; i++) {
        const struct child *child = &supervisor->children.items[i];
        if (child->status.is_running && !is_hosted(child)) {
            (void)kill(child->pid, number);
        }
    }
    pthread_mutex_unlock(&supervisor->mutex);
    host_process_signal(supervisor->host, number);
}

void supervisor_yield_leadership(struct supervisor *supervisor)
{
    signal_replicas(supervisor, SERVER_YIELD_SIGNAL);
}

uint64_t supervisor_disk_reserve(const struct supervisor *supervisor)
{
    return child_disk_reserve(&supervisor->common);
}

void supervisor_set_runs_backups(struct supervisor *supervisor, bool runs_backups)
{
    supervisor->runs_backups = runs_backups;
}

static void divide_memory(struct supervisor *supervisor)
{
    uint32_t count = 0;
    for (size_t i = 0; i < supervisor->children.count; i++) {
        count += supervisor->children.items[i].status.name.group_id != 0;
    }
    uint64_t budget = supervisor->common.options.settings->memory_bytes;
    struct memory_shares shares = child_memory_shares(&supervisor->common);
    shares.controller = count < supervisor->children.count ? shares.controller : 0;
    shares.backups = supervisor->runs_backups ? shares.backups : 0;
    uint64_t missing_bytes = memory_shares_fill(&shares, budget, count);
    if (missing_bytes > supervisor->missing_memory_bytes) {
        log_event(LOG_WARN, "node.memory_overcommitted",
                  "bytes=%" PRIu64 " needed_bytes=%" PRIu64 " advice=\"raise --memory\"", budget,
                  budget + missing_bytes);
    }
    supervisor->missing_memory_bytes = missing_bytes;
    supervisor->must_reload |= shares.replica != supervisor->common.memory.replica;
    supervisor->common.memory = shares;
    supervisor->common.data_replica_count = count;
    api_set_process_memory(shares.node);
}

static void reload_children(struct supervisor *supervisor)
{
    for (size_t i = 0; i < supervisor->children.count; i++) {
        enum child_kind kind = child_kind_of(supervisor->children.items[i].status.name);
        if (child_write_settings(&supervisor->common, kind) != 0) {
            return; /* on a full disk, the next call tries again */
        }
    }
    supervisor->must_reload = false;
    signal_replicas(supervisor, SIGHUP);
}

/* A gateway starts once the node has joined a cluster, and so has its certificate. */
static uint64_t tend_gateway(struct supervisor *supervisor, enum node_gateway_id id,
                             uint64_t now_ns, uint64_t wait_ns)
{
    struct child *gateway = &supervisor->gateways[id];
    if (supervisor->common.options.settings->gateways[id].listen == NULL ||
        supervisor->common.cluster == NULL) {
        return wait_ns;
    }
    reap(supervisor, gateway, now_ns);
    if (gateway->stopped_ns != 0) {
        request_stop(supervisor, gateway, now_ns);
    }
    return start_if_due(supervisor, gateway, now_ns, wait_ns);
}

uint64_t supervisor_tend(struct supervisor *supervisor)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t wait_ns = RESTART_MAX_NS;
    host_process_poll(supervisor->host);
    for (size_t i = supervisor->children.count; i-- > 0;) {
        struct child *child = &supervisor->children.items[i];
        reap(supervisor, child, now_ns);
        if (child->is_isolated && child->pid != 0 && now_ns >= child->return_ns &&
            !replaces_hosted_replica(supervisor, child)) {
            child->is_isolated = false;
            request_stop(supervisor, child, now_ns);
        }
        if (child->is_deleted || child->stopped_ns != 0 ||
            (child->peers != NULL && !child->runs_with_peers)) {
            request_stop(supervisor, child, now_ns);
        }
        if (child->is_deleted && child->pid == 0 && move_to_trash(supervisor, child)) {
            free(child->peers);
            pthread_mutex_lock(&supervisor->mutex);
            ARRAY_REMOVE(&supervisor->children, i);
            pthread_mutex_unlock(&supervisor->mutex);
        }
    }
    divide_memory(supervisor);
    if (supervisor->must_reload) {
        reload_children(supervisor);
    }
    for (size_t i = 0; i < supervisor->children.count; i++) {
        wait_ns = start_if_due(supervisor, &supervisor->children.items[i], now_ns, wait_ns);
    }
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        wait_ns = tend_gateway(supervisor, id, now_ns, wait_ns);
    }
    return wait_ns;
}

/* Snapshots are hard links to the store's files, so each link counts its share. */
static uint64_t directory_bytes(char *path)
{
    uint64_t bytes = 0;
    FTS *tree = fts_open((char *[]){path, NULL}, FTS_PHYSICAL | FTS_NOCHDIR | FTS_COMFOLLOW, NULL);
    for (const FTSENT *entry; tree != NULL && (entry = fts_read(tree)) != NULL;) {
        if (entry->fts_info == FTS_F && entry->fts_statp->st_nlink > 0) {
            bytes += (uint64_t)entry->fts_statp->st_size / entry->fts_statp->st_nlink;
        }
    }
    if (tree != NULL) {
        (void)fts_close(tree);
    }
    return bytes;
}

void supervisor_measure(struct supervisor *supervisor)
{
    uint64_t began_ns = clock_now_ns(clock_system());
    if (began_ns < supervisor->measure_due_ns) {
        return;
    }
    for (size_t i = 0; i < supervisor->children.count; i++) {
        struct replica_status *status = &supervisor->children.items[i].status;
        char path[VFS_PATH_BYTES_MAX];
        child_path(&supervisor->common, status->name, "", path);
        uint64_t bytes = directory_bytes(path);
        pthread_mutex_lock(&supervisor->mutex);
        status->disk_bytes = bytes;
        pthread_mutex_unlock(&supervisor->mutex);
    }
    uint64_t rest_ns = MEASURE_REST_TIMES * (clock_now_ns(clock_system()) - began_ns);
    supervisor->measure_due_ns = began_ns + (rest_ns < MEASURE_NS        ? MEASURE_NS
                                             : rest_ns > 15 * MEASURE_NS ? 15 * MEASURE_NS
                                                                         : rest_ns);
}

uint64_t supervisor_missing_memory(const struct supervisor *supervisor)
{
    return supervisor->missing_memory_bytes;
}

bool supervisor_gateway_fails(struct supervisor *supervisor, enum node_gateway_id id, char *out,
                              size_t size)
{
    struct child *gateway = &supervisor->gateways[id];
    uint64_t now_ns = clock_now_ns(clock_system());
    if (gateway->pid != 0) {
        observe_gateway(gateway, now_ns);
    }
    return gateway_liveness_fails(&gateway->liveness, now_ns, out, size);
}

/* The port of a process that has exited may belong to another one by now. */
uint16_t supervisor_metrics_port(struct supervisor *supervisor, struct replica_name name)
{
    pthread_mutex_lock(&supervisor->mutex);
    const struct child *child =
        child_is_gateway(name) ? &supervisor->gateways[name.group_id] : find(supervisor, name);
    bool is_running = child != NULL && child->status.is_running;
    bool is_in_host = is_running && is_hosted(child);
    pthread_mutex_unlock(&supervisor->mutex);
    if (is_in_host) {
        return host_process_metrics_port(supervisor->host, name);
    }
    return is_running ? recent_logs_report(name).metrics_port : 0;
}

size_t supervisor_list(struct supervisor *supervisor,
                       struct replica_status out[TOPOLOGY_NODE_REPLICAS_MAX])
{
    pthread_mutex_lock(&supervisor->mutex);
    size_t count = supervisor->children.count;
    for (size_t i = 0; i < count; i++) {
        out[i] = supervisor->children.items[i].status;
    }
    pthread_mutex_unlock(&supervisor->mutex);
    return count;
}

bool supervisor_create(const struct supervisor_options *options, struct supervisor **out)
{
    struct supervisor *supervisor = mem_calloc(1, sizeof(*supervisor));
    supervisor->common.options = *options;
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        supervisor->gateways[id].status.name.group_id = id;
    }
    pthread_mutex_init(&supervisor->mutex, NULL);
    supervisor->host = host_process_create(&supervisor->common);
    bool usable =
        child_find_programs(&supervisor->common) && child_read_settings(&supervisor->common);
    if (usable && worker_create(&supervisor->deleter) != 0) {
        server_main_complain("cannot start a thread; check the limit on processes");
        usable = false;
    }
    if (!usable) {
        supervisor_destroy(supervisor);
        return false;
    }
    if (!options->settings->config.check) {
        host_process_replay_log(&supervisor->common);
        (void)!worker_add(supervisor->deleter, empty_trash, supervisor);
    }
    *out = supervisor;
    return true;
}

void supervisor_destroy(struct supervisor *supervisor)
{
    if (supervisor == NULL) {
        return;
    }
    /* The gateways' requests in flight may need this node's replicas. */
    stop_and_wait(supervisor, supervisor->gateways, NODE_GATEWAY_COUNT);
    stop_and_wait(supervisor, supervisor->children.items, supervisor->children.count);
    host_process_destroy(supervisor->host);
    for (size_t i = 0; i < supervisor->children.count; i++) {
        free(supervisor->children.items[i].peers);
    }
    if (supervisor->deleter != NULL) {
        worker_destroy(supervisor->deleter);
    }
    ARRAY_DEINIT(&supervisor->children);
    child_common_deinit(&supervisor->common);
    pthread_mutex_destroy(&supervisor->mutex);
    free(supervisor);
}
