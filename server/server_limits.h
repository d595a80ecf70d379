/* What a server process may use of its machine: memory that goes back to the system, and a bound on
 * connections and on what is read of one of them at a time. */
#ifndef RAFT_NODE_SERVER_LIMITS_H
#define RAFT_NODE_SERVER_LIMITS_H

#include <stdint.h>

enum {
    SERVER_TRIM_INTERVAL_S = 5,
};

/* Before any thread exists. `priority`: by how much the process goes before the others of its
 * machine, 0 to 20; what the system does not allow is left. */
void server_limits_set(uint64_t priority);
/* The number of RPC threads for the CPUs that this process can use. */
uint32_t server_limits_rpc_threads(void);
/* At least every SERVER_TRIM_INTERVAL_S, on one thread: gives freed memory back when there is much
 * of it, and releases the charges of closed connections. */
void server_limits_trim(void);

/* The automatic --compaction-threads of a replica that has these resources to itself. */
uint32_t server_limits_compaction_threads(uint32_t cpus, uint64_t memory_bytes);

#endif
