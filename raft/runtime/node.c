/* A replica with real threads and real streams: what other rooms call. Its round is in
 * node_threads.c, the machine in replica*.c. */
#include "raft/runtime/node_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/node/self_report.h"
#include "base/rng.h"
#include "base/rpc/bundle/bundle.h"
#include "base/threads/scope.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

/* ---- what the replica calls ------------------------------------------------------------------ */

static void env_send(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind)
{
    struct node *node = context;
    if (node->hooks.sending != NULL) {
        node->hooks.sending(node->hooks.context, peer, frame);
    }
    transport_send(node->transport, peer, frame, kind);
}

static void env_members_changed(void *context, const struct raft_membership *membership)
{
    struct node *node = context;
    transport_set_members(node->transport, membership);
    claims_set_members(&node->claims, membership);
}

static void env_wake(void *context)
{
    const struct node *node = context;
    scheduler_notify(node->member);
}

static void env_fatal(void *context, const char *what)
{
    struct node *node = context;
    log_event(LOG_ERROR, "node.fatal", "group=%" PRIu64 " replica=%" PRIu64 " what=\"%s\"",
              node->options.group_id, node->options.replica_id, what);
    fprintf(stderr, "error: %s\n", what);
    if (!scope_fail()) {
        log_stderr_flush();
        _exit(NODE_EXIT_FATAL); /* at once: nothing more may be acknowledged or written by anybody */
    }
}

/* ---- the mailbox ----------------------------------------------------------------------------- */

static struct node_event *event_create(enum node_event_kind kind)
{
    struct node_event *event = mem_calloc(1, sizeof(*event));
    event->kind = kind;
    return event;
}

static void transport_received(void *context, struct transport_origin origin, struct bytes frame,
                               struct blob *owner)
{
    struct node *node = context;
    (void)frame; /* the whole of `owner` */
    uint64_t size = blob_view(owner).size;
    uint64_t before = atomic_fetch_add_explicit(&node->frames_bytes, size, memory_order_relaxed);
    if (before > NODE_FRAMES_BYTES_MAX) { /* lost, as a network may lose it */
        atomic_fetch_sub_explicit(&node->frames_bytes, size, memory_order_relaxed);
        return;
    }
    struct node_event *event = event_create(EVENT_FRAME);
    event->as.frame.bytes = blob_ref(owner);
    event->as.frame.origin = origin;
    event->as.frame.origin.stream = origin.stream == NULL ? NULL : rpc_stream_ref(origin.stream);
    if (queue_push_always(node->mailbox, event, 0) != 0) {
        node__event_refuse(node, event);
        return;
    }
    scheduler_notify(node->member);
}

static void transport_opening(void *context, uint64_t peer, struct buf *vouchers)
{
    const struct node *node = context;
    if (node->hooks.opening != NULL) {
        node->hooks.opening(node->hooks.context, peer, vouchers);
    }
}

static void transport_wake(void *context)
{
    struct node *node = context;
    struct node_event *event = event_create(EVENT_WAKE);
    if (queue_push_always(node->mailbox, event, 0) != 0) {
        node__event_refuse(node, event);
        return;
    }
    scheduler_notify(node->member);
}

