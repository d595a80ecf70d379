/* Reads on any replica (Raft dissertation 6.4). Loop thread only.
 *
 * A follower asks the leader for a read index, and serves its reads once it has applied that index.
 * The leader first confirms with a quorum that it still leads. A follower has one request in flight;
 * reads that arrive after it was sent share the next one.
 *
 *   queued --request sent--> requested --reply--> replica->reads_confirmed --> apply worker
 *
 * A read index covers every write that was acknowledged before it was requested. So a replica that
 * has applied it is at most as stale as the request is old, which its own clock can measure. */
#include "raft/replica/replica_internal.h"

#include "base/mutant.h"

#define TIMEOUT_NS (NODE_READ_INDEX_TIMEOUT_MS * NS_PER_MS)

/* ---- leader ---- */

static void send_reply(struct replica *replica, struct remote_read remote, uint64_t index)
{
    const struct raft_message reply = {.kind = RAFT_MSG_READ_INDEX_REPLY,
                                       .to = remote.peer,
                                       .term = replica->status.term,
                                       .position = {index, raft_core_term_at(replica->core, index)},
                                       .read_round = remote.request_id};
    outbox_add(&replica->outbox, &reply);
}

static void receive_request(struct replica *replica, const struct raft_message *message)
{
    if (raft_membership_find(&replica->status.membership, message->from) == NULL) {
        return;
    }
    const struct remote_read remote = {.peer = message->from, .request_id = message->read_round};
    raft_core_peer_reads(replica->core, message->from);
    uint64_t index = raft_core_read_for(replica->core, message);
    if (index != 0) {
        send_reply(replica, remote, index);
        return;
    }
    /* The core is asked in the next poll, after the due ticks, because a lease depends on them. */
    replica__confirm_note_read(replica);
    struct read_group *group = replica__read_group(&replica->reads_new);
    if (group->remote_count < RAFT_MEMBERS_MAX) {
        group->remotes[group->remote_count++] = remote;
    }
}

static void remember(struct replica *replica, const struct read_group *group,
                     struct raft_position position)
{
    struct follower_reads *reads = &replica->follower_reads;
    if (group->requested_ns >= reads->newest_requested_ns) {
        reads->newest = position;
        reads->newest_requested_ns = group->requested_ns;
    }
}

void replica__read_index_decided(struct replica *replica, const struct read_group *group,
                                 uint64_t index)
{
    if (index != 0) {
        remember(replica, group, (struct raft_position){.index = index});
    }
    for (uint32_t i = 0; i < group->remote_count; i++) {
        send_reply(replica, group->remotes[i], index);
    }
}

/* ---- follower ---- */

static void refuse(struct replica *replica, struct read_group **link)
{
    struct read_group *group = *link;
    *link = group->next;
    replica__read_group_fail(replica, group, ERR_NOT_LEADER);
}

static void await_apply(struct replica *replica, struct read_group *group, uint64_t index)
{
    group->index = MUTANT(follower_read_before_apply) ? 0 : index;
    group->next = replica->reads_confirmed;
    replica->reads_confirmed = group;
}

static void receive_reply(struct replica *replica, const struct raft_message *message)
{
    struct follower_reads *reads = &replica->follower_reads;
    struct read_group *group = reads->requested;
    if (group == NULL || message->from != reads->leader ||
        (message->read_round != group->context && !MUTANT(old_read_index_accepted))) {
        return;
    }
    if (message->position.index == 0 || clock_now_ns(replica->env.clock) >= group->deadline_ns) {
        refuse(replica, &reads->requested);
        return;
    }
    reads->requested = NULL;
    remember(replica, group, message->position);
    await_apply(replica, group, message->position.index);
}

bool replica__read_index_receive(struct replica *replica, const struct raft_message *message)
{
    if (message->kind == RAFT_MSG_READ_INDEX) {
        receive_request(replica, message);
        return true;
    }
    if (message->kind == RAFT_MSG_READ_INDEX_REPLY) {
        receive_reply(replica, message);
        return true;
    }
    return false;
}

static void send_request(struct replica *replica, uint64_t now_ns)
{
    struct follower_reads *reads = &replica->follower_reads;
    const struct peer_seen *leader = replica__seen(replica, replica->status.leader);
    if (leader == NULL) {
        refuse(replica, &reads->queued);
        return;
    }
    struct read_group *group = reads->queued;
    /* Not a counter: a reply that was meant for an earlier process must not match. */
    group->context = rng_next(&replica->rng) ^ now_ns;
    group->requested_ns = now_ns;
    group->deadline_ns = now_ns + TIMEOUT_NS;
    reads->queued = NULL;
    reads->requested = group;
    reads->leader = leader->id;
    const struct raft_message request = {.kind = RAFT_MSG_READ_INDEX,
                                         .to = leader->id,
                                         .term = replica->status.term,
                                         .read_round = group->context};
    outbox_add(&replica->outbox, &request);
}

void replica__read_index_poll(struct replica *replica)
{
    struct follower_reads *reads = &replica->follower_reads;
    if (reads->queued == NULL && reads->requested == NULL && replica->reads_confirmed == NULL) {
        return;
    }
    /* Otherwise the reads could wait for the next heartbeat to report the commit. */
    raft_core_learn_commit(replica->core, reads->newest);
    uint64_t now_ns = clock_now_ns(replica->env.clock);
    for (struct read_group **link = &replica->reads_confirmed; *link != NULL;) {
        if ((*link)->deadline_ns != 0 && now_ns >= (*link)->deadline_ns) {
            refuse(replica, link);
        } else {
            link = &(*link)->next;
        }
    }
    if (reads->requested != NULL &&
        (now_ns >= reads->requested->deadline_ns || reads->leader != replica->status.leader)) {
        refuse(replica, &reads->requested);
    }
    if (reads->requested == NULL && reads->queued != NULL) {
        send_request(replica, now_ns);
    }
}

void replica_read_any(struct replica *replica, uint32_t staleness_ms, node_read_fn serve,
                      void *context)
{
    struct follower_reads *reads = &replica->follower_reads;
    bool leads = replica->status.state == RAFT_LEADER;
    struct read_group **next_round = leads ? &replica->reads_new : &reads->queued;
    uint64_t now_ns = clock_now_ns(replica->env.clock);
    uint64_t age_ns = now_ns - reads->newest_requested_ns;
    uint64_t age_max_ns = staleness_ms * NS_PER_MS / 10 * 9; /* the clock may run 10% slow */
    if (reads->newest.index == 0 || (age_ns >= age_max_ns && !MUTANT(staleness_unbounded))) {
        replica__read_add(replica, next_round, serve, context);
        return;
    }
    struct read_group *group = NULL;
    replica__read_add(replica, &group, serve, context);
    if (group == NULL) {
        return;
    }
    group->deadline_ns = now_ns + TIMEOUT_NS;
    await_apply(replica, group, reads->newest.index);
    if (age_ns >= age_max_ns / 2 && reads->requested == NULL && replica->reads_asked == NULL) {
        /* An empty group renews the index before a read has to wait for it. */
        (void)replica__read_group(next_round);
    }
}
