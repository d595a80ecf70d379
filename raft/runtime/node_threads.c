/* A node's round, which the scheduler (scheduler/scheduler.h) runs on any of its threads.
 *
 * One round: take what is in the mailbox; finished jobs and peers' frames first, then the ticks
 * that are due, then commands and reads, then one replica_poll. Ticks come before reads because a
 * leader whose process was stopped for a while must find its lease expired before it serves from
 * it; frames come before ticks because a follower in the same place would otherwise campaign
 * against a leader whose heartbeats lie in its mailbox.
 *
 * Stopping: leadership is handed over (for one election timeout at most), then the replica stops,
 * then rounds go on only until every job is back.
 *
 * These jobs are small enough to run inline:
 *   - At low load, the receiving thread applies batches of up to 16 KiB. It also serves up to
 *     two batches of 64 gets, unless that was recently slow. Other reads use an apply thread,
 *     so that both work in parallel.
 *   - A follower syncs appends of up to 1 KiB on the receiving thread, unless its disk was
 *     recently slow, or other replicas use that thread and cannot share the sync. A leader syncs
 *     on a persist thread, so that it can receive replies.
 *
 * While an entry is uncommitted, up to 16 KiB of commands accumulate for the next, which lowers
 * tail latency. */
#include "raft/runtime/node_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/threads/scope.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* ---- jobs ------------------------------------------------------------------------------------ */

/* The thread may be the only one that hears the peers, and a leader who hears nobody steps down. So
 * it applies nothing that may have to wait. A leader syncs while its followers do, so it leaves
 * that to its worker. So does a follower while reads need it, or they would wait for its disk: a
 * worker has to be woken, which costs who gets and puts by turns a twelfth. */
static void describe_workers(const struct node *node, struct scheduler_round *round)
{
    round->may_block[REPLICA_PERSIST] =
        replica_leads(node->replica) || replica_must_confirm_reads(node->replica);
    round->may_block[REPLICA_APPLY] = replica_apply_waits(node->replica);
    for (enum replica_worker worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
        round->may_return_late[worker] =
            node->stop_deadline_ns == 0 && !replica_awaits_jobs(node->replica, worker);
    }
}

void node__submit(void *context, struct replica_job *job)
{
    struct node *node = context;
    job->next = NULL;
    *node->submitted_end = job;
    node->submitted_end = &job->next;
}

static void take_back_jobs(struct replica_job *job)
{
    while (job != NULL) {
        struct replica_job *next = job->next;
        replica_job_done(job);
        job = next;
    }
}

/* ---- events ---------------------------------------------------------------------------------- */

static void note_reply(struct node *node, uint64_t from)
{
    for (uint32_t i = 0; i < node->replied_count; i++) {
        if (node->replied[i] == from) {
            return;
        }
    }
    if (node->replied_count < RAFT_MEMBERS_MAX) {
        node->replied[node->replied_count++] = from;
    }
}

/* Behind the poll: what it sent counts. */
static void rest_streams(struct node *node)
{
    for (uint32_t i = 0; i < node->replied_count; i++) {
        if (!replica_awaits(node->replica, node->replied[i])) {
            transport_rest(node->transport, node->replied[i]);
        }
    }
    node->replied_count = 0;
}

/* Returns false if the event is held. */
static bool frame_event(struct node *node, struct node_event *event)
{
    uint64_t from = 0;
    bool is_done = node__frame_receive(node, event, &from);
    if (from != 0 && event->as.frame.origin.stream == NULL) {
        note_reply(node, from);
    }
    return is_done;
}

static void event_free(struct node *node, struct node_event *event)
{
    switch (event->kind) {
    case EVENT_FRAME:
        atomic_fetch_sub_explicit(&node->frames_bytes, blob_view(event->as.frame.bytes).size,
                                  memory_order_relaxed);
        blob_unref(event->as.frame.bytes);
        rpc_stream_unref(event->as.frame.origin.stream);
        break;
    case EVENT_PROPOSE:
        blob_unref(event->as.propose.owner);
        break;
    case EVENT_TRANSFER:
    case EVENT_CHANGE:
        atomic_fetch_sub_explicit(&node->admin_count, 1, memory_order_relaxed);
        break;
    case EVENT_WAKE:
    case EVENT_STOP:
    case EVENT_READ:
        break;
    }
    free(event);
}

