/* The insides of a replica, shared by replica*.c only.
 *
 * Who owns what. The loop: everything in struct replica but `persist` and `apply`, which are
 * touched by jobs of that worker only (and by create and destroy, when no worker runs); the log
 * itself has rules of its own (wal.h). Constant after create, read by all: options, env, sm,
 * sender, paths. A job belongs to its worker between submit and done, else to the loop. */
#ifndef RAFT_NODE_REPLICA_INTERNAL_H
#define RAFT_NODE_REPLICA_INTERNAL_H

#include "base/rng.h"
#include "raft/replica/outbox.h"
#include "raft/replica/confirm/replica_confirm.h"
#include "raft/replica/replica.h"
#include "raft/replica/snapshot_pacer.h"
#include "raft/replica/storage/attachment.h"
#include "raft/replica/storage/identity.h"
#include "raft/replica/storage/snapshot_store.h"
#include "raft/wal/wal.h"
#include <stdatomic.h>

/* Overdue ticks of one that does not lead. They may be run behind a heartbeat that came after them,
 * which shortens every lease. */
#define REPLICA_LATE_TICKS(election_ticks) (3 + (election_ticks) / 8)

struct replica_job_ops {
    /* worker; NULL for persist jobs, which run as a batch */
    void (*run)(struct replica_job *job);
    void (*done)(struct replica_job *job); /* loop */
    /* frees; answers what it still carries with ERR_LEADER_LOST */
    void (*release)(struct replica_job *job);
};

/* ---- waiting commands and reads ---- */

struct command {
    struct bytes payload;
    struct blob *owner;
    node_done_fn done;
    void *context;
};

struct command_waiter {
    node_done_fn done;
    void *context;
};

/* Who waits for one entry that this replica proposed. */
struct entry_waiter {
    struct entry_waiter *next; /* by ascending index */
    struct raft_position position;
    size_t bytes;
    node_change_fn change_done; /* a membership change; then count is 0 */
    void *change_context;
    uint64_t came_ns;      /* its first command; 0: a membership change */
    uint64_t proposed_ns;  /* it became an entry */
    uint64_t durable_ns;   /* here; 0: not yet, as for the next */
    uint64_t committed_ns; /* a majority had it */
    uint32_t count;
    struct command_waiter commands[];
};

struct read_waiter {
    node_read_fn serve;
    void *context;
};

/* A follower's request for a read index. */
struct remote_read {
    uint64_t peer;
    uint64_t request_id;
};

/* Reads that share one confirmation. */
struct read_group {
    struct read_group *next;
    uint64_t context; /* as given to the core, or sent to the leader */
    uint64_t index;   /* once confirmed */
    uint32_t count;
    uint32_t small_count; /* of them, from replica_read_small */
    uint32_t capacity;
    struct read_waiter *reads;
    uint64_t requested_ns;
    uint64_t deadline_ns; /* 0: none */
    uint32_t remote_count;
    struct remote_read remotes[RAFT_MEMBERS_MAX];
};

/* See replica_read_index.c. */
struct follower_reads {
    struct read_group *queued; /* one group or NULL, like the next */
    struct read_group *requested;
    uint64_t leader;             /* that `requested` was sent to */
    struct raft_position newest; /* the last read index, in any role; zero: none yet */
    uint64_t newest_requested_ns;
};

struct transfer_waiter {
    struct transfer_waiter *next;
    node_change_fn done;
    void *context;
    uint32_t ticks_left;
};

/* ---- workers ---- */

struct persist_worker {
    struct wal *wal;
    bool unsynced; /* something was written since the last sync */
    bool syncs_alone; /* the current shared commit does not cover it */
    struct snapshot_staging staging;
    struct identity stored; /* as it is on disk */
    bool has_loss_marker;
};

struct apply_worker {
    uint64_t applied;      /* last index given to the state machine */
    uint64_t slow_told_ns; /* when a slow entry last had a line in the log */
    struct sm_command *commands;
    size_t command_capacity;
    struct buf *results;
    size_t result_capacity;
};

