/* Calls over gRPC, as bytes: unary and bidirectional streams, both sides. The only room that
 * includes gRPC headers; it knows no message. One `struct rpc` holds the completion queues and
 * threads of a process.
 *
 * Threads. Callbacks run on completion-queue threads, at most one at a time per call or stream;
 * they must not block (no disk, no lock that waits for disk, no waiting for another callback). No
 * callback runs under a lock of this room; calling any function of this header from a callback is
 * allowed except those that say they wait. No function of this header runs a callback before it
 * returns, on the caller's own stack.
 *
 * Outcomes. A unary call ends in exactly one callback with: 0 and a reply; ERR_UNAVAILABLE,
 * ERR_TIMEOUT, ERR_CANCELED (outcome unknown to the caller: it may have run); ERR_UNSUPPORTED (the
 * method is not there); ERR_TOO_LARGE, ERR_BUSY, ERR_SHUTDOWN (refused here:
 * surely not sent); ERR_INVALID, ERR_PROTOCOL; ERR_IO (an answer that cannot be taken: outcome
 * unknown); or whatever the handler failed it with, exactly. `not_sent` in the result says that the
 * request surely never left this process. */
#ifndef RPC_RPC_H
#define RPC_RPC_H

#include "base/bytes.h"
#include "base/error.h"

enum {
    /* One message, either direction: value limit 8 MiB x 2 and headers. */
    RPC_MESSAGE_BYTES_MAX = 20 * 1024 * 1024,
    RPC_ERROR_TEXT_BYTES_MAX = 256,
};

struct rpc;

struct rpc_tls {
    /* PEM texts (not paths); all three set: mutual TLS, the peer's certificate required and
     * verified. */
    const char *ca_pem;
    const char *certificate_pem;
    const char *key_pem;
};

struct rpc_tls_files {
    const char *ca;
    const char *certificate;
    const char *key;
};

struct rpc_options {
    uint32_t queue_count;      /* completion queues, one thread each; 1..16, default 1 */
    bool grows;                /* it uses one queue at first, and the others as the load requires */
    const struct rpc_tls *tls; /* NULL: plaintext. Copied. */
    /* Where these texts were read, or NULL. Copied. They are read again every `tls_look_ns`
     * (default 10 s), and what is new is used for new connections, in both directions. What cannot
     * be used is refused with a line in the log, and the former ones go on. */
    const struct rpc_tls_files *tls_files;
    uint64_t tls_look_ns;
    /* Called after a changed CA file has been loaded, with both PEM texts; or NULL. If it returns
     * true, outgoing streams end with ERR_UNAVAILABLE, so that their peers are verified again. */
    bool (*ca_reloaded)(const char *before, const char *after);
    /* Sent with every call and stream, as `authorization: Bearer TOKEN`, or NULL. Copied. Over
     * TLS only: without `tls` it is ERR_INVALID. */
    const char *token;
    /* With `token` and `tls_files`: called whenever those are checked, to read `token_file` again.
     * It writes a NUL-terminated token to `out`, or returns false to keep the present one. */
    bool (*read_token)(const char *path, struct buf *out);
    const char *token_file; /* copied */
    /* A connection without traffic is pinged this often, and dropped when half of it passes without
     * an answer; default 10 s. */
    uint64_t keepalive_ns;
};
struct rpc_options rpc_options_default(void);

int rpc_create(const struct rpc_options *options, struct rpc **out) MUST_USE; /* gives */
/* Waits until every call and stream of its channels has had its last callback (destroying a channel
 * cancels them), then joins the threads. Its servers, channels and timers must have been destroyed,
 * its requests unref'd. Never from a callback. */
void rpc_destroy(struct rpc *rpc);
/* Has `tls_files` read now, if there are any, and does not wait for it. Any thread. */
void rpc_reload_tls(struct rpc *rpc);
/* Appends the private key in use, as PEM. Returns false without TLS. Any thread. */
bool rpc_copy_tls_key(struct rpc *rpc, struct buf *out);

/* Turns. A queue's thread takes what has arrived, with a callback for each, then calls `turn_end`
 * under no lock, and only then sleeps. So whoever collects work in callbacks does it there, on
 * the thread that is awake already, and more at a time the more has arrived. At most one at a
 * time; NULL takes it away and waits until no thread is inside: never from a callback then. */
typedef void (*rpc_turn_fn)(void *context);
void rpc_set_turn_end(struct rpc *rpc, rpc_turn_fn turn_end, void *context);
/* The caller is in a callback of a queue's thread of `rpc`, which will call turn_end after it, if
 * it is still there. Not within turn_end itself. */
