/* The driver of a group's moves, as a pure machine: no threads, no clock, no network. It looks at
 * the replicated shard table and says what to propose and whom to ask; it remembers nothing that
 * matters, so a new leader's driver goes on where the old one was, and two drivers at once do no
 * harm (every command is fenced).
 *
 *   what the table shows                    what is done
 *   a newer config exists, all settled, or  fetch config N+1, propose CONFIG
 *   only others have still to take shards
 *   a shard PULLING                         Open, Read -> CHUNK ..., Totals -> INSTALL
 *   ... that its source still serves        Open -> PULL_LIVE, ReadLive -> CHUNK ..., Changes -> CHANGES
 *                                           until little is left, HandOver, and on as above;
 *                                           while it does not get less, the source slows writes down
 *   ... that a config still gives to its    the same, but in the place of HandOver the source is asked whether it
 *   source: a job                           could, and the controllers are told: HAND_OVER_JOBS
 *   ... whose source keeps changes for      History -> HISTORY ..., before each Changes and before INSTALL
 *   watchers
 *   a shard PULLING that is to be cleared   STEP ...
 *   a shard DROPPING                        STEP ...
 *   a range shard after a split or merge    INHERIT ...
 *   a pending drop                          Drop, TELL_MOVED -> DROP_CONFIRMED
 *   a shard leaving, or FROZEN and held,    TAKE_BACK
 *   that the newest config gives back to us
 *   the same, and whom it was given to has  the controllers are asked for a config that gives it back: TAKE_SHARD_BACK
 *   not come forward for TAKE_BACK_AFTER_NS
 *   notes for a destination that did not    STEP ...
 *   get the shard
 *   a shard PULLING that its source has     GIVE_UP, STEP ...
 *   taken back
 *   more notes for a destination than a     FORGET ...
 *   shard may have
 *   a live copy whose notes are given up    PULL_ANEW, STEP ..., PULL_BEHIND, and on as above
 *   a recovery in progress                  fetch configs and statuses -> RECOVERY_VERDICTS
 *   sessions                                EXPIRE, round after round
 *   deletes without change numbers, and     NUMBER_DELETES, once
 *   members that can all read of them
 *   the same of keys that expire            TIME, once
 *   keys that have expired                  REMOVE_ENDED, shard after shard
 *   request records that have expired       EXPIRE_REQUESTS, likewise
 *   other replicas of this group listed     UPDATE_MEMBERS, told to the controllers
 *   in the newest config than its log has,
 *   or no foundation
 *
 * One source group that does not answer holds up nobody else: its tasks give their places back and
 * it is asked again after a back-off. */
#ifndef SHARDKV_MOVE_MOVER_H
#define SHARDKV_MOVE_MOVER_H

#include "base/rng.h"
#include "proto/node_level.h"
#include "raft/core/types.h"
#include "shardkv/machine/kv_machine.h"

struct mover;
struct msg_status_response;

struct mover_options {
    uint64_t group_id;
    uint64_t seed;
    uint32_t chunk_bytes; /* default MOVE_CHUNK_BYTES */
    /* While its source serves the shard nobody waits for the copy, but programs' commands wait behind each piece in
     * this group's log; default 256 KiB */
    uint32_t live_chunk_bytes;
    uint32_t sst_chunk_bytes;    /* under `moves limit max`; default MOVE_SST_CHUNK_BYTES */
    uint64_t call_timeout_ns;    /* default 5 s */
    uint64_t backoff_min_ns;     /* default 50 ms */
    uint64_t backoff_max_ns;     /* default 2 s */
    uint64_t expire_interval_ns; /* between two rounds over all shards; default 5 min */
    uint64_t poll_interval_ns;   /* ask for the next config even if none is known; default 5 s */
    /* What kv_live_steps says, asked of shards that nobody has taken for long; NULL: nobody comes forward. */
    uint64_t (*steps)(void *context, uint32_t shard);
    /* What change_log_imported says on this replica; NULL: no history is fetched. */
    uint64_t (*imported)(void *context, uint32_t shard);
    /* For people: programs write to the shard of this move as fast as it is copied. May be NULL. */
    void (*outrun)(void *context, uint32_t shard, uint64_t number);
    void *context;
};
struct mover_options mover_options_default(uint64_t group_id, uint64_t seed);

