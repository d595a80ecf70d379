/* What the files of the driver share. Nothing else includes it. */
#ifndef SHARDKV_MOVE_MOVER_INTERNAL_H
#define SHARDKV_MOVE_MOVER_INTERNAL_H

#include "base/assert.h"
#include "base/clock.h"
#include "base/threads/yield.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/move/mover.h"

enum {
    EXPIRE_PAUSE_MS = 100, /* between two expiry steps of a round */
    ENDED_PAUSE_MS = 100,  /* after all keys that have expired were removed */
    /* Changes that are few enough for the shard to be handed over: everybody waits for the next ones. */
    NEAR_BYTES = 64 * 1024,
    /* Fewer are fetched sooner with everybody waiting than writers could be slowed down. */
    BRAKE_FROM_BYTES = 512 * 1024,
    FAILURES_COUNTED_MAX = 16,
    /* each pull may also ask ahead, twice */
    MOVER_ACTIONS_MAX = MOVER_TASKS_MAX + 2 * MOVER_PULLS_MAX,
};

#define CROWDED_LOOK_NS (10 * NS_PER_MS)
/* It may be so all the time: then moves go on as well, and before a source takes back what nobody takes from it. */
#define CROWDED_MAX_NS     (5 * NS_PER_S)
#define STEP_REST_MAX_NS   (100 * NS_PER_MS) /* between two steps of deleting */
#define HAND_OVER_AGAIN_NS NS_PER_S /* to ask for the config that gives us what we have copied */
/* A shard that was given to another group comes back when that one has not come forward with it for so long. */
#define TAKE_BACK_AFTER_NS (10 * NS_PER_S)
static_assert(CROWDED_MAX_NS <= TAKE_BACK_AFTER_NS / 2, "half of it is left to take the shard");
#define SETTLE_LOOK_NS   (100 * NS_PER_MS) /* for whether a config can be taken now */
#define MEMBERS_AGAIN_NS (30 * NS_PER_S)   /* to tell what made no difference the last time */

enum task_kind {
    TASK_FREE = 0,
    TASK_CONFIG,
    TASK_EXPIRE,
    TASK_PULL,
    TASK_DROP,
    TASK_STEP,
    TASK_MEMBERS,
    TASK_NUMBERS,
    TASK_ENDED,
    TASK_RECOVERY,
    TASK_INHERIT,
    TASK_SWEEP,
    TASK_BACK, /* a shard that nobody takes comes back */
};

/* The next piece of a shard, asked for while the one before it gets into the log. */
struct piece_ahead {
    uint64_t id; /* of the call; 0: none was asked for */
    bool here;
    enum mover_verb verb;
    uint64_t generation;
    struct buf after_row;
    struct buf rows;
    struct buf last_row;
    bool end;
};

/* When a shard that was served until then got how far, for the log; 0: not yet. Programs wait from the first to the
 * last. */
struct take_over {
    uint64_t frozen_ns;   /* its source has handed it over */
    uint64_t changes_ns;  /* the last changes are in our log */
    uint64_t sessions_ns; /* so are the sessions */
    uint64_t totals_ns;   /* the source's replicas have said what it must add up to */
};

/* What a frozen shard must add up to, asked for while its last rows get into the log: its source's replicas have to
 * agree on it first. */
struct totals_ahead {
    uint64_t id; /* of the call; 0: none was asked for */
    bool here;
    uint64_t row_count;
    uint64_t row_bytes;
    uint64_t checksum;
    struct key_sample sample;
    uint64_t waited_from_ns; /* since then commands wait; 0: not known */
    bool has_clock;          /* these two as in struct kv_command */
    uint64_t clock_offset_ms;
    bool has_history; /* the rest of the watch history has to be fetched before INSTALL */
};

/* The copy of a shard's watch history: mover_history.c. */
struct history_copy {
    bool due;        /* the source may have changes that are not here yet */
    bool final;      /* the totals are here, so the copy must see the shard frozen */
    bool completes;  /* the proposal in flight has the source's newest change */
    uint64_t round_until; /* the change that ends this round; 0: unknown */
    uint64_t round_bytes, last_round_bytes;
    uint64_t outrun_bytes; /* of a round that did not shrink, until the next Changes reply */
};

