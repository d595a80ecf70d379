/* The connections and calls of the transport.
 *
 *   socket - connection.c - http1.c or http2.c - request.c, reply.c - call.c - handler
 *
 * Each connection and each call has a deferred task. Only that task frees it, and only a call's task
 * runs its handler. All other functions just change fields and defer a task, so they are safe inside
 * the callbacks of handlers and of the HTTP libraries. */
#ifndef GATEWAY_ETCD_TRANSPORT_INTERNAL_H
#define GATEWAY_ETCD_TRANSPORT_INTERNAL_H

#include "base/containers/array.h"
#include "gateway/common/memory/accounting.h"
#include "gateway/common/memory/byte_queue.h"
#include "gateway/common/net/socket.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/access/access.h"
#include "gateway/etcd/server/options.h"
#include "gateway/etcd/transport/routes.h"
#include "gateway/etcd/transport/server.h"

#include <string.h>
#include <sys/queue.h>
#include <time.h>

enum {
    CALL_WINDOW_BYTES = 256 * 1024, /* of requests that wait for their handler */
    CONNECTION_WRITE_BYTES = 256 * 1024,
    REQUEST_TIMEOUT_S = 30, /* from the first to the last byte of a request */
    GRPC_PREFIX_BYTES = 5,  /* a compression flag and a size precede each message */
    PATH_BYTES_MAX = 128,
    INLINE_JSON_BYTES_MAX = 64 * 1024, /* a pool thread converts larger messages */
};

static inline bool is_text(struct bytes bytes, const char *text)
{
    return bytes.size == strlen(text) && memcmp(bytes.data, text, bytes.size) == 0;
}

static inline size_t grpc_message_size(const uint8_t prefix[GRPC_PREFIX_BYTES])
{
    return (size_t)prefix[1] << 24 | (size_t)prefix[2] << 16 | (size_t)prefix[3] << 8 | prefix[4];
}

/* ---- connections ---- */

enum etcd_connection_state {
    ETCD_CONNECTION_OPEN,
    ETCD_CONNECTION_FLUSHING,
    ETCD_CONNECTION_LINGERING, /* closing with unread input could destroy the last reply */
    ETCD_CONNECTION_CLOSED,
};

/* One identity on a connection. */
struct etcd_login {
    struct etcd_connection *connection;
    struct buf token;               /* empty: the connection's own identity */
    struct etcd_access *access;     /* NULL until the cluster has been asked */
    struct etcd_keyspace *keyspace; /* the last one that it opened, or NULL */
    uint32_t idle_s;
    bool has_certificate, is_busy;
};

struct etcd_connection {
    LIST_ENTRY(etcd_connection) link;
    TAILQ_HEAD(, etcd_call) calls;
    struct client_socket socket;
    struct event *readable, *writable, *next_turn;
    struct loop_task task;
    const struct http_protocol *protocol; /* NULL until the first bytes have arrived */
    void *session;                        /* the protocol's */
    size_t session_bytes;                 /* that nghttp2 has allocated */
    struct byte_queue input, output;
    struct charge charge; /* to its address, and to its user once it is admitted */
    ARRAY(struct etcd_login *) logins;
    time_t renewal_s;       /* cluster time shortly before its certificate expires; 0: none */
    const char *retirement; /* why it closes after its last call, or NULL */
    uint64_t turn;          /* the iteration of the loop that `turn_ns` belongs to */
    uint64_t turn_ns;       /* spent on its requests */
    uint64_t write_turn;
    uint32_t stalled_s;
    enum etcd_connection_state state;
    bool is_reading, is_admitted, is_draining, has_postponed_calls;
    bool awaits_last_call; /* HTTP/2: between the two GOAWAY frames of a drain */
};

struct http_protocol {
    void (*open)(struct etcd_connection *connection);
    void (*close)(struct etcd_connection *connection);
    /* Returns how much it has used. It gets the rest again in the connection's next task. */
    size_t (*receive)(struct etcd_connection *connection, struct bytes bytes);
    /* Fills the output up to about CONNECTION_WRITE_BYTES. True: it needs another turn. */
    bool (*produce)(struct etcd_connection *connection);
    void (*tick)(struct etcd_connection *connection);
    void (*drain)(struct etcd_connection *connection);
    /* The call's reply is ready, or has grown. */
    void (*reply)(struct etcd_call *call);
    /* The client may send `call->request.window_bytes` more. */
    void (*open_window)(struct etcd_call *call);
    /* Aborts the reply, and detaches the call. */
    void (*reset)(struct etcd_call *call);
};
extern const struct http_protocol etcd_http1, etcd_http2;

/* server.c */
bool etcd_server__is_draining(void);
/* Gives the connection a slot of its first user. False: the user has too many connections. */
bool etcd_server__admit(struct etcd_connection *connection, uint64_t account);
void etcd_server__forget(struct etcd_connection *connection);

/* connection.c */
struct etcd_connection *etcd_connection__create(int fd);
void etcd_connection__write(struct etcd_connection *connection, struct bytes bytes);
void etcd_connection__advance(struct etcd_connection *connection, enum etcd_connection_state state);
/* Closes it after the output, because the client has broken a rule. */
void etcd_connection__reject(struct etcd_connection *connection, const char *why);
/* Ends its streams with UNAVAILABLE and the static text `why`, and closes it after its other calls. */
void etcd_connection__retire(struct etcd_connection *connection, const char *why);
void etcd_connection__tick(struct etcd_connection *connection);
/* Whether a client that has read nothing for so long loses its replies. */
bool etcd_connection__has_stalled(const struct etcd_connection *connection, uint32_t stalled_s,
                                  bool is_stream);

