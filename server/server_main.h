/* What every server process of the house does around its state machine: flags, memory limits,
 * signals, the rpc server, an orderly end. Used by the main() of shardkv and of shardctrler, on
 * their main thread, in this order:
 *
 *   server_main_parse   flags -> settings; --help, --version and mistakes are answered here
 *   server_main_open    signals blocked, log set up, rpc and its server made (nothing listens yet),
 *                       node options filled
 *   (the program opens its state machine, node_create, node_add_methods and its own methods)
 *   server_main_start   listens, starts the node, logs "ready"
 *   server_main_run     waits for SIGTERM or SIGINT, stops the node, shuts the server down
 *   (the program destroys its services, node_destroy, closes its state machine)
 *   server_main_close   destroys the server and rpc
 *
 * A replica in a host (host/hosted.h) does the same in a routine, which counts as its main thread. The
 * host provides the signals, the log and the rpc, and calls the steps of server_main_run itself. */
#ifndef RAFT_NODE_SERVER_MAIN_H
#define RAFT_NODE_SERVER_MAIN_H

#include "server/auth/auth.h"
#include "base/flags/flags.h"
#include "raft/runtime/node.h"
#include "server/server_listen.h"
#include "base/rpc/rpc.h"
#include "server/tls/transition.h"

/* Exit codes; the same table stands in --help (server_main_exit_help). */
enum server_exit {
    SERVER_EXIT_OK = 0,       /* told to stop, and stopped in order */
    SERVER_EXIT_FAILURE = 1,  /* anything not listed */
    SERVER_EXIT_USAGE = 2,    /* a flag is wrong or missing */
    SERVER_EXIT_ADDRESS = 3,  /* cannot listen */
    SERVER_EXIT_LOCKED = 4,   /* the data directory is in use by another process */
    SERVER_EXIT_IDENTITY = 5, /* the data directory belongs to another cluster, group or replica */
    SERVER_EXIT_DISK = 6,     /* the data directory is damaged, full or not readable */
    /* In place of 6 where systemd decides on a restart: damaged, and no other replica has the data.
     * Elsewhere that stays 6, as scripts know it. */
    SERVER_EXIT_LOST = 7,
};
extern const char server_main_exit_help[]; /* a paragraph for flag_set.details */
/* The exit code that stands for an error of opening a data directory. */
enum server_exit server_exit_of_error(int error);

/* Members of a group as text: "1=host:port,2=host:port". */
struct server_peers {
    /* addresses point into `addresses`: do not copy the struct */
    struct node_member members[RAFT_MEMBERS_MAX];
    size_t count;
    char addresses[RAFT_MEMBERS_MAX][RAFT_ADDRESS_BYTES_MAX];
};
/* Empty text: no members. ERR_INVALID, ERR_TOO_LARGE: `why` names the part and what would be right. */
int server_peers_parse(const char *text, struct server_peers *out, char *why,
                       size_t why_size) MUST_USE;
/* NULL when there is none with this id. */
const char *server_peers_address(const struct server_peers *peers, uint64_t id);

struct server_settings {
    const char *cluster;
    uint64_t id;
    const char *listen; /* NULL: this replica's address in `peers` */
    const char *peers;
    const char *data;
    const char *log_level;
    const char *log_format;
    const char *metrics; /* NULL: nobody asked for them */
    bool metrics_tls;    /* with tls_certificate and tls_key */
    const char *tls_ca;  /* paths; all three or none */
    const char *tls_certificate;
    const char *tls_key;
    const char *tls_mode;  /* "optional", "required" or NULL */
    bool insecure;         /* see base/exposure.h */
    const char *audit_log; /* NULL: nobody asked for it */
    bool audit_writes;
    uint64_t tick_ns;
    uint64_t election_timeout_ns; /* the shortest; the longest is twice this */
    uint64_t heartbeat_ns;
    bool lease_reads;
    bool keep_way_back;
    uint64_t slow_ns;
    uint64_t rpc_threads;
    uint64_t mailbox_bytes;
    uint64_t log_cache_bytes;
    uint64_t flush_log_bytes;
    uint64_t segment_bytes;      /* of the log */
    uint64_t disk_reserve_bytes; /* 0: the disk may fill */
    uint64_t snapshot_bytes_per_s; /* 0: unlimited */
    uint64_t stop_grace_ns;      /* for calls under way when told to stop */
    uint64_t cpu_priority;       /* the nice value is this much below 0 */
};

