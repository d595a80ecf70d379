/* One replica in a host (host.h). It has a routine in place of a process's main thread, a scope
 * (base/threads/scope.h), and signals that the host passes on. */
#ifndef SERVER_HOST_HOSTED_H
#define SERVER_HOST_HOSTED_H

#include "server/host/control.h"
#include "server/server_main.h"

struct hosted;

struct hosted_program {
    /* Starts a server, with `hosted` in struct server. gives *out, or NULL with the exit code. */
    enum server_exit (*open)(int argc, char **argv, struct hosted *hosted, struct server **out);
    void (*close)(struct server *server); /* takes one that has stopped */
};

/* What all replicas of a host share. It outlives them. */
struct host_resources {
    struct hosted_program program;
    struct rpc *rpc;
    struct shared_log *shared_log; /* NULL: each replica syncs its own log */
    struct confirm_board *confirm_board;
    int changed; /* an eventfd; written when a replica has failed or ended */
};

/* ---- for the replica ---- */

const struct host_resources *hosted_resources(const struct hosted *hosted);
void hosted_report_metrics_port(const struct hosted *hosted, uint16_t port);

/* ---- for the host's main thread ---- */

/* takes a `start` message; gives. If no thread can start, the replica has ended at once. */
struct hosted *hosted_start(const struct host_resources *resources, struct host_message *start);
bool hosted_is_named(const struct hosted *hosted, const struct host_message *message);
/* A failure of the replica's scope also stops it, as SIGTERM does. */
void hosted_signal(struct hosted *hosted, int number);
/* When the replica failed, on the monotonic clock; 0: it has not. */
uint64_t hosted_failed_ns(struct hosted *hosted);
/* If the replica has ended, reports that to the node, takes it, and returns true. */
bool hosted_reap(struct hosted *hosted);

#endif
