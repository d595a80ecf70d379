/* What the files of the router share.
 *
 *   router.c        commands: submit, time, completion
 *   router_config.c configs and routes: which group owns a shard
 *   router_map.c    changes of the shard map: which shard has a command's key
 *   router_group.c  groups: which replica leads, when to rest · blocks: what leaves next
 *   router_reply.c  answers, lost connections: what becomes of each command
 *   router_locks.c  commands that meet or release a lock
 *   router_replicas.c  follower reads and stale reads
 *   router_silence.c   the successor of a silent leader
 *
 * A command's life:
 *
 *   router_submit --> QUEUED (in its group's queue) --block built--> FLYING (in a batch)
 *                      ^  ^                                            |  |
 *                      |  '--- refused or lost: retry -----------------'  '-- answered --> ended --> completion
 *                      '-- timer --- HELD <-- refused: router__hold ---'
 *   and from any of the three by its deadline: expire (router.c).
 *
 * Invariants (router_check):
 *   1. a command is in exactly one place: one group's queue, the held list, one batch, or the ended list
 *   2. a window holds its outstanding writes by ascending sequence
 *   3. group->flying[kind] counts the batches sent to its present leader that are neither answered nor lost
 *   4. maybe_executed of a write is set once an attempt ended without an answer, and is cleared only with a new sequence */
#ifndef CLIENT_ROUTER_INTERNAL_H
#define CLIENT_ROUTER_INTERNAL_H

#include "base/containers/array.h"
#include "base/rng.h"
#include "client/router/read_trials.h"
#include "client/router/router.h"
#include "client/timers.h"
#include "proto/messages/messages.h"
#include "proto/ranges/route_update.h"

enum { ROUTER_WRITES = 0, ROUTER_READS = 1, ROUTER_KINDS = 2 };
/* A group has a queue for each kind, and one for stale reads. */
enum { ROUTER_STALE_READS = ROUTER_KINDS, ROUTER_QUEUES };

enum {
    ROUTER_HOPS_MAX = 4, /* times a command is sent elsewhere at once before it has to wait */
    ROUTER_BATCH_BUCKETS = 256, /* of the table batch id -> batch; a power of two */
    /* Gets of large values are split, so that the server sends while the client receives. */
    ROUTER_LARGE_RESULT_BYTES = 8 * 1024,
    /* So many batches in a row, each sent when the one before it was answered, and the next is
     * expected to be alone too. One that is not waits for the answer before it, once. */
    ROUTER_IN_STEP_MIN = 64,
    ROUTER_PIPELINED_COMMANDS_MIN = 256, /* fewer do not pay for the messages of another batch */
    ROUTER_PIPELINE_DEPTH = 3,
};

#define ROUTER_HOLD_MIN_NS                                                                         \
    (5 * NS_PER_MS) /* first wait of a command whose shard is moving: 5 .. 10 ms */
#define ROUTER_BACKOFF_MAX_NS (200 * NS_PER_MS)
/* Extra time for large batches and answers: 4 Mbit/s. A write crosses the client's link and then the
 * leader's, once for each follower. */
#define ROUTER_TRANSFER_NS_PER_BYTE 2000ull
/* A batch without an answer for so long goes elsewhere. Slow is not silent: a group is given a
 * multiple of what its answers take, and a command twice as long after each time that was too
 * short, lest an overload feeds itself. */
#define ROUTER_PATIENCE_MIN_NS (1500 * NS_PER_MS)
#define ROUTER_PATIENCE_MAX_NS (6 * NS_PER_S)
#define ROUTER_PATIENCE_FACTOR 4
/* A retry ends this long before its command's deadline, because the group may have replaced an
 * unreachable leader by then. */
#define ROUTER_LAST_ATTEMPT_NS NS_PER_S
#define ROUTER_QUERY_MIN_NS    (50 * NS_PER_MS) /* between two questions to the controllers */
#define ROUTER_QUERY_MAX_NS    (1 * NS_PER_S)
#define ROUTER_AGE_NS_MAX      ((COMMAND_AGE_MS_MAX - 60 * 1000) * NS_PER_MS)

