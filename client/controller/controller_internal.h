/* What controller_client.c (addresses, calls) and controller_watch.c (the config watch) share. */
#ifndef CLIENT_CONTROLLER_INTERNAL_H
#define CLIENT_CONTROLLER_INTERNAL_H

#include "base/bytes.h"
#include "base/rng.h"
#include "client/controller/controller_client.h"
#include "client/controller/watch_checks.h"
#include "base/rpc/rpc.h"
#include <pthread.h>

enum {
    CONTROLLER_ADDRESSES_MAX = 32, /* given ones */
    CONTROLLER_ENDPOINTS_MAX = 48, /* and those that controllers hint at: members added since */
};

/* One attempt may not eat the whole deadline: a stopped leader answers nothing, its successor
 * stands ready. But when all were waited for in vain, the answer may be long and the way to it
 * slow: then they are given twice as much. */
#define CONTROLLER_ATTEMPT_NS        (1500 * NS_PER_MS)
#define CONTROLLER_ATTEMPT_NS_A_BYTE 1000 /* more, for each of the request */
#define CONTROLLER_ATTEMPT_DOUBLINGS 6
#define CONTROLLER_BACKOFF_MIN_NS    (20 * NS_PER_MS)
#define CONTROLLER_BACKOFF_MAX_NS    (500 * NS_PER_MS)
/* A watch that says nothing for so long is checked by a query: its server may be cut off from the
 * others. */
#define CONTROLLER_WATCH_CHECK_NS (3 * NS_PER_S)

/* What the last attempt at an endpoint showed, since an expected server last answered. */
enum endpoint_state { ENDPOINT_UNKNOWN, ENDPOINT_FOREIGN, ENDPOINT_DOWN };

/* What a controller's Admin.Status says about its cluster. */
struct controller_report {
    struct cluster_identity identity; /* cluster_id 0: none, or it is not bootstrapped yet */
    uint32_t members;                 /* bit i: given address i is a member, or in its --peers */
};

struct controller_endpoint {
    struct controller_report report; /* the latest; only while the client is unconfirmed */
    enum endpoint_state state;
    bool has_failed; /* on this channel */
    bool is_member; /* a response has listed it as a controller */
    bool obsolete; /* learned from the controllers, which no longer list it */
    char address[ADDRESS_BYTES_MAX];
    struct rpc_channel *channel; /* made when first used */
};

enum watch_state {
    WATCH_OFF,     /* never asked for, or ended */
    WATCH_WAITING, /* the timer will open a stream */
    WATCH_OPEN,    /* a stream is open; the timer will check it */
};

struct controller_watch {
    enum watch_state state;
    bool latest_only;
    bool checking;       /* a check query is under way */
    uint64_t next;       /* the lowest number still wanted, of the configs of `foundation` */
    uint64_t foundation; /* of the controllers that gave the last config; 0: not known */
    uint64_t heard_ns;   /* when the stream last said something */
    uint32_t endpoint;
    uint64_t instance_id; /* that this stream's request named */
    uint32_t failures;    /* streams in a row that ended without a config */
    bool progressed;      /* this stream gave a config */
    bool warns;           /* logs failures that last */
    uint64_t warned_ns;   /* when it last logged that the client is unconfirmed */
    int refusal; /* what this stream's controller answered instead of a config; 0: nothing */
    struct rpc_stream *stream;
    struct rpc_timer *timer;
    struct watch_checks *checks;   /* NULL: it shares none */
    struct watch_position checked; /* when the last check began */
    controller_config_fn changed;
    controller_update_fn updated;      /* NULL: only whole configs are wanted */
    uint64_t first_number;             /* of the config that the first update may build on */
    controller_roles_fn roles_changed; /* NULL: nobody wants them */
    bool wants_deltas;
    uint32_t denials; /* streams that were denied since a controller last accepted the caller */
    char denial[RPC_ERROR_TEXT_BYTES_MAX];
    uint64_t roles_version;            /* told last */
    void *context;
};