bool rpc_turn_follows(const struct rpc *rpc);

/* Sends gRPC's error messages to base/log.h. It affects the whole process, so only programs call it. */
void rpc_take_core_log(void);

/* --- server --- */

struct rpc_server;
struct rpc_call;   /* one accepted unary call, until it is answered */
struct rpc_stream; /* one bidirectional stream, either side */

/* The request is borrowed for the callback; keep `owner` (blob_ref) to keep the bytes. Answer
 * exactly once, now or later, from any thread, with rpc_call_reply or rpc_call_fail. */
typedef void (*rpc_unary_fn)(void *context, struct rpc_call *call, struct bytes request,
                             struct blob *owner);

struct rpc_stream_events {
    /* Server side only: the peer opened it. Set the user pointer here; sending here is allowed.
     * Return 0 to accept or an error to refuse; a refused stream has no further callback. The
     * room's own reference lasts until `closed` has returned: whoever keeps the pointer longer
     * takes one with rpc_stream_ref. May be NULL. */
    int (*opened)(void *context, struct rpc_stream *stream);
    /* A message; borrowed, keep `owner` to keep the bytes. The next one is read after this returns
     * (that is the backpressure), or after rpc_stream_resume when this returned false. What arrived
     * whole before a stream ended is still delivered: a client that has paused hears of the end
     * only after it reads on (or cancels). */
    bool (*message)(void *context, struct rpc_stream *stream, struct bytes message,
                    struct blob *owner);
    /* The send queue fell below half of its bound after a send was refused with ERR_BUSY. May be
     * NULL. */
    void (*writable)(void *context, struct rpc_stream *stream);
    /* The end, exactly once, whoever ended it; nothing follows. 0: ended in order. After it the
     * handle is only good for rpc_stream_unref. On the server side a peer that cancelled and a
     * connection that broke are both ERR_CANCELED: the core does not say which. */
    void (*closed)(void *context, struct rpc_stream *stream, int error, const char *text);
    /* Server side only: the peer sends no more (rpc_stream_finish there). NULL: the stream is
     * finished from this side too, once what is queued has left. */
    void (*finished)(void *context, struct rpc_stream *stream);
};

/* A server charges calls, streams, unary requests and queued replies to their accounts in
 * budget_client_memory(). Accounts also share the limits below. The cluster's account is exempt.
 * See docs/internals/rpc-limits.md. */
struct rpc_server_options {
    const char *address;       /* "host:port"; port 0 picks one */
    uint32_t slots_per_method; /* requests posted ahead for a busy one, default 32 */
    /* Unary calls accepted and unanswered; over it RESOURCE_EXHAUSTED; default 4096. */
    uint32_t calls_max;
    uint32_t streams_max; /* of each method, over it ERR_BUSY; default 20,000 */
    /* Unary calls in progress on one connection; default 512. Further ones wait. */
    uint32_t connection_calls_max;
    uint32_t connection_streams_max; /* over it ERR_BUSY; default 1,024 to 8,192 */
    uint64_t stream_send_bytes_max; /* queued to send per stream; default 32 MiB */
    /* Replies that clients have not read; default 256 MiB, or two thirds of the client budget if
     * that is less. At this limit, the large replies of heavy accounts wait (rpc_call_room), and
     * their streams are busy. At 1.5 times the limit, the heaviest account's are cancelled. */
    uint64_t answer_bytes_max;
    /* Who reads nothing of an answer for so long is cancelled (ERR_CANCELED or ERR_UNAVAILABLE
     * there), with a line in the log; who reads others on the same connection, after five times as
     * long. Default 30 s. */
    uint64_t unread_ns_max;
    /* The upper limit of gRPC's buffers, which scale with the client budget. Default 512 MiB. */
    uint64_t core_bytes_max;
    /* A unary call that takes longer gets a line in the log, with the trace that it belongs to (its
     * metadata `traceparent`, W3C's). Default 0: none does. */
    uint64_t slow_ns;
};
struct rpc_server_options rpc_server_options_default(const char *address);

int rpc_server_create(struct rpc *rpc, const struct rpc_server_options *options,
                      struct rpc_server **out) MUST_USE; /* gives */
/* Before start. `method` is "/package.Service/Method"; copied. Methods that are not there get
 * UNIMPLEMENTED. */
int rpc_server_add_unary(struct rpc_server *server, const char *method, rpc_unary_fn handler,
                         void *context) MUST_USE;
