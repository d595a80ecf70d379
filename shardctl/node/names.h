/* A node that is not in --join and has no --listen registers with its IP address, because it cannot
 * know which names other machines resolve. This lets commands use its host name anyway. Thread: main. */
#ifndef SHARDCTL_NODE_NAMES_H
#define SHARDCTL_NODE_NAMES_H

#include "shardctl/ctl.h"

/* Replaces each HOST[:PORT] in the array that is no node's name, but resolves to a node's IP address,
 * with that node's name. Returns CTL_DONE, or an exit code that has been reported. */
int node_names_resolve(struct ctl *ctl, json_t *names);

#endif