void node__event_refuse(struct node *node, struct node_event *event)
{
    struct raft_position nowhere = {0, 0};
    switch (event->kind) {
    case EVENT_PROPOSE:
        event->as.propose.done(event->as.propose.context, ERR_SHUTDOWN, nowhere, BYTES_EMPTY);
        break;
    case EVENT_READ:
        event->as.read.serve(event->as.read.context, ERR_SHUTDOWN);
        break;
    case EVENT_TRANSFER:
    case EVENT_CHANGE:
        event->as.admin.done(event->as.admin.context, ERR_SHUTDOWN);
        break;
    case EVENT_FRAME:
    case EVENT_WAKE:
    case EVENT_STOP:
        break;
    }
    event_free(node, event);
}

static void begin_stop(struct node *node);

/* What changes what the replica knows. */
static void take_news(struct node *node, struct node_event *event)
{
    struct transport_loss losses[TRANSPORT_PEERS_MAX];
    size_t count;
    switch (event->kind) {
    case EVENT_FRAME:
        if (!frame_event(node, event)) {
            return;
        }
        break;
    case EVENT_WAKE:
        count = transport_losses(node->transport, losses);
        for (size_t i = 0; i < count; i++) {
            if (losses[i].unreachable) {
                replica_unreachable(node->replica, losses[i].peer);
            }
            if (losses[i].closed) {
                replica_peer_closed(node->replica, losses[i].peer);
            }
            if (losses[i].control_opened && !node->replica_stopped) {
                node__greet(node, losses[i].peer, FRAME_URGENT); /* to prove it before a backlog */
            }
        }
        break;
    case EVENT_STOP:
        begin_stop(node);
        break;
    case EVENT_PROPOSE:
    case EVENT_READ:
    case EVENT_TRANSFER:
    case EVENT_CHANGE:
        return; /* take_request's */
    }
    event_free(node, event);
}

/* What asks for something. */
static void take_request(struct node *node, struct node_event *event)
{
    switch (event->kind) {
    case EVENT_PROPOSE:
        replica_propose(node->replica, event->as.propose.payload, event->as.propose.owner,
                        event->as.propose.done, event->as.propose.context);
        break;
    case EVENT_READ:
        replica_set_read_arrival(node->replica, event->as.read.arrival);
        if (event->as.read.kind == READ_IN_ANY_ROLE) {
            replica_read_any(node->replica, event->as.read.staleness_ms, event->as.read.serve,
                             event->as.read.context);
        } else if (event->as.read.kind == READ_SMALL) {
            replica_read_small(node->replica, event->as.read.serve, event->as.read.context);
        } else {
            replica_read(node->replica, event->as.read.serve, event->as.read.context);
        }
        break;
    case EVENT_TRANSFER:
        replica_transfer(node->replica, event->as.admin.target, event->as.admin.done,
                         event->as.admin.context);
        break;
    case EVENT_CHANGE:
        event->as.admin.change.address = event->as.admin.address;
        /* The group may need the member that has moved to elect a leader for this change. */
        if (event->as.admin.change.kind == RAFT_READDRESS && node->seeks &&
            event->as.admin.change.id != node->options.replica_id &&
            raft_membership_find(&node->claims.members, event->as.admin.change.id) != NULL) {
            transport_suggest(node->transport, event->as.admin.change.id, event->as.admin.address);
        }
        if (event->as.admin.only_suggests) {
            break;
        }
        replica_change_member(node->replica, &event->as.admin.change, event->as.admin.done,
                              event->as.admin.context);
        break;
    case EVENT_FRAME:
    case EVENT_WAKE:
    case EVENT_STOP:
        return; /* taken before, and freed: never here */
    }
    event_free(node, event);
}

static bool is_request(const struct node_event *event)
{
    return event->kind >= EVENT_PROPOSE;
}

/* ---- time ------------------------------------------------------------------------------------ */