/* login.c */
/* Adds the login if it is new. NULL: the connection has too many. */
struct etcd_login *etcd_login__find(struct etcd_connection *connection, struct bytes token);
/* Starts to acquire the access, or else to open the keyspace. It then wakes the calls. */
void etcd_login__advance(struct etcd_login *login);
void etcd_logins__tick(struct etcd_connection *connection);
/* False: one is busy, and wakes the connection later. */
bool etcd_logins__clear(struct etcd_connection *connection);

/* admission.c */
/* Selects the call's login by a token. Text of another form does not change the login. */
void etcd_admission__present(struct etcd_call *call, struct bytes text);
/* Whether the call may go on now. If not, it has been finished, or is woken later. */
bool etcd_admission__check(struct etcd_call *call);

/* ---- calls ---- */

struct parsed_request {
    struct message_arena arena;
    const void *message;
    struct bytes why;     /* there is no message */
    size_t encoded_bytes; /* in protobuf */
};

struct call_request {
    char path[PATH_BYTES_MAX]; /* truncated; after the headers, without the query */
    struct byte_queue input;
    struct parsed_request parsed;
    struct buf copy; /* of the message, if it is inflated or a pool thread parses it */
    struct bytes message;
    size_t framed_bytes; /* of the input that belong to the current message */
    size_t window_bytes; /* received since the window was last opened */
    uint64_t timeout_ms; /* 0: none */
    uint32_t incomplete_s;
    int32_t json_depth;
    bool json_in_string, json_in_escape;
    bool is_post, is_get, is_head, is_gzip, is_serializable, excludes_no_space;
    bool has_origin, has_token, has_bad_timeout, requires_leader;
    bool is_incomplete, is_parsing, has_ended;
};

struct call_reply {
    struct byte_queue output;      /* the HTTP body */
    struct byte_queue unconverted; /* gRPC messages that are to become JSON */
    size_t converting_bytes;       /* of those that a fiber has taken */
    size_t sent_bytes;             /* of the output's view */
    size_t announced_bytes;        /* the size of a response in parts, or 0 */
    size_t missing_bytes;          /* of that response */
    char *message;                 /* NULL without an error */
    int code;
    int http_status; /* 0 until it is known */
    uint32_t stalled_s;
    bool is_chunked, was_full, has_sent_headers;
    bool is_complete; /* the output will not grow */
    bool is_overdue; /* HTTP/2: at the last tick, it had been sent, but the request had not ended */
};

struct etcd_call {
    TAILQ_ENTRY(etcd_call) link;
    struct etcd_connection *connection; /* NULL once it is detached */
    struct etcd_route *route;           /* NULL before its headers, or if they were refused */
    struct etcd_login *login;           /* valid until it is detached */
    struct etcd_keyspace *keyspace;
    struct loop_task task;
    struct event *deadline; /* or NULL */
    struct charge charge;
    etcd_call_event_fn on_event;
    void *context;
    uint64_t begun_ns;
    struct call_request request;
    struct call_reply reply;
    int32_t stream_id;
    enum call_format format;
    bool is_started;  /* the handler has got a request */
    bool is_owned;    /* and has not ended the call */
    bool is_finished; /* its status is decided */
    bool is_paused, is_postponed, may_write, has_reported_end, has_reported_cancel;
};

/* call.c. The protocol may use a call until it detaches it. */
struct etcd_call *etcd_call__create(struct etcd_connection *connection);
void etcd_call__begin(struct etcd_call *call, struct etcd_route *route);
void etcd_call__detach(struct etcd_call *call);
/* The first status counts. If the handler owns the call, this cancels it. */
void etcd_call__finish(struct etcd_call *call, struct etcd_status status);
void etcd_call__fail(struct etcd_call *call, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* What to charge once its buffers have grown by `more` bytes. */
uint64_t etcd_call__cost(const struct etcd_call *call, size_t more);
void etcd_call__tick(struct etcd_call *call);

/* request.c. Names are in lower case, and include ":method" and ":path". */
void etcd_request__add_header(struct etcd_call *call, struct bytes name, struct bytes value);
void etcd_request__end_headers(struct etcd_call *call);
void etcd_request__add_data(struct etcd_call *call, struct bytes bytes);
void etcd_request__end(struct etcd_call *call);
/* The next request, which lives until etcd_request__release. NULL: there is none, or the call failed. */
const void *etcd_request__next(struct etcd_call *call);
void etcd_request__release(struct etcd_call *call);

/* reply.c */
void etcd_reply__update(struct etcd_call *call);
size_t etcd_reply__unsent_bytes(const struct etcd_call *call);
/* Moves so much of the unsent output to the connection. */
void etcd_reply__write(struct etcd_call *call, size_t size);
/* Charges `more` bytes. False: they do not fit, and the call has failed. */
bool etcd_reply__reserve(struct etcd_call *call, size_t more);
/* Replaces the status, because a response could not be stored. */
void etcd_reply__lose(struct etcd_call *call);

/* json_reply.c */
void etcd_json__convert(struct etcd_call *call);
/* Appends the error, if there is one, and sets the HTTP status. */
void etcd_json__complete(struct etcd_call *call);
/* The phrase for one of the gateway's statuses. llhttp has only names such as BAD_REQUEST. */
const char *etcd_json__reason(int http_status);
const char *etcd_json__content_type(const struct etcd_call *call);

#endif
