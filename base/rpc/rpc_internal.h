/* What the files of base/rpc/ share; nobody else includes this.
 *
 * Tags. Every operation given to the core names a `struct rpc__tag` inside the heap object that
 * owns what the operation points at. The core returns each tag exactly once, to the thread of the
 * queue it was started on, and that thread calls `run`. An object is freed only when none of its
 * tags is out.
 *
 * Threads. A call or stream belongs to one queue, and a queue to one thread: so all its tags, hence
 * all its callbacks, run one after the other. Fields marked (queue thread) need no lock for that
 * reason. A stream with a lane (bundle/lane.h) also delivers on other threads, one at a time.
 *
 * Scopes (base/threads/scope.h). A server, call, stream or timer belongs to the scope that created it, and
 * its callbacks run there. Once that scope has failed, a call is cancelled instead of sending.
 *
 * Locks, outermost first: channel, then stream, then server. None is held while a callback runs. */
#ifndef RPC_RPC_INTERNAL_H
#define RPC_RPC_INTERNAL_H

#include "base/assert.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/outcomes.h"
#include "base/rpc/lifetime/closer.h"
#include "base/rpc/limits/read_ahead.h"
#include "base/rpc/limits/refusals.h"
#include "base/rpc/limits/seats.h"
#include "base/rpc/plaintext.h"
#include "base/rpc/rpc.h"
#include "base/rpc/service.h"
#include "base/threads/scope.h"
#include <grpc/grpc.h>
#include <grpc/grpc_security.h>
#include <grpc/support/alloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stddef.h>
#include <stdlib.h>

#if __has_include(<grpc/credentials.h>) /* newer gRPC declares credentials only here */
#include <grpc/credentials.h>
#endif

/* Channel arguments that gRPC 1.51 ignores. Without them, later versions take a minute to notice a
 * dead peer, and reject calls at random above 8 KiB of metadata or 1,000 pending calls. */
#define RPC__ARG_PING_TIMEOUT_MS "grpc.http2.ping_timeout_ms"
#define RPC__ARG_METADATA_HARD_LIMIT "grpc.absolute_max_metadata_size"
#define RPC__ARG_PENDING_SOFT_LIMIT "grpc.server.max_pending_requests"
#define RPC__ARG_PENDING_HARD_LIMIT "grpc.server.max_pending_requests_hard_limit"

enum {
    RPC_QUEUES_MAX = 16,
    RPC__TAGS_A_TURN = 64, /* so that a turn ends however much arrives */
    RPC_METHODS_MAX = 80,  /* per server */
    RPC_UNKNOWN_SLOTS = 4, /* posted per queue for methods that are not there */
    /* shorter messages are copied: a view would pin the whole read buffer under it */
    RPC_COPY_BYTES_MAX = 8192,
    /* counted for every queued message, so that empty ones are bounded too */
    RPC_MESSAGE_OVERHEAD_BYTES = 64,
    RPC_METADATA_BYTES_MAX = 8192,
    RPC_HANDSHAKE_TLS_TIMEOUT_MS = 10 * 1000, /* both sides */
    RPC_REPLY_BYTES_MIN = 16 * 1024, /* answers from here on are large, and counted one by one */
    /* A stream may always have this much queued, however much the others have: peers' replies and
     * heartbeats go over streams too. */
    RPC_STREAM_BYTES_FREE = 256 * 1024,
    RPC_READER_BUCKETS = 256,
    RPC_PEER_BYTES_MAX = 160,
    RPC_CALL_BYTES = 16 * 1024, /* the memory of a call or stream, mostly inside gRPC */
};

#define RPC_NO_MEMORY_TEXT                                                                         \
    "this user or address has used its share of the server's memory: not executed, try again"

#define RPC_CONTAINER_OF(pointer, type, member)                                                    \
    ((type *)(void *)((char *)(pointer)-offsetof(type, member)))

/* --- tags and queues --- */