/* See replica_stall.c. The loop owns all but `progress`. */
struct apply_stall {
    _Atomic uint64_t progress; /* batches and jobs that the apply worker has finished */
    uint64_t progress_seen;    /* at the last tick */
    uint32_t job_count;        /* of any kind that the apply worker holds */
    uint64_t waited_ticks;     /* without progress */
    uint64_t slow_until_tick;
    uint64_t transfer_term; /* in which this stall started a leadership transfer; 0: none */
    uint64_t yields_until_tick;
    bool is_stalled;
};

/* See replica_loss.c. Loop. */
struct entry_loss {
    struct raft_position committed; /* the newest that any peer has reported */
    uint64_t id;                    /* 0: this replica is not known to have lost entries */
    struct raft_position lost;      /* the newest entry that it is known to have lost */
    struct raft_position goal;      /* a commit of the current leader; zero: none was heard yet */
    uint64_t diverged_term;         /* whose leader lacks entries that are committed here */
    uint64_t diverged_leader;
    struct raft_position abandoned; /* where the log ended before replica_abandon_term */
    uint64_t led_term;              /* the last in which this process was the leader; 0: none */
    uint64_t led_before_start;      /* the same for earlier processes */
    uint64_t heard_tick;            /* when the last frame came from any peer */
    uint64_t joined_tick;       /* when its last isolation ended; 0: the start of this process */
    bool is_split;              /* it was reverted to a time when it was the only voter */
    bool has_known_leader;      /* since joined_tick */
    bool has_ever_known_leader; /* since the start of this process */
};

/* See replica_only_voter.c. Loop. */
struct voter_span {
    struct raft_position last; /* of the newest committed membership */
    uint64_t voter;            /* its only voter; 0: it has several */
    uint64_t first;            /* the index of the span's first membership */
    uint64_t stored_first;     /* the marker's contents */
    uint64_t stored_last;
    uint64_t stored_instance_id;
};

/* See replica_lag.c. Loop. */
struct apply_lag {
    uint64_t goal; /* an index; 0: no leader was heard yet */
    uint64_t due_ns;
    bool is_behind;
};

/* A snapshot that can be sent. Loop: all but `reader`, which is the background worker's. `header`
 * is written by the loop before the first chunk is asked for. */
struct outgoing_snapshot {
    struct outgoing_snapshot *next;
    struct raft_snapshot snapshot;
    char *dir;
    struct sm_snapshot_reader *reader;
    uint8_t header[SNAPSHOT_HEADER_BYTES];
    uint32_t unused_ticks;
    uint64_t last_offset;                   /* of the chunk that was sent last */
    uint64_t stalled_ticks;                 /* since that offset changed */
    uint64_t chunk_peers[RAFT_MEMBERS_MAX]; /* whose chunk is being read; 0: free place */
    uint32_t chunk_count;
};

/* Where the log was `bytes` long, for keeping some of it behind what was flushed. */
struct log_mark {
    uint64_t index;
    uint64_t bytes; /* appended up to and including index, since the start of this process */
};

struct compaction {
    struct log_mark *marks; /* ascending; LOG_MARKS_PER_FLUSH of them from one flush to the next */
    size_t mark_count;
    size_t mark_capacity;
    uint64_t appended_bytes;      /* since start, plus what the log held then */
    uint64_t base_bytes;          /* of that, what was compacted away */
    uint64_t flush_at_bytes;      /* appended_bytes that start the next flush */
    struct raft_position durable; /* of the state machine, after the newest flush */
    uint64_t snapshot_bytes;      /* of the newest one that was made */
    bool flushing;
    bool compacting;
};

/* What a peer's newest frame said of it. Loop. */
struct peer_seen {
    uint64_t id;
    uint64_t incarnation;
    uint64_t foundation;
    uint64_t tick;                /* when it came */
    uint64_t first_tick;          /* when the first came from this disk since loss.joined_tick */
    struct raft_position members; /* where its newest membership stands */
    struct raft_position last;    /* of its log; these three only from frames that count */
    struct raft_position stored;  /* the newest committed entry that this disk ever had */
    uint64_t loss_id;
    uint32_t reads; /* enum node_level */
    bool keeps_level;
    bool little_room;
    bool disk_exhausted;
    bool apply_slow;
    bool empty;
    bool knows_us; /* it was an answer to somebody who has heard this very disk */
    bool gone;     /* its connection has closed since */
};