int rpc_server_add_stream(struct rpc_server *server, const char *method,
                          const struct rpc_stream_events *events, void *context) MUST_USE;
/* Binds and listens. ERR_EXISTS: the address is taken; ERR_INVALID: not an address. */
int rpc_server_start(struct rpc_server *server) MUST_USE;
/* 0 until it has started. Any thread. */
uint16_t rpc_server_port(const struct rpc_server *server);
/* True without TLS, and while plaintext is allowed beside it (plaintext.h). Any thread. */
bool rpc_server_accepts_plaintext(const struct rpc_server *server);
/* Appends what the server has to tell of its methods, as metrics. Any thread. */
void rpc_server_metrics(struct rpc_server *server, struct buf *out);
/* Waits: refuses new calls (ERR_SHUTDOWN), ends streams after what they have queued (their clients
 * see ERR_UNAVAILABLE: what a stream asks for is this room's secret, so whoever wants its answers
 * out sends them first), gives calls under way `grace_ns`, cancels the rest. Every accepted call
 * must still be answered by its owner (replying to a cancelled call is harmless). Never from a
 * callback. A call that arrives in the very moment may reach no handler and get no refusal: it is
 * among the rest. */
void rpc_server_shutdown(struct rpc_server *server, uint64_t grace_ns);
void rpc_server_destroy(struct rpc_server *server); /* takes; shuts down first if need be */

/* Who calls, as far as the connection proves it. Texts end with a NUL, "" stands for none. */
struct rpc_caller {
    const char *peer;         /* "ipv4:127.0.0.1:4242" */
    bool is_certified;        /* over TLS, with a certificate that was verified */
    const char *common_name;  /* of its subject */
    const char *const *names; /* its subject's alternative names: hosts, addresses, URIs, mail */
    size_t name_count;
    const char *token; /* of the metadata `authorization: Bearer TOKEN` */
    const char *certificate; /* PEM */
    /* Unverified: the client for which the caller claims to act (delegate.h). Usually empty. */
    struct bytes forwarded;
    /* Unverified: credentials that this server has given the caller earlier. Usually empty. */
    struct bytes vouchers;
};
/* Asked from a handler, `opened` or `message`. What it gave may be used on any thread, until the
 * call is answered, or as long as there is a reference to the stream. */
const struct rpc_caller *rpc_call_caller(struct rpc_call *call);
const struct rpc_caller *rpc_stream_caller(struct rpc_stream *stream);
/* The account (base/limits/budget.h) that the caller is charged to. It is fixed before the handler
 * or `opened` runs. Any thread. */
uint64_t rpc_call_account(const struct rpc_call *call);
uint64_t rpc_stream_account(const struct rpc_stream *stream);
/* The deadline has passed, or the client is known to have left. The call must still be answered.
 * Any thread. */
bool rpc_call_is_abandoned(const struct rpc_call *call);

/* Asked whether a call may go to its handler. */
struct rpc_guard {
    /* 0: nobody is asked, and calls cost one look at this. Any other number stands for the
     * present rules: a stream is asked about when it is opened, and again at its next message
     * once the rules are others. */
    _Atomic uint32_t rules;
    /* 0, or the error and the text that the caller is refused with. What is put into *note,
     * which is NULL before, is passed to `answered`. For a stream or an rpc_service there is no
     * `request`, and `note` may be NULL. Must not block. */
    int (*admit)(void *context, const char *method, const struct rpc_caller *caller,
                 struct bytes request, void **note, char text[RPC_ERROR_TEXT_BYTES_MAX]);
    /* takes `note`; `error`: what the call came to. Any thread, must not block. */
    void (*answered)(void *context, void *note, int error);
    /* Names the caller's account. While `rules` is 0, `caller` has only its `peer`. NULL: each
     * address is an account. Must not block. */
    uint64_t (*account)(void *context, const char *method, const struct rpc_caller *caller);
    bool (*accepts_server)(void *context, const struct rpc_caller *server);
    void *context;
};
/* Before start; it must outlive the server. */
void rpc_server_set_guard(struct rpc_server *server, struct rpc_guard *guard);
/* Returns 0 if the other end of a stream may continue, or an error with `text`. Must not block. */
typedef int (*rpc_review_fn)(void *context, const char *method, const struct rpc_caller *caller,
                             char text[RPC_ERROR_TEXT_BYTES_MAX]);
/* Closes each open stream, idle or not, for which `review` returns an error; ERR_CANCELED cancels it.
 * Only for a server whose guard's `rules` have never been 0. Any thread. */
