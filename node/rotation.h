/* The node's part in a rotation of the built-in CA (shardctrler/placement/authority.h). Without
 * that CA, the functions do nothing. Main thread. */
#ifndef NODE_ROTATION_H
#define NODE_ROTATION_H

#include <jansson.h>
#include <stdint.h>

struct agent;

struct rotation {
    uint64_t due_ns; /* for the next attempt to catch up; 0: the node is in contact */
    size_t attempt_count;
};

/* Adds the checksum of ca.pem to a heartbeat. */
void agent__describe_trust(const struct agent *agent, json_t *body);
/* After each heartbeat. A node without contact may have missed a rotation, so that no TLS connection
 * works. It asks for new files at the other nodes' enrollment ports. Blocks for up to a second. */
void agent__catch_up_rotation(struct agent *agent);

/* Publishes the keys of the cluster's nodes (base/node/link.h). They come from a heartbeat's reply if
 * they have changed, and from agent->state at a start. The caller saves the state. */
void agent__take_node_keys(struct agent *agent, const json_t *source);

#endif