int node_propose(struct node *node, struct bytes payload, struct blob *owner, node_done_fn done,
                 void *context)
{
    if (payload.size > NODE_COMMAND_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    struct node_event *event = event_create(EVENT_PROPOSE);
    event->as.propose.payload = payload;
    event->as.propose.owner = blob_ref(owner);
    event->as.propose.done = done;
    event->as.propose.context = context;
    int error = queue_push(node->mailbox, event, payload.size + sizeof(*event));
    if (error != 0) {
        blob_unref(owner);
        free(event);
        return error;
    }
    scheduler_notify(node->member);
    return 0;
}

static int push_read(struct node *node, enum node_read_kind kind, uint32_t staleness_ms,
                     node_read_fn serve, void *context)
{
    struct node_event *event = event_create(EVENT_READ);
    event->as.read.serve = serve;
    event->as.read.context = context;
    event->as.read.kind = kind;
    event->as.read.staleness_ms = staleness_ms;
    event->as.read.arrival = replica_read_arrival(node->replica);
    int error = queue_push(node->mailbox, event, sizeof(*event));
    if (error != 0) {
        free(event);
        return error;
    }
    scheduler_notify(node->member);
    return 0;
}

int node_read(struct node *node, node_read_fn serve, void *context)
{
    return push_read(node, READ_ON_LEADER, 0, serve, context);
}

int node_read_small(struct node *node, node_read_fn serve, void *context)
{
    return push_read(node, READ_SMALL, 0, serve, context);
}

int node_read_any(struct node *node, uint32_t staleness_ms, node_read_fn serve, void *context)
{
    return push_read(node, READ_IN_ANY_ROLE, staleness_ms, serve, context);
}

/* Few and important: a mailbox full of commands must not keep an administrator out. */
static int push_admin(struct node *node, struct node_event *event)
{
    uint32_t before = atomic_fetch_add_explicit(&node->admin_count, 1, memory_order_relaxed);
    int error =
        before < NODE_ADMIN_EVENTS_MAX ? queue_push_always(node->mailbox, event, 0) : ERR_BUSY;
    if (error != 0) {
        atomic_fetch_sub_explicit(&node->admin_count, 1, memory_order_relaxed);
        free(event);
        return error;
    }
    scheduler_notify(node->member);
    return 0;
}

int node_transfer(struct node *node, uint64_t target, node_change_fn done, void *context)
{
    struct node_event *event = event_create(EVENT_TRANSFER);
    event->as.admin.target = target;
    event->as.admin.done = done;
    event->as.admin.context = context;
    return push_admin(node, event);
}

int node_finish_upgrade(struct node *node)
{
    if (!node_is_leader(node)) {
        return ERR_NOT_LEADER;
    }
    replica_finish_upgrade(node->replica);
    return 0;
}

bool node_had_old_level(struct node *node)
{
    return replica_had_old_level(node->replica);
}

static void ignore_result(void *context, int error)
{
    (void)context;
    (void)error;
}

void node_suggest_address(struct node *node, uint64_t id, const char *address)
{
    if (strlen(address) >= RAFT_ADDRESS_BYTES_MAX) {
        return;
    }
    struct node_event *event = event_create(EVENT_CHANGE);
    event->as.admin.change = (struct raft_change){.kind = RAFT_READDRESS, .id = id};
    snprintf(event->as.admin.address, sizeof(event->as.admin.address), "%s", address);
    event->as.admin.only_suggests = true;
    event->as.admin.done = ignore_result;
    (void)!push_admin(node, event);
}

int node_change_member(struct node *node, const struct raft_change *change, node_change_fn done,
                       void *context)
{
    if (change->address != NULL && strlen(change->address) >= RAFT_ADDRESS_BYTES_MAX) {
        return ERR_INVALID;
    }
    struct node_event *event = event_create(EVENT_CHANGE);
    event->as.admin.change = *change;
    event->as.admin.only_suggests = false;
    snprintf(event->as.admin.address, sizeof(event->as.admin.address), "%s",
             change->address == NULL ? "" : change->address);
    event->as.admin.done = done;
    event->as.admin.context = context;
    return push_admin(node, event);
}

/* ---- streams that peers open ----------------------------------------------------------------- */

static int peer_opened(void *context, struct rpc_stream *stream)
{
    struct node *node = context;
    uint64_t *serial = mem_alloc(sizeof(*serial));
    *serial = tickets_next_serial(&node->tickets);
    rpc_stream_set_user(stream, serial);
    return 0;
}

static bool peer_message(void *context, struct rpc_stream *stream, struct bytes message,
                         struct blob *owner)
{
    const uint64_t *serial = rpc_stream_user(stream);
    const struct transport_origin origin = {
        .stream = stream, .serial = *serial, .first_heard = *serial};
    transport_received(context, origin, message, owner);
    return true;
}

static void peer_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct node *node = context;
    (void)error;
    (void)text;
    free(rpc_stream_user(stream));
    transport_forget(node->transport, stream);
}

