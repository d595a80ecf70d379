/* Whole moves: several groups, each one state machine over a lossy store with its driver, in one
 * thread under virtual time. A made-up controller joins, leaves and shuffles; calls and answers get
 * lost, doubled and late; leaders change during migrations; replicas crash and replay.
 * Groups of the first release go over to this one, whatever moves just then.
 * Clients append all the while; others put, append and delete without a session. */
#ifndef TESTS_MOVE_WORLD_H
#define TESTS_MOVE_WORLD_H

#include "support/kv_fixture.h"

#include "base/clock.h"
#include "proto/messages/messages.h"
#include "shardkv/move/mover.h"

enum {
    SHARDS = 6,
    SHARDS_MAX = 128, /* with range shards */
    GROUPS = 3,
    CLIENTS = 4,
    CONFIGS_MAX = 1000,
    CHANGES_MAX = 60, /* of a person; what groups ask for comes on top */
    APPENDS_MAX = 200,
    PASSING_KEYS = 5,
    NOTED_MAX = 4, /* changes of a shard, for a destination that is away */
};

enum event_kind {
    EVENT_REQUEST, /* of a driver, arrives at the source */
    EVENT_REPLY,   /* arrives at the driver */
    EVENT_COMMAND, /* of a driver, gets into its group's log */
    EVENT_ANSWER,
    EVENT_FETCHED,
    EVENT_STATUS,
    EVENT_UPDATED, /* the controller was told something, or asked */
    EVENT_CLIENT,  /* a client's command arrives at a group */
    EVENT_TICK,
    EVENT_CHANGE, /* the controller makes a config */
    EVENT_LEADER, /* a group's leader changes */
    EVENT_CRASH,
};

struct event {
    uint64_t at_ns;
    uint64_t order;
    enum event_kind kind;
    uint32_t group; /* whose driver, or where a client's command goes */
    uint32_t epoch; /* of the driver that waits */
    uint32_t client;
    struct mover_action action;
    struct mover_reply reply;
    struct kv_move_rows rows;
    int error;
    int answer;
    struct buf bytes;
};

struct group {
    struct kv_single single;
    struct mover *mover;
    uint32_t epoch; /* of the driver: a new leader is a new driver */
    bool leader;
    bool is_down;             /* it neither acts nor answers */
    uint32_t recovered_epoch; /* commands of earlier drivers went to the discarded log */
    uint32_t leader_replica;  /* 1 or 2: which of its addresses answers */
    uint32_t level;           /* 0: it logs the entries of 0.1.0 */
};

struct client {
    uint64_t sequence; /* of the append in flight */
    uint32_t acknowledged;
    uint32_t shard;
    char key[16];
    uint32_t guess; /* the group it tries next */
};

/* Over all seeds: what has to happen, or nothing is shown. */
struct seen {
    uint32_t moved;
    uint32_t taken_back; /* shards that nobody took */
    uint32_t again;      /* copies that restarted because the source had discarded their changes */
    /* of a group of the first release, when it was upgraded */
    uint32_t in_state[SHARD_DROPPING + 1];
};

struct world {
    struct rng rng;
    uint64_t now_ns;
    uint64_t order;
    struct event *events; /* unordered; there are few */
    size_t event_count;
    size_t event_capacity;
    struct group groups[GROUPS];
    struct client clients[CLIENTS];
    struct config *configs[CONFIGS_MAX];
    uint32_t config_count;
    uint32_t change_count;
    bool quiet; /* no more changes and faults: everything has to come to rest */
    struct buf passing[SHARDS][PASSING_KEYS]; /* what these keys must hold; empty: absent */
    bool honest;                              /* sources tell the right totals */
    uint32_t lies;                            /* of sources about their totals */
    uint32_t copied_again;
    struct seen *seen;
    bool upgrades; /* groups begin with the first release, and go over to this version one by one */
};

uint64_t ms(uint64_t count);
struct event *post(struct world *world, uint64_t delay_ns, enum event_kind kind, uint32_t group);
void run_mover(struct world *world, uint32_t group);
void new_leader(struct world *world, uint32_t group);
void upgrade(struct world *world, uint32_t group);
struct msg_status_response get_status(const struct group *asked, struct msg_shard_status *shards);
void make_jobs(struct world *world, const uint64_t *owners, bool ahead);
void make_config(struct world *world);
void client_send(struct world *world, uint32_t index, uint64_t delay_ns);
void pass_by(struct world *world, uint32_t group);
void crash(struct world *world, uint32_t group);
bool is_at_rest(struct world *world);
void run_until(struct world *world, uint64_t until_ns);
void check_client(struct world *world, uint32_t index);
void check_passing(struct world *world, uint32_t shard);
void check_nothing_left(struct world *world);
void world_close(struct world *world);
void make_last_config(struct world *world);

#endif
