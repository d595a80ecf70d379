/* The data directory of a server process before anything in it is opened, and once the replica is sound.
 * Called by server_main.c alone; main thread. */
#ifndef RAFT_NODE_SERVER_DATA_H
#define RAFT_NODE_SERVER_DATA_H

#include "server/server_main.h"

/* Makes it, locks it for the life of the process, and settles what was noted of damage (damage.h): a replica
 * whose group has other members puts its data aside and begins anew with nothing, so that its leader takes it
 * back; the only one of its group stays as it is. Everything is said already unless it is SERVER_EXIT_OK. */
enum server_exit server_data_open(struct server *server) MUST_USE;

/* Now and then while the node runs: data put aside is deleted when the replica is a sound voter again. */
void server_data_tend(struct server *server, struct node *node);

#endif