enum { TIMER_COMMAND = 1, TIMER_BATCH, TIMER_GROUP, TIMER_FALLBACK, TIMER_CARRIER, TIMER_SILENCE };

enum command_state { COMMAND_QUEUED = 1, COMMAND_HELD, COMMAND_FLYING, COMMAND_ENDED };

struct command {
    struct command *next, *prev; /* in its queue, the held list or the ended list */
    struct command *window_next, *window_prev;
    struct timer_node timer; /* the deadline, or before it the end of a hold */
    enum command_state state;
    enum op_kind kind;
    uint32_t shard; /* if it is ordered, by the newest map */
    uint32_t key_size;
    uint32_t value_size;
    uint32_t staleness_ms;
    uint64_t sequence; /* 0: a get */
    uint64_t ordinal;  /* how many writes its window had before it */
    uint64_t expected_version;
    uint64_t options;
    uint64_t submitted_ns;
    uint64_t deadline_ns;
    uint64_t wake_ns;       /* while HELD */
    uint64_t first_sent_ns; /* by aging_ns; 0: never */
    void *context;
    void *sent_context;
    struct group *group; /* while QUEUED */
    struct batch *batch; /* while FLYING */
    uint32_t batch_index;
    uint32_t hops;
    uint32_t holds;
    uint32_t timeouts; /* attempts that nothing ended but time: a connection that broke says nothing
                          about load */
    bool is_ordered;   /* it is sent with OP_SHARD_ORDERED */
    bool is_out_of_order;
    bool limits_lock_wait;
    bool is_cleanup;
    bool is_unlimited;
    bool maybe_executed;
    bool gives_way;
    bool leader_only; /* a replica batch has failed to answer it */
    int last_error;
    /* once ended */
    enum err_outcome outcome;
    int error;
    uint64_t version;
    struct read_span span;
    struct bytes value;
    struct blob *owner;
    uint8_t bytes[]; /* key, value; with OP_OPTION_REQUEST also the request tag */
};

struct command_list {
    struct command *first, *last;
    uint32_t count;
    uint64_t bytes; /* packed */
};

/* One of a group's addresses, as a target of replica batches (router_replicas.c). */
struct read_replica {
    uint32_t flying;
    uint32_t overdue_count; /* of those batches */
    uint32_t failure_count; /* in a row */
    uint32_t probe_count;   /* stale batches since its latency was due to be measured */
    uint64_t latency_ns;    /* of stale batches; 0: not measured */
    uint64_t avoid_until_ns;
};

struct batch {
    struct batch *next, *prev; /* of its endpoint */
    struct batch *bucket_next;
    struct timer_node timer;
    uint64_t id;
    struct group *group;
    struct endpoint *endpoint;
    uint64_t leader_epoch; /* of the group when it was sent; 0 for a replica batch or a check */
    bool is_check;         /* router_silence.c */
    struct read_replica *replica; /* NULL: not a replica batch, and the next three are zero */
    struct timer_node fallback_timer;
    uint32_t staleness_ms;
    bool overdue;
    uint64_t sent_ns;
    uint64_t wave_number; /* 0: none */
    bool is_in_host_wave;
    bool is_in_cluster_wave;
    size_t large_bytes; /* of the request or the announced answer; 0 below BATCH_LARGE_BYTES */
    uint32_t kind;
    uint32_t count;
    struct command *commands[]; /* NULL: expired meanwhile */
};

/* See router_waves.c. */
struct wave {
    uint64_t number;
    uint64_t end_ns;
    uint32_t flying;
    uint32_t command_count;
    uint32_t largest_count; /* of one batch */
};

struct carrier {
    uint64_t id;
    uint32_t references;     /* endpoints */
    struct timer_node timer; /* set while groups wait for a wave */
    struct wave waves[ROUTER_KINDS];
};

/* One address in use: as a group's believed leader, or with batches flying. */
struct endpoint {
    struct endpoint *next, *prev;
    uint64_t connection;
    struct batch *batches;
    struct carrier *carrier; /* or NULL */
    uint32_t in_step;    /* batches in a row that found no other flying; to ROUTER_IN_STEP_MIN */
    uint32_t references; /* groups that believe in it, batches, and the connection */
    /* Something was sent over `connection`, and it is not lost: then it serves again when a leader
     * comes back to this address. A server that is full takes no new one. */
    bool connected;
    struct applied_history applied; /* of `connection`: the next may reach another log */
    char address[ADDRESS_BYTES_MAX];
};

