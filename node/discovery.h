/* Finds the other nodes without the controllers, which may all have new addresses. It passes what it
 * finds to this node's controller (shardctrler/placement/moved_peers.h). Main thread, unless a
 * function says otherwise. */
#ifndef AGENT_DISCOVERY_H
#define AGENT_DISCOVERY_H

#include "node/agent_internal.h"

enum { DISCOVERY_NODES_MAX = 2 * AGENT_JOIN_MAX };

struct found_node {
    char address[ADDRESS_BYTES_MAX];
    char name[ADDRESS_BYTES_MAX]; /* the host that its certificate must name */
    uint64_t controller_id;       /* 0: it has no controller */
    uint32_t controller_port_offset;
};

struct discovery {
    bool found_original; /* another process has this node's ID */
    size_t count;
    struct found_node nodes[DISCOVERY_NODES_MAX]; /* including this one */
};

/* Blocks for about a second at most. */
void discovery_run(struct agent *agent, struct discovery *out);
/* After each heartbeat. Searches from time to time while the controllers do not answer. */
void discovery_tend(struct agent *agent);
/* Completes the answer to a Node.Probe, if that comes from a search. Any thread. */
void discovery_answer(struct agent *agent, const json_t *request, json_t *answer);

#endif