/* Slept through when nothing happens: up to a heartbeat, so that a machine that stood still is
 * noticed. */
static uint64_t quiet_ticks(const struct node *node)
{
    uint32_t quiet = replica_quiet_ticks(node->replica);
    return quiet < node->options.heartbeat_ticks ? quiet : node->options.heartbeat_ticks;
}

static void run_ticks(struct node *node, uint64_t count)
{
    for (uint64_t i = 0; i < count; i++) {
        replica_tick(node->replica);
    }
}

/* Runs those that only count: what is in the mailbox comes behind them. Gives how many are due
 * after the news, which may be what they wait for. */
static uint64_t run_quiet_ticks(struct node *node)
{
    uint64_t now_ns = clock_now_ns(node->options.clock);
    if (now_ns < node->next_tick_ns) {
        return 0;
    }
    uint64_t due = (now_ns - node->next_tick_ns) / node->options.tick_ns + 1;
    node->next_tick_ns += due * node->options.tick_ns;
    uint64_t quiet = quiet_ticks(node);
    uint64_t most = replica_ticks_at_once(node->replica);
    if (due > quiet + most) {
        due = quiet > most ? quiet : most;
    }
    quiet = quiet < due ? quiet : due;
    run_ticks(node, quiet);
    return due - quiet;
}

/* All groups of a process take the phase from the clock, so their heartbeats share a bundle, and they
 * choose their standbys at the same time. */
static void align_heartbeats(struct node *node)
{
    uint64_t tick = node->next_tick_ns / node->options.tick_ns;
    replica_align_heartbeats(node->replica, (uint32_t)(tick % node->options.heartbeat_ticks));
}

/* ---- stopping -------------------------------------------------------------------------------- */

static void handed_over(void *context, int error)
{
    struct node *node = context;
    node->handing_over = false;
    log_event(LOG_INFO, "node.handed_over", "group=%" PRIu64 " replica=%" PRIu64 " error=%s",
              node->options.group_id, node->options.replica_id, err_name(error));
}

static void begin_stop(struct node *node)
{
    uint64_t patience_ns = node->options.tick_ns * node->options.election_ticks;
    node->stop_deadline_ns = clock_now_ns(node->options.clock) + patience_ns;
    if (replica_role(node->replica) == NODE_LEADER && !scope_has_failed(scope_current())) {
        node->handing_over = true;
        replica_transfer(node->replica, 0, handed_over, node);
    }
}

/* True when the loop has nothing to wait for any more. */
static bool go_on_stopping(struct node *node)
{
    if (node->stop_deadline_ns == 0) {
        return false;
    }
    if (!node->replica_stopped &&
        (!node->handing_over || clock_now_ns(node->options.clock) >= node->stop_deadline_ns)) {
        node->replica_stopped = true;
        replica_stop(node->replica); /* answers handed_over too, if it still waits */
    }
    return node->replica_stopped && replica_is_idle(node->replica);
}

/* ---- loop ------------------------------------------------------------------------------------ */

void node__publish(struct node *node, uint64_t now_ns)
{
    struct node_status *status = &node->published;
    pthread_mutex_lock(&node->lock);
    replica_status(node->replica, status);
    node__claims_describe(node, now_ns, &node->refused_claim);
    pthread_mutex_unlock(&node->lock);
    atomic_store_explicit(&node->leader, status->role == NODE_LEADER, memory_order_release);
    atomic_store_explicit(&node->follower_exhausted, replica_follower_exhausted(node->replica),
                          memory_order_relaxed);
    atomic_store_explicit(&node->shortage, (int)replica_shortage(node->replica),
                          memory_order_relaxed);
    if (node->seeks != (status->raft.leader == 0)) {
        node->seeks = !node->seeks;
        transport_seek(node->transport, node->seeks);
    }
}

/* The next tick that may do something. While a job or an answer is out that could be any; they are
 * run a few at a time, and heartbeats come late by a third at most. Whatever wakes the loop earlier
 * runs those that are due by then. */
