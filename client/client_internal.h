/* What the files of libshardkv share: client.c (life, driving the router), client_connection.c
 * (streams to leaders), client_blocking.c (the blocking functions), client_groups.c (questions to groups), scan.c.
 *
 * Locking. client->mutex guards the router and everything marked below. No callback of the user, no
 * send and nothing that waits happens under it: what the router wants done is taken out in rounds
 * (struct round) and done after unlocking. A stream is opened, cancelled and put to rest under it,
 * so that an event of a stream always finds its connection listed, and one with an answer due is
 * read.
 *
 * Only client/ and its tests may include this header. Other modules use embedded.h. */
#ifndef CLIENT_CLIENT_INTERNAL_H
#define CLIENT_CLIENT_INTERNAL_H

#include "base/containers/array.h"
#include "base/containers/hash_table.h"
#include "base/rpc/rpc.h"
#include "client/callbacks.h"
#include "client/controller/controller_client.h"
#include "client/embedded.h"
#include "client/fork.h"
#include "client/router/router.h"
#include <pthread.h>
#include <stdatomic.h>

#define CLIENT_IDLE_NS       (60 * NS_PER_S) /* an unused connection is closed */
#define CLIENT_IDLE_CHECK_NS (15 * NS_PER_S)
#define CLIENT_QUERY_NS      (3 * NS_PER_S) /* deadline of a question to the controllers */

struct connection {
    struct connection *next;
    struct skv_client *client;
    uint64_t id; /* the router's */
    uint64_t used_ns;
    uint64_t trunk_id; /* that the router knows; UINT64_MAX: it has not been told */
    struct rpc_channel *channel;
    struct rpc_stream *stream;
};

/* Asks a group's leader, whoever that is: the rules are those of the controllers. */
struct asked_group {
    struct asked_group *next;
    uint64_t id;
    char *addresses;
    struct controller_client *calls;
    struct scan_bundler *scans;
    uint32_t users;
    uint64_t view_read_ns; /* when it last answered a read of a pinned view; 0: never */
};

struct skv_client {
    const struct clock *clock;
    uint32_t fork_depth; /* of the process that opened it */
    uint64_t asleep_ns; /* the machine, as far as the router knows */
    struct rpc *rpc;
    struct rpc_timer *timer;
    struct controller_client *controllers;
    uint64_t cluster_id;

    pthread_mutex_t mutex;  /* guards all below */
    pthread_cond_t changed; /* room for commands; undelivered or connections went down */
    struct router *router;
    struct connection *connections;
    struct asked_group *groups; /* of scans */
    struct watch_room *watches; /* watch_internal.h; NULL: there was none yet */
    struct lock_scheduler *locks; /* lock/scheduler.c; NULL: there was no lock yet */
    /* [shard]: epochs of homes (proto/transaction.h) + 1; 0: not known. */
    ARRAY(uint64_t) txn_epochs;
    uint64_t group_txns_resume_ns;  /* until then, group_txn.c uses two-phase commit */
    uint64_t group_txns_throttled;  /* the router's count when it last looked */
    uint64_t ordered_txns_until_ns; /* until then, a transaction's home is its lowest shard */
    struct waiting_forget *forgets; /* homes.c */
    uint64_t forgets_due_ns;        /* of the oldest */
    struct hash_table tx_queues;    /* interactive/queue.c */
    uint64_t tx_hot_hashes[64];     /* the same */
    uint64_t timer_ns;              /* when the timer is set to fire */
    uint64_t idle_check_ns;
    uint64_t caller_check_ns; /* 0: no command has a caller (caller.h) */
    uint64_t undelivered; /* commands taken whose `done` has not returned */
    uint32_t large_txn_count; /* running; each also counts as undelivered */
    uint32_t room_waiters;
    uint32_t map_waiters;  /* in client__await_map */
    uint32_t users_inside; /* threads sending what they started, or about to pump */
    bool querying;
    bool query_starting;
    bool closing;
    bool stopped; /* closing, and it starts no cleanup either */
    /* Closing has canceled all connections. The router also makes batches without commands, and one
     * of those would open a connection that nothing cancels. */
    bool is_disconnected;
};

/* ---- client_connection.c ---- */
/* Mutex held. A reference to the stream for a batch, opened when it is the first on its connection;
 * NULL: it cannot be opened. */
struct rpc_stream *client__connection_stream(struct skv_client *client,
                                             const struct router_batch *batch, uint64_t now_ns);
/* Mutex held. Their `closed` takes them off the list. */
void client__connection_cancel(struct skv_client *client, uint64_t id);
void client__connections_cancel_all(struct skv_client *client);
void client__connections_close_idle(struct skv_client *client, uint64_t now_ns);

/* ---- client_groups.c ---- */
/* As client_group_use, for a group that need not serve anything: at its addresses in the config, or else at these. */
int client__group_use_by_id(struct skv_client *client, uint64_t id, const char *addresses,
                            struct asked_group **out) MUST_USE;
/* After SHARD_RANGE about `shard`: fetches the map's changes from its group and from the controllers. Does
 * not block. The group may be the one that lags, so retry after a pause even if no newer map comes.
 * client_group_release with ERR_SHARD_RANGE does the same. */