struct group {
    uint64_t id;
    uint64_t number;      /* of the config its addresses are from */
    uint64_t instance_id; /* from the same source; 0: not known */
    bool listed;          /* in the newest full config or a newer route */
    bool departed;        /* it has left the cluster, as of the newest full config */
    bool serves_on;       /* scratch of the sweep: some shard may still be there */
    uint32_t address_count;
    char addresses[GROUP_REPLICAS_MAX][ADDRESS_BYTES_MAX];
    struct endpoint *leader; /* believed; NULL: take the next in turn */
    uint64_t leader_epoch;
    uint32_t turn;
    uint32_t hops;        /* leaders tried since one answered, or since the last rest */
    uint64_t patience_ns; /* for an answer */
    uint32_t rests;       /* in a row */
    bool resting;
    struct timer_node timer; /* ends the rest */
    uint32_t flying[ROUTER_KINDS];
    uint32_t reads_max;   /* gets in a block: what fitted in an answer */
    bool pipelines_reads; /* values are large, so a block of reads_max gets counts as full */
    uint32_t batch_count; /* flying, to any endpoint */
    struct command_list queues[ROUTER_QUEUES];
    struct read_replica replicas[GROUP_REPLICAS_MAX]; /* parallel to `addresses` */
    uint64_t read_latency_ns; /* a moving average over batches */
    uint32_t read_turn;
    uint32_t stale_batch_count;
    /* router_silence.c */
    struct timer_node silence_timer;
    uint64_t heard_ns; /* the leader's last answer */
    bool wants_check;
    bool is_checking;
    uint32_t check_turn;
    char check_address[ADDRESS_BYTES_MAX]; /* "": the next in turn */
    struct group *ready_next;
    bool ready;
    bool awaits_wave;
    bool wants_map; /* a batch without commands is due, which asks for the changes of the map */
    bool stale; /* a shard left it: its queues may hold what belongs elsewhere */
};

/* The outstanding writes of one session: that of a hash shard, or that of all range shards. */
struct write_window {
    struct command *first, *last;
    uint64_t issued;
};

struct shard {
    struct group *owner; /* NULL: none */
    /* Who may serve it until the owner has it, and who else; NULL: nobody, or not known. */
    struct group *source, *next_source;
    bool detour; /* the source is asked: the owner does not have it yet, or does not answer */
    /* sources that did not answer either: then only the owner's word sends us there */
    uint32_t silences;
    uint64_t number;              /* of the config or route that says so */
    struct write_window writes;   /* of a hash shard */
    uint64_t unlocked_batch_id; /* the first batch after the client last released locks here */
    bool has_blocked_read;      /* since then */
};

struct reset {
    struct reset *next;
    uint64_t connection;
};

struct router {
    struct router_options options;
    enum router_read_policy read_policy;
    struct read_trials trials;
    enum writer writer;
    struct rng rng;
    struct timers timers;
    uint64_t slept_ns;
    uint64_t config_number;
    uint64_t foundation;   /* of the controllers whose config that is; 0: not known */
    uint64_t replacements; /* see struct router_identity */
    uint32_t shard_count;  /* 0: no config yet */
    const struct shard_map *map; /* may be newer than the config */
    uint64_t map_number;         /* of the config that it is from */
    struct config *base;         /* a copy of the config, if updates can build on it */
    struct write_window ordered_writes;
    struct shard *shards;
    ARRAY(struct group *) groups; /* by ascending id */
    struct endpoint *endpoints;
    struct batch *buckets[ROUTER_BATCH_BUCKETS];
    struct group *ready_first, *ready_last; /* may have a block to send */
    struct command_list held;
    struct command_list ended;
    struct reset *resets;
    uint64_t next_sequence, next_batch_id, next_connection;
    uint64_t wave_number; /* rises whenever all batches have been taken */
    struct carrier cluster_carrier; /* stands for all machines */
    uint64_t destination_count;     /* carriers, and endpoints without one */
    uint32_t outstanding;
    uint32_t unlimited_count; /* of those */
    uint64_t outstanding_bytes;
    bool any_stale;
    bool wants_config;
    uint64_t query_after_ns;
    uint64_t query_delay_ns;
    struct router_stats stats;
    char denied[TEXT_BYTES_MAX];
    char slowed[TEXT_BYTES_MAX]; /* what the last who was over a rate was told */
    struct command **picked;     /* scratch of the block being built */
    struct buf block;            /* scratch */
};