static uint64_t sleep_until_ns(const struct node *node)
{
    if (node->next_tick_ns == UINT64_MAX || node->stop_deadline_ns != 0 ||
        raft_core_uses_standbys(replica_core(node->replica))) {
        return node->next_tick_ns;
    }
    uint64_t together = node->options.heartbeat_ticks / 3;
    together = together > NODE_TICKS_TOGETHER ? NODE_TICKS_TOGETHER : together;
    uint64_t quiet = quiet_ticks(node);
    uint64_t pass = quiet + 1 > together ? quiet : together - 1;
    return node->next_tick_ns + pass * node->options.tick_ns;
}

/* Returns the time afterwards. */
static uint64_t release_held_frames(struct node *node, uint64_t now_ns)
{
    struct node_event *event = node__continuity_check(node, now_ns);
    if (event == NULL) {
        return now_ns;
    }
    while (event != NULL) {
        struct node_event *next = event->next;
        take_news(node, event);
        event = next;
    }
    replica_poll(node->replica);
    return clock_now_ns(node->options.clock);
}

void node__run_round(void *context, struct scheduler_round *round)
{
    struct node *node = context;
    node->submitted_end = &round->submitted;
    size_t count = queue_pop(node->mailbox, node->items, NODE_EVENTS_PER_ROUND, 0);
    size_t requests = 0;
    /* In this order, the usable bytes are at least as recent as the state. */
    replica_set_room(node->replica, (enum node_room)atomic_load(&node->room));
    replica_set_snapshot_room(node->replica, atomic_load(&node->snapshot_room_bytes));
    replica_set_snapshot_rate(node->replica, atomic_load(&node->snapshot_bytes_per_s));
    uint64_t ticks = node->replica_stopped ? 0 : run_quiet_ticks(node);
    if (atomic_load_explicit(&node->yield_ticks, memory_order_relaxed) != 0) {
        replica_yield_leadership(node->replica, atomic_exchange(&node->yield_ticks, 0));
    }
    take_back_jobs(round->done);
    for (size_t i = 0; i < count; i++) {
        struct node_event *event = node->items[i];
        if (is_request(event)) {
            node->items[requests++] = event;
        } else {
            take_news(node, event);
        }
    }
    uint64_t most = replica_ticks_at_once(node->replica); /* the news may have deposed it */
    run_ticks(node, ticks < most ? ticks : most);
    standby_board_exchange(&node->standbys, replica_core(node->replica),
                           &replica_raft_status(node->replica)->membership);
    for (size_t i = 0; i < requests; i++) {
        take_request(node, node->items[i]);
    }
    round->has_ended = go_on_stopping(node);
    /* Not earlier, because the frames above have stored their times of arrival. */
    uint64_t now_ns = clock_now_ns(node->options.clock);
    if (!node->replica_stopped) {
        replica_poll(node->replica);
        now_ns = release_held_frames(node, now_ns);
        rest_streams(node);
        node__claims_verify(node, now_ns);
        align_heartbeats(node);
    } else {
        node->next_tick_ns = UINT64_MAX;
    }
    node->submitted_end = NULL;
    describe_workers(node, round);
    round->due_ns = sleep_until_ns(node);
    node__publish(node, now_ns);
    atomic_fetch_add_explicit(&node->rounds, 1, memory_order_relaxed);
    if (count == NODE_EVENTS_PER_ROUND) {
        scheduler_notify(node->member);
    }
}

uint64_t node_rounds(struct node *node)
{
    scheduler_notify(node->member);
    return atomic_load_explicit(&node->rounds, memory_order_relaxed);
}

void node_set_snapshot_room(struct node *node, uint64_t bytes)
{
    atomic_store(&node->snapshot_room_bytes, bytes);
}

void node_set_snapshot_rate(struct node *node, uint64_t bytes_per_s)
{
    atomic_store(&node->snapshot_bytes_per_s, bytes_per_s);
}

void node_yield_leadership(struct node *node, uint64_t ns)
{
    atomic_store(&node->yield_ticks, ns / node->options.tick_ns);
    scheduler_notify(node->member);
}

void node_set_room(struct node *node, enum node_room room)
{
    if (atomic_exchange(&node->room, (int)room) != (int)room) {
        scheduler_notify(node->member);
    }
}