struct controller_call {
    struct controller_client *client;
    struct controller_call *next, **link; /* in client->calls */
    char *method;
    struct buf request;
    uint64_t deadline_ns;
    controller_done_fn done;
    void *context;
    struct rpc_request *under_way; /* NULL while waiting for the timer */
    struct rpc_timer *timer;       /* made when first needed */
    uint32_t endpoint;             /* of the attempt under way */
    uint64_t instance_id;          /* that this attempt named */
    uint32_t hops;                 /* attempts since the last back-off */
    uint32_t backoffs;
    uint32_t timeouts; /* attempts that ended without an answer */
    bool probing;      /* this attempt asks for the endpoint's identity instead */
    bool skips_probe;  /* the endpoint will not report an identity, so it gets the request */
    bool *maybe_executed_out; /* may be NULL */
    bool maybe_executed;
    const char *follower; /* the address of the last endpoint that answered NOT_LEADER, or NULL */
    int last_error;
    char text[RPC_ERROR_TEXT_BYTES_MAX];
};

struct controller_client {
    struct rpc *rpc;
    const struct clock *clock;
    uint64_t client_id;
    bool fails_on_busy;
    char *addresses; /* as given, for messages */

    pthread_mutex_t mutex; /* guards all below, and the fields of calls and the watch; never held in
                              a callback */
    pthread_cond_t idle;
    uint64_t cluster_id;  /* 0: not known */
    uint64_t instance_id; /* sent with every request; 0: not known */
    /* The instance that was given up only because it was unreachable, and when the watch looks for
     * it again; 0: none. */
    uint64_t unreachable_id;
    uint64_t look_again_ns;
    /* No cluster accounts for enough of the given addresses yet. Calls only probe, and the watch
     * waits. */
    bool unconfirmed;
    uint64_t grace_ns;     /* for the others to answer, once a minority has */
    uint64_t grace_end_ns; /* 0: no minority has answered yet */
    struct cluster_identity confirmed; /* what ended that state */
    bool is_group;                     /* the endpoints are replicas of a shard group */
    struct rng rng;
    uint64_t next_sequence;
    struct controller_endpoint endpoints[CONTROLLER_ENDPOINTS_MAX];
    uint32_t endpoint_count;
    uint32_t given_count; /* the first endpoints; the others come from hints */
    uint32_t target;      /* the endpoint believed to lead */
    /* Where a hint led last, and whose turn it is if nobody leads there: else who is behind the
     * one that gives a hint to a dead address would never be asked. */
    uint32_t hinted;
    uint32_t after_hint;
    uint32_t detour_count; /* since the last success; see ask_a_member */
    char silent[ADDRESS_BYTES_MAX]; /* where the last attempt timed out */
    struct controller_call *calls;
    uint32_t call_count; /* until their `done` has returned */
    bool closing;
    struct controller_watch watch;
};

/* All with client->mutex held. */
int controller__channel(struct controller_client *client, uint32_t endpoint,
                        struct rpc_channel **out) MUST_USE;
/* Believes `hint` (may be "") to lead after `from` declined; without a hint, takes the next in
 * turn. Does nothing when somebody else has moved on from `from` already. True when the new target
 * came from the hint. */
bool controller__redirect(struct controller_client *client, uint32_t from, const char *hint);
struct msg_response_header;
/* Adds the controllers that an answer lists, so that the client outlives all its given addresses. */
void controller__learn_addresses(struct controller_client *client,
                                 const struct msg_response_header *header);
uint64_t controller__backoff_ns(struct controller_client *client, uint32_t count);
/* The endpoint refused a request that named `instance_id` with WRONG_CLUSTER. True: most of the given
 * addresses belong to a cluster with another name, so retrying is pointless. */
bool controller__note_foreign(struct controller_client *client, uint32_t endpoint,
                              uint64_t instance_id);
/* One of the expected servers has answered. */
void controller__note_own(struct controller_client *client);
void controller__set_instance(struct controller_client *client, uint64_t instance_id);
/* True: the client expects the unreachable controllers again, so the watch must reconnect. */
bool controller__look_again(struct controller_client *client);
/* Appends the Admin.Status request that asks a controller for its identity. */
void controller__encode_probe(const struct controller_client *client, struct buf *out);
/* True, with the reason in call->text: a controller answers, but its cluster is not confirmed. */
bool controller__explain_unconfirmed(struct controller_call *call);
/* Takes the reply to the probe of `call`, and may confirm the client. OK: the call can send its
 * request now. Otherwise the reason, with a sentence in call->text; ERR_UNSUPPORTED: the endpoint is
 * not a controller. */
int controller__note_probe(struct controller_call *call, struct bytes reply) MUST_USE;
/* Ends the watch if it is idle, or makes it end soon. */
void controller__watch_close(struct controller_client *client);

#endif
