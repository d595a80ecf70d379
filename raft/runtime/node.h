/* One replica of one group at run time.
 *
 *   any thread              node loop               persist, apply, background threads
 *   node_propose ---.
 *   node_read ------+--> [mailbox] --> replica --write----------> [log: write and sync]
 *   peer messages --'        ^         (core)  --commit, reads--> [state machine, replies]
 *                            |                 --the rest-------> [flush, snapshots, loads]
 *                            |                                            |
 *                            '------- completions of all of them ---------'
 *
 * The loop drains the whole mailbox, turns all waiting commands into ONE log entry (small ones only
 * when the entry before is committed), takes one ready, and hands out the work. The single-threaded
 * part of this, with no thread and no gRPC, is raft/replica/replica.h: the simulator drives the very
 * same code over a fake clock, disk and network. */
#ifndef RAFT_NODE_NODE_H
#define RAFT_NODE_NODE_H

#include "raft/replica/replica_types.h"

struct node;
struct rpc;
struct rpc_server;
struct msg_frame; /* proto/messages/messages.h, as is the next */
struct msg_status_response;

/* Opens dir (ERR_BUSY: another process has it; ERR_WRONG_CLUSTER, ERR_WRONG_REPLICA: identity on
 * disk differs; ERR_CORRUPT), restores a staged snapshot if one is complete, and recovers. `sm`
 * must be open already: the node compares what it has applied with the log. `why` says what went
 * wrong and what would be right. gives *out; nothing runs yet. */
int node_create(const struct node_options *options, const struct state_machine *sm,
                const struct node_observer *observer, struct rpc *rpc, struct node **out, char *why,
                size_t why_size) MUST_USE;
/* Adds the Peer and Admin.Transfer/ChangeMember methods. Before rpc_server_start. The node must
 * outlive the server: the server is shut down after node_stop and before node_destroy. */
int node_add_methods(struct node *node, struct rpc_server *server) MUST_USE;
/* Lets the program add fields to the frames between replicas. Called on the node's loop; must not block. */
struct node_frame_hooks {
    void (*sending)(void *context, uint64_t peer, struct buf *frame);
    /* `frame` is `bytes`, decoded. False: the frame is dropped. */
    bool (*received)(void *context, const struct msg_frame *frame, struct bytes bytes);
    /* Appends the vouchers for a new stream to `peer` (struct rpc_caller). Any thread. */
    void (*opening)(void *context, uint64_t peer, struct buf *vouchers);
    void *context;
};
void node_set_frame_hooks(struct node *node,
                          struct node_frame_hooks hooks); /* before the server starts */
/* Starts its rounds. After rpc_server_start, so that peers can answer. */
int node_start(struct node *node) MUST_USE;
/* Waits: hands leadership over if it has it (bounded by an election timeout), fails what waits with
 * ERR_SHUTDOWN or ERR_LEADER_LOST, waits for its jobs. */
void node_stop(struct node *node);
void node_destroy(struct node *node);

/* References `payload`. `done` runs iff OK is returned. ERR_BUSY: mailbox full. Any thread. */
int node_propose(struct node *node, struct bytes payload, struct blob *owner, node_done_fn done,
                 void *context) MUST_USE;

/* Linearizable read: `serve(context, 0)` runs on the apply thread at a moment when the state
 * machine holds everything acknowledged before this call; or with ERR_NOT_LEADER, ERR_BUSY,
 * ERR_NO_QUORUM, ERR_SHUTDOWN. It may read the state machine and should be short. Any thread. */
int node_read(struct node *node, node_read_fn serve, void *context) MUST_USE;
/* The same for a `serve` that looks up only a few rows. Like a small write, it may run on an RPC thread
 * while the apply thread is idle. */
int node_read_small(struct node *node, node_read_fn serve, void *context) MUST_USE;
/* As node_read, on a replica in any role. The state machine holds everything that was acknowledged
 * `staleness_ms` before this call, so 0 is linearizable. ERR_NOT_LEADER: this replica lags, or no
 * leader has confirmed the read. */
int node_read_any(struct node *node, uint32_t staleness_ms, node_read_fn serve,
                  void *context) MUST_USE;

/* 0: another member leads now. ERR_NOT_LEADER; ERR_TRANSFER_FAILED: given up, this replica leads
 * on; ERR_TIMEOUT: leadership was given up but no leader is known yet. */
