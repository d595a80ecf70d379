/* Recovery from a lost majority. `shardkv node recover` is a client of the surviving nodes:
 *
 *   survey.h       finds the nodes and replicas, and chooses the best log of each group
 *   procedure.h    shows that plan, and has the nodes execute it
 *
 * The nodes do the work on their own disks:
 *
 *   service.c      Node.Recover
 *   controller.c   creates the new controller
 *   fence.c        stops replicas of the groups that a recovery has replaced
 *   aside.c        keeps their data
 *   exchange.c     notifies the lost machines
 *
 * The command keeps no state. Each step is atomic and shows in the next survey, so it can be repeated.
 * All functions are for the main thread. */
#ifndef NODE_RECOVERY_RECOVERY_H
#define NODE_RECOVERY_RECOVERY_H

#include "node/agent_internal.h"
#include "server/recover_command.h"

/* Returns the exit code. `argv` starts at the word "recover". */
int recovery_main(int argc, char **argv);

void recovery_create(struct agent *agent, recover_encode_fn encode);
int recovery_add_methods(struct agent *agent, struct rpc_server *server) MUST_USE;
/* After the stored replicas are assigned, and before they start. Blocks for a few seconds at most. */
void recovery_start(struct agent *agent);
/* After each heartbeat, or each attempt to register a new address. */
void recovery_tend(struct agent *agent);
/* Before the server shuts down. */
void recovery_stop(struct agent *agent);
/* After agent->rpc is destroyed. */
void recovery_destroy(struct agent *agent);

#endif