struct replica {
    struct replica_options options; /* dir is a private copy, members is not kept */
    struct replica_env env;
    struct scope *scope; /* of replica_create */
    struct state_machine sm;
    struct node_observer observer;
    struct outbox_sender sender;
    char *dir;
    char *wal_dir;
    char *snapshot_dir;

    struct raft_core *core;
    struct raft_status status; /* refreshed by every poll */
    struct rng rng;
    bool stopping;
    atomic_bool dead; /* set before env.fatal is called; any thread */
    bool polled_once;
    uint32_t jobs_out;
    struct outbox outbox;

    /* peers' identities */
    struct identity identity;
    bool identity_writing;
    bool identity_dirty;
    struct blob *parked[REPLICA_PARKED_FRAMES_MAX];
    uint32_t parked_count;
    uint64_t refused_logged_ns;
    struct peer_seen seen[IDENTITY_PEERS_MAX];
    uint32_t seen_count;
    bool sender_stale; /* `sender` is to be made anew before the next frame leaves */

    /* how this replica comes to belong to a group: replica_founding.c */
    struct raft_membership first_members; /* of a group that it may found; else count 0 */
    bool founding;                        /* the group is being written down */
    bool data_aside;                      /* it began anew because its data was damaged: damage.h */
    int may_found;                        /* what options.may_found said last */
    uint64_t stranger;                    /* a member that belongs to another foundation; 0: none */
    uint64_t replaced_tick;               /* when a member last spoke to another disk; 0: never */
    uint64_t heal_tick;                   /* when the leader last looked after its members */
    uint64_t heal_commit;                 /* what was committed then */
    atomic_bool finishes_upgrade;         /* nobody keeps the level any more; any thread */
    atomic_bool had_old_level;

    struct voter_span span;
    struct entry_loss loss;
    struct apply_lag lag;

    /* replica_room.c */
    enum node_room room; /* of this replica's disk */
    uint64_t snapshot_room_bytes;
    uint64_t snapshot_warn_tick; /* no warning about a snapshot that does not fit before it */
    enum node_shortage shortage;
    uint64_t shortage_tick; /* since when no majority has had space */
    uint64_t floor_bytes;   /* half of snapshot_room_bytes when NODE_ROOM_NONE began; else 0 */
    bool follower_exhausted;
    uint64_t room_handover_tick; /* when it last tried to hand over for want of room; 0: never */

    uint64_t greeted_tick;         /* when all members were last sent something */
    uint64_t greetings_since_news; /* since the start, or since a peer became known */

    /* log time: what it was when it was last learnt, and the monotonic clock then */
    uint64_t log_time_ms;
    uint64_t log_time_at_ns;
    bool log_time_behind_install; /* learnt from an entry that came after the last snapshot */
    /* both as one number, modulo 2^64, for other threads */
    _Atomic uint64_t log_time_less_clock_ns;
    /* see node_joined_log_time */
    _Atomic uint64_t joined_log_time_ms;
    uint64_t log_time_floor_ms;     /* of the newest entry: log time is never set below it */
    uint64_t leader_time_term;      /* the last term whose leader sent its log time; 0: none */
    uint64_t leader_time_offset_ns; /* that log time minus the monotonic clock, modulo 2^64 */
    _Atomic uint64_t waits_count; /* see node_waits; written by what applies, read by any thread */
    _Atomic uint64_t waits_total_ns;

    struct command *commands; /* no entry yet: since the last poll, or behind one on its way */
    size_t command_count;
    uint64_t command_bytes;     /* their payload */
    uint64_t commands_since_ns; /* when the first of them came */
    size_t command_capacity;
    struct entry_waiter *waiters; /* proposed, not yet given to the apply worker */
    uint64_t next_apply_tick; /* until then, a follower may collect entries */
    uint64_t measured_handed; /* `handed` at the start of this heartbeat interval */
    bool applies_often;       /* more than two entries per tick in the last one */
    uint64_t durable_ns;      /* when a leader's last write became durable */
    struct entry_waiter *waiters_last;
    uint64_t waiting_bytes; /* of their entries */
    struct transfer_waiter *transfers;