struct task {
    enum task_kind kind;
    uint32_t shard;
    uint64_t number;         /* of a config; MEMBERS: the index that was told */
    uint64_t source;         /* PULL, DROP: the group that is asked */
    bool opened;             /* PULL: the source said that it is ready, */
    bool live;               /* and that it serves on, */
    uint64_t from_change;    /* and behind which change a copy's changes begin */
    bool near;               /* PULL, live: when we asked last, it was time to hand over */
    uint64_t requests_until; /* PULL, live: first copy the request records up to this number */
    uint64_t requests_round; /* how many records the last such round had to copy */
    bool brakes;             /* PULL, live: the source is to slow down writes, until then */
    bool frozen;             /* PULL, live: there are no changes behind `last_change` */
    bool ready;              /* PULL, ahead of a config: it could be handed over, */
    uint64_t ready_ns;       /* since then */
    uint64_t steps;          /* BACK: how far its destination was when we looked last */
    bool confirming;         /* DROP: the source has dropped, */
    bool told;               /* and the controllers know how long commands waited */
    uint64_t waited_from_ns; /* PULL, while it installs: since then they do; 0: not known */
    enum mover_verb verb;    /* of the call that is out */
    uint32_t attempt;        /* the peer's when it was made */
    uint64_t generation;     /* PULL: the attempt that all of this is about */
    struct buf after_row;    /* READ: behind which row */
    uint64_t after_change;   /* CHANGES */
    uint64_t last_change;
    /* of them, since the end was reached last; and until then, from the time before */
    uint64_t round_bytes;
    uint64_t last_round_bytes;
    uint64_t bytes_before_round; /* of the copy */
    struct piece_ahead ahead;
    struct totals_ahead totals;
    struct history_copy history;
    struct take_over times;
    struct recovery_round *round; /* RECOVERY; NULL between rounds */
    uint64_t proposed_ns; /* the last command */
    uint64_t waiting_id;  /* 0: not waiting */
    uint64_t piece_id;    /* waiting_id when that is a piece on its way into the log, */
    uint64_t former_id;   /* and the piece before it, if that is, too; 0: it is not */
    uint64_t not_before_ns;
    uint32_t failures;
    uint32_t hand_over_failures; /* times in a row that the source was not ready to hand over */
};

/* How fast jobs are copied. */
struct copy_pace {
    uint64_t limit;   /* in bytes a second; 0: none */
    uint64_t next_ns; /* the next piece is fetched then at the earliest */
};

/* How copies give way to programs: mover_yield.c. */
struct copy_yield {
    struct yield left;
    struct copy_pace pace; /* keeps them to that */
    uint64_t write_bytes_per_s; /* the highest that a source has reported; it decays */
};

/* mover_ingest.c */
struct copy_ingest {
    uint64_t bytes_max;
    bool disabled;
    bool must_restart[SHARD_COUNT_MAX];
};

/* What is known of a source group: where its leader is and whether it is worth asking. */
struct peer {
    uint64_t id;
    char leader[ADDRESS_BYTES_MAX]; /* "": try the next replica */
    bool hinted; /* `leader` is what another replica said, and has not answered as a leader yet */
    uint32_t next_replica;
    uint32_t attempt; /* grows when another replica is to be asked: what is said of the former
                         counts once, not once a task */
    uint32_t failures;
    uint64_t not_before_ns;
    struct copy_pace pace; /* of what is copied from it to here */
};

/* How long commands on a shard had to wait until it was here: until the controllers know it. */
struct waited {
    uint32_t shard;
    uint64_t number;
    uint64_t ms;
};
enum { WAITED_KEPT = 16 };

/* The result of the last round of mover_recovery.c. */
enum recovery_wait {
    RECOVERY_WAIT_NONE,
    RECOVERY_WAIT_CONTROLLERS,
    RECOVERY_WAIT_REBUILD,
    RECOVERY_WAIT_GROUP,
    RECOVERY_WAIT_LAST_COPY,
};
struct recovery_state {
    /* Otherwise no config is applied: one from outdated controllers would make a stale copy look new. */
    bool trusts_configs;
    /* The shard's owner has lost it in another recovery, so this group has the only copy. */
    bool needs_return[SHARD_COUNT_MAX];
    enum recovery_wait wait;
    uint32_t shard; /* WAIT_GROUP, WAIT_LAST_COPY */
    uint64_t group;
};

