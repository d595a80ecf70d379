/* Starts to use another completion queue when those in use are not enough (rpc_options.grows).
 *
 * gRPC lets one thread at a time poll the sockets, and that thread wakes the owner of each event. So
 * a second thread nearly doubles the CPU time of a small message, and splits the batches of a turn.
 * Streams stay on their queue, which is why many of them add a queue before it is needed. */
#include "base/rpc/rpc_internal.h"

enum { TURNS_PER_CHECK = 256, SATURATED_PERCENT = 85, STREAMS_PER_QUEUE = 128 };
#define WINDOW_NS (250 * NS_PER_MS)

/* If the system refuses a thread, the queues in use keep all the work. */
static void grow(struct rpc *rpc, uint32_t from)
{
    pthread_mutex_lock(&rpc->lock);
    if (rpc->active_count == from && from < rpc->queue_count &&
        rpc__queue_start(&rpc->queues[from]) == 0) {
        rpc->active_count++;
    }
    pthread_mutex_unlock(&rpc->lock);
}

void rpc__queue_note_turn(struct rpc__queue *queue)
{
    uint32_t active_count = queue->rpc->active_count;
    if (active_count == queue->rpc->queue_count || ++queue->turn_count % TURNS_PER_CHECK != 0) {
        return;
    }
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t elapsed_ns = now_ns - queue->window_ns;
    if (elapsed_ns < WINDOW_NS) {
        return;
    }
    uint64_t cpu_ns = clock_thread_cpu_ns();
    if (cpu_ns - queue->window_cpu_ns >= elapsed_ns / 100 * SATURATED_PERCENT) {
        grow(queue->rpc, active_count);
    }
    queue->window_ns = now_ns;
    queue->window_cpu_ns = cpu_ns;
}

void rpc__count_client_stream(struct rpc *rpc, int change)
{
    int count = atomic_fetch_add(&rpc->client_stream_count, change) + change;
    uint32_t active_count = rpc->active_count;
    if (count > (int)active_count * STREAMS_PER_QUEUE && active_count < rpc->queue_count) {
        grow(rpc, active_count);
    }
}
