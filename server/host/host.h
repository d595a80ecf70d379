/* The **replica host**: the child process of a node that runs all of its data replicas. They share
 * the RPC threads, the scheduler, one trunk to each peer, and the shared log. See
 * docs/internals/replica-host.md.
 *
 * The node starts and stops replicas by messages (control.h). SIGHUP and SERVER_YIELD_SIGNAL go to all
 * replicas. The host stops them and exits on SIGTERM, or when the node closes the socket. */
#ifndef SERVER_HOST_HOST_H
#define SERVER_HOST_HOST_H

#include "server/host/hosted.h"

/* `argv[0]` is the subcommand. */
enum server_exit host_main(int argc, char **argv, struct hosted_program program);

#endif
