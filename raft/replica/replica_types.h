/* The options, status and callbacks of a replica. The node (raft/runtime/node.h), which runs a replica
 * on threads, passes them through to its own callers, so they have its prefix. */
#ifndef RAFT_REPLICA_REPLICA_TYPES_H
#define RAFT_REPLICA_REPLICA_TYPES_H

#include "base/clock.h"
#include "base/error.h"
#include "base/vfs/vfs.h"
#include "proto/node_level.h"
#include "raft/core/core.h"
#include "raft/replica/state_machine.h"

struct msg_slow_parts; /* proto/messages/messages.h */
struct confirm_board;  /* raft/replica/confirm/confirm_board.h */
struct shared_log;     /* raft/wal/shared_log.h */

enum { NODE_COMMAND_BYTES_MAX = 12 * 1024 * 1024 }; /* one command; larger ones are ERR_TOO_LARGE */

/* A follower refuses a read if it has not received and reached the read index in this time. */
enum { NODE_READ_INDEX_TIMEOUT_MS = 250 };

struct node_member {
    uint64_t id;
    const char *address;
};

/* May a new group be founded under this cluster's name and this group's id? 0: nobody who would
 * know has heard of one. ERR_EXISTS: somebody has. ERR_GROUP_EXISTS: it is listed, and nobody knows
 * whether it has ever run. Others: it cannot be told yet, ask again. Asked again and again on the loop thread; must not block. */
typedef int (*node_may_found_fn)(void *context);

struct node_options {
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    /* holds identity, wal/, snapshot/, and the state machine's own folder; locked while open */
    const char *dir;
    bool dir_is_locked; /* by whoever calls: its file `lock` is not locked once more */
    /* Members the group starts with, used while this replica belongs to no group; later only to look
     * for a member that is not where the log has it, while there is no leader. The group is founded
     * when all of them were heard, have nothing, and `may_found` agrees; where a group is there
     * already, the replica waits to be taken back. Empty: a replica that waits to be added. */
    const struct node_member *members;
    size_t member_count;
    node_may_found_fn may_found; /* NULL: nobody else would know */
    void *may_found_context;
    /* Not 0: whoever starts the members has founded the group under this number, and none of them
     * asks: for tests, and for a group made of what is left of another. */
    uint64_t foundation;
    uint64_t tick_ns;               /* default 10 ms */
    uint32_t election_ticks;        /* default 30 (300 ms .. 600 ms) */
    uint32_t heartbeat_ticks;       /* default 10 (100 ms): at most ten heartbeats a second */
    uint32_t sole_voter_wait_ticks; /* as in struct raft_core_options; default 0 */
    bool lease_reads;
    /* The group's level does not rise while a member says this, so that an older version can take
     * over again, until node_finish_upgrade. A group that is founded now has the newest. */
    bool keeps_level;
    uint64_t
        slow_ns; /* an entry that takes longer gets a line in the log; 0: none does; the default */
    uint64_t mailbox_bytes_max; /* default 64 MiB */
    uint32_t mailbox_items_max; /* default 65,536 */
    /* one log entry made of many commands; default 1 MiB (a larger command goes alone) */
    uint64_t entry_bytes_max;
    /* flush the state machine and compact once the log is this long; default 64 MiB */
    uint64_t flush_log_bytes;
    uint64_t segment_bytes;              /* of the log; default 16 MiB */
    uint64_t cache_bytes_max;            /* log entries in memory; default 8 MiB */
    struct shared_log *shared_log;       /* may be NULL; must outlive the replica */
    struct confirm_board *confirm_board; /* the same */
    const struct clock *clock;
    const struct vfs *vfs;
    uint64_t seed;
};
struct node_options node_options_default(void);

/* Why a leader refuses writes that store more. */
enum node_shortage {
    NODE_SHORTAGE_NONE = 0,
    NODE_SHORTAGE_HANDOVER, /* a majority has space, and one of them is about to lead */
    NODE_SHORTAGE_RECENT,   /* no majority has space, but a compaction or restart may change that */
    NODE_SHORTAGE_LASTING,
};

