/* Finds out whether other machines can connect to this node.
 *
 * Every 1.5 seconds, the node asks a neighbor to probe it (Node.CallBack). Every fourth probe opens a
 * new connection, because a firewall may spare the established ones. Each connection goes to the next
 * of the ports in use, because a firewall may also spare some ports.
 *
 * After a failure it asks all its neighbors. It is unreachable if most of those that
 * answer fail, or if its calls to all of several time out. This needs no controller, whose leader may be on this machine. */
#ifndef NODE_REACHABILITY_H
#define NODE_REACHABILITY_H

#include "cluster/control/json_call.h"

struct reachability;

/* gives *out, also after an error. Adds Node.CallBack to `server`. `address` is borrowed. `changed` is
 * called on another thread when the result changes. */
int reachability_create(struct rpc *rpc, struct rpc_server *server, const char *address,
                        void (*changed)(void *context), void *context,
                        struct reachability **out) MUST_USE;
/* Before the server shuts down. NULL is fine, as for the next function. */
void reachability_stop(struct reachability *reachability);
void reachability_destroy(struct reachability *reachability);

/* Copies an array of addresses. Without any, the node counts as reachable. */
void reachability_set_neighbors(struct reachability *reachability, const json_t *neighbors);
/* A bit for the port offset of each running replica. */
void reachability_set_ports(struct reachability *reachability, uint64_t replica_ports);
bool reachability_has_failed(struct reachability *reachability);

/* After each heartbeat that the controller leader has answered. */
void reachability_note_contact(struct reachability *reachability);
/* Whether this node's heartbeats keep failing while those of a neighbor succeed. */
bool reachability_is_cut_off(struct reachability *reachability);

#endif