struct mover {
    struct mover_options options;
    struct rng rng;
    bool leader;
    struct kv_table *table;
    struct config_share *newest;  /* NULL: none is known but the table's */
    uint64_t latest;              /* its number */
    uint64_t foundation;          /* this group's; 0: not known yet */
    uint32_t level;               /* what all members of this group can read */
    uint64_t refused_number;      /* the last config that could not follow; 0: none */
    bool lacks_configs;           /* it was refused because earlier ones are truncated */
    char refused[TEXT_BYTES_MAX]; /* why */
    struct raft_membership members;
    uint64_t told_index; /* of the members that the controllers took last from this leader */
    uint64_t told_number;
    uint64_t next_id;
    uint32_t next_shard; /* where the search for work goes on, so that every shard gets its turn */
    uint32_t expire_shard;
    struct task tasks[MOVER_TASKS_MAX];
    struct mover_action actions[MOVER_ACTIONS_MAX];
    uint32_t action_count;
    uint32_t action_next;
    struct peer *peers;
    uint32_t peer_count;
    uint64_t log_time_ms; /* at log_time_at_ns */
    uint64_t log_time_at_ns;
    uint64_t clock_us;      /* Unix time; 0: not set */
    uint32_t ended_shard;   /* where the search for expired keys goes on */
    uint64_t ended_rest_ns; /* and from when on: what expires until then is removed together */
    uint64_t now_ns;        /* of the last tick */
    uint64_t crowded_ns;    /* since when the store is crowded; 0: it is not */
    bool crowded;
    bool full; /* see mover_set_full */
    struct kv_forgettable forgettable;
    struct copy_pace pace; /* of all that is copied to here */
    struct copy_yield yield;
    struct copy_ingest ingest;
    struct recovery_state recovery;
    bool strained; /* see mover_set_strained */
    bool unlisted; /* we have left, and are to be listed again, to take a shard back */
    struct waited waited[WAITED_KEPT];
    uint32_t next_waited;
    uint64_t next_poll_ns; /* ask for the next config though none is known */
};

/* mover.c */
struct task *mover__task_begin(struct mover *mover, enum task_kind kind, uint32_t shard,
                               uint64_t number, uint64_t source);
bool mover__has_task(const struct mover *mover, enum task_kind kind, uint32_t shard,
                     uint64_t number);
uint32_t mover__count_tasks(const struct mover *mover, enum task_kind kind);
void mover__task_end(struct task *task);
void mover__ahead_end(struct piece_ahead *ahead);
struct task *mover__task_waiting_for(struct mover *mover,
                                     uint64_t id); /* NULL: nobody waits for it any more */
void mover__task_back_off(struct mover *mover, struct task *task, uint64_t now_ns);
struct mover_action *mover__action_add(struct mover *mover, struct task *task,
                                       enum mover_action_kind kind);
/* For which no task waits. */
struct mover_action *mover__action_begin(struct mover *mover, enum mover_action_kind kind);
struct mover_action *mover__propose(struct mover *mover, struct task *task,
                                    const struct kv_command *command);
uint64_t mover__log_time(const struct mover *mover, uint64_t now_ns);
/* A random wait within [half, whole] of a span that doubles with every failure. */
uint64_t mover__backoff_ns(struct mover *mover, uint32_t failures);

/* mover_reply.c */
/* All of the shard is here. False: its totals have to be asked for. */
bool mover__install(struct mover *mover, struct task *task, uint64_t now_ns);

/* mover_history.c */
/* True: the task copies watch history now, and `next` has to wait. */
bool mover__copy_history(struct mover *mover, struct task *task, enum mover_verb next,
                         uint64_t now_ns);
void mover__history_replied(struct mover *mover, struct task *task, const struct mover_reply *reply,
                            uint64_t now_ns);
/* The task's proposal has ended, whichever it was. */
void mover__history_proposed(struct task *task, bool applied);

/* mover_controllers.c */
/* The answer may be a later config. */
void mover__fetch_config(struct mover *mover, struct task *task, uint64_t number);
/* After mover__follows has refused: proposes a recovery if the group has lost part of its log. */
bool mover__suspects_revert(struct mover *mover, struct task *task, const struct config *config);
/* Whether the group may take `config`, a later one than its own; it is changed where it tells of another
 * group with this one's id. */
bool mover__follows(struct mover *mover, struct config *config);
/* The newest config comes from other controllers than the group's own. */
bool mover__is_of_others(const struct mover *mover);
/* This group was recovered from the listed instance, once or repeatedly. */
bool mover__descends_from(const struct mover *mover, const struct config_group *group);
/* `config` lists another group under this one's id. */
bool mover__has_namesake(const struct mover *mover, const struct config *config);
/* The newest config gives back a shard that is frozen here, and that nobody can have yet. */
bool mover__wants_back(const struct mover *mover, uint32_t shard);
/* The newest config says that nobody ever had a shard which we are pulling: a person has given it up. */
bool mover__is_lost(const struct mover *mover, uint32_t shard);

/* mover_recovery.c */
void mover__run_recovery(struct mover *mover, struct task *task);
void mover__recovery_fetched(struct mover *mover, struct task *task, int error, struct bytes bytes);
void mover__recovery_round_destroy(struct recovery_round *round); /* NULL is fine */
/* As mover_attention. False: the recovery is not blocked. */
bool mover__recovery_attention(const struct mover *mover, char *out, size_t size);