struct rpc__tag {
    void (*run)(struct rpc__tag *tag, bool ok);
    struct scope *scope; /* in which `run` runs */
    /* Stored with release before the operation starts, loaded with acquire before `run`: the core
     * orders the two threads by itself, but says so to nobody who reads only this room. */
    _Atomic uint32_t armed;
};

static inline void rpc__tag_arm(struct rpc__tag *tag, void (*run)(struct rpc__tag *tag, bool ok))
{
    tag->run = run;
    atomic_store_explicit(&tag->armed, 1, memory_order_release);
}

struct rpc__queue {
    struct rpc *rpc;
    grpc_completion_queue *queue;
    pthread_t thread;
    pthread_mutex_t turn_lock; /* held within turn_end */
    rpc_turn_fn turn_end;      /* under turn_lock */
    void *turn_context;
    atomic_bool turns; /* there is a turn_end */

    pthread_mutex_t answers_lock; /* guards the next three */
    bool awake;                   /* the thread will look at `answers` before it sleeps */
    struct rpc_call *answers;     /* to be started by the thread, oldest first */
    struct rpc_call **answers_end;

    /* Queue thread. Streams that are read on only behind the turn; a reference each. */
    bool reads_wait;
    struct rpc_stream *waiting[RPC__TAGS_A_TURN];
    uint32_t waiting_count;
    /* Queue thread, for queue_growth.c. */
    uint32_t turn_count;
    uint64_t window_ns;
    uint64_t window_cpu_ns;
};

/* Starts the queue's thread. Errors are those of thread_start. */
int rpc__queue_start(struct rpc__queue *queue) MUST_USE;

/* queue_growth.c */
void rpc__queue_note_turn(struct rpc__queue *queue);
void rpc__count_client_stream(struct rpc *rpc, int change);

/* Arms the tag and starts the batch. A refusal by the core is a bug of this room. */
void rpc__batch(grpc_call *call, const grpc_op *ops, size_t count, struct rpc__tag *tag,
                void (*run)(struct rpc__tag *tag, bool ok));

/* Cancels `call` if `scope` has failed, and returns whether it has. Both ends then see what they
 * would after a crash: an unknown outcome. */
bool rpc__cancel_if_failed(grpc_call *call, const struct scope *scope);

/* Lets rpc_defer work outside a turn, until rpc__defer_end runs what was deferred. False: this
 * thread is in a turn, and must not call that. */
bool rpc__defer_begin(void);
void rpc__defer_end(void);

/* Unary answers given by other threads while the queue's own is awake (server_call.c). */
void rpc__answers_start(struct rpc_call *answers);

/* --- the process's part --- */

struct rpc__timers;
struct rpc__timers *rpc__timers_create(void);         /* gives; starts the thread */
void rpc__timers_destroy(struct rpc__timers *timers); /* takes; every timer must be gone */

/* The guard of one scope's outgoing streams. It lives as long as the rpc. */
struct rpc__server_check {
    struct rpc__server_check *next;
    struct scope *scope;
    _Atomic(struct rpc_guard *) guard; /* or NULL */
};

struct rpc {
    struct rpc__queue queues[RPC_QUEUES_MAX];
    uint32_t queue_count;
    _Atomic uint32_t active_count; /* the first so many queues have a thread; it only rises */
    atomic_int client_stream_count; /* of all servers */
    _Atomic uint32_t queue_next;
    uint64_t keepalive_ns;
    struct rpc__tls *tls; /* NULL: plaintext */
    struct rpc *base;     /* of a delegate (delegate.h), which has no queues or TLS of its own */
    grpc_metadata credentials[2]; /* sent with every call over TLS */
    size_t credential_count;
    bool is_foreign; /* the credentials are for another system, and also sent in plaintext */
    struct rpc__timers *timers;
    struct rpc__closer *closer;               /* NULL in a delegate */
    struct rpc__dialer *dialer;               /* of trunks (bundle/); NULL in a delegate */
    _Atomic(struct rpc__listener *) listener; /* for trunks, or NULL */
    _Atomic uint64_t trunk_idle_ns;           /* after which a client closes an unused trunk */