int node_add_methods(struct node *node, struct rpc_server *server)
{
    static const struct rpc_stream_events events = {
        .opened = peer_opened, .message = peer_message, .closed = peer_closed};
    node->server = server;
    int error = rpc_server_add_stream(server, METHOD_PEER_MESSAGES, &events, node);
    if (error == 0) {
        rpc_server_allow_bundles(server, METHOD_PEER_MESSAGES);
    }
    return error == 0 ? node__admin_add_methods(node, server) : error;
}

/* ---- lifecycle ------------------------------------------------------------------------------- */

static int lock_dir(const struct node_options *options, char *why, size_t why_size)
{
    char path[VFS_PATH_BYTES_MAX];
    const struct vfs *vfs = options->vfs;
    int error = vfs_make_dirs(vfs, options->dir);
    if (error == 0) {
        error = vfs_path(path, options->dir, "lock");
    }
    if (error == 0) {
        error = vfs->lock(vfs->context, path);
    }
    if (error == ERR_BUSY) {
        snprintf(why, why_size,
                 "%s is in use by another process: stop it, or use another directory",
                 options->dir);
    } else if (error != 0) {
        snprintf(why, why_size, "cannot open the directory %s: %s", options->dir, err_text(error));
    }
    return error;
}

static int check_options(const struct node_options *options, char *why, size_t why_size)
{
    if (options->tick_ns == 0 || options->mailbox_items_max == 0 ||
        options->entry_bytes_max > NODE_COMMAND_BYTES_MAX) {
        snprintf(why, why_size, "tick, mailbox or entry size out of range");
        return ERR_INVALID;
    }
    return 0;
}

static void create_parts(struct node *node, const struct node_options *options)
{
    struct queue_limits mailbox = {node->options.mailbox_items_max,
                                   node->options.mailbox_bytes_max};
    node->mailbox = queue_create(mailbox);
    tickets_init(&node->tickets, node->options.clock, rng_seed_from_system());
    struct transport_options transport = {
        .rpc = node->rpc,
        .clock = node->options.clock,
        .tickets = &node->tickets,
        .self = node->options.replica_id,
        .seed = node->options.seed ^ 0x7472616e73706f72ull, /* not the core's numbers again */
        .context = node,
        .received = transport_received,
        .wake = transport_wake,
        .opening = transport_opening,
    };
    node->transport = transport_create(&transport);
    claims_init(&node->claims, options->tick_ns * options->election_ticks);
    node->continuity = (struct continuity){.election_ns = node->claims.election_ns};
    node->held_end = &node->held;
    for (size_t i = 0; i < options->member_count; i++) {
        transport_set_second(node->transport, options->members[i].id, options->members[i].address);
    }
}

static void list_peers(const struct node_options *options, char *out, size_t size)
{
    size_t used = 0;
    for (size_t i = 0; i < options->member_count && options->group_id == 0; i++) {
        const char *address = options->members[i].address;
        if (used + 1 + strlen(address) < size) {
            used += (size_t)snprintf(out + used, size - used, "%s%s", used > 0 ? "," : "", address);
        }
    }
}

int node_create(const struct node_options *options, const struct state_machine *sm,
                const struct node_observer *observer, struct rpc *rpc, struct node **out, char *why,
                size_t why_size)
{
    int error = check_options(options, why, why_size);
    error = error != 0 || options->dir_is_locked ? error : lock_dir(options, why, why_size);
    if (error != 0) {
        return error;
    }
    struct node *node = mem_calloc(1, sizeof(*node));
    node->options = *options;
    node->options.members = NULL; /* borrowed for this call */
    list_peers(options, node->peers, sizeof(node->peers));
    node->rpc = rpc;
    const struct scheduler_member_options member = {
        .rpc = rpc,
        .clock = options->clock,
        .tick_ns = options->tick_ns,
        .heartbeat_ns = options->heartbeat_ticks * options->tick_ns,
        .run_round = node__run_round,
        .context = node,
    };
    error = scheduler_join(&member, &node->member);
    if (error != 0) {
        snprintf(why, why_size, "cannot start a thread; check the limit on processes");
        free(node);
        return ERR_UNAVAILABLE;
    }
    pthread_mutex_init(&node->lock, NULL);
    create_parts(node, options);
    struct replica_env env = {
        .context = node,
        .clock = options->clock,
        .vfs = options->vfs,
        .send = env_send,
        .submit = node__submit,
        .members_changed = env_members_changed,
        .wake = env_wake,
        .fatal = env_fatal,
    };
    struct replica_options replica = replica_options_of(options);
    node->sm = *sm;
    error = replica_create(&replica, sm, observer, &env, &node->replica, why, why_size);
    if (error != 0) {
        node_destroy(node);
        return error;
    }
    node->dir = mem_strdup(options->dir);
    node->options.dir = NULL; /* borrowed, too */
    node__publish(node, clock_now_ns(node->options.clock));
    *out = node;
    return 0;
}