enum { SERVER_FLAG_COUNT = 33, SERVER_FLAGS_MAX = 49, SERVER_LIVE_FLAGS_MAX = 2 };

/* A numeric flag, with the default 0, that SIGHUP changes in the running server. */
struct server_live_flag {
    const char *name;
    /* Called on the main thread with a changed value. An error refuses it, and `why` explains. */
    int (*apply)(void *context, uint64_t value, char *why, size_t why_size);
    void *context;
};

struct server_program {
    const char *name; /* "shardkv" */
    const char *summary;
    const char *version;
    const char *details;      /* more for --help, or NULL */
    const char *examples;     /* command lines for --help, one per line, or NULL */
    const struct flag *flags; /* the program's own */
    size_t flag_count;        /* at most SERVER_FLAGS_MAX - SERVER_FLAG_COUNT */
    /* What the program's own flags cannot see alone, with the flag's `--name` in `why`; or NULL. */
    int (*check)(const void *context, char *why, size_t why_size);
    const void *check_context;
    const char *const *controllers; /* the value of its --controllers, or NULL if it has none */
};

struct server {
    struct server_settings settings;
    const struct server_program *program; /* these three: for reading the settings again */
    int argc;
    char **argv;
    struct flag_file config; /* some of the settings point into it */
    struct server_live_flag live_flags[SERVER_LIVE_FLAGS_MAX]; /* see server_reload_add */
    size_t live_flag_count;
    struct server_peers peers;
    uint64_t cluster_id;
    const char *listen;
    struct server_listen listen_state;
    const char *controllers; /* a group's --controllers, or NULL */
    uint64_t memtable_bytes; /* a group's, set before server_main_open; or 0 */
    /* damaged data waits in --data until the replica has all of its group's again */
    bool data_aside;
    bool has_data_lock;
    int data_lock;
    struct hosted *hosted; /* NULL: it has the process to itself. Set it before server_main_open. */
    struct rpc *rpc;
    struct rpc_server *rpc_server;
    struct auth *auth; /* stands before the server's methods */
    struct tls_transition *tls_transition;
    /* Called once when the process was told to stop, before anything else is; NULL: nobody cares. */
    void (*stopping)(void *context);
    void *stopping_context;
    /* Called a few times a second from a routine, if the server has TLS or started without
     * confirmed rules. `changed`: the rules changed or a credential expired. Set it before
     * server_main_start. */
    void (*access_tick)(void *context, bool changed);
    void *access_context;
    struct server_access *access;
    struct node_options node; /* filled but for group_id, which is the one given to open */
    struct node *running;     /* from server_main_start until server_main_stop */
    enum node_room room;      /* on the disk, as last reported to it */
};

/* True: go on. False: end with *exit_code (0 after --help or --version); everything was said
 * already. Settings that contradict each other are found here too. `program` and `argv` stay as they are
 * until server_main_close. */
bool server_main_parse(const struct server_program *program, int argc, char **argv,
                       struct server *server, enum server_exit *exit_code) MUST_USE;
/* Before any thread exists, unless it is hosted. SERVER_EXIT_OK, or everything was said and nothing is left behind.
 * `server` must stay where it is until server_main_close. */
enum server_exit server_main_open(struct server *server, uint64_t group_id) MUST_USE;
enum server_exit server_main_start(struct server *server, struct node *node) MUST_USE;
/* After a successful start: calls the next three functions until the server has stopped. */
void server_main_run(struct server *server);
bool server_main_stops_on(int signal_number);
/* Handles any other signal, or -1 for none, and does the periodic work. Returns the time within
 * which it must be called again. */
uint64_t server_main_tend(struct server *server, int signal_number);
void server_main_stop(struct server *server, int signal_number);
/* Also right after a failed start, or when the program gives up between open and start. */
void server_main_close(struct server *server);

/* What lies in --data cannot be opened: says so, with `why` (or the error's text when that is empty) and what
 * comes next, and notes damage for the next start. */
enum server_exit server_main_cannot_open(const struct server *server, int error, const char *why);

/* "error: <text>" to standard error, for what ends the program before or instead of "ready". */
void server_main_complain(const char *format, ...) __attribute__((format(printf, 1, 2)));

#define SERVER_DISK_RESERVE_DEFAULT ((uint64_t)2 << 30)

/* A node repeats this signal while its replicas should not lead. A process that is not ready for it
 * ignores it, and it needs neither the network nor the disk. */
#define SERVER_YIELD_SIGNAL SIGURG
#define SERVER_YIELD_NS (6 * NS_PER_S)

#endif