enum {
    MOVER_PULLS_MAX = 4,
    /* of these, ahead of a config: what a config gives never waits for them */
    MOVER_COPIES_MAX = 3,
    MOVER_DROPS_MAX = 4,
    MOVER_STEPS_MAX = 2,
    MOVER_BACKS_MAX = 4,
    MOVER_TASKS_MAX = MOVER_PULLS_MAX + MOVER_DROPS_MAX + MOVER_STEPS_MAX + MOVER_BACKS_MAX + 8,
};

enum mover_action_kind {
    MOVER_PROPOSE = 1,
    MOVER_CALL,
    MOVER_FETCH_CONFIG,
    MOVER_FETCH_STATUS, /* address, from_group, from_instance_id, timeout_ns */
    MOVER_UPDATE_MEMBERS,
    /* What the controllers are asked for or told, as mover_encode_change says it: */
    MOVER_HAND_OVER_JOBS,  /* the config that gives us their shards */
    MOVER_TAKE_SHARD_BACK, /* the config that gives us back what nobody took */
    MOVER_TELL_MOVED,      /* how long commands on a shard had to wait until it was here */
};
enum mover_verb {
    MOVER_OPEN = 1,
    MOVER_READ_LIVE,
    MOVER_CHANGES,
    MOVER_HAND_OVER,
    MOVER_READ,
    MOVER_TOTALS,
    MOVER_DROP,
    MOVER_HISTORY,
};

struct mover_action {
    enum mover_action_kind kind;
    uint64_t id;        /* goes back with the answer; every action wants exactly one */
    struct buf payload; /* PROPOSE: given */
    bool ingest;        /* PROPOSE: a CHUNK that should become a CHUNK_SST (kv_ingest.h) */
    /* UPDATE_MEMBERS: given */
    struct config_group *members;
    uint64_t former;    /* foundation of the group that this one was made of; 0: none */
    uint64_t number;    /* FETCH_CONFIG, CALL */
    uint64_t applied;   /* FETCH_CONFIG: as in QueryRequest; with `from_group`, it may skip */
    uint32_t job_count; /* HAND_OVER_JOBS: their numbers */
    uint64_t jobs[MOVER_COPIES_MAX];
    /* TAKE_SHARD_BACK: config by which it is wanted back; with `shard`, `number`, */
    uint64_t newest;
    uint64_t waited_ms;   /* and, as of TELL_MOVED, this */
    enum mover_verb verb; /* CALL, and all below */
    char address[ADDRESS_BYTES_MAX];
    uint32_t shard;
    uint64_t from_group;
    uint64_t from_instance_id; /* 0: not known */
    uint64_t to_group;
    struct buf after_row;  /* READ, READ_LIVE: given */
    uint64_t after_change; /* CHANGES, HISTORY */
    bool brakes;           /* CHANGES, HISTORY: the source is to throttle writes to the shard */
    bool rows_end;         /* we can take keys that expire */
    uint32_t bytes_max;
    uint64_t timeout_ns;
};
void mover_action_deinit(struct mover_action *action);
/* The ChangeJobsRequest of the last three kinds; without a session, since done twice, or late, it changes nothing. */
void mover_encode_change(const struct mover_action *action, uint64_t cluster_id, uint64_t group_id,
                         struct buf *out);

/* What a call was answered with: `error` of the call itself or of the response. */
struct mover_reply {
    int error;
    const char *leader_address; /* NOT_LEADER; "" or NULL: unknown */
    bool live;                  /* OPEN: it is served on */
    struct bytes rows;          /* READ, READ_LIVE, CHANGES */
    uint32_t rows_crc32c;
    struct bytes last_row;
    bool end;
    uint64_t to_change; /* CHANGES. OPEN: behind which one they begin for a new copy */
    bool frozen;
    bool strained;      /* programs wait for the source longer than usual */
    uint64_t write_bytes_per_s; /* of the source's clients */
    uint64_t row_count; /* TOTALS */
    uint64_t row_bytes;
    uint64_t checksum;
    uint64_t waited_ms;     /* TOTALS, DROP: since the shard froze; 0: not known */
    uint64_t shard_time_ms; /* TOTALS: the shard's clock at the source; 0: not known */
    bool has_history;       /* the source keeps changes for watchers */
    struct key_sample sample;
};

