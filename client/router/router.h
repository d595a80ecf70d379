/* Routing, batching, retries and sessions of one client, as a pure machine: no thread, no I/O, no
 * clock (`now_ns` is passed in and never goes back), no callback. libshardkv drives it over gRPC,
 * the simulator over its own network.
 *
 *   in:   router_submit, router_config, router_reply, router_connection_lost,
 *         router_connection_refused, router_batch_not_sent, router_slept, router_tick
 *   out:  router_next_batch, router_next_completion, router_next_reset, router_wants_config,
 *         router_wake_ns
 *
 * After any input, take every output until there is none. One owner at a time; no function waits.
 *
 * What it promises. Every submitted command completes exactly once, by its deadline at the latest.
 * A write keeps one (client id, sequence) over all its attempts. SKV-style outcomes: DONE only by a
 * server's answer; NOT_DONE only when no attempt can have been executed, or a server answered so
 * under the same sequence; otherwise UNKNOWN.
 *
 * acked_below of a block is the lowest sequence still outstanding among the shards the block
 * touches. Sessions are kept per (shard, client) by the servers, so a command that hangs in one
 * shard does not pin the results of the others. All range shards count as one shard here, because
 * their sessions split and merge.
 *
 * A transaction command ends with NOT_DONE and ERR_SHARD_RANGE if its keys have changed shards. The
 * refusal also brings the group's map. Other commands follow their keys. */
#ifndef CLIENT_ROUTER_H
#define CLIENT_ROUTER_H

#include "base/bytes.h"
#include "base/clock.h"
#include "base/error.h"
#include "client/router/read_span.h"
#include "proto/command.h"
#include "proto/config.h"
#include "proto/keys/gateway_keys.h"

struct router;

struct router_options {
    uint64_t client_id;             /* random, nonzero */
    uint64_t cluster_id;            /* 0: not checked by the servers */
    uint64_t seed;                  /* of jitter and of the first replica tried */
    uint32_t outstanding_max;       /* default 4096; at most SESSION_OUTSTANDING_MAX */
    uint64_t outstanding_bytes_max; /* keys and values; default 64 MiB; one command always fits */
    uint32_t batches_in_flight_max; /* per leader and kind (reads, writes); default 4 */
    uint32_t batches_eager;         /* of those, sent however small they are; default 1 */
    uint32_t batch_bytes_full;      /* a block of this size is full; default 256 KiB */
    /* After a leader's silence of this length, the router looks for a successor. 0: never. Default
     * 300 ms, which is the servers' default election timeout. */
    uint64_t silence_ns;
};
struct router_options router_options_default(void);

struct router *router_create(const struct router_options *options); /* gives */
void router_destroy(
    struct router *router); /* commands that are outstanding are dropped without completion */

/* Where linearizable reads go; see enum skv_read_policy. */
enum router_read_policy { ROUTER_READ_AUTO = 0, ROUTER_READ_LEADER, ROUTER_READ_FOLLOWERS };
void router_set_read_policy(struct router *router, enum router_read_policy policy);

/* What its writes declare; WRITER_UNDECLARED at first. */
void router_set_writer(struct router *router, enum writer writer);
enum writer router_writer(const struct router *router);

/* Before the first command: each group's first attempt goes to another host than that of `address`,
 * if possible. "" changes nothing. */
void router_avoid_host(struct router *router, const char *address);

struct msg_route; /* proto/messages/messages.h */
enum { ROUTER_LOCK_WAIT_MS = 250 };

struct router_command {
    enum op_kind kind;
    struct bytes key;          /* copied */
    struct bytes value;        /* copied */
    uint64_t expected_version; /* or the time to live, of what takes one */
    uint64_t options;          /* as in struct op */
    const struct request_tag *request; /* copied; NULL: the write has no request ID */
    uint64_t deadline_ns;
    uint32_t staleness_ms; /* of a read; not 0: the nearest replica may answer with data this old */
    /* Ends when it is told BUSY, where others come again: NOT_DONE, or UNKNOWN when a former attempt may yet be
     * executed. */
    bool gives_way;
    /* Waiting for a lock could deadlock. After a few retries it ends with NOT_DONE and BUSY, unless
     * an attempt may have executed. */
    bool is_out_of_order;
    /* It ends in the same way if its key is still locked after ROUTER_LOCK_WAIT_MS. */
    bool limits_lock_wait;
    /* It ends a transaction. The limits on outstanding commands do not apply to it. */
    bool is_cleanup;
    bool is_unlimited; /* those limits do not apply to it either */
    /* Not NULL: an additional completion has this context, once the command was put into its first
     * batch or has ended. */
    void *sent_context;
    void *context; /* comes back with the completion */
};
/* OK: completes later. ERR_INVALID, ERR_TOO_LARGE: never will be taken. ERR_BUSY: too much is
 * outstanding, in all or in this shard. ERR_UNAVAILABLE: before the first config. */
int router_submit(struct router *router, const struct router_command *command,
                  uint64_t now_ns) MUST_USE;

/* Older ones than it has are ignored, unless other controllers made them (config->foundation): then
 * numbers are not comparable, and everything is learned anew; but what is known stays until those
 * controllers list a known group, or a new one at a known group's addresses. ERR_PROTOCOL: another number of hash shards than before. Borrows. */
int router_config(struct router *router, const struct config *config, uint64_t now_ns) MUST_USE;
/* The same for an encoded route_update. ERR_CONFIG_BEHIND: it builds on something that the router lacks. */
int router_update(struct router *router, struct bytes update, uint64_t now_ns) MUST_USE;
/* The router's map may be outdated: it asks that group, if it knows it, and the controllers. */
void router_want_map(struct router *router, uint64_t group_id);

