/* Runs a node's data replicas in its replica host (host_process.h), and its controller and gateways
 * as child processes. It restarts those that exit. All stop when the node's process dies. Main
 * thread, unless stated otherwise.
 *
 * One replica's data can crash the host at every start. So a replica that had run for less than a
 * minute when the host crashed is **isolated**: it restarts in a process of its own, and returns to
 * the host once it has run there for one to two minutes. The replacement for a replica in the host is
 * isolated too, because the whole host may hang. */
#ifndef AGENT_SUPERVISOR_H
#define AGENT_SUPERVISOR_H

#include "node/settings.h"

struct supervisor;

struct supervisor_options { /* everything is borrowed */
    const struct agent_settings *settings;
    const char *dir;
    const char *address;
    const struct rpc_tls_files *tls;
};

struct replica_name {
    uint64_t group_id; /* 0: a controller */
    uint64_t id;
};

struct replica_spec {
    struct replica_name name;
    uint32_t port_offset;
    const char *peers;    /* bootstraps a new group with these members; NULL: it never does */
    uint32_t shard_count; /* with `peers`, for a controller */
};

struct replica_status {
    struct replica_name name;
    uint32_t port_offset;
    bool is_running;
    bool is_hosted; /* its last run was in the replica host */
    int exit_code;  /* of its last run, or 128 plus the signal */
    uint64_t disk_bytes;
};

/* gives *out. False: the message is printed, because a program or a settings file is unusable. */
bool supervisor_create(const struct supervisor_options *options, struct supervisor **out) MUST_USE;
/* Stops the gateways and then all replicas, and waits for them. NULL is fine. */
void supervisor_destroy(struct supervisor *supervisor);

/* What all replicas share. Before the first supervisor_tend. */
void supervisor_configure(struct supervisor *supervisor, const char *cluster,
                          uint64_t snapshot_bytes_per_s);
/* Adds a replica, or updates its `peers`. Copies. */
void supervisor_assign(struct supervisor *supervisor, const struct replica_spec *spec);
/* Stops a replica and then deletes its data. It is listed until its directory is gone. */
void supervisor_delete(struct supervisor *supervisor, struct replica_name name);
/* Stops a replica and waits for it. The next supervisor_tend starts it again. False: there is none. */
bool supervisor_interrupt(struct supervisor *supervisor, struct replica_name name);
/* Makes the replicas read their TLS files and the operator's settings again. Restarts a gateway
 * if its settings have changed. */
void supervisor_reload(struct supervisor *supervisor);

/* Reaps, starts and reconfigures processes. Returns the time until it must be called again, unless
 * SIGCHLD comes first. */
uint64_t supervisor_tend(struct supervisor *supervisor);
/* Makes all replicas give up leadership for SERVER_YIELD_NS. Any thread. */
void supervisor_yield_leadership(struct supervisor *supervisor);
/* The backup runner has a share of the memory only while it runs. */
void supervisor_set_runs_backups(struct supervisor *supervisor, bool runs_backups);
uint64_t supervisor_disk_reserve(const struct supervisor *supervisor); /* as it is configured */
/* Updates disk_bytes, if that has not been done lately. */
void supervisor_measure(struct supervisor *supervisor);
/* By how much the processes' least budgets exceed --memory. */
uint64_t supervisor_missing_memory(const struct supervisor *supervisor);
/* As gateway_liveness_fails. */
bool supervisor_gateway_fails(struct supervisor *supervisor, enum node_gateway_id id, char *out,
                              size_t size);
/* The loopback port of a replica's or gateway's metrics; 0: it has none now. Any thread. */
uint16_t supervisor_metrics_port(struct supervisor *supervisor, struct replica_name name);
/* Returns the number of replicas. Any thread. */
size_t supervisor_list(struct supervisor *supervisor,
                       struct replica_status out[TOPOLOGY_NODE_REPLICAS_MAX]);

#endif
