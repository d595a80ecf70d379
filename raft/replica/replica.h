/* One replica as a single-threaded machine without threads, gRPC or a clock of its own: it owns the
 * Raft core, what waits for answers, the batching of commands, the read queue, the snapshots'
 * bookkeeping and the policy of compaction. node.c drives it with real threads; the simulator
 * drives the very same code over a virtual clock, a fake disk and a fake network.
 *
 *      events (one thread, "the loop")              jobs (blocking; one thread a worker)
 *   replica_tick ----------.
 *   replica_receive -------|                  env.submit
 *   replica_propose/read --+-> struct replica ------------> replica_jobs_run, on its worker
 *   replica_unreachable ---|      |                            |
 *   replica_job_done <-----'      | env.send(frame)            | env.send(held frames), answers
 *        ^                        v                            v
 *        '---------- the driver posts each job back -----------'
 *
 * After any number of events the owner calls replica_poll() once: that is when commands become an
 * entry, the core's output is taken, jobs are submitted and frames leave. While an entry of a
 * leader is on its way, small commands gather behind it for the next one (replica_commands.c).
 *
 * Workers. Jobs of one worker must run one after the other in the order they were submitted;
 * several that wait may be given to replica_jobs_run together (the persist worker then syncs once
 * for all: group commit). Then each is posted back to the loop in that order. What a worker owns is
 * listed in replica_internal.h; nothing is shared but through jobs.
 *     PERSIST     log writes and syncs, incoming snapshots, the identity file; sends what was held
 *                 for durability
 *     APPLY       the state machine: batches, reads, restore; answers clients; reads the log (its
 *                 only other reader)
 *     BACKGROUND  flushes, checkpoints, chunks of outgoing snapshots, spare segments
 *
 * Invariants of this layer (the core has its own):
 *   1. entries are applied in order, once, and only when committed AND durable here: the state
 *      machine never runs ahead of this replica's own log;
 *   2. an answer is given exactly once; 0 only when the entry at the position the command was
 *      proposed at, with that term, was applied here;
 *   3. a read runs on the APPLY worker after everything up to its confirmed index;
 *   4. a frame from another cluster, group or incarnation never reaches the core;
 *   5. the log is never compacted beyond what the state machine has made durable;
 *   6. after a poll commands wait only at a leader, behind an entry that is not committed. */
#ifndef RAFT_NODE_REPLICA_H
#define RAFT_NODE_REPLICA_H

#include "base/clock.h"
#include "base/vfs/vfs.h"
#include "raft/replica/outbox.h"
#include "raft/replica/replica_types.h"

enum {
    REPLICA_READS_WAITING_MAX = 65536, /* over it ERR_BUSY */
    /* Payload of commands that wait behind an entry on its way. What an entry costs however small
     * it is (appends, acknowledgements, syncs, an apply) is little beside more bytes than this, and
     * those are better on their way, too. */
    REPLICA_GATHERED_BYTES_MAX = 16 * 1024,
    /* Commands in the log that are not applied here: over it new ones are refused with ERR_BUSY.
     * What they hold stays in memory until they are answered, and a store may be slower than a log
     * for as long as it likes. */
    REPLICA_WAITING_BYTES_MAX = 128 * 1024 * 1024,
    /* one runs, one waits; more commits gather into the next */
    REPLICA_APPLY_JOBS_MAX = 2,
    REPLICA_APPLY_BYTES_MAX = 1024 * 1024, /* of entries given to the state machine as one batch */
    REPLICA_APPLY_COMMANDS_MAX = 65536,
    /* messages packed into one frame; a larger one goes alone */
    REPLICA_FRAME_BYTES_MAX = 4 * 1024 * 1024,
    REPLICA_LOG_RECYCLED_MAX = 17,  /* segments kept for reuse: what a flush of 256 MiB frees */
    REPLICA_PARKED_FRAMES_MAX = 64, /* waiting for a peer's incarnation to be written down */
    REPLICA_READS_LATELY_HEARTBEATS = 10, /* as long ago reads are thought to go on */
};

struct msg_frame;
struct replica;

enum replica_worker {
    REPLICA_PERSIST = 0,
    REPLICA_APPLY,
    REPLICA_BACKGROUND,
    REPLICA_WORKER_COUNT,
};

/* A piece of blocking work. The driver may use `next` while it has the job, and reads the other
 * fields before `ops`. */
struct replica_job {
    struct replica_job *next;
    enum replica_worker worker;
    const char *name; /* "write", "apply", ...: for traces and the simulator's latencies */
    bool is_small;    /* so little, and most likely all in memory, that a thread that has other
                         things to do may run it in passing */
    bool can_share;   /* it may be given to replica_jobs_run_shared */
    bool is_routine;  /* see replica_awaits_jobs */
    struct replica *replica;
    const struct replica_job_ops *ops;
};