/* For a client that learns the cluster ID from its controllers. Before the first command. */
void router_set_cluster(struct router *router, uint64_t cluster_id);
struct router_identity {
    uint64_t instance_id; /* of the controllers whose config is in use; 0: not known */
    /* How often a new cluster has replaced the known one at the same addresses. */
    uint64_t replacements;
};
struct router_identity router_identity(const struct router *router);
/* The instance ID that requests to this group must name; 0: not known. */
uint64_t router_group_instance(struct router *router, uint64_t group_id);

/* Of both kinds, so it may grow; 0 before the first config. */
uint32_t router_shard_count(const struct router *router);
/* The newest known map, until the next input; NULL before the first config. */
const struct shard_map *router_map(const struct router *router);
uint64_t router_next_batch_id(const struct router *router); /* see read_span.h */
/* Who serves a shard, as far as is known, for questions that do not go through the router: the group's id,
 * and its replicas' addresses, "host:port,host:port" and a NUL, appended. 0: nobody. */
uint64_t router_server(const struct router *router, uint32_t shard, struct buf *addresses);
uint64_t router_server_id(const struct router *router, uint32_t shard); /* only the id */
bool router_group_has_departed(struct router *router, uint64_t group_id);
/* The config lists it, and not as departed. */
bool router_group_is_member(struct router *router, uint64_t group_id);
/* The addresses of a group that may not serve anything any more; false: the config does not list it. */
bool router_group(struct router *router, uint64_t group_id, struct buf *addresses);
/* That group has answered such a question with WRONG_GROUP or SHARD_MOVING, or, with any other error, not at all:
 * another one may be asked next. `route`: as its answer had it; NULL: none. */
void router_server_declined(struct router *router, uint32_t shard, uint64_t group_id, int error,
                            const struct msg_route *route);

/* A message (BatchResponse) that came over `connection`. `owner` is referenced while completions
 * point into it. Returns whether the router expects another answer on that connection. */
bool router_reply(struct router *router, uint64_t connection, struct bytes message,
                  struct blob *owner, uint64_t now_ns);
/* Must be called for every connection that a router_batch named once it has ended, also if it could
 * not be opened. What was sent over it without an answer may have been executed or not. Connections
 * that the router does not know are ignored. */
void router_connection_lost(struct router *router, uint64_t connection, uint64_t now_ns);
/* The same, but no server took any of its batches: it never connected, or the server refused it with
 * `error`. */
void router_connection_refused(struct router *router, uint64_t connection, int error,
                               uint64_t now_ns);
/* Connections with the same `carrier_id` share messages, so their batches are kept in step. 0: this one
 * shares none. */
void router_set_carrier(struct router *router, uint64_t connection, uint64_t carrier_id);
/* A batch that surely never left this process. */
void router_batch_not_sent(struct router *router, uint64_t batch_id, uint64_t now_ns);
/* The machine was suspended for `ns`, which now_ns does not include, while sessions at the servers
 * grew older. To be called before the next router_next_batch. */
void router_slept(struct router *router, uint64_t ns);
/* Whenever now_ns >= router_wake_ns(). Early or late is harmless. */
void router_tick(struct router *router, uint64_t now_ns);
/* Ends every command as its deadline would, and clears all timers. Submit nothing afterwards. */
void router_expire_all(struct router *router);
/* Expires the commands submitted by `submitted_ns` whose context `matches`. Takes O(commands). */
void router_expire_if(struct router *router, uint64_t submitted_ns, bool (*matches)(void *context));

struct router_batch {
    uint64_t id;
    /* A number for this use of the address: never used again after router_connection_lost or a
     * reset. Open a stream at `address` when it is new. */
    uint64_t connection;
    char address[ADDRESS_BYTES_MAX];
    bool reads;
    uint32_t count;     /* commands inside */
    struct buf message; /* BatchRequest; given: buf_deinit or pass on */
};
bool router_next_batch(struct router *router, uint64_t now_ns, struct router_batch *out);

struct router_completion {
    void *context;
    enum op_kind kind;
    enum err_outcome outcome;
    int error; /* enum err, 0 when all is well; of DONE: NOT_FOUND of a get only */
    uint64_t version;
    struct read_span span; /* of a get that is DONE */
    struct bytes value;    /* of a get: lives as long as `owner` */
    struct blob *owner;    /* given: blob_unref; may be NULL */
};
bool router_next_completion(struct router *router, struct router_completion *out);

bool router_has_completion(const struct router *router);

/* A connection that was given up (no answer in time, or nonsense): close it; it is lost already. */
bool router_next_reset(struct router *router, uint64_t *connection);

/* True when a newer config than its own would help: ask a controller once, now. Rate-limited
 * inside. */
bool router_wants_config(struct router *router, uint64_t now_ns);

/* When to call router_tick next; UINT64_MAX: no need. */
uint64_t router_wake_ns(const struct router *router);

/* Why an operation last ended with DENIED or SLOW_DOWN; "": none did. */
const char *router_denied(const struct router *router);
/* The same of a question that went another way. */
void router_note_denied(struct router *router, const char *text);

struct router_stats {
    uint64_t commands;      /* taken */
    uint64_t batches;       /* sent */
    uint64_t retries;       /* commands sent again */
    uint64_t reroutes;      /* ... to another group or leader, told by a server */
    uint64_t throttled;     /* refusals by a rate limit */
    uint64_t no_space;      /* refusals by a full disk or quota */
    uint64_t config_number; /* newest config known in full */
    uint32_t outstanding;
};
void router_stats(const struct router *router, struct router_stats *out);
/* Every invariant of the machine; for tests, after any step. O(everything). */
void router_check(const struct router *router);

#endif