void rpc_server_review_streams(struct rpc_server *server, rpc_review_fn review, void *context);
/* Checks the servers that this process opens streams to: `guard->accepts_server` is called before the
 * first message and after the rules change. A rejected stream is cancelled, and its channel
 * reconnects. The guard must outlive those streams; NULL removes it. */
void rpc_set_server_check(struct rpc *rpc, struct rpc_guard *guard);
/* Client side: this process has loaded another certificate or token since it opened the stream. */
bool rpc_stream_has_old_certificate(const struct rpc_stream *stream);
/* Sees each unary request before the guard does. Returns 0, or the error that the call fails with.
 * Must not block. Set it before start. */
typedef int (*rpc_filter_fn)(void *context, struct bytes request);
void rpc_server_set_filter(struct rpc_server *server, rpc_filter_fn filter, void *context);

/* Room for answers. Whoever has made an answer that may be large asks before he gives it, so that
 * clients that ask much and read little wait, and not their answers. Any thread. */
enum rpc_room {
    RPC_ROOM_NOW, /* give it; always so for less than 16 KiB */
    /* There are too many. Let go of it, and make it anew when `again` is called: once, on a thread
     * of this room, it must not block. Then ask again. Also when the server shuts down, or the
     * client has gone. Until then the call or stream is not ended by its owner. */
    RPC_ROOM_LATER,
    RPC_ROOM_NONE, /* too many wait already: answer ERR_BUSY */
};
enum rpc_room rpc_call_room(struct rpc_call *call, size_t bytes, void (*again)(void *context),
                            void *context) MUST_USE;
/* The same for a message to a stream's client. */
enum rpc_room rpc_stream_room(struct rpc_stream *stream, size_t bytes, void (*again)(void *context),
                              void *context) MUST_USE;

/* takes `reply`'s memory (left empty). Exactly once per call; the call is gone after it. Any
 * thread. */
void rpc_call_reply(struct rpc_call *call, struct buf *reply);
/* For the metrics, before the answer: it says that the call came to this error. */
void rpc_call_outcome(struct rpc_call *call, int error);
/* Why it takes long, as key=value pairs for the log's line; copied. Before the answer. */
void rpc_call_explain(struct rpc_call *call, const char *pairs);
/* Ends with a gRPC status that stands for `error`; `text` for people. */
void rpc_call_fail(struct rpc_call *call, int error, const char *text);
/* Nanoseconds (monotonic) by which the caller wants the answer; UINT64_MAX if never said. */
uint64_t rpc_call_deadline_ns(const struct rpc_call *call);
/* "ipv4:127.0.0.1:4242", for logs. Good until the call is answered. With newer gRPC, it is empty
 * if the call was cancelled before it reached its handler. */
const char *rpc_call_peer(const struct rpc_call *call);

/* --- client --- */

struct rpc_channel;

/* gives *out. Connecting is lazy; a bad address is ERR_INVALID. With "NAME@HOST:PORT", the server's
 * certificate must name NAME instead of HOST. */
int rpc_channel_create(struct rpc *rpc, const char *address, struct rpc_channel **out) MUST_USE;
/* The same, for small and rare messages: the shared channels of `rpc` to one address use one
 * connection. Once any of them is destroyed, later ones use a new connection. So a caller that
 * replaces a channel never gets the same connection again. */
int rpc_channel_create_shared(struct rpc *rpc, const char *address,
                              struct rpc_channel **out) MUST_USE;
/* takes; does not wait: calls and streams under way are cancelled and end by themselves with
 * ERR_CANCELED. */
void rpc_channel_destroy(struct rpc_channel *channel);
/* The server is known to be back: skips the wait before the next connection attempt. */
void rpc_channel_reset_backoff(struct rpc_channel *channel);

struct rpc_result {
    int error;
    bool not_sent;
    struct bytes reply; /* borrowed for the callback */
    struct blob *owner; /* borrowed; blob_ref to keep the bytes; NULL without a reply */
    const char *text;   /* for people; "" if none; borrowed */
};
typedef void (*rpc_done_fn)(void *context, const struct rpc_result *result);

struct rpc_request; /* a unary call under way, for cancelling */

/* takes `request`'s memory on OK. `done` runs exactly once when OK was returned, never otherwise;
 * it may run before this returns, but not before *handle is set. `handle` may be NULL if nobody
 * will cancel; else *handle is given and must be unref'd. */
int rpc_call_start(struct rpc_channel *channel, const char *method, struct buf *request,
                   uint64_t deadline_ns, rpc_done_fn done, void *context,
                   struct rpc_request **handle) MUST_USE;