    pthread_mutex_t lock;
    pthread_cond_t idle;
    uint32_t channels_open; /* not yet given to rpc_channel_destroy */
    uint32_t channels_live; /* not yet freed: open, or with a call under way */
    uint32_t servers;
    struct rpc__server_check *server_checks;
    struct rpc__connection *offers; /* of shared channels (channel.c) */
};

#define RPC__FORWARDED_KEY "shardkv-caller-bin"
#define RPC__VOUCHERS_KEY  "shardkv-vouchers-bin"
grpc_metadata rpc__token_metadata(const char *token); /* gives its value */

struct rpc__queue *rpc__queue_pick(struct rpc *rpc);
/* A peer that leaves a ping unanswered for half the interval between pings is gone. */
static inline int rpc__keepalive_timeout_ms(const struct rpc *rpc)
{
    return (int)(rpc->keepalive_ns / 2 / NS_PER_MS);
}
bool rpc__on_own_thread(const struct rpc *rpc);

/* --- certificates (tls.c) --- */

int rpc__tls_create(const struct rpc_options *options, struct rpc__tls **out); /* gives */
/* takes; NULL is fine. Every channel and server must be gone. */
void rpc__tls_destroy(struct rpc__tls *tls);
/* gives. For one port of one server: it asks for the newest certificates by itself. */
grpc_server_credentials *rpc__tls_server_credentials(struct rpc_server *server);
/* Changes when channels are to connect with other certificates. */
uint32_t rpc__tls_generation(const struct rpc *rpc);
/* The token that has replaced rpc_options.token, or NULL. It lives as long as `rpc`. */
grpc_metadata *rpc__tls_renewed_token(const struct rpc *rpc);
/* gives the channel and *attempts, both for rpc__closer_add. */
grpc_channel *rpc__tls_channel_create(struct rpc *rpc, const char *target, bool plaintext,
                                      const grpc_channel_args *arguments,
                                      struct rpc__attempts **attempts);

/* gives; free it with gpr_free. Like grpc_call_get_peer, but it also has the address of a socket
 * from rpc_plaintext_serve, which gRPC names "fd:N". */
char *rpc__peer_of_call(grpc_call *call);
/* The same name. False: the socket is not connected. */
bool rpc__peer_of_socket(int socket, char out[RPC_PEER_BYTES_MAX]);

/* --- who calls (caller.c) --- */

struct rpc__caller;
struct rpc__caller *rpc__caller_create(grpc_call *call, const grpc_metadata_array *metadata,
                                       const char *peer); /* gives */
void rpc__caller_destroy(struct rpc__caller *caller);     /* NULL is fine */
const struct rpc_caller *rpc__caller_known(const struct rpc__caller *caller);
/* `caller` is NULL while the guard has no rules. */
uint64_t rpc__account(const struct rpc_server *server, const char *method, const char *peer,
                      const struct rpc_caller *caller);
uint64_t rpc__metadata_bytes(const grpc_metadata_array *metadata);
struct bytes rpc__metadata_find(const grpc_metadata_array *metadata, const char *key);
/* The fixed cost of a call or stream. `caller` may be NULL. */
uint64_t rpc__call_bytes(const grpc_metadata_array *metadata, const struct rpc__caller *caller);
struct rpc__server_check *rpc__server_check_of_scope(struct rpc *rpc); /* of the current one */
/* The peer's, or "" without TLS. The first call must be on the queue thread, once it is connected. */
const char *rpc__stream_certificate(struct rpc_stream *stream);
/* Client side, queue thread. False: the stream was cancelled (rpc_set_server_check). */
bool rpc__stream_check_server(struct rpc_stream *stream);
/* 0: nobody needs to be asked. */
static inline uint32_t rpc__guard_rules(const struct rpc_guard *guard)
{
    return guard == NULL ? 0 : atomic_load_explicit(&guard->rules, memory_order_acquire);
}