    struct read_group *reads_new;   /* since the last poll; one group or NULL */
    struct read_group *reads_asked; /* given to the core, oldest first */
    struct read_group *reads_asked_last;
    struct read_group *reads_confirmed; /* by the core; waiting for `handed` to reach their index */
    struct follower_reads follower_reads;
    uint64_t read_context;
    uint32_t reads_waiting;
    uint64_t heartbeat_tick; /* when the newest of another leader came; 0: never */
    uint64_t confirmed_tick; /* when one last came that was for a read; 0: never */

    uint64_t commit;
    uint32_t committed_level; /* of a committed membership, as of the last plain write */
    uint64_t handed; /* entries up to here were given to the apply worker */
    uint32_t apply_jobs;
    struct apply_stall stall;
    /* an install is with the persist worker: nothing more is handed until it is done */
    bool install_pending;
    uint64_t restore_index; /* newest snapshot given to the apply worker */

    struct outgoing_snapshot *outgoing; /* offered to the core; newest first */
    bool snapshot_making;
    uint64_t snapshot_retry_at_tick; /* not before: the last one could not be made */
    /* made, but ahead of what the core knows to be applied */
    struct outgoing_snapshot *snapshot_unoffered;
    struct snapshot_pacer pacer;
    struct chunk_job *paced_chunks; /* that are not due yet */
    struct compaction compaction;
    _Atomic uint64_t attached_bytes; /* beside the log's segments; written by the persist worker */
    bool spares_making;
    uint64_t spares_at_tick; /* when to look again */
    uint32_t spare_segments; /* as the log wants them */
    uint64_t tick_count;

    enum node_role role_told;
    uint64_t term_told;
    uint64_t leader_told;
    bool status_news;       /* the core said that state, term, leader or membership changed */
    bool members_unsettled; /* the newest membership was not committed yet */
    uint32_t members_told;  /* checksum of the membership last told */
    uint32_t disk_handovers_told;

    struct persist_worker persist;
    struct apply_worker apply;
    struct replica_confirm confirm;
};

/* Whole entries are written and read through this. */
static inline struct attached_log replica__log(struct replica *replica)
{
    return (struct attached_log){replica->persist.wal, replica->env.vfs, replica->wal_dir,
                                 &replica->sm, &replica->attached_bytes};
}

/* replica.c */
void replica__submit(struct replica *replica, struct replica_job *job);
/* An outbox_send_fn whose context is the replica. A dead replica drops the frame. Any thread. */
void replica__send(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind);
void replica__job_init(struct replica_job *job, struct replica *replica, enum replica_worker worker,
                       const char *name, const struct replica_job_ops *ops);
__attribute__((format(printf, 2, 3))) void replica__fatal(struct replica *replica,
                                                          const char *format, ...);
/* The same for what the disk did not do: `format` says what, and this why, and what to do. Damage is noted
 * for the next start (damage.h). */
__attribute__((format(printf, 3, 4))) void replica__disk_failed(struct replica *replica, int error,
                                                                const char *format, ...);

/* replica_recover.c */
int replica__recover(struct replica *replica, const struct replica_options *options, char *why,
                     size_t why_size);

/* replica_peers.c */
void replica__identity_check_members(struct replica *replica);
void replica__identity_stored(struct replica *replica);
void replica__parked_drop(struct replica *replica);
void replica__greet_tick(struct replica *replica);
/* NULL: it was never heard. */
const struct peer_seen *replica__seen(const struct replica *replica, uint64_t id);
void replica__peer_gone(struct replica *replica, uint64_t id);
/* Heard so lately that it is surely still there. */
bool replica__is_there(const struct replica *replica, const struct peer_seen *seen);
/* Whether a membership at `position` is newer than the newest we know. */
bool replica__is_newer_membership(const struct replica *replica, struct raft_position position);
/* Makes what frames say of us and of their receivers anew, if it has changed. */
void replica__sender_refresh(struct replica *replica);
/* The peers' identities, or our own, are to be written down. */
void replica__identity_changed(struct replica *replica);