/* ---- router.c ---- */
void router__list_append(struct command_list *list, struct command *command);
void router__list_prepend(struct command_list *list, struct command *command);
void router__list_remove(struct command_list *list, struct command *command);
static inline struct write_window *router__window(struct router *router,
                                                  const struct command *command)
{
    return command->is_ordered ? &router->ordered_writes : &router->shards[command->shard].writes;
}
/* The server keeps a result for each write of a window, and refuses more. */
static inline bool router__window_is_full(const struct write_window *window)
{
    return window->first != NULL &&
           window->issued - window->first->ordinal >= SESSION_OUTSTANDING_MAX;
}
void router__window_append(struct write_window *window, struct command *command);
void router__window_remove(struct write_window *window, struct command *command);
/* Ends a command that is in no list and no batch. */
void router__end(struct router *router, struct command *command, enum err_outcome outcome,
                 int error);
/* Puts a command that is in no list into its owner's queue (at the front when it is a retry), or
 * holds it. */
void router__route(struct router *router, struct command *command, bool retry, uint64_t now_ns);
/* Lets a command that is in no list wait; `jitter` in 512 .. 1024 is shared by the commands of one
 * answer, so that they leave together again. */
void router__hold(struct router *router, struct command *command, uint32_t jitter, uint64_t now_ns);
/* The same for as long as the server says. */
void router__hold_for(struct router *router, struct command *command, uint64_t wait_ns,
                      uint64_t now_ns);
uint32_t router__jitter(struct router *router);

/* ---- router_config.c ---- */
/* Believes a route when it is newer than what is known of its shard. Then, once for many,
 * router__rehome. `refuser`: the group that told it because it does not serve the shard; else NULL. */
void router__learn_route(struct router *router, const struct msg_route *route,
                         const struct group *refuser);
/* Moves what waits in the queue of a group that does not own its shard any more. */
void router__rehome(struct router *router, uint64_t now_ns);
/* Whom commands for this shard are sent to now; NULL: nobody has it. */
static inline struct group *router__shard_server(const struct shard *shard)
{
    return shard->detour ? shard->source : shard->owner;
}
/* `group` has declined a command with WRONG_GROUP or SHARD_MOVING, or with any other error none of its replicas
 * leads: whether another group may do. Then that one is asked from now on. */
bool router__shard_declined(struct router *router, struct shard *shard, const struct group *group,
                            int error);
void router__want_config(struct router *router);
/* Both take a part of the config with that number, unless they know better. */
void router__learn_group(struct router *router, uint64_t number, const struct config_group *from);
void router__learn_place(struct router *router, uint64_t number, struct shard_place place);

/* ---- router_map.c ---- */
/* Ordered commands get their new shards. Then router__rehome. */
void router__set_map(struct router *router, const struct shard_map *map);
/* Turns a command that is in no list into an ordered one, after RESULT_ORDERED_KEY. False: the window
 * is full. */
bool router__make_ordered(struct router *router, struct command *command);

/* ---- router_group.c ---- */
struct group *router__group_find(struct router *router, uint64_t id);
struct group *router__group_get(struct router *router, uint64_t id); /* made when missing */
void router__group_sweep(struct router *router); /* frees those that nothing needs */
void router__group_addresses(struct router *router, struct group *group, uint64_t number,
                             const char *const *addresses, uint32_t count);
void router__group_ready(struct router *router, struct group *group);
/* The leader of `epoch` did not do; `hint` ("" if none) may be better. Nothing happens when the
 * group has moved on. */
