/* The insides of a node, shared by node*.c and admin.c only.
 *
 * Threads and what each owns:
 *   the one in a round  `replica`'s machine, and the fields that are marked "in a round"
 *   those with a job    that job, nothing else
 *   any                 mailbox (a queue with its own lock), atomics, `published` under `lock` */
#ifndef RAFT_NODE_NODE_INTERNAL_H
#define RAFT_NODE_NODE_INTERNAL_H

#include "base/threads/queue.h"
#include "proto/limits.h"
#include "raft/runtime/continuity.h"
#include "raft/runtime/node.h"
#include "raft/replica/replica.h"
#include "raft/runtime/scheduler/scheduler.h"
#include "raft/runtime/standby_board.h"
#include "raft/runtime/transport.h"

#include <pthread.h>
#include <stdatomic.h>

enum {
    NODE_EVENTS_PER_ROUND = 1024,             /* taken from the mailbox at once */
    NODE_FRAMES_BYTES_MAX = 64 * 1024 * 1024, /* received, not yet looked at; more are dropped */
    NODE_TICKS_TOGETHER = 3,                  /* at most, while something is under way */
    NODE_ADMIN_EVENTS_MAX = 64,               /* transfers and changes waiting in the mailbox */
    NODE_WITHHELD_MAX = 512, /* frames that wait for their stream to count */
    NODE_WITHHELD_BYTES_MAX = TRANSPORT_QUEUE_BYTES_MAX, /* in total: a peer's whole backlog */
    NODE_EXIT_FATAL = 6,                                 /* = SERVER_EXIT_DISK of server_main.h */
};

enum node_event_kind {
    EVENT_FRAME = 1,
    EVENT_WAKE, /* some peer is unreachable */
    EVENT_STOP,
    EVENT_PROPOSE,
    EVENT_READ,
    EVENT_TRANSFER,
    EVENT_CHANGE,
};

enum node_read_kind { READ_ON_LEADER, READ_SMALL, READ_IN_ANY_ROLE };

struct node_event {
    struct node_event *next; /* of held frames */
    enum node_event_kind kind;
    union {
        struct {
            struct blob *bytes;
            struct transport_origin origin; /* with a reference to its stream */
        } frame;
        struct {
            struct bytes payload;
            struct blob *owner;
            node_done_fn done;
            void *context;
        } propose;
        struct {
            node_read_fn serve;
            void *context;
            enum node_read_kind kind;
            uint32_t staleness_ms;
            uint64_t arrival; /* see replica_read_arrival */
        } read;
        struct {
            uint64_t target;
            struct raft_change change;
            char address[RAFT_ADDRESS_BYTES_MAX];
            bool only_suggests;
            node_change_fn done;
            void *context;
        } admin;
    } as;
};

struct withheld_frame {
    struct blob *bytes;
    uint64_t stream; /* its serial number */
    uint64_t expires_ns;
};

/* A second process that claims to be a member. */
struct refused_claim {
    uint64_t id; /* 0: there is none */
    char host[CLAIM_SOURCE_BYTES_MAX];
    char text[TEXT_BYTES_MAX];
};

struct node {
    node_status_fn status_hook; /* may be NULL */
    void *status_hook_context;
    struct node_options options;
    struct node_observer observer;
    char peers[TEXT_BYTES_MAX]; /* StatusResponse.peers */
    char *dir;                  /* ours */
    struct rpc *rpc;
    struct state_machine sm;
    struct replica *replica;
    struct tickets tickets;
    struct transport *transport;
    struct rpc_server *server; /* that peers connect to; NULL: none */
    struct node_frame_hooks hooks;
    bool seeks; /* in a round: what the transport was told last */
    struct queue *mailbox;
    struct scheduler_member *member;
    bool started;
    bool joined;

    /* in a round */
    uint64_t next_tick_ns;
    uint64_t stop_deadline_ns; /* 0: not stopping */
    bool handing_over;
    bool replica_stopped;
    struct replica_job **submitted_end; /* of the round's list */
    void *items[NODE_EVENTS_PER_ROUND];
    uint64_t replied[RAFT_MEMBERS_MAX]; /* peers whose replies were taken in this round */
    uint32_t replied_count;
    struct standby_reader standbys;
    struct claims claims;
    uint64_t claim_logged_ns;
    struct withheld_frame withheld[NODE_WITHHELD_MAX]; /* oldest first */
    uint32_t withheld_count;
    size_t withheld_bytes;
    struct continuity continuity;
    struct node_event *held; /* frames of streams that are not proven yet, in order */
    struct node_event **held_end;

    atomic_bool leader;
    _Atomic int shortage; /* enum node_shortage */
    atomic_bool follower_exhausted;
    _Atomic int room; /* enum node_room: what the replica is told in the next round */
    _Atomic uint64_t yield_ticks; /* for the next round; 0: no request */
    _Atomic uint64_t snapshot_room_bytes;
    _Atomic uint64_t snapshot_bytes_per_s;
    _Atomic uint64_t rounds;
    _Atomic uint64_t frames_bytes;
    _Atomic uint32_t admin_count;

    pthread_mutex_t lock;
    /* under lock */
    struct node_status published;
    struct refused_claim refused_claim;
};

/* node_threads.c */
void node__run_round(void *context, struct scheduler_round *round);
void node__submit(void *context, struct replica_job *job);
void node__publish(struct node *node, uint64_t now_ns);
/* What an event that nobody will look at any more carries is answered ERR_SHUTDOWN. takes */
void node__event_refuse(struct node *node, struct node_event *event);

/* node_frames.c */
/* Returns false if it keeps the event in `held`. *from: the sender's ID, or 0 if nothing was delivered. */
bool node__frame_receive(struct node *node, struct node_event *event, uint64_t *from);
void node__greet(struct node *node, uint64_t peer, enum frame_kind kind);
/* Call it after a poll. Gives the held frames if they are to be received again, or NULL. */
struct node_event *node__continuity_check(struct node *node, uint64_t now_ns);
/* Greets the addresses of peers whose frames were refused, and drops old withheld frames. */
void node__claims_verify(struct node *node, uint64_t now_ns);
/* Names a refused process for the operator; "" if there is none. */
void node__claims_describe(struct node *node, uint64_t now_ns, struct refused_claim *out);

/* admin.c */
int node__admin_add_methods(struct node *node, struct rpc_server *server) MUST_USE;

#endif
