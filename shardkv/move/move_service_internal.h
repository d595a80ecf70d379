/* What the files of the source's side share. Nothing else includes it.
 *
 *   move_service.c  calls and answers; Open, Read, Drop
 *   move_totals.c   Totals and Count: what the replicas have, each by its own disk
 *   move_live.c     ReadLive, Changes, History, HandOver: copying a shard that is served */
#ifndef SHARDKV_MOVE_MOVE_SERVICE_INTERNAL_H
#define SHARDKV_MOVE_MOVE_SERVICE_INTERNAL_H

#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "shardkv/machine/kv_command.h"
#include "shardkv/move/move_service.h"

#include <pthread.h>

struct totals {
    uint64_t number; /* config, or with `at_mark` the mark's index; 0: free */
    bool at_mark;
    uint32_t shard;
    bool counting;
    bool counted; /* `sums` are this replica's */
    bool comparing;
    bool confirmed; /* another replica's are the same */
    bool unmarked;  /* too few replicas have this mark (any more) */
    struct kv_sums sums;
    struct key_sample sample; /* once confirmed: what the destination takes over */
};

/* A HandOver that waits for large transactions. */
struct put_off {
    uint32_t shard;
    uint64_t number; /* of the move; 0: free */
    uint64_t since_ms; /* log time */
};
enum { MOVE_PUT_OFF_SLOTS = 64 };

struct move_service {
    struct move_service_options options;
    pthread_mutex_t mutex; /* guards all below */
    struct totals totals[MOVE_TOTALS_KEPT];
    uint32_t next_totals; /* the place that is given up next */
    struct put_off put_off[MOVE_PUT_OFF_SLOTS]; /* by shard */
};

struct move_call {
    struct move_service *service;
    struct rpc_call *call; /* NULL: nobody waits for the answer */
    struct msg_peer_move_request request;
    bool live;             /* Open: to be answered so */
    struct buf after_row;  /* Read, ReadLive */
    uint64_t after_change; /* Changes. Open: behind which they begin */
    bool brakes;           /* Changes */
    uint32_t bytes_max;
    struct kv_move_scan scan;      /* Totals, Count */
    struct comparison *comparison; /* Totals */
};

/* ---- move_service.c ---- */
/* Decodes and checks; answers a bad one and gives NULL. */
struct move_call *move__call_create(struct move_service *service, struct rpc_call *rpc_call,
                                    struct bytes request, bool of_leader);
void move__call_free(struct move_call *call);
/* Answers, and ends the call: takes it. `totals`: NULL, or what is told on success. */
void move__finish(struct move_call *call, int error, const struct totals *totals);
/* Through the log, then `done` with the command's answer; `done` takes the call, unless this fails. */
typedef void (*move_proposed_fn)(struct move_call *call, int error);
int move__propose(struct move_call *call, enum kv_command_kind kind,
                  move_proposed_fn done) MUST_USE;
/* The same, of the HAND_OVER that the shard takes; the destination can read what is in it. */
int move__propose_hand_over(struct move_call *call, const struct kv_live_state *state,
                            move_proposed_fn done) MUST_USE;
/* For people, through Status: what the destination hears only as 'busy'. */
void move__set_delay(const struct move_call *call, enum msg_delay delay, bool holds);
/* Answers with rows; takes nothing. */
void move__reply_read(struct move_service *service, struct rpc_call *call,
                      struct msg_peer_read_response *response);
/* A Read, ReadLive or Changes: checks it and gives it to the worker. */
void move__read_in_worker(struct move_service *service, struct rpc_call *rpc_call,
                          struct bytes request, worker_job_fn job);

/* ---- move_totals.c ---- */
/* The keys of a shard that is copied while it is served, as they were at the mark in entry `index`. */
enum move_marked {
    MOVE_MARK_CONFIRMED = 1, /* another replica has counted the same */
    MOVE_MARK_COUNTING,      /* in the background, from now on if it was not yet */
    MOVE_MARK_MISSING,       /* too few have it: another mark is needed */
};
enum move_marked move__count_marked(struct move_service *service,
                                    const struct msg_peer_move_request *request, uint64_t index);

/* ---- handlers, one for each row of METHODS_MOVE ---- */
#define MOVE_HANDLER(NAME, word, path, by, needs, whom)                                            \
    void move__##word(void *context, struct rpc_call *rpc_call, struct bytes request,              \
                      struct blob *owner);
METHODS_MOVE(MOVE_HANDLER)
#undef MOVE_HANDLER

/* legacy/old_destination.c */
bool move__is_old_destination(const struct msg_peer_move_request *request);
enum kv_command_kind move__old_hand_over_kind(const struct kv_live_state *state);
/* True if the destination cannot read the shard. This has then answered, and taken the call. */
bool move__cannot_read(struct move_call *call, const struct kv_live_state *state) MUST_USE;

#endif