/* --- intrusive list --- */

struct rpc__link {
    struct rpc__link *previous;
    struct rpc__link *next;
};

static inline void rpc__list_init(struct rpc__link *list)
{
    list->previous = list;
    list->next = list;
}

static inline void rpc__list_add(struct rpc__link *list, struct rpc__link *link)
{
    link->previous = list->previous;
    link->next = list;
    list->previous->next = link;
    list->previous = link;
}

static inline void rpc__list_remove(struct rpc__link *link)
{
    link->previous->next = link->next;
    link->next->previous = link->previous;
    link->previous = NULL;
    link->next = NULL;
}

/* --- conversions (convert.c) --- */

/* What a failed call carries besides its gRPC status: the exact error, as trailing metadata, and
 * the text. */
struct rpc__failure {
    /* The error and a view of `details`, or the trailers of an rpc_status. */
    grpc_metadata metadata[RPC_TRAILERS_MAX];
    uint32_t owned_count;    /* leading elements of `metadata` whose values are owned */
    grpc_status_code status; /* of an rpc_status; otherwise OK */
    grpc_slice details;
};

grpc_status_code rpc__status_of_error(int error);
/* `trailing` may name the exact error; if not, the status decides. `cancelled_here`: this side
 * asked for the end. */
int rpc__error_of_status(grpc_status_code status, const grpc_metadata_array *trailing,
                         grpc_slice details, bool cancelled_here);
/* The text of a stream's status: a view of `details`, or of a value in `trailing`. */
grpc_slice rpc__status_details(const grpc_metadata_array *trailing, grpc_slice details);
/* `service` may be NULL. */
void rpc__failure_init(struct rpc__failure *failure, const struct rpc_service *service, int error,
                       const char *text);
void rpc__failure_init_status(struct rpc__failure *failure, const struct rpc_status *status);
void rpc__failure_deinit(struct rpc__failure *failure);
/* Fills one SEND_STATUS operation; `failure` (or NULL) must live until the batch's event. A failure
 * that was made from an rpc_status overrides `status`. */
void rpc__status_op(grpc_op *op, grpc_status_code status, struct rpc__failure *failure);

/* False for a compressed message, which only an rpc_service accepts. */
bool rpc__buffer_is_plain(const grpc_byte_buffer *buffer);
/* takes `buffer`; gives */
struct blob *rpc__blob_of_buffer(grpc_byte_buffer *buffer);
/* takes buf's memory, leaves it empty; gives */
grpc_byte_buffer *rpc__buffer_of_buf(struct buf *buf);
gpr_timespec rpc__deadline_to_core(uint64_t deadline_ns);
uint64_t rpc__deadline_of_core(gpr_timespec deadline);
/* Copies and NUL-terminates, cutting what is too long. */
void rpc__text_of_slice(grpc_slice slice, char text[RPC_ERROR_TEXT_BYTES_MAX]);
/* "host:port" or "[v6]:port" (port 0 allowed) split in two strings; false when it is not one. */
bool rpc__address_split(const char *address, char host[256], char port[6]);

/* --- channel (channel.c) --- */

struct rpc_channel {
    struct rpc *rpc;
    struct rpc *owner; /* `rpc` or a delegate of it: counts the channel, and has its credentials */
    struct rpc__queue *queue;
    char *tls_name; /* that the server's certificate must have; NULL: the target's host */
    char *target; /* what the core was given; its peers' names never look like it */
    struct rpc__route *route;    /* NULL without TLS */
    struct rpc__link route_link; /* under the lock of the routes */
    enum rpc_protocol protocol;  /* of a probe; RPC_PROTOCOL_UNKNOWN: the route decides */
    bool is_for_trunk;           /* it sends no credentials */
    bool is_shared;              /* see rpc_channel_create_shared */
    _Atomic uint32_t refs;