struct replica_env {
    void *context;
    const struct clock *clock; /* loop only */
    const struct vfs *vfs;
    /* takes `frame`'s memory (left empty). Loop or any worker; must not block; may drop. */
    void (*send)(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind);
    /* Loop only. */
    void (*submit)(void *context, struct replica_job *job);
    /* The newest membership in the log, at create and whenever it changed. Loop only. May be NULL. */
    void (*members_changed)(void *context, const struct raft_membership *membership);
    /* Asks for a poll. Any thread; must not block. Needed only with a confirm_board. */
    void (*wake)(void *context);
    /* The replica has failed: `what` says why and what to do. Loop or any worker, and possibly more
     * than once. The replica sends and acknowledges nothing more. If this returns, the driver calls
     * replica_stop and returns every job. All proposals and reads have then been answered. */
    void (*fatal)(void *context, const char *what);
};

struct replica_options {
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    const char *dir;
    const struct node_member *members;
    size_t member_count;
    node_may_found_fn may_found;
    void *may_found_context;
    uint64_t foundation;
    uint32_t election_ticks;
    uint32_t heartbeat_ticks;
    uint32_t sole_voter_wait_ticks;
    bool lease_reads;
    bool keeps_level;
    bool omits_log_time; /* for tests: its frames carry no log time, as if none had arrived yet */
    uint64_t slow_ns;
    uint64_t entry_bytes_max;
    /* commands gather while so many entries are not committed yet; 0: they never wait; default 1 */
    uint32_t entries_ahead;
    uint64_t flush_log_bytes;
    uint64_t segment_bytes;
    uint64_t cache_bytes_max;
    uint32_t chunk_bytes_max;  /* of snapshot streams */
    uint64_t append_bytes_max; /* of entries sent at once; 0: as the core has it */
    uint64_t seed;             /* another one at every start */
    bool prewrite_segments;    /* false in the simulator */
    struct shared_log *shared_log; /* as in node_options, as is the next */
    struct confirm_board *confirm_board;
};
struct replica_options replica_options_default(void);
/* What a node's options say of its replica; borrows what they point to. */
struct replica_options replica_options_of(const struct node_options *options);

/* Opens the directory (not locking it: that is the driver's) and recovers; blocks on the disk.
 * Submits nothing. gives *out. Errors as node_create. `observer` may be NULL. */
int replica_create(const struct replica_options *options, const struct state_machine *sm,
                   const struct node_observer *observer, const struct replica_env *env,
                   struct replica **out, char *why, size_t why_size) MUST_USE;
/* takes. No job may be running; jobs not posted back must have been discarded. What still waits is
 * answered ERR_LEADER_LOST or ERR_SHUTDOWN. */
void replica_destroy(struct replica *replica);

/* ---- events, loop only ----------------------------------------------------------------------- */

void replica_tick(struct replica *replica);
/* So many of the ticks that are overdue a loop runs at once, at most, when it comes late. A leader
 * lives through every tick that has passed: its lease and its contact with a majority are counted
 * in them. For anybody else catching up would only make a slow moment look like a dead leader. As
 * of now: frames that were taken since may have changed it. */
uint32_t replica_ticks_at_once(const struct replica *replica);
/* So many ticks, if nothing else comes, lose nothing by being run late and at once. */
uint32_t replica_quiet_ticks(const struct replica *replica);
/* See raft_core_align_heartbeats. */
void replica_align_heartbeats(struct replica *replica, uint32_t elapsed);
/* Only for the core's functions that concern standbys. */
struct raft_core *replica_core(const struct replica *replica);
/* A frame as `send` of a peer got it. References it. Gives the sender's id, 0 when it was refused. */
uint64_t replica_receive(struct replica *replica, struct blob *frame);
/* The same for a caller that has already decoded `frame_bytes` into `frame`. */
uint64_t replica_receive_decoded(struct replica *replica, struct blob *frame_bytes,
                                 const struct msg_frame *frame);
/* Appends a frame for `peer` that has no messages, and only describes this replica. */
void replica_greeting(struct replica *replica, uint64_t peer, struct buf *out);
/* What its frames say about this process from now on (raft/runtime/claims.h). */
void replica_set_listen_port(struct replica *replica, uint16_t listen_port);
void replica_unreachable(struct replica *replica, uint64_t peer);
/* How much room its disk has from now on. */
void replica_set_room(struct replica *replica, enum node_room room);
void replica_yield_leadership(struct replica *replica, uint64_t ticks);  /* node_yield_leadership */
void replica_set_snapshot_room(struct replica *replica, uint64_t bytes); /* 0: not known */
void replica_set_snapshot_rate(struct replica *replica, uint64_t bytes_per_s); /* see node.h */
/* The connection with it was closed from there. */
void replica_peer_closed(struct replica *replica, uint64_t peer);
/* This replica has led the current term, and may have been resumed from a memory snapshot. It discards
 * its uncommitted entries of the term, and waits for the other voters as after a start. Call it right
 * after a poll. Returns whether there were such entries. */