/* mover_members.c */
void mover__run_members(struct mover *mover, struct task *task);

/* mover_jobs.c: copies that are made ahead of a config, of which the table's config has the job. */
/* Whether it is to go on: not when somebody has paused it. */
bool mover__copies_on(const struct mover *mover, uint32_t shard);
/* When the next piece may be fetched for a job, as far as limits say; 0: now. */
uint64_t mover__copy_from_ns(struct mover *mover, const struct task *task, uint64_t now_ns);
/* So much was fetched for a job. */
void mover__count_copied(struct mover *mover, const struct task *task, uint64_t bytes,
                         uint64_t now_ns);
void mover__pace_count(struct copy_pace *pace, uint64_t bytes, uint64_t now_ns);
/* The source would hand over: the controllers are to make the config, for others that are as far, too. */
void mover__ask_for_config(struct mover *mover, struct task *task, uint64_t now_ns);
/* Whether the next config may be looked for: nobody has to wait for anything here. */
bool mover__may_go_on(const struct mover *mover);
/* A shard is here, for which commands had to wait since then. */
void mover__installed(struct mover *mover, const struct task *task, uint64_t waited_from_ns,
                      uint64_t now_ns);
/* Tells the controllers of it; false: they know, or need not know. */
bool mover__tell_moved(struct mover *mover, struct task *task);
/* The source has dropped the shard, which froze so long ago. */
void mover__dropped(struct mover *mover, const struct task *task, uint64_t waited_ms);
/* Shards that nobody takes. */
void mover__find_backs(struct mover *mover, uint64_t now_ns);
void mover__run_back(struct mover *mover, struct task *task);
/* What they said: config_number as of mover_updated. */
void mover__asked_for_config(struct mover *mover, struct task *task, int error, uint64_t now_ns);

/* mover_ingest.c */
bool mover__is_at_full_speed(const struct mover *mover);
/* Whether a live chunk with so many bytes of data rows becomes an SST file. */
bool mover__ingests(const struct mover *mover, const struct task *task, uint64_t bytes);
/* Raises call->bytes_max if the reply can be ingested. */
void mover__size_chunk(const struct mover *mover, const struct task *task,
                       struct mover_action *call);
/* True if it proposed to restart the copy, after mover_ingest_failed. */
bool mover__restart_after_ingest(struct mover *mover, struct task *task);

/* mover_yield.c */
void mover__yield_begin(struct mover *mover);
/* Programs wait for the group that is copied from longer than usual, or do not. */
void mover__source_strained(struct mover *mover, bool strained);
/* The rate at which clients write to a source. */
void mover__source_writes(struct mover *mover, uint64_t bytes_per_s);
/* When the next piece may be fetched; 0: now. */
uint64_t mover__yield_until_ns(struct mover *mover, uint64_t now_ns);
/* Of a shard that is served. A slow copy has small pieces, not rare ones: a command waits for the one before it. */
uint32_t mover__yield_piece_bytes(const struct mover *mover);
void mover__yield_count(struct mover *mover, uint64_t bytes, uint64_t now_ns);

/* mover_calls.c */
/* Asks the task's source; NULL: it is not known where that is. */
struct mover_action *mover__call(struct mover *mover, struct task *task, enum mover_verb verb,
                                 uint64_t now_ns);
/* True when the next piece is here, or on its way. */
bool mover__take_ahead(struct mover *mover, struct task *task, enum mover_verb verb,
                       const struct shard_record *record, uint64_t now_ns);
/* Puts a piece that was read into the log, and asks for the next one. */
void mover__take_piece(struct mover *mover, struct task *task, struct bytes rows,
                       struct bytes last_row, bool end, uint64_t now_ns);
/* The piece behind `after_row`, before its turn. */
void mover__ask_ahead(struct mover *mover, struct task *task, enum mover_verb verb,
                      struct bytes after_row, uint64_t now_ns);
void mover__ask_totals(struct mover *mover, struct task *task, uint64_t now_ns);
/* The next piece of a shard is here: it follows the one before into the log, without waiting for it. */
void mover__follow_up(struct mover *mover, struct task *task, uint64_t now_ns);
bool mover__peer_is_resting(struct mover *mover, uint64_t id, uint64_t now_ns);
struct peer *mover__peer_of(struct mover *mover, uint64_t id); /* until the next call of it */
/* Not to be asked for a while; failed: nor at the same replica. */
void mover__peer_rest(struct mover *mover, struct peer *peer, uint64_t now_ns);
void mover__peer_failed(struct mover *mover, struct peer *peer, uint64_t now_ns);

#endif