    pthread_mutex_t lock;
    struct rpc__link requests;   /* linked: its call is alive and may be cancelled */
    uint32_t downloads_arriving; /* their headers are here, and their reply is not yet */
    uint64_t downloaded_ns;      /* when the last large reply to a download was complete */
    struct rpc__link streams;
    struct rpc__connection *connection; /* a reference; NULL once destroyed */
    uint32_t tls_generation;            /* its certificates' */
    uint64_t lookup_due_ns;             /* in the hosts file; 0: the address is numeric */
};

/* A new call on the channel's newest connection, which is given too: unref'd behind the call. */
struct rpc__connection;
grpc_call *rpc__channel_call(struct rpc_channel *channel, const char *method, gpr_timespec deadline,
                             struct rpc__connection **out);
/* Adds the credentials to the SEND_INITIAL_METADATA operation of a call on `connection`. */
void rpc__channel_credentials(const struct rpc_channel *channel,
                              const struct rpc__connection *connection, grpc_op *op);
void rpc__connection_unref(struct rpc__connection *connection);

int rpc__channel_create(struct rpc *rpc, const char *address, enum rpc_protocol protocol,
                        struct rpc_channel **out); /* gives */
/* The name that the server's certificate must have, or "" if that is its IP address. */
void rpc__channel_tls_name(const struct rpc_channel *channel, char out[256]);
/* See rpc__routes_end_streams. */
void rpc__channel_end_streams(struct rpc_channel *channel, bool plaintext_only, const char *reason);
/* Ends a stream that rpc__routes_end_streams missed while it was being opened. The stream is
 * listed and started, and its lock is held. */
void rpc__channel_check_stream_locked(struct rpc_stream *stream);
void rpc__channel_ref(struct rpc_channel *channel);
void rpc__channel_unref(struct rpc_channel *channel);
/* True when the call, which failed with `text`, surely never reached a connection. */
bool rpc__channel_call_not_sent(const struct rpc__connection *connection, grpc_call *call,
                                const char *text);

/* Cancels; the channel's lock is held and the request is linked. */
void rpc__request_cancel_locked(struct rpc__link *link);

/* --- requests that gRPC has not delivered yet (limits/intake.c) --- */

/* Set `call` and `is_service`, or `stream`; the other fields belong to the intake. */
struct rpc__receiver {
    struct rpc_call *call;
    struct rpc_stream *stream;
    bool is_service;
    struct rpc__sender *sender;
    struct rpc__link link;
};

/* gives; takes `quota` */
struct rpc__intake *rpc__intake_create(struct rpc_server *server, grpc_resource_quota *quota);
void rpc__intake_destroy(struct rpc__intake *intake);
/* Until the receiver leaves, the timer thread may fail its call or cancel its stream. */
void rpc__intake_join(struct rpc__intake *intake, struct rpc__receiver *receiver, const char *peer,
                      uint64_t account);
void rpc__intake_deliver(struct rpc__receiver *receiver, uint64_t bytes);
/* False: it was dropped, or is not in the intake. */
bool rpc__intake_leave(struct rpc__receiver *receiver, uint64_t delivered_bytes);

/* --- server (server.c, server_call.c) --- */

struct rpc__method {
    char *name;
    bool is_stream;
    bool allows_bundles;
    const struct rpc_service *service; /* or NULL */
    rpc_unary_fn handler;
    struct rpc_stream_events events;
    void *context;
    void *handle;                /* the core's, once registered */
    _Atomic uint32_t slot_count; /* posted ahead, in all queues */
    _Atomic uint64_t called_ns;  /* last, while it could still gain slots */
    uint32_t stream_count;       /* the server's lock */
    struct budget streams;
    atomic_bool is_slow;         /* its last call was */
    struct outcomes calls;       /* unary ones that were answered */
};
/* A unary call: `error` as its answer says. */
uint64_t rpc__method_answered(struct rpc__method *method, int error, uint64_t begun_ns); /* took */