bool replica_abandon_term(struct replica *replica);
/* As in node.h; what is refused is answered before this returns. */
void replica_propose(struct replica *replica, struct bytes payload, struct blob *owner,
                     node_done_fn done, void *context);
void replica_read(struct replica *replica, node_read_fn serve, void *context);
void replica_read_small(struct replica *replica, node_read_fn serve, void *context);
void replica_read_any(struct replica *replica, uint32_t staleness_ms, node_read_fn serve,
                      void *context);
/* For a driver that queues reads. It takes the arrival when it queues one, on any thread, and sets it
 * just before passing that read on. The read can then share a heartbeat that another group has sent
 * meanwhile. */
uint64_t replica_read_arrival(const struct replica *replica);
void replica_set_read_arrival(struct replica *replica, uint64_t arrival);
void replica_transfer(struct replica *replica, uint64_t target, node_change_fn done, void *context);
void replica_change_member(struct replica *replica, const struct raft_change *change,
                           node_change_fn done, void *context);
void replica_finish_upgrade(struct replica *replica); /* any thread */
/* True: a leader of this version has raised the group from a level before 0.4. The group forgets that
 * if all its replicas stop at once. Any thread. */
bool replica_had_old_level(const struct replica *replica);
/* A job that was run. takes. */
void replica_job_done(struct replica_job *job);
/* Refuses new work, answers what waits, submits nothing. It is not ticked nor polled any more; jobs
 * that are out still come back: wait for replica_is_idle. */
void replica_stop(struct replica *replica);

void replica_poll(struct replica *replica);

bool replica_is_idle(const struct replica *replica); /* no job is out */
void replica_status(struct replica *replica, struct node_status *out);
const struct raft_status *replica_raft_status(const struct replica *replica); /* of the last poll */
/* False: `peer` has answered all it was sent, and says no more before it is sent something. */
bool replica_awaits(const struct replica *replica, uint64_t peer);
enum node_role replica_role(const struct replica *replica);
uint64_t replica_log_time(const struct replica *replica); /* node_log_time; any thread */
/* node_joined_log_time; any thread */
uint64_t replica_joined_log_time(const struct replica *replica);
/* In Raft's sense: also before it has committed anything in its term, when no role tells. It did at
 * the last poll, and nothing that came since has ended it. */
bool replica_leads(const struct replica *replica);
/* False: it leads, and there is too little room on its disk, or on those of a majority, for commands that store more
 * than there is. They are to be refused: the replica itself takes any. */
bool replica_stores_more(const struct replica *replica);
enum node_shortage replica_shortage(const struct replica *replica);
/* During a shortage: whether a follower's disk cannot even take overwrites. */
bool replica_follower_exhausted(const struct replica *replica);
struct node_waits replica_waits(const struct replica *replica); /* node_waits; any thread */
/* It follows, its leader has served reads lately, and another member is away: so each read waits
 * until this replica has answered a heartbeat, which has nothing to do with its disk. */
bool replica_must_confirm_reads(const struct replica *replica);
/* Applying may have to wait right now: for the store below, or for who makes a snapshot of it. */
bool replica_apply_waits(const struct replica *replica);
/* False: nothing waits for the routine jobs of this worker to be returned, because the worker itself
 * sends their replies. The driver may then return them just before its next event or tick. Valid from
 * a poll until that event. */
bool replica_awaits_jobs(const struct replica *replica, enum replica_worker worker);
/* For tests: the core's transitions as lines (raft_core_set_trace). */
void replica_set_trace(struct replica *replica, raft_trace_fn trace, void *context);
/* For tests: the core's own invariants and this layer's. */
void replica_check(struct replica *replica);

/* ---- jobs ------------------------------------------------------------------------------------ */

/* Runs jobs of one worker, in this order. On that worker's thread. */
void replica_jobs_run(struct replica_job *const *jobs, size_t count);
/* Runs `can_share` jobs of any replicas of one shared log, with one sync for all. The jobs of each
 * replica must be adjacent and in order, and no other persist job of these replicas may run
 * meanwhile. One caller at a time for each shared log. A replica that fails does not stop the
 * others. Each replica's work runs in the scope in which the replica was created. */
void replica_jobs_run_shared(struct replica_job *const *jobs, size_t count);
/* Frees a job that will not be posted back (a crash in the simulator). takes */
void replica_job_discard(struct replica_job *job);

#endif
