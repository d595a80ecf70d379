/* The node's side of the replica host (server/host/host.h). The process starts with the first
 * replica. If it dies, all its replicas have exited. Main thread, unless stated otherwise. */
#ifndef AGENT_HOST_PROCESS_H
#define AGENT_HOST_PROCESS_H

#include "node/child.h"

struct host_process;

struct hosted_exit {
    int code;
    bool is_host_crash; /* the host has failed, and was not killed or stopped */
};

/* gives. `common` is borrowed. */
struct host_process *host_process_create(const struct child_common *common);
/* Ends the process, and waits for it. Its replicas have exited. NULL is fine. */
void host_process_destroy(struct host_process *host);

/* Makes the replicas' directories self-contained after a crash. Call it before anything reads them. */
void host_process_replay_log(const struct child_common *common);

/* Returns the host's process ID, or -1 with errno. If the process must start first, it listens at
 * `trunk_offset`. */
pid_t host_process_start_replica(struct host_process *host, const struct replica_spec *spec,
                                 uint32_t trunk_offset);
/* Stops the host if its trunk has this port, which a replica needs. The next host uses another. */
void host_process_vacate_port(struct host_process *host, uint32_t port_offset);
void host_process_stop_replica(struct host_process *host, struct replica_name name);
/* Takes the host's messages, and notices its death. Call it after SIGCHLD. */
void host_process_poll(struct host_process *host);
/* True once for each start: the replica had exited at the last poll. */
bool host_process_take_exit(struct host_process *host, struct replica_name name,
                            struct hosted_exit *out);

/* Any thread. */
void host_process_signal(struct host_process *host, int number);
uint16_t host_process_metrics_port(struct host_process *host, struct replica_name name); /* or 0 */

#endif
