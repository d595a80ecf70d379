/* Keeps gRPC's own threads from reading far ahead of the threads that handle what they read.
 *
 * gRPC 1.51 usually reads on a queue's thread, and only when that queue is empty. While a write is
 * blocked, it also reads on its own threads, as newer versions always do. gRPC then buffers each
 * call until a queue's thread accepts it. Such a call holds about 16 KiB, even after it is canceled,
 * and no budget can count it yet.
 *
 * A queue's thread is *behind* once gRPC's threads have read 16 KiB since its queue was last empty.
 * While all threads of one `struct rpc` are behind, gRPC's threads wait after each read. */
#ifndef RPC_LIMITS_READ_AHEAD_H
#define RPC_LIMITS_READ_AHEAD_H

#include <stddef.h>
#include <stdint.h>

/* A queue's thread reports each of these states when it enters it. */
enum rpc__queue_state {
    RPC__QUEUE_IDLE,    /* its queue is empty, or shut down */
    RPC__QUEUE_POLLING, /* it asks for an event; if it reads meanwhile, its queue is empty */
    RPC__QUEUE_BUSY,
};

/* Before its first report. `rpc` identifies the `*thread_count` threads that share their work. */
void rpc__read_ahead_join(const void *rpc, const _Atomic uint32_t *thread_count);
void rpc__read_ahead_report(enum rpc__queue_state state);
/* After a read, on any thread. Only gRPC's own threads wait, for at most 250 ms. They hold the
 * connection's read lock, which a queue's thread needs to close it. So they also stop waiting
 * after 50 ms in which no thread that is behind has taken an event. */
void rpc__read_ahead_wait(size_t bytes);

#endif