struct rpc_server {
    struct rpc *rpc;
    struct scope *scope;
    struct rpc_server_options options;
    char *address;
    grpc_server *server;
    struct rpc__method methods[RPC_METHODS_MAX];
    uint32_t method_count;
    bool registered;
    bool started;
    atomic_bool refuses_plaintext;
    _Atomic uint32_t posted_count; /* of the queues that have its slots */
    _Atomic uint16_t port;   /* 0 until it listens */
    uint32_t tls_generation; /* of the certificates that the core has; only its callback's */
    struct rpc_guard *guard; /* or NULL */
    rpc_filter_fn filter;    /* or NULL */
    void *filter_context;
    struct rpc__tag shutdown;
    _Atomic bool stopping;
    _Atomic uint32_t calls_unanswered;
    struct rpc__intake *intake;
    struct rpc__seats call_seats;
    struct rpc__seats stream_seats;
    struct budget calls;    /* unary calls in their handlers */
    struct budget deferred; /* the number of `waits` */
    struct budget unread;   /* bytes of replies, given or reserved; answers.c applies the limit */
    /* Bytes for small calls that exceed the client budget. Without TLS, a server's queries and
     * health checks may share the account of a heavy client. */
    struct budget spare;

    pthread_mutex_t lock;
    pthread_cond_t changed;
    uint64_t live; /* slots posted, calls and streams not yet freed */
    bool shutdown_done;
    struct rpc__link streams;
    uint32_t stream_count;
    struct rpc__link replies; /* answers of unary calls, oldest first (answers.c) */
    struct rpc__link readers[RPC_READER_BUCKETS];
    struct rpc__link waits; /* answers that have to be made anew, oldest first */
    bool is_tight[2];       /* the first of them waits for room: of those who do not read, who do */
    uint64_t look;          /* so many looks were taken */
    uint64_t pass;          /* counts the passes over `waits` */
    struct rpc_timer *look_timer;
    struct rpc_timer *wake_timer;

    _Atomic bool looking;          /* the timer is set */
    _Atomic uint32_t wait_count;   /* written under the lock, as is the next */
    _Atomic uint64_t kept_bytes;   /* room kept for answers that are being made anew */
    _Atomic uint64_t answer_bytes; /* given, not yet taken by the core */
    _Atomic uint64_t slow_told_ns; /* when a slow call last had a line in the log */
};

void rpc__server_hold(struct rpc_server *server);
void rpc__server_release(struct rpc_server *server); /* the server may be gone after it */

void rpc__call_post(struct rpc_server *server, struct rpc__method *method,
                    struct rpc__queue *queue);
/* For a call that came: its slot again, and one more while the method has few. */
void rpc__slot_renew(struct rpc_server *server, struct rpc__method *method,
                     struct rpc__queue *queue);
void rpc__unknown_post(struct rpc_server *server, struct rpc__queue *queue);
void rpc__stream_post(struct rpc_server *server, struct rpc__method *method,
                      struct rpc__queue *queue);

/* --- answers that are not read (answers.c) --- */

/* A connection that was given large answers, or asks for room for one. The server's lock. */
struct rpc__reader {
    struct rpc__link link; /* in its bucket */
    char *peer;
    uint32_t refs;        /* answers on their way, and waiting */
    uint64_t reply_bytes; /* of unary calls, on their way */
    struct charge kept;   /* reserved for replies that are being rebuilt */
    uint32_t kept_count;  /* of those replies */
    struct charge copy;   /* rpc__copy_bytes of its largest unary reply */
    uint64_t asked_look;  /* the server's `look` when it last asked for room */
    uint64_t read_look;   /* and when it last took a large one */
    uint64_t ended_look;  /* and when some of its answers were given up, unread */
    uint64_t blocked_pass; /* its later waits are skipped in this pass */
    bool has_read;
    bool was_ended;
};

/* The answer of a unary call, while it is on its way. */
struct rpc__reply {
    struct rpc__link link; /* the server's lock; so are the rest */
    struct rpc__reader *reader;
    grpc_call *call;
    uint64_t given_ns;
    uint64_t bytes; /* 0: not linked */
    struct charge unread; /* set its account before linking */
    bool evicted;
};