/* replica_founding.c */
enum peer_verdict {
    PEER_KNOWN,  /* its messages count */
    PEER_ASKS,   /* its questions count, its answers do not */
    PEER_GREETS, /* that it was heard is all there is to it */
    PEER_PARK,   /* once what it taught us is written down */
    PEER_REFUSE,
};
struct msg_frame;
bool replica__is_empty(const struct replica *replica);
bool replica__is_other_instance(const struct replica *replica, uint64_t instance_id);
bool replica__says_it_is_empty(const struct replica *replica);
/* Is it of our group, and does it mean this disk? `reason` and `advice` of a refusal. */
enum peer_verdict replica__judge_group(struct replica *replica, const struct msg_frame *frame,
                                       const char **reason, const char **advice);
void replica__founding_tick(struct replica *replica);
void replica__founded(struct replica *replica, const struct raft_membership *membership);
/* The newest membership is committed: what it says of the foundation is settled. */
void replica__foundation_committed(struct replica *replica);
enum node_attention replica__attention(const struct replica *replica, uint64_t *peer);

/* replica_heal.c */
void replica__heal_tick(struct replica *replica);
bool replica__may_change_members(const struct replica *replica);
/* Proposes the incarnations and the level that the membership lacks. False: it lacks nothing. */
bool replica__identify_members(struct replica *replica);

/* legacy/replica_old_level.c */
/* While this is true, a leader does not serve. */
bool replica__has_old_level(const struct replica *replica);
void replica__old_level_poll(struct replica *replica);
void replica__old_level_tick(struct replica *replica);
/* Returns false if the message is of another kind. */
bool replica__old_level_receive(struct replica *replica, const struct raft_message *message);

/* replica_loss.c */
/* Reads the loss markers. Before any worker runs. */
int replica__loss_recover(struct replica *replica);
void replica__loss_note_role(struct replica *replica); /* after the status was refreshed */
/* For every frame: a reverted only voter may refuse its later peers. */
void replica__loss_check_split(struct replica *replica, const struct msg_frame *frame);
/* Takes the evidence in a frame that counts, before its messages. `seen` is its sender. */
void replica__loss_receive(struct replica *replica, const struct msg_frame *frame,
                           struct peer_seen *seen);
/* False: the message must not reach the core. May remove a heartbeat's commit index. */
bool replica__loss_admits(struct replica *replica, const struct msg_frame *frame,
                          struct raft_message *message);
/* Puts the current evidence into `sender`. */
void replica__loss_stamp(struct replica *replica);
void replica__loss_tick(struct replica *replica);
/* Writes a loss marker in the background. `name` is static. */
void replica__store_marker(struct replica *replica, const char *name,
                           struct raft_position position);

/* replica_only_voter.c */
int replica__only_voter_recover(struct replica *replica);
void replica__only_voter_stamp(struct replica *replica); /* in every poll */
/* Whether this replica is the only voter, and lacks an entry that the sender has committed. */
bool replica__only_voter_lacks_commit(const struct replica *replica, const struct msg_frame *frame);
/* Whether the sender has committed past a membership that is committed here, without having it. */
bool replica__skipped_membership(const struct replica *replica, const struct msg_frame *frame);

/* replica_lag.c */
uint64_t replica__group_commit(const struct replica *replica);
void replica__lag_tick(struct replica *replica);

/* replica_room.c */
void replica__room_tick(struct replica *replica);
/* False: there is no room for it here, and it is as good as lost on the way. */
bool replica__takes(struct replica *replica, const struct msg_frame *frame,
                    const struct raft_message *message);

