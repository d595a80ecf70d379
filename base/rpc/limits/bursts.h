/* Pauses a connection that begins calls much faster than they finish.
 *
 * gRPC versions with their own reading threads write nothing to a connection while it always has
 * more to read. None of its calls finishes then, even if it is refused or canceled, and each one
 * holds about 16 KiB. A pause lets them finish.
 *
 * A connection is in a *burst* while it has over 1,024 more unfinished calls and streams than its
 * *baseline*, which starts at 0. Calls may also wait for data that has not been read, and streams
 * may never finish. So if none finishes for 100 ms, or after one second, the current number
 * becomes the baseline. The baseline falls with the number again.
 *
 * Connections are identified by the hash of their peer. The few that collide share their counts. */
#ifndef RPC_LIMITS_BURSTS_H
#define RPC_LIMITS_BURSTS_H

#include <stdbool.h>
#include <stdint.h>

struct rpc__burst;

/* Counts an accepted call or stream until rpc__burst_finish. Any thread. */
struct rpc__burst *rpc__burst_begin(const char *peer);
/* Any thread. `burst` may be NULL. */
void rpc__burst_finish(struct rpc__burst *burst);
/* True: the connection should not be read now. The caller serializes these calls. */
bool rpc__burst_must_pause(const char *peer, uint64_t now_ns);

#endif
