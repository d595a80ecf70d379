/* Limits the refusals that gRPC has not written yet. Thread-safe.
 *
 * A *refusal* is the error for a call or stream that no budget pays for, also for a canceled one.
 * The call keeps its memory until gRPC's next write on the connection has finished. That never
 * happens if the client does not read. Newer gRPC versions also write nothing while a connection
 * always has more to read.
 *
 * A connection whose refusals hold over 4 MiB is not read. This cannot block a client that reads,
 * because an error needs no flow-control window.
 *
 * Beyond 128 KiB for each connection, all refusals together may hold a quarter of the client budget,
 * from 64 to 384 MiB. Then each connection with at least half the average excess is closed. gRPC
 * would notice that only after one more read of every other connection. So all should pause until
 * those refusals are freed, for at most one second. */
#ifndef RPC_LIMITS_REFUSALS_H
#define RPC_LIMITS_REFUSALS_H

#include <stdbool.h>
#include <stdint.h>

/* Private; initially zero. */
struct rpc__refusal {
    struct rpc__refused_connection *connection;
    uint64_t bytes;
};

/* Before the error is sent. `bytes` is the memory of the call. */
void rpc__refusal_begin(struct rpc__refusal *refusal, const char *peer, uint64_t bytes);
/* When the call is freed. It does nothing without rpc__refusal_begin. */
void rpc__refusal_finish(struct rpc__refusal *refusal);
/* True: the connection should not be read now. */
bool rpc__refusals_must_pause(int socket);

#endif