/* replica_commands.c */
uint64_t replica__log_time(const struct replica *replica);
/* There is, or was, an entry with this time: our reckoning is not behind it. */
void replica__log_time_seen(struct replica *replica, uint64_t time_ms);
/* The newest entry of the log carries it, or what stands for entries that are gone: log time goes on from there. */
void replica__log_time_follow(struct replica *replica, uint64_t time_ms);
/* On the leader: puts the current log time into `sender`, for the frames that are sent now. */
void replica__log_time_stamp(struct replica *replica);
/* Adopts the log time of a frame from the current leader. Other frames change nothing. */
void replica__log_time_receive(struct replica *replica, const struct msg_frame *frame);
/* Makes entries of all that wait, or answers why not. */
void replica__commands_flush(struct replica *replica);
/* What waits is so little that it may go on waiting behind an entry on its way. */
bool replica__commands_gather(const struct replica *replica);
void replica__reads_flush(struct replica *replica);
void replica__reads_confirmed(struct replica *replica, const struct raft_read_ready *ready);
/* Takes the waiters of positions up to `index` off the queue. */
struct entry_waiter *replica__waiters_take(struct replica *replica, uint64_t index);
/* Takes the reads that may run once `index` is applied. */
struct read_group *replica__reads_take(struct replica *replica, uint64_t index);
void replica__waiters_fail_lost(struct replica *replica);
void replica__transfers_check(struct replica *replica, bool ticked);
void replica__waiting_fail_all(struct replica *replica);
void replica__waiter_fail(struct entry_waiter *waiter, int error);   /* takes one */
void replica__waiters_fail(struct entry_waiter *waiters, int error); /* takes the list */
void replica__read_group_serve(struct read_group *group, int error); /* takes one */
/* Takes a group that is on no list and still counts as waiting. */
void replica__read_group_fail(struct replica *replica, struct read_group *group, int error);
/* Returns *slot, which it creates if it is NULL. */
struct read_group *replica__read_group(struct read_group **slot);
/* Adds a read to that group, or refuses it and leaves *slot unchanged. */
void replica__read_add(struct replica *replica, struct read_group **slot, node_read_fn serve,
                       void *context);

/* replica_read_index.c */
/* False: the message is for the core. */
bool replica__read_index_receive(struct replica *replica, const struct raft_message *message);
/* The core has confirmed the group with `index`, or has refused it (0). */
void replica__read_index_decided(struct replica *replica, const struct read_group *group,
                                 uint64_t index);
void replica__read_index_poll(struct replica *replica);

/* replica_stall.c */
void replica__stall_tick(struct replica *replica);

/* replica_slow.c */
void replica__entries_stamp(struct replica *replica); /* after the core's status was refreshed */
/* Apply worker, around the answers to those who wait for the entry: tells it if it was slow. */
void replica__entry_applied(struct replica *replica, const struct entry_waiter *waiter);
void replica__entry_answered(void);

/* replica_persist.c */
void replica__write_submit(struct replica *replica, const struct raft_ready *ready);
void replica__compact_submit(struct replica *replica, struct raft_position base,
                             const struct raft_membership *membership);
void replica__identity_submit(struct replica *replica);
void replica__found_submit(struct replica *replica, const struct raft_membership *membership);
void replica__persist_run(struct replica_job *const *jobs, size_t count);

/* replica_apply.c */
void replica__apply_tick(struct replica *replica);
void replica__apply_hand(struct replica *replica);
/* Whether entries wait for a job of the apply worker to return. */
bool replica__apply_has_backlog(const struct replica *replica);
void replica__restore_submit(struct replica *replica, const struct raft_snapshot *snapshot,
                             const char *ready_path);
void replica__load_submit(struct replica *replica, const struct raft_load *load);
void replica__apply_deinit(struct replica *replica);

/* replica_snapshot.c */
void replica__chunk_submit(struct replica *replica, const struct raft_message *message);
void replica__snapshots_tick(struct replica *replica);
void replica__snapshots_offer(struct replica *replica);
void replica__snapshots_deinit(struct replica *replica);

/* replica_compact.c */
void replica__compaction_init(struct replica *replica);
void replica__compaction_appended(struct replica *replica, const struct raft_entry *entries,
                                  size_t count);
void replica__compaction_truncated(struct replica *replica, uint64_t from);
void replica__compaction_reset(struct replica *replica);
/* The log has used up half of what is kept for the receiver of a snapshot. */
bool replica__log_outruns_snapshot(const struct replica *replica);
void replica__compaction_tick(struct replica *replica);
void replica__compaction_deinit(struct replica *replica);

#endif