int node_transfer(struct node *node, uint64_t target, node_change_fn done, void *context) MUST_USE;
/* 0: committed. Errors of raft_core_propose_change at once; ERR_LEADER_LOST: unknown. */
int node_change_member(struct node *node, const struct raft_change *change, node_change_fn done,
                       void *context) MUST_USE;
/* If the group has no leader, also looks for the member at `address`. Changes no membership. */
void node_suggest_address(struct node *node, uint64_t id, const char *address);

/* Lets the group's level rise to what all members read, whoever keeps it. ERR_NOT_LEADER. It is done
 * when a later status says so: this leader may lose its office before. Any thread. */
int node_finish_upgrade(struct node *node) MUST_USE;
/* See replica_had_old_level. */
bool node_had_old_level(struct node *node);

/* A copy of the newest published status; any thread, no waiting. */
void node_status(struct node *node, struct node_status *out);
bool node_is_leader(struct node *node);
/* From whoever looks at the disk. Any thread. */
void node_set_room(struct node *node, enum node_room room);
/* For `ns`, avoids elections, and hands leadership to a voter that does not yield too. Any thread. */
void node_yield_leadership(struct node *node, uint64_t ns);
/* Lets the process add its own fields in node_fill_status. Set it before any RPC is served. */
typedef void (*node_status_fn)(void *context, struct msg_status_response *out);
void node_set_status_hook(struct node *node, node_status_fn hook, void *context);
/* How many more bytes of a Raft snapshot fit on the disk; 0: not known. Any thread. */
void node_set_snapshot_room(struct node *node, uint64_t bytes);
/* Limits each Raft snapshot that this replica sends (raft/replica/snapshot_pacer.h), also those in
 * progress. 0, the default: unlimited. Any thread. */
void node_set_snapshot_rate(struct node *node, uint64_t bytes_per_s);
/* False: commands that store more than there is are to be refused with ERR_NO_SPACE, since this leader's disk, or those
 * of a majority, are nearly full. Any thread, no waiting. */
bool node_stores_more(struct node *node);
struct node_space {
    enum node_shortage shortage;
    enum node_room room;     /* of this replica's disk */
    uint64_t usable_bytes;   /* below the reserve, half of its free space; 0: unknown */
    bool follower_exhausted; /* replica_follower_exhausted */
};
struct node_space node_space(struct node *node); /* any thread, no waiting */
/* state_machine_ops.promised_bytes. Any thread, no waiting. */
uint64_t node_promised_bytes(struct node *node);
/* How long programs wait for their commands here: those that this replica proposed since it began, from their coming
 * until they were applied. Entries count as one each, and not at all from NODE_LARGE_ENTRY_BYTES on: what a group copies
 * comes in such ones, and nobody waits for it. Any thread, no waiting. */
struct node_waits node_waits(const struct node *node);
/* The log time (state_machine.h) that an entry would carry if this replica led and made it now. Any thread. */
uint64_t node_log_time(struct node *node);
/* The log time at which this process first heard from a leader or proposed an entry; 0: not yet. Log time stands still
 * while all replicas are down, so an interval that contains this time may have lasted longer. Any thread. */
uint64_t node_joined_log_time(struct node *node);
/* How many rounds the loop has run. Asks for one more, so that the number is higher a moment later
 * if the loop lives, however quiet its group is. Any thread, no waiting. */
uint64_t node_rounds(struct node *node);
/* Which group this replica belongs to: drawn when that was founded, the same on all its replicas, and
 * never another once it is known. 0: none yet, or a group of the first release that was not given one
 * yet, as some replica still runs that. Any thread. */
uint64_t node_foundation(struct node *node);
/* ERR_WRONG_CLUSTER if a request for `instance_id` (proto/instance_id.h) is meant for another group.
 * A group made by `recover` also answers for the group that it replaces. Any thread. */
int node_check_instance(struct node *node, uint64_t instance_id) MUST_USE;
/* enum node_level: what all members can read. Any thread. */
uint32_t node_members_level(struct node *node);
/* For people: what `status` says of attention, with what to do about it. "" for a sound member. */
void node_attention_text(const struct node_status *status, char *out, size_t size);
/* What this room knows of Admin.Status: everything but version, config_number, shards and
 * state_hash, which stay as they are. Any thread. */
void node_fill_status(struct node *node, struct msg_status_response *out);

#endif
