/* See replica_confirm.h. Everything here belongs to the term in `sender.term`. */
#include "raft/replica/replica_internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"

METRIC(raft_heartbeats_saved_count, COUNTER,
       "heartbeats for reads that were not sent, because another group's confirmed those reads")

uint64_t replica_read_arrival(const struct replica *replica)
{
    const struct confirm_board *board = replica->options.confirm_board;
    return board != nullptr ? confirm_board_next_number(board) : 0;
}

void replica_set_read_arrival(struct replica *replica, uint64_t arrival)
{
    replica->confirm.next_arrival = arrival;
}

void replica__confirm_note_read(struct replica *replica)
{
    struct replica_confirm *confirm = &replica->confirm;
    uint64_t arrival =
        confirm->next_arrival != 0 ? confirm->next_arrival : replica_read_arrival(replica);
    confirm->needed_number = max_of(confirm->needed_number, arrival);
    confirm->next_arrival = 0;
}

static struct confirm_follower *find_follower(struct replica_confirm *confirm, uint64_t id)
{
    for (uint32_t i = 0; i < confirm->follower_count; i++) {
        if (confirm->followers[i].id == id) {
            return &confirm->followers[i];
        }
    }
    return nullptr;
}

static void end_probe(struct replica *replica, struct confirm_follower *follower, uint64_t epoch)
{
    if (follower->probe_round != 0) {
        follower->probe_round = 0;
        confirm_board_end(replica->options.confirm_board, &follower->probe, epoch);
    }
}

/* Acts on the probe's result. Without one, it stops waiting. */
static void end_wait(struct replica *replica, struct confirm_follower *follower)
{
    enum confirm_state state = follower->waiter.state;
    if (state == CONFIRM_IDLE) {
        return;
    }
    confirm_board_leave(replica->options.confirm_board, &follower->waiter);
    const struct raft_message heartbeat = {.kind = RAFT_MSG_HEARTBEAT,
                                           .to = follower->id,
                                           .term = replica->sender.term,
                                           .commit = follower->held_commit,
                                           .read_round = follower->held_round};
    if (state == CONFIRM_CONFIRMED) {
        metric_add(&raft_heartbeats_saved_count, 1);
        raft_core_confirm_heartbeat(replica->core, &heartbeat);
    } else if (raft_core_leads(replica->core) && raft_core_term(replica->core) == heartbeat.term) {
        outbox_add(&replica->outbox, &heartbeat);
    }
}

void replica__confirm_forget(struct replica *replica, uint64_t id)
{
    struct confirm_follower *follower = find_follower(&replica->confirm, id);
    if (follower != nullptr) {
        end_wait(replica, follower);
        end_probe(replica, follower, 0);
        follower->peer = (struct confirm_peer){};
    }
}

void replica__confirm_reset(struct replica *replica)
{
    struct replica_confirm *confirm = &replica->confirm;
    for (uint32_t i = 0; i < confirm->follower_count; i++) {
        replica__confirm_forget(replica, confirm->followers[i].id);
    }
    confirm->follower_count = 0;
}

/* Another process may open the replica next, and vote without advancing this epoch. */
void replica__confirm_deinit(struct replica *replica)
{
    replica__confirm_reset(replica);
    if (replica->options.confirm_board != nullptr && !MUTANT(epoch_survives_close)) {
        confirm_board_advance(replica->options.confirm_board);
    }
}

void replica__confirm_poll(struct replica *replica)
{
    struct confirm_board *board = replica->options.confirm_board;
    struct replica_confirm *confirm = &replica->confirm;
    if (board == nullptr) {
        return;
    }
    uint64_t term = raft_core_term(replica->core);
    if (term != replica->sender.term) {
        replica__confirm_reset(replica);
        replica->sender.term = term;
        if (!MUTANT(epoch_survives_new_term)) {
            confirm_board_advance(board);
        }
    }
    replica->sender.epoch = confirm_board_epoch(board);
    for (uint32_t i = 0; i < confirm->follower_count; i++) {
        if (confirm->followers[i].waiter.state != CONFIRM_WAITING) {
            end_wait(replica, &confirm->followers[i]);
        }
    }
}

static bool hold(struct replica *replica, struct confirm_follower *follower,
                 const struct raft_message *heartbeat)
{
    uint64_t begun_ns = 0;
    if (follower->waiter.state != CONFIRM_IDLE ||
        !confirm_board_wait(replica->options.confirm_board, &follower->waiter, follower->peer,
                            replica->confirm.needed_number, &begun_ns)) {
        return false;
    }
    follower->held_round = heartbeat->read_round;
    follower->held_commit = heartbeat->commit;
    /* Stale reads reuse the index, which covers only the writes before the probe. */
    for (struct read_group *group = replica->reads_asked; group != nullptr; group = group->next) {
        group->requested_ns = min_of(group->requested_ns, begun_ns);
    }
    return true;
}

bool replica__confirm_holds(struct replica *replica, const struct raft_message *message)
{
    struct replica_confirm *confirm = &replica->confirm;
    /* A lease depends on the election timer of the follower, which only its own heartbeats reset. */
    if (replica->options.confirm_board == nullptr || replica->options.lease_reads ||
        (message->kind != RAFT_MSG_HEARTBEAT && message->kind != RAFT_MSG_APPEND)) {
        return false;
    }
    struct confirm_follower *follower = find_follower(confirm, message->to);
    if (follower == nullptr) {
        if (confirm->follower_count < RAFT_MEMBERS_MAX) {
            confirm->followers[confirm->follower_count++] = (struct confirm_follower){
                .id = message->to,
                .newest_round = message->read_round,
                .waiter = {.wake = replica->env.wake, .context = replica->env.context}};
        }
        return false;
    }
    /* Otherwise the reply to an earlier message could end the probe. */
    bool is_first_of_round = message->read_round > follower->newest_round;
    follower->newest_round = message->read_round;
    if (!message->only_confirms || !is_first_of_round || follower->peer.epoch == 0) {
        return false;
    }
    if (hold(replica, follower, message)) {
        return true;
    }
    if (follower->probe_round == 0) {
        follower->probe_round = message->read_round;
        follower->probe.peer = follower->peer;
        follower->probe.begun_ns = clock_now_ns(replica->env.clock);
        confirm_board_begin(replica->options.confirm_board, &follower->probe);
    }
    return false;
}

void replica__confirm_receive(struct replica *replica, const struct msg_frame *frame,
                              const struct raft_message *message)
{
    struct confirm_follower *follower = find_follower(&replica->confirm, message->from);
    if (follower == nullptr || message->term != replica->sender.term ||
        (message->kind != RAFT_MSG_HEARTBEAT_REPLY && message->kind != RAFT_MSG_APPEND_REPLY)) {
        return;
    }
    /* The follower may have entered a new term after it wrote the reply. */
    uint64_t epoch = frame->term == message->term ? frame->epoch : 0;
    if (message->read_round >= follower->probe_round) {
        end_probe(replica, follower, epoch);
    }
    if (follower->waiter.state != CONFIRM_IDLE && message->read_round >= follower->held_round) {
        confirm_board_leave(replica->options.confirm_board, &follower->waiter);
    }
    if (epoch != follower->peer.epoch) {
        const struct raft_member *member =
            raft_membership_find(&replica->status.membership, follower->id);
        follower->peer = member != nullptr
                             ? (struct confirm_peer){epoch, raft_member_machine(member)}
                             : (struct confirm_peer){};
    }
}