/* The size of the encrypted copy that gRPC keeps while it writes a reply. */
static inline uint64_t rpc__copy_bytes(const struct rpc_server *server, uint64_t bytes)
{
    return server->rpc->tls != NULL ? bytes : 0;
}
uint64_t rpc__answers_max(const struct rpc_server *server);
/* Whether the account should queue no more until its clients have read. */
bool rpc__answers_are_many(struct rpc_server *server, uint64_t account, uint64_t bytes);

/* After the reply was charged. True: a limit is exceeded, so call rpc__answers_relieve. */
bool rpc__answers_add(struct rpc_server *server, uint64_t account, uint64_t bytes);
void rpc__answers_subtract(struct rpc_server *server, uint64_t bytes);
/* Cancels unread replies of the heaviest account while a limit is exceeded. No lock is held. */
void rpc__answers_relieve(struct rpc_server *server);
/* Before the answer is started. It stays linked until the call's last tag is back. */
void rpc__reply_link(struct rpc_server *server, struct rpc__reply *reply, grpc_call *call,
                     const char *peer, uint64_t bytes);
void rpc__reply_unlink(struct rpc_server *server, struct rpc__reply *reply, bool was_read);
/* A message of so many bytes has left. */
void rpc__stream_was_read(struct rpc_stream *stream, uint64_t bytes);

enum rpc_room rpc__call_room(struct rpc_server *server, struct rpc_call *call, size_t bytes,
                             void (*again)(void *context), void *context);
/* Lets those make their answers who may now; calls them. On a thread of this room, no lock is held;
 * for rpc__room_changed too. */
void rpc__room_wake(void *server);
void rpc__room_wake_soon(struct rpc_server *server); /* on the timers' thread */
/* The same, when somebody waits. */
void rpc__room_changed(struct rpc_server *server);

/* The server's lock. NULL: not there. */
struct rpc__reader *rpc__reader_find_locked(struct rpc_server *server, const char *peer,
                                            uint64_t account);
/* It has taken a large answer lately. The server's lock. */
bool rpc__reader_reads(const struct rpc_server *server, const struct rpc__reader *reader);

/* --- who is ended because they do not read (patience.c) --- */

void rpc__look_soon(struct rpc_server *server);
void rpc__look(void *server); /* the timer's */
void rpc__readers_free(struct rpc_server *server);

/* --- streams (stream.c, stream_start.c) --- */

struct rpc__message {
    struct rpc__message *next;
    grpc_byte_buffer *buffer;
    uint64_t bytes;
};

enum rpc__read {
    RPC__READ_IDLE,             /* paused, or not begun */
    RPC__READ_ACTIVE,           /* a receive is out */
    RPC__READ_CALLBACK,         /* `message` is running */
    RPC__READ_CALLBACK_RESUMED, /* and resume came before it returned */
    RPC__READ_DONE,             /* the peer sends no more */
};

struct rpc_stream {
    _Atomic uint32_t refs;       /* the room's own until `closed` has returned, and the users' */
    struct rpc_channel *channel; /* client side */
    struct rpc__connection *connection; /* client side */
    uint32_t tls_generation;            /* client side */
    struct rpc__server_check *check;    /* client side */
    struct rpc_server *server;          /* server side */
    struct scope *scope;
    bool is_trunk;             /* `writable` follows each send, and no server check applies */
    atomic_bool wants_bundles; /* client side, until the dialer has considered it */
    struct rpc__method *method;
    struct rpc__queue *queue;
    struct rpc_stream_events events;
    void *context;
    _Atomic(void *) user;
    char *peer;
    uint64_t account; /* server side */
    struct rpc__receiver receiver;
    struct rpc__refusal refusal;
    uint64_t send_bytes_max;
    struct rpc__link link;   /* the server's or channel's lock */
    bool evicted;            /* server side; the server's lock, as for the next */
    uint64_t still_since_ns; /* at a look nothing had been taken since; 0: no look yet */
    _Atomic bool moved;      /* server side: something was taken since the last look */
    _Atomic bool over;       /* server side: nothing will be taken any more */

