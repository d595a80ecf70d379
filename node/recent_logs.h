/* The log rings (base/log/log_ring.h) of the node and its children. A ring outlives its process, and a
 * restarted process continues it. Any thread, unless stated otherwise. */
#ifndef AGENT_RECENT_LOGS_H
#define AGENT_RECENT_LOGS_H

#include "base/node/self_report.h"
#include "node/supervisor.h"

#include <jansson.h>

enum { RECENT_LOGS_NAME_BYTES_MAX = 64 };

/* Stands for the replica host. */
#define RECENT_LOGS_HOST ((struct replica_name){.group_id = UINT64_MAX, .id = UINT64_MAX})

/* Starts to keep this process's own log. Main thread. */
void recent_logs_start(void);
/* The ring for a child that is about to start, or -1. It is valid until the next call. Main thread. */
int recent_logs_open(struct replica_name name);
/* The replica is deleted, so its ring may be dropped. Main thread. */
void recent_logs_retire(struct replica_name name);
/* Of the child's last process; all zero if it has had none. */
struct self_report recent_logs_report(struct replica_name name);

/* gives an array of file names: "node.log", the host's "replicas.log", "GROUP-ID.log" of each replica
 * with a process of its own, and those of the gateways. */
json_t *recent_logs_list(void);
/* False: there is no such log. */
bool recent_logs_read(const char *file, struct buf *out);

#endif
