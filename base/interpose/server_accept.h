/* Overrides libc's accept4, which gRPC calls, to limit the number of connections and to accept them
 * in batches. docs/internals/library-overrides.md has the reasons. */
#ifndef RAFT_NODE_SERVER_ACCEPT_H
#define RAFT_NODE_SERVER_ACCEPT_H

#include "base/error.h"

#include <stdbool.h>
#include <stdint.h>

enum {
    /* Connections that a thread accepts before it serves its other sockets again. */
    SERVER_ACCEPTS_A_TURN = 32,
};

/* Does nothing at run time. The call makes the linker take the override from the static library. */
void server_accept_link(void);

/* Keeps up to `count` descriptors free of connections, instead of 1,024. */
void server_accept_reserve_files(uint64_t count);

/* These put a gate (base/limits/port_gate.h) on a gRPC port until the process exits. Call them on the
 * main thread, before listening. Without TLS, a new connection takes a slot of its address, or is
 * pending if none is free. */
void server_accept_limit_main_port(bool uses_tls);
/* Its connections always stay pending, and each may send only `bytes_max`. */
int server_accept_limit_enrollment_port(uint16_t port, uint32_t bytes_max) MUST_USE;
/* Returns 0 if the listener is not gRPC's. */
uint16_t server_accept_rpc_port(int listener);

/* Called by accept4 for every listener of the process, on any thread. They must not block. */
struct server_accept_hooks {
    /* Returns true if it takes the new socket, which accept4 then does not return. */
    bool (*divert)(int listener, int socket);
    /* gives a diverted socket for accept4 to return now, or -1. */
    int (*reclaim)(int listener);
};
/* `hooks` must stay valid until the process exits. */
void server_accept_set_hooks(const struct server_accept_hooks *hooks);
/* Triggers a new epoll event on the listener, so that gRPC calls accept4. False on failure. */
bool server_accept_rearm(int listener);

#endif
