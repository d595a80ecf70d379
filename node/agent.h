/* `shardkv node`: the one process that an operator starts on a machine. It joins the cluster, runs
 * the replicas that the controllers assign to it as child processes, and gives clients one stable
 * address. The code calls it the agent, because `node` already names a Raft replica's runtime.
 * docs/internals/placement.md describes the protocol. */
#ifndef AGENT_AGENT_H
#define AGENT_AGENT_H

#include "server/recover_command.h"

/* Returns the exit code (enum server_exit). `argv` starts at the word "node". `encode` is as for
 * recover_main. */
int agent_main(int argc, char **argv, uint64_t default_memory_bytes, recover_encode_fn encode);

#endif
