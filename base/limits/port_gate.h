/* Limits the connections of a listening port. Thread-safe.
 *
 * A new connection is *pending*. If too many are pending, the gate disconnects the oldest one of the
 * address that has the most. It never refuses the new one, so a client that authenticates promptly
 * gets in during a flood, even from the same address.
 *
 * An authenticated connection takes a *slot* from a budget (budget.h) instead. Pending connections
 * take no slots, and never displace a connection that has one.
 *
 * The gate only shuts sockets down. Their owner closes them, and need not report that. */
#ifndef BASE_LIMITS_PORT_GATE_H
#define BASE_LIMITS_PORT_GATE_H

#include "base/error.h"
#include "base/limits/peer.h"

enum { PORT_GATE_DEADLINE_S = 30 };

struct port_gate_options {
    const char *name; /* for the log; it must outlive the gate */
    /* The total is twice this, and at most an eighth of the open file limit. */
    uint32_t pending_per_address_max;
    /* The memory of one connection; 0: the owner charges it. With a slot, it is charged to the
     * client budget. Pending connections may use only what that budget leaves free, or 8 MiB. */
    uint32_t connection_bytes;
    uint64_t deadline_ns; /* of a pending connection; 0: PORT_GATE_DEADLINE_S */
    /* The owner closes unauthenticated connections before the deadline. So one that is still open
     * then takes a slot of its address, and the gate needs no thread. */
    bool owner_enforces_deadline;
};

struct port_gate;

/* gives *out, with unlimited slots. Errors are those of thread_start. */
int port_gate_create(const struct port_gate_options *options, struct port_gate **out) MUST_USE;
/* Leaves the connections open. NULL is fine. */
void port_gate_destroy(struct port_gate *gate);
void port_gate_set_slots(struct port_gate *gate, uint64_t count);

/* Makes the connection pending, with a new deadline. */
void port_gate_add(struct port_gate *gate, int socket);
/* Gives the connection a slot of `account`. False: the account has too many, and nothing changed.
 * The first admission after port_gate_add refunds its TLS handshake (attempts.h). */
bool port_gate_admit(struct port_gate *gate, int socket, uint64_t account) MUST_USE;
/* The connection keeps `bytes` more from now on. The gate disconnects it if connections then leave
 * too little of the client budget, and its account has many. An unknown socket is fine. */
void port_gate_grow(struct port_gate *gate, int socket, uint32_t bytes);
/* Frees its place at once. Call it before closing the socket. An unknown socket is fine. */
void port_gate_remove(struct port_gate *gate, int socket);
/* Releases the charges of sockets that were closed without notice, and applies the limits. */
void port_gate_sweep(struct port_gate *gate);
/* What its connections hold of the client budget. Takes no lock. NULL is fine. */
uint64_t port_gate_charged_bytes(const struct port_gate *gate);

/* gRPC names a call's connection only by its peer. Whether that was added, but not admitted yet. */
bool port_gate_awaits_peer(struct port_gate *gate, struct peer_address peer);
/* As port_gate_admit, but it disconnects a connection that it refuses. */
bool port_gate_admit_peer(struct port_gate *gate, struct peer_address peer,
                          uint64_t account) MUST_USE;

/* The gate of the process's main gRPC port, or NULL. It lives until the process exits. */
struct port_gate *port_gate_of_rpc(void);
void port_gate_set_rpc(struct port_gate *gate);

#endif
