/* Overrides libc's accept4, which gRPC calls, to limit the number of connections and to accept them
 * in batches. docs/ARCHITECTURE.md, "Library overrides", has the reasons. */
#ifndef RAFT_NODE_SERVER_ACCEPT_H
#define RAFT_NODE_SERVER_ACCEPT_H

enum {
    /* Connections that a thread accepts before it serves its other sockets again. */
    SERVER_ACCEPTS_A_TURN = 32,
};

/* Does nothing at run time. The call makes the linker take the override from the static library. */
void server_accept_link(void);

#endif