struct mover *mover_create(const struct mover_options *options); /* gives */
void mover_destroy(struct mover *mover);

/* Not leader: everything under way is forgotten, and later answers to it are ignored. */
void mover_set_leader(struct mover *mover, bool leader);
void mover_set_table(struct mover *mover,
                     struct kv_table *table); /* takes a reference of its own */
/* Which group this is (node_foundation; 0: not known yet), and its level (node_members_level),
 * which it reports to the controllers. */
void mover_set_group(struct mover *mover, uint64_t foundation, uint32_t level);
/* Unix time, for the version floor of shards that restart empty. */
void mover_set_clock(struct mover *mover, uint64_t clock_us);
/* What log time it is now (node_log_time); it goes on with `now_ns`. */
void mover_set_log_time(struct mover *mover, uint64_t log_time_ms, uint64_t now_ns);
/* This replica's store has more than its disk has taken (kv_machine_is_crowded). What fills it waits then, for a
 * while, rather than the commands of programs. */
void mover_set_crowded(struct mover *mover, bool crowded, uint64_t now_ns);
/* Programs wait for this group longer than they usually do (strain.h). Copies and deletions give way to them. */
void mover_set_strained(struct mover *mover, bool strained);
/* This group's disks are nearly full. What can wait is not copied here, however long that lasts. */
void mover_set_full(struct mover *mover, bool full);
/* The result of kv_ingest_bytes_max. */
void mover_set_ingest_bytes_max(struct mover *mover, uint64_t bytes);
/* A CHUNK_SST failed verification. The shard's copy restarts, and this mover ingests no more. */
void mover_ingest_failed(struct mover *mover, uint32_t shard);
/* What kv_live_forgettable says. */
void mover_set_forgettable(struct mover *mover, struct kv_forgettable forgettable);
/* The newest config that is known; takes a reference of its own. Older ones than it has are
 * ignored, unless other controllers made them. Groups are asked at the addresses that it lists, whatever config their
 * shards move under: a group may have been replaced, replica by replica, since that one was made. */
void mover_set_newest(struct mover *mover, struct config_share *config);
/* The group's newest committed membership; never one that may yet be undone. Copies. Older ones
 * than it has are ignored. */
void mover_set_members(struct mover *mover, const struct raft_membership *members);

/* Answers. `config`: the bytes of Config, empty on an error. `answer`: what the command was
 * answered with. */
void mover_fetched(struct mover *mover, uint64_t id, int error, struct bytes config,
                   uint64_t now_ns);
/* `status` NULL: the call failed. */
void mover_status_fetched(struct mover *mover, uint64_t id,
                          const struct msg_status_response *status);
/* To UPDATE_MEMBERS, HAND_OVER_JOBS and the two behind it. `config_number`: of the answer. */
void mover_updated(struct mover *mover, uint64_t id, int error, uint64_t config_number,
                   uint64_t now_ns);
void mover_proposed(struct mover *mover, uint64_t id, int error, int answer, uint64_t now_ns);
void mover_replied(struct mover *mover, uint64_t id, const struct mover_reply *reply,
                   uint64_t now_ns);

/* Works out what to do now. Call after every input and at mover_wake_ns. */
void mover_tick(struct mover *mover, uint64_t now_ns);
/* The next action, until false. gives what it points at. */
bool mover_next(struct mover *mover, struct mover_action *out) MUST_USE;
/* For people: why this group does not follow the controllers, and what to do about it. "": it does. */
void mover_attention(const struct mover *mover, char *out, size_t size);
/* When something is to be done though nothing comes in; UINT64_MAX: never. */
uint64_t mover_wake_ns(const struct mover *mover);

#endif
