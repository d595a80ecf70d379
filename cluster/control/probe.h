/* Node.Probe: asks several nodes at once whether they belong to a cluster. */
#ifndef CONTROL_PROBE_H
#define CONTROL_PROBE_H

#include "base/rpc/rpc.h"
#include "proto/limits.h"

enum { PROBE_NONCES = 32 };   /* more heartbeats than a node sends while a probe is in flight */
enum { PROBE_SEARCHERS = 8 }; /* more than a cluster has controllers */

struct probe {
    char address[ADDRESS_BYTES_MAX]; /* to ask; set by the caller */
    /* Results: */
    int error; /* ERR_UNSUPPORTED: a server answers, but it is not a node */
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    bool is_member;
    uint16_t cores; /* these two are 0 for a member */
    uint64_t memory_bytes;
    uint64_t run_id;               /* drawn when the node started */
    uint64_t nonces[PROBE_NONCES]; /* of its last heartbeats, in any order; 0: unused */
    char node[ADDRESS_BYTES_MAX];  /* the node's own address */
    char seed[ADDRESS_BYTES_MAX];  /* the node that initializes its cluster */
    /* Only from probe_search: */
    uint64_t id;
    uint64_t controller_id; /* 0: it has none */
    uint32_t controller_port_offset;
    char host[ADDRESS_BYTES_MAX]; /* of its certificate from the built-in CA, as the next; or "" */
    char former_host[ADDRESS_BYTES_MAX];
    char searchers[PROBE_SEARCHERS][ADDRESS_BYTES_MAX]; /* each `from` that it knows of; or "" */
};

/* Fills in the results, for a caller that makes the call itself. */
void probe_take_result(struct probe *probe, const struct rpc_result *result);
/* Blocks for about a second at most. `port_offset` is added to each address. */
void probe_nodes(struct rpc *rpc, uint32_t port_offset, struct probe *probes, size_t count);
void probe_nodes_within(struct rpc *rpc, uint32_t port_offset, struct probe *probes, size_t count,
                        uint64_t timeout_ns);
/* As probe_nodes, for node/discovery.h. The nodes pass the address `from` on to others, unless it is "". */
void probe_search(struct rpc *rpc, uint32_t port_offset, const char *from, struct probe *probes,
                  size_t count);

#endif
