/* What a server tells of its methods: calls by how they ended, how long they took, and streams
 * that are open. */
#include "base/rpc/rpc_internal.h"

#include <stdio.h>

#define CALLS   "shardkv_rpc_calls_total"
#define SECONDS "shardkv_rpc_call_seconds"
#define STREAMS "shardkv_rpc_streams"
enum { LABEL_BYTES = 160 };

uint64_t rpc__method_answered(struct rpc__method *method, int error, uint64_t begun_ns)
{
    uint64_t took_ns = clock_now_ns(clock_system()) - begun_ns;
    outcomes_add(&method->calls, error, took_ns, 1);
    return took_ns;
}

static void method_label(const struct rpc__method *method, char out[LABEL_BYTES])
{
    int written = snprintf(out, LABEL_BYTES, "method=\"%s\"", method->name + 1); /* its slash */
    ASSERT_CMP(written, <, LABEL_BYTES);
}

static void calls_text(const struct rpc_server *server, struct buf *out)
{
    char label[LABEL_BYTES];
    metrics_head(out, CALLS, METRIC_COUNTER, "unary calls answered, by method and outcome");
    for (uint32_t i = 0; i < server->method_count; i++) {
        if (!server->methods[i].is_stream) {
            method_label(&server->methods[i], label);
            outcomes_text(out, CALLS, label, &server->methods[i].calls);
        }
    }
    metrics_head(out, SECONDS, METRIC_HISTOGRAM, "latency of unary calls");
    for (uint32_t i = 0; i < server->method_count; i++) {
        if (!server->methods[i].is_stream) {
            method_label(&server->methods[i], label);
            metrics_histogram(out, SECONDS, label, &server->methods[i].calls.seconds);
        }
    }
}

void rpc_server_metrics(struct rpc_server *server, struct buf *out)
{
    uint32_t counts[RPC_METHODS_MAX];
    pthread_mutex_lock(&server->lock);
    for (uint32_t i = 0; i < server->method_count; i++) {
        counts[i] = server->methods[i].stream_count;
    }
    pthread_mutex_unlock(&server->lock);
    calls_text(server, out);
    metrics_head(out, STREAMS, METRIC_GAUGE, "streams that are open, by method");
    for (uint32_t i = 0; i < server->method_count; i++) {
        if (server->methods[i].is_stream) {
            char label[LABEL_BYTES];
            method_label(&server->methods[i], label);
            metrics_line(out, STREAMS, label, counts[i]);
        }
    }
    metrics_one(out, "shardkv_rpc_calls_unanswered", METRIC_GAUGE, "unary calls in progress",
                atomic_load_explicit(&server->calls_unanswered, memory_order_relaxed));
}
