/* Admin.Metrics: returns {"text": ...} in the Prometheus format, also without --metrics. */
#ifndef MONITOR_METRICS_CALL_H
#define MONITOR_METRICS_CALL_H

#include "base/rpc/rpc.h"
#include "server/monitor/http/exporter.h"

struct metrics_call {
    exporter_tell_fn collect; /* runs on `worker`, so it may block */
    void *context;
    struct worker *worker;
};

/* Before the server starts. The caller sets `collect` and `context`. */
int metrics_call_open(struct metrics_call *metrics, struct rpc_server *server) MUST_USE;
/* After the server is shut down; also if it was never opened. */
void metrics_call_close(struct metrics_call *metrics);

#endif
