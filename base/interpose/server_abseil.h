/* Turns off the deadlock detection of Abseil's mutexes, which gRPC uses.
 * docs/internals/library-overrides.md has the reasons. */
#ifndef RAFT_NODE_SERVER_ABSEIL_H
#define RAFT_NODE_SERVER_ABSEIL_H

/* Call it before rpc_create. It affects the whole process, so the client library must not call it.
 * It does nothing unless the process has loaded Abseil as a shared library. */
void server_abseil_disable_deadlock_detection(void);

#endif