void router__group_declined(struct router *router, struct group *group, uint64_t epoch,
                            const char *hint, uint64_t now_ns);
void router__group_follow(struct router *router, struct group *group, const char *leader);
void router__group_rest(struct router *router, struct group *group, uint64_t now_ns);
void router__group_rested(struct router *router, struct group *group);
void router__group_answered(struct group *group);
/* An answer, whatever it says. */
void router__group_heard(struct group *group, uint64_t latency_ns);
size_t router__command_bytes(const struct command *command);
struct op router__command_op(const struct command *command);

void router__endpoint_unref(struct router *router, struct endpoint *endpoint);
struct batch *router__batch_find(struct router *router, uint64_t id);
/* Takes the batch out of every table; its commands are the caller's to place. */
/* A large request or answer is in transit: extends the deadlines of all batches on its connection. */
void router__batch_transfers(struct router *router, struct batch *batch, size_t bytes,
                             uint64_t now_ns);
void router__batch_unlink(struct router *router, struct batch *batch, uint64_t now_ns);
/* Whether the queue may send a batch to a server that has `flying` in flight. */
bool router__has_slot(const struct router *router, const struct command_list *queue,
                      uint32_t flying);

/* ---- router_replicas.c ---- */
/* Whether that queue may send a batch now. *out: to which replica; NULL: to the leader. */
bool router__choose(struct router *router, struct group *group, uint32_t queue_index,
                    uint64_t now_ns, struct read_replica **out);
void router__replica_sent(struct router *router, struct batch *batch);
/* Both move the batch's commands to the leader's queue. */
void router__replica_failed(struct router *router, struct batch *batch, uint64_t now_ns);
void router__replica_overdue(struct router *router, struct batch *batch, uint64_t now_ns);
/* For every read batch with results, before its commands end. */
void router__reads_answered(struct router *router, const struct batch *batch, uint64_t now_ns);

/* ---- router_reply.c ---- */
void router__batch_timed_out(struct router *router, struct batch *batch, uint64_t now_ns);
/* Resets the connection, and sends the commands of its batches again. */
void router__give_up_connection(struct router *router, struct endpoint *endpoint, uint64_t now_ns);

/* ---- router_silence.c ---- */
/* A batch has left for the group's leader. */
void router__silence_watch(struct router *router, struct group *group, uint64_t now_ns);
void router__silence_timer(struct router *router, struct group *group, uint64_t now_ns);
/* Where a check must go now, or NULL. The address lives until the next call. */
const char *router__silence_take_check(struct router *router, struct group *group, uint64_t now_ns);
/* When the check is unlinked. If it was answered, router__silence_answered follows. */
void router__silence_check_ended(struct group *group);
void router__silence_answered(struct router *router, const struct batch *check, int error,
                              const char *hint, uint64_t now_ns);

/* ---- router_locks.c ---- */
/* Completes the command's sent_context, if it still has one. */
void router__report_sent(struct router *router, struct command *command);
/* The command is in no list. False: the caller must hold it; otherwise it has ended or is queued. */
bool router__lock_met(struct router *router, struct command *command, uint64_t batch_id,
                      uint64_t now_ns);
void router__lock_released(struct router *router, uint32_t shard_index, uint64_t now_ns);

/* ---- router_identity.c ---- */
/* How a config from other controllers relates to the groups that the router knows. */
enum config_relation {
    CONFIG_SAME_CLUSTER, /* it lists one of these groups */
    CONFIG_REPLACEMENT,  /* it lists new groups at their addresses */
    CONFIG_FOREIGN,
};
enum config_relation router__relation(const struct router *router, const struct config *config);

/* router_waves.c */
void router__carrier_leave(struct router *router, struct endpoint *endpoint);
/* Makes the groups that wait for a wave ready. */
void router__carrier_release(struct router *router, struct carrier *carrier);
/* True: the group's next batch for its leader should wait. The group becomes ready in time. */
bool router__wave_holds(struct router *router, struct group *group, uint32_t kind, uint64_t now_ns);
void router__wave_join(struct router *router, struct batch *batch);
void router__wave_leave(struct router *router, const struct batch *batch, uint64_t now_ns);

#endif