/* On the disk of a replica. What each means is told at the top of replica_room.c. */
enum node_room {
    NODE_ROOM_ENOUGH = 0,
    NODE_ROOM_LITTLE, /* for nothing that can be refused */
    NODE_ROOM_NONE,   /* for nothing that can come later */
};

enum node_role { NODE_FOLLOWER = 1, NODE_CANDIDATE, NODE_LEADER, NODE_LEARNER };

/* Called on the loop thread; must not block. `term` and role as they are now; LEADER is told only
 * once the term has a commit (so that reads and proposals work). */
struct node_observer {
    void (*role_changed)(void *context, enum node_role role, uint64_t term, uint64_t leader_id,
                         const char *leader_address);
    /* The newest membership in the log, once it is committed: soon after the start, and after every
     * change. May be NULL. */
    void (*members_committed)(void *context, const struct raft_membership *membership);
    void *context;
};

/* What keeps a replica from being a sound, full member. */
enum node_attention {
    NODE_SOUND = 0,
    NODE_SEEKS_FIRST_MEMBER, /* to found the group it must hear attention_peer, which is silent */
    NODE_ASKS_WHO_KNOWS,     /* options.may_found cannot tell yet */
    NODE_KNOWN_ELSEWHERE, /* options.may_found has heard of the group, and nobody here has its data */
    NODE_PERHAPS_KNOWN,   /* the same, but it may never have had any */
    NODE_HAS_NOTHING,     /* the group is there: attention_peer belongs to it; this replica waits */
    NODE_LIES_ASIDE,      /* its data was damaged, and nobody is there to give it another copy */
    NODE_WAITS_TO_BE_ADDED,
    NODE_CATCHES_UP, /* its disk was replaced; it votes again once it has the data */
    NODE_REPLACED,   /* the group took another disk for this one */
    NODE_STRANGER,   /* attention_peer belongs to a group of another foundation */
    NODE_APPLY_STALLED,
    NODE_LOST_ENTRIES, /* its disk was reverted; it votes again once it has caught up */
    NODE_DIVERGED,     /* it has committed entries that its leader, attention_peer, lacks */
    NODE_SPLIT,        /* it was reverted to a time when it was the only voter */
    NODE_BEHIND,       /* see replica_lag.c */
};

struct node_status {
    struct raft_status raft;
    uint64_t foundation; /* 0: none yet */
    uint64_t incarnation;
    enum node_attention attention;
    uint64_t attention_peer;
    uint64_t group_commit; /* the highest commit index that it has heard of */
    enum node_role role;
    uint64_t log_bytes;
    /* Log time minus the monotonic clock, modulo 2^64. A leader keeps it for its whole term. */
    uint64_t log_time_less_clock_ns;
    char leader_address[RAFT_ADDRESS_BYTES_MAX]; /* "" when unknown */
    struct raft_progress progress[RAFT_MEMBERS_MAX];
    size_t progress_count;
};

/* Commit latency, as node_waits() describes it. */
struct node_waits {
    uint64_t count;
    uint64_t total_ns;
};
#define NODE_LARGE_ENTRY_BYTES (48u * 1024u)

/* The answer to a command: `error` 0 with what the state machine put into the result and where it
 * stands in the log; ERR_NOT_LEADER, ERR_BUSY, ERR_TOO_LARGE, ERR_SHUTDOWN: surely not executed;
 * ERR_LEADER_LOST: unknown. Exactly once, on the apply or loop thread; must not block. */
typedef void (*node_done_fn)(void *context, int error, struct raft_position position,
                             struct bytes result);
/* Inside a node_done_fn whose entry was slow (options.slow_ns): where the time went, as key=value pairs;
 * otherwise NULL. Valid until it returns. */
const char *node_slow_text(void);
/* The same in numbers, and returns how many milliseconds the entry took; only where that is not NULL. */
uint64_t node_slow_parts(struct msg_slow_parts *out);

/* The callback of node_read(). */
typedef void (*node_read_fn)(void *context, int error);
/* Inside a node_done_fn or node_read_fn that gets ERR_BUSY: whether the cause is a leader change,
 * and not overload. False everywhere else. */
bool node_refused_for_leader_change(void);

/* How an administrative request ended; exactly once iff OK was returned, on the loop or apply
 * thread; must not block. */
typedef void (*node_change_fn)(void *context, int error);

#endif