/* As rpc_call_start, for replies that may be large. The call outlives `deadline_ns` while its reply,
 * or that of another download on the channel, is arriving; by five minutes at most. Keepalive detects
 * a server that dies meanwhile. */
int rpc_download_start(struct rpc_channel *channel, const char *method, struct buf *request,
                       uint64_t deadline_ns, rpc_done_fn done, void *context,
                       struct rpc_request **handle) MUST_USE;
void rpc_request_cancel(struct rpc_request *request); /* any thread, any time before unref */
void rpc_request_unref(struct rpc_request *request);

/* The blocking form, for command lines: never from a callback. The reply is appended to `reply`.
 * `text` may be NULL. */
int rpc_call_wait(struct rpc_channel *channel, const char *method, struct buf *request,
                  uint64_t deadline_ns, struct buf *reply, char *text, size_t text_size) MUST_USE;

/* Opens a stream; gives *out with one reference. `events->closed` runs exactly once when OK was
 * returned. */
int rpc_stream_open(struct rpc_channel *channel, const char *method,
                    const struct rpc_stream_events *events, void *context, uint64_t send_bytes_max,
                    struct rpc_stream **out) MUST_USE;
/* The same with `vouchers` (struct rpc_caller), which are copied, and sent only over TLS. */
int rpc_stream_open_vouched(struct rpc_channel *channel, const char *method, struct bytes vouchers,
                            const struct rpc_stream_events *events, void *context,
                            uint64_t send_bytes_max, struct rpc_stream **out) MUST_USE;

/* --- streams, both sides --- */

/* takes `message`'s memory on OK. Sent in order. ERR_BUSY: the send queue is full (nothing taken),
 * `writable` follows unless the stream ends. ERR_UNAVAILABLE: closed, finished or cancelled.
 * ERR_TOO_LARGE: over RPC_MESSAGE_BYTES_MAX. Messages queued while one is being written leave with
 * buffer hints, as one burst. Any thread. */
int rpc_stream_send(struct rpc_stream *stream, struct buf *message) MUST_USE;
/* Replaces the bound of the send queue. Any thread. */
void rpc_stream_limit_queue(struct rpc_stream *stream, uint64_t bytes_max);
/* No more sends; what is queued still leaves. On the server side ends the stream with OK. */
void rpc_stream_finish(struct rpc_stream *stream);
void rpc_stream_cancel(struct rpc_stream *stream);
/* Reads on after `message` returned false; may come before that return. Any thread. */
void rpc_stream_resume(struct rpc_stream *stream);
/* Nothing is expected on this stream before the next send on it, so reading may wait until then.
 * That is worth a message and a wake-up for each one received: to ask for the next while none is
 * due makes the core announce its window by itself, and behind a send it has just ridden along.
 * What does come earlier lies unseen until then; the end of the stream is seen at once. From a
 * `message` callback that returns true, or any time until the next message. Any thread. */
void rpc_stream_rest(struct rpc_stream *stream);
/* Bytes not yet taken by the core, with a small charge for each message. */
uint64_t rpc_stream_queued_bytes(const struct rpc_stream *stream);
/* True from before its `closed` event runs. Calls no callback. */
bool rpc_stream_has_ended(struct rpc_stream *stream);
/* In its `closed` event: it never had a connection, so none of its messages left this process. */
bool rpc_stream_was_not_sent(const struct rpc_stream *stream);
struct rpc_stream *rpc_stream_ref(struct rpc_stream *stream);
void rpc_stream_unref(struct rpc_stream *stream);
void rpc_stream_set_user(struct rpc_stream *stream, void *user);
void *rpc_stream_user(const struct rpc_stream *stream);
const char *rpc_stream_peer(const struct rpc_stream *stream);
/* Server side; as rpc_call_deadline_ns. */
uint64_t rpc_stream_deadline_ns(const struct rpc_stream *stream);

/* --- timers --- */

/* Runs `fire(context)` on a thread of this room (the same for all timers: it must not block) once
 * `deadline_ns` (monotonic) has passed: the one way to wake up without a thread of one's own.
 * gives. */
struct rpc_timer;
struct rpc_timer *rpc_timer_create(struct rpc *rpc, void (*fire)(void *context), void *context);
/* Replaces the former deadline; UINT64_MAX: not set. */
void rpc_timer_set(struct rpc_timer *timer, uint64_t deadline_ns);
/* takes; after it returns `fire` does not run. Waits for a running one, except from within it. */
void rpc_timer_destroy(struct rpc_timer *timer);

#endif