    /* What the core writes to or reads from. */
    struct rpc__tag begin; /* server: the new call; client: the server's initial metadata */
    struct rpc__tag send;
    struct rpc__tag receive;
    struct rpc__tag end;
    gpr_timespec deadline;
    grpc_metadata *vouched; /* client: NULL, or the vouchers, and then the channel's credentials */
    grpc_metadata_array initial;
    grpc_metadata_array trailing;
    grpc_byte_buffer *received;
    grpc_status_code status;
    grpc_slice details;
    int cancelled;
    struct rpc__failure failure; /* server: why it was ended with an error */
    bool failure_set;

    /* Queue thread. */
    struct rpc__caller *caller; /* server side, made when asked for */
    uint32_t rules;             /* of the guard, by which it was let in */
    bool turned_away;           /* by newer ones */
    bool refused;               /* `opened` said no: no callbacks */
    bool counted;               /* in the server's list */
    bool released;
    struct charge slot; /* in the method's `streams` */
    struct rpc__seat seat;
    struct charge fixed_memory;

    pthread_mutex_t lock;
    /* Under the lock. */
    grpc_call *call; /* NULL before it starts and after the end */
    bool started;    /* batches may start */
    bool ended;      /* its `end` has come */
    bool awaits_headers; /* client side: `begin` is out */
    bool send_active;
    bool send_broken; /* nothing can be sent any more */
    bool finishing;   /* no new sends; what is queued leaves, then the half-close */
    bool finish_started;
    int finish_error; /* server side: the status to end with */
    bool is_in_doubt;
    bool writable_owed;
    bool cancelled_here;
    bool not_sent; /* set just before the `closed` event */
    enum rpc__read read;
    bool resting; /* reads on behind the next send */
    bool is_paused;
    struct rpc__lane *lane; /* or NULL; set once, by the queue thread */
    /* Messages on the stream itself, not in bundles. */
    uint64_t direct_sent_count;
    uint64_t direct_received_count;
    struct rpc__message *sending;
    struct rpc__message *queue_head;
    struct rpc__message *queue_tail;
    _Atomic uint64_t queued_bytes; /* written under the lock, read anywhere */
    _Atomic uint64_t held_bytes; /* likewise: the memory of a queue that counts in `answer_bytes` */
    uint64_t largest_bytes;      /* at least the largest queued message */
    struct charge queue_memory;
    struct charge unread;
};

struct rpc_stream *rpc__stream_new(struct rpc__queue *queue, struct scope *scope);
/* Server side, queue thread: 0 when the guard lets it go on by the present rules. */
int rpc__stream_admit(struct rpc_stream *stream, char text[RPC_ERROR_TEXT_BYTES_MAX]);
void rpc__stream_free_unstarted(struct rpc_stream *stream); /* takes */
/* The lock is held for these. */
void rpc__stream_receive_locked(struct rpc_stream *stream);
/* Behind the turn: reads on, unless it rests. */
void rpc__stream_read_on(struct rpc_stream *stream);
void rpc__stream_send_next_locked(struct rpc_stream *stream);
void rpc__stream_cancel_locked(struct rpc_stream *stream);
/* takes `message`, and calls `message` if the guard still allows it. False: the stream pauses. */
bool rpc__stream_deliver(struct rpc_stream *stream, struct blob *message);
void rpc__stream_report_finish(struct rpc_stream *stream); /* the client's */
/* Queue thread. Closes once the end has come and nothing else is out. */
void rpc__stream_close_if_over(struct rpc_stream *stream);
void rpc__stream_end_run(struct rpc__tag *tag, bool ok);
/* The server goes: what is queued leaves, then the stream ends with `error`. */
void rpc__stream_end_by_server(struct rpc_stream *stream, int error, const char *text);

#endif