void node_set_frame_hooks(struct node *node, struct node_frame_hooks hooks)
{
    node->hooks = hooks;
}

int node_start(struct node *node)
{
    ASSERT(!node->started);
    replica_set_listen_port(node->replica,
                            node->server != NULL ? rpc_server_port(node->server) : 0);
    /* The ticks of all replicas in a process coincide, so one wake-up serves them. */
    uint64_t tick_ns = node->options.tick_ns;
    uint64_t now_ns = clock_now_ns(node->options.clock);
    node->next_tick_ns = now_ns - now_ns % tick_ns + 2 * tick_ns;
    node->started = true;
    scheduler_start(node->member);
    return 0;
}

void node_stop(struct node *node)
{
    if (node->joined) {
        return;
    }
    if (node->started) {
        struct node_event *event = event_create(EVENT_STOP);
        int error = queue_push_always(node->mailbox, event, 0);
        ASSERT_CMP(error, ==, 0);
        scheduler_notify(node->member);
    }
    scheduler_await_end(node->member);
    node->joined = true;
    queue_close(node->mailbox);
    void *item;
    while (queue_pop(node->mailbox, &item, 1, 0) == 1) {
        node__event_refuse(node, item);
    }
    while (node->held != NULL) {
        struct node_event *event = node->held;
        node->held = event->next;
        node__event_refuse(node, event);
    }
    transport_stop(node->transport);
}

void node_destroy(struct node *node)
{
    if (node == NULL) {
        return;
    }
    node_stop(node);
    if (node->replica != NULL) {
        replica_destroy(node->replica);
    }
    transport_destroy(node->transport);
    tickets_deinit(&node->tickets);
    for (uint32_t i = 0; i < node->withheld_count; i++) {
        blob_unref(node->withheld[i].bytes);
    }
    queue_destroy(node->mailbox);
    scheduler_leave(node->member);
    pthread_mutex_destroy(&node->lock);
    free(node->dir);
    free(node);
}

/* ---- looking in ------------------------------------------------------------------------------ */

void node_status(struct node *node, struct node_status *out)
{
    pthread_mutex_lock(&node->lock);
    *out = node->published;
    pthread_mutex_unlock(&node->lock);
}

uint64_t node_log_time(struct node *node)
{
    return replica_log_time(node->replica);
}

uint64_t node_joined_log_time(struct node *node)
{
    return replica_joined_log_time(node->replica);
}

bool node_is_leader(struct node *node)
{
    return atomic_load_explicit(&node->leader, memory_order_acquire);
}

struct node_waits node_waits(const struct node *node)
{
    return replica_waits(node->replica);
}

uint64_t node_promised_bytes(struct node *node)
{
    const struct state_machine *sm = &node->sm;
    return sm->ops->promised_bytes != NULL ? sm->ops->promised_bytes(sm->sm) : 0;
}

bool node_stores_more(struct node *node)
{
    return atomic_load_explicit(&node->shortage, memory_order_relaxed) == NODE_SHORTAGE_NONE;
}

struct node_space node_space(struct node *node)
{
    return (struct node_space){.shortage = (enum node_shortage)atomic_load(&node->shortage),
                               .room = (enum node_room)atomic_load(&node->room),
                               .usable_bytes = atomic_load(&node->snapshot_room_bytes),
                               .follower_exhausted = atomic_load(&node->follower_exhausted)};
}

static const char *role_text(enum node_role role)
{
    switch (role) {
    case NODE_FOLLOWER:
        return "follower";
    case NODE_CANDIDATE:
        return "candidate";
    case NODE_LEADER:
        return "leader";
    case NODE_LEARNER:
        return "learner";
    }
    UNREACHABLE();
}

