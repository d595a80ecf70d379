/* How much a server reads of one connection before it looks at the others, and at what it has read. */
#ifndef RAFT_NODE_SERVER_READS_H
#define RAFT_NODE_SERVER_READS_H

#include <stddef.h>
#include <stdint.h>

enum {
    /* Some hundred calls that are begun and given up at once, or a part of a large value. */
    SERVER_READ_TURN_BYTES = 16 * 1024,
};

/* Before any thread exists; from here on it is so. Where the kernel does not tell how much more
 * there is to read (TCP_INQ, Linux 4.18), nothing changes. */
void server_reads_take_turns(void);
/* Resets the connection once it has sent more than `bytes_max`. gRPC's own limit applies only after
 * it has buffered a whole message. */
void server_reads_limit(int socket, uint32_t bytes_max);
/* Before any thread exists. `observer` runs inside gRPC, after each read that takes turns. It returns
 * 0, or for how many nanoseconds the socket is not read. After a pause, it runs with 0 bytes. */
void server_reads_observe(uint64_t (*observer)(int socket, size_t bytes));
/* The same, but `gate` runs before each such read, and may postpone it. */
void server_reads_gate(uint64_t (*gate)(int socket));
/* Before gRPC gets the socket: its TLS handshake waits as attempts_begin_handshake says. */
void server_reads_expect_handshake(int socket);

#endif