void client__want_map(struct skv_client *client, uint32_t shard);
/* The same, but waits up to 20 ms for a map with another version. gives the newest known one. */
const struct shard_map *client__await_map(struct skv_client *client, uint32_t shard,
                                          uint64_t known_version);
/* Cancels what is asked. Nobody asks any more. */
void client__groups_close(struct skv_client *client);

/* ---- watch.c ---- */
/* Waits for the last streams. The program has closed its watches. */
void client__watches_close(struct skv_client *client);
/* Once no thread of the library is left. */
void client__watches_free(struct skv_client *client);

/* ---- lock/scheduler.c ---- */
/* Stops the thread of the locks. The program has closed them. */
void client__locks_close(struct skv_client *client);

/* ---- client.c ---- */
/* Without the mutex: does everything the router wants done. */
void client__pump(struct skv_client *client);
/* For the code of a call that was not executed. A client that the controllers deny cannot find the groups that would deny
 * it, so SKV_UNAVAILABLE and SKV_TIMEOUT become SKV_DENIED. Without the client's mutex. */
int client__explain(struct skv_client *client, int code);
/* skv_result.code of a transaction command that must be planned again (router.h). Not for applications. */
enum { CLIENT_SHARD_RANGE = -ERR_SHARD_RANGE };
/* Completes `routed`, a field-by-field copy of `command`, with its operation and options. If the
 * arguments are invalid it clears the key, so that router_submit returns ERR_INVALID. */
void client__translate(const struct skv_command *command, struct router_command *routed);
/* More flags for the `manner` of client_start. */
enum {
    CLIENT_GROUP_TXN = CLIENT_FIRST_PRIVATE,         /* OP_OPTION_GROUP_TXN */
    CLIENT_AS_PARTS = CLIENT_FIRST_PRIVATE << 1,     /* OP_OPTION_AS_PARTS */
    CLIENT_TWO_PHASE = CLIENT_FIRST_PRIVATE << 2,    /* do not try a group transaction */
    CLIENT_OUT_OF_ORDER = CLIENT_FIRST_PRIVATE << 3, /* router_command.is_out_of_order */
    CLIENT_ONE_COMMAND = CLIENT_FIRST_PRIVATE << 4,  /* send a transaction as it is */
    CLIENT_GIVES_WAY = CLIENT_FIRST_PRIVATE << 5,    /* router_command.gives_way */
};
/* Queues a FINISH, CANCEL or FORGET, even while skv_close waits. A thread of the library sends it.
 * `sent` may be NULL. It runs once the command has left or ended, possibly in parallel with `done`. */
int client__start_cleanup(struct skv_client *client, const struct skv_command *command,
                          skv_done_fn sent, skv_done_fn done, void *context);

/* ---- transaction.c ---- */
/* Checks the steps, and makes views of them. */
struct txn_step;
int client__take_steps(const struct skv_step *given, size_t count, size_t step_size,
                       struct txn_step *out);
/* An OP_TXN_PART for the shard of `key`. It borrows both. */
struct skv_command client__part_command(struct bytes key, struct bytes part, uint32_t timeout_ms);

/* ---- txn_start.c ---- */
/* As client_start_once for SKV_TXN: chooses the protocol. */
int client__txn_start(struct skv_client *client, const struct skv_command *command,
                      struct request_id id, uint32_t manner, skv_done_fn done, void *context);

/* ---- txn_across.c ---- */
struct txn_across;
/* For a command SKV_TXN. gives *out when it needs two-phase commit; else it is NULL, and the command one like any
 * other. ERR_TOO_LARGE: it needs client__large_txn_start. */
int client__across_create(struct skv_client *client, const struct skv_command *command,
                          struct request_id id, struct txn_across **out) MUST_USE;
/* takes it. As client_start */
int client__across_start(struct txn_across *across, uint32_t manner, skv_done_fn done,
                         void *context);
/* The result of a transaction with a request ID, given the home's answer to RESOLVE. */
struct skv_result client__txn_resolved(const struct skv_result *answer);

/* ---- large_txn.c ---- */
/* As client_start_once, for a command SKV_TXN of any size. */
int client__large_txn_start(struct skv_client *client, const struct skv_command *command,
                            struct request_id id, uint32_t manner, skv_done_fn done, void *context);

/* ---- group_txn.c ---- */
/* As client_start_once for SKV_TXN. ERR_NOT_FOUND: it cannot be a group transaction now. */
int client__try_group_txn(struct skv_client *client, const struct skv_command *command,
                          struct request_id id, uint32_t manner, skv_done_fn done, void *context);

/* ---- client_many.c ---- */
/* As skv_get_many, but it returns SKV_TOO_LARGE if the values exceed `bytes_max`. The gets add their
 * spans to `overlap`, unless it is NULL. */
int client__get_many(struct skv_client *client, const struct skv_key *keys, size_t count,
                     uint32_t timeout_ms, struct skv_result *results, size_t bytes_max,
                     struct read_overlap *overlap);

/* ---- client_blocking.c ---- */
/* As client_run, with a request ID as in client_start_once. */
int client__run_once(struct skv_client *client, const struct skv_command *command,
                     struct request_id id, struct skv_result *result);

#endif