static void fill_member(const struct node_status *status, const struct raft_member *member,
                        struct msg_member *out)
{
    memset(out, 0, sizeof(*out));
    out->id = member->id;
    snprintf(out->address, sizeof(out->address), "%s", member->address);
    out->learner = member->role == RAFT_LEARNER;
    if (member->id == status->raft.id) {
        out->match = status->raft.durable;
        out->active = true;
    }
    for (size_t i = 0; i < status->progress_count; i++) {
        if (status->progress[i].id == member->id && member->id != status->raft.id) {
            out->match = status->progress[i].match;
            out->active = status->progress[i].active;
        }
    }
}

_Static_assert((int)ADDRESS_BYTES_MAX == (int)RAFT_ADDRESS_BYTES_MAX,
               "an address fits both rooms' structs");
_Static_assert((int)GROUP_REPLICAS_MAX == (int)RAFT_MEMBERS_MAX, "so do the members of a group");

static void fill_disk(const struct node *node, struct msg_status_response *out)
{
    struct statvfs disk;
    if (statvfs(node->dir, &disk) == 0) {
        out->disk_free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
        out->disk_total_bytes = (uint64_t)disk.f_blocks * disk.f_frsize;
    }
}

void node_set_status_hook(struct node *node, node_status_fn hook, void *context)
{
    node->status_hook = hook;
    node->status_hook_context = context;
}

/* A node reports these for its replicas, without making them count as behind. */
static void fill_own_fault(struct msg_status_response *out)
{
    const struct self_report report = self_report_get();
    const char *fault = report.faults[SELF_FAULT_AUDIT_LOG];
    fault = fault[0] != '\0' ? fault : report.faults[SELF_FAULT_TLS_FILES];
    if (out->attention[0] == '\0' && getenv("SHARDKV_RUN_BY_NODE") == NULL) {
        snprintf(out->attention, sizeof(out->attention), "%.*s", (int)sizeof(out->attention) - 1,
                 fault);
    }
}

void node_fill_status(struct node *node, struct msg_status_response *out)
{
    struct node_status status;
    node_status(node, &status);
    out->cluster_id = node->options.cluster_id;
    out->group_id = node->options.group_id;
    out->replica_id = node->options.replica_id;
    snprintf(out->role, sizeof(out->role), "%s", role_text(status.role));
    out->term = status.raft.term;
    out->leader_id = status.raft.leader;
    memcpy(out->leader_address, status.leader_address, sizeof(out->leader_address));
    out->commit = status.raft.commit;
    out->applied = status.raft.applied;
    out->log_first = status.raft.log_start.index + 1;
    out->log_last = status.raft.last.index;
    out->log_bytes = status.log_bytes;
    out->foundation = status.foundation;
    memcpy(out->peers, node->peers, sizeof(out->peers));
    out->level = status.raft.membership.level;
    out->reads_level = NODE_LEVEL_NEWEST;
    out->keeps_level = node->options.keeps_level;
    out->had_old_level = node_had_old_level(node);
    node_attention_text(&status, out->attention, sizeof(out->attention));
    fill_disk(node, out);
    if (node->status_hook != NULL) {
        node->status_hook(node->status_hook_context, out);
    }
    if (out->attention[0] == '\0' && atomic_load(&node->room) != NODE_ROOM_ENOUGH) {
        snprintf(out->attention, sizeof(out->attention),
                 "its disk is nearly full: free disk space or move shards away");
    }
    pthread_mutex_lock(&node->lock);
    if (out->attention[0] == '\0') {
        memcpy(out->attention, node->refused_claim.text, sizeof(out->attention));
    }
    out->duplicate_id = node->refused_claim.id;
    snprintf(out->duplicate_host, sizeof(out->duplicate_host), "%s", node->refused_claim.host);
    pthread_mutex_unlock(&node->lock);
    fill_own_fault(out);
    out->members_committed = status.raft.membership.position.index <= status.raft.commit;
    out->member_count = status.raft.membership.count;
    for (uint32_t i = 0; i < status.raft.membership.count; i++) {
        fill_member(&status, &status.raft.membership.members[i], &out->members[i]);
    }
}
