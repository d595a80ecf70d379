/* Collects what a client's commands do in one run of a transaction. Only the run that commits reaches
 * the statistics and the monitors. A command's duration is that of its transaction. A blocking
 * command counts when it first runs. */
#ifndef REDIS_ACTIVITY_TRACE_H
#define REDIS_ACTIVITY_TRACE_H

#include "base/containers/array.h"
#include "gateway/redis/activity/monitor.h"
#include "gateway/redis/activity/statistics.h"

/* Zeroed, it is empty. The fields are private. */
struct trace {
    const struct tx *tx;
    uint64_t sender;
    ARRAY(struct tally) tallies;
    struct monitor_lines lines;
    struct call slowest; /* without `command`: none has started */
    uint64_t slowest_ns;
    bool has_several; /* commands, so that they must be timed */
    bool in_script;
};

enum trace_outcome {
    TRACE_DONE,
    TRACE_FAILED,
    TRACE_REPEATED, /* the commands will run again */
};

void trace_start(struct trace *trace, struct tx *tx, size_t request_count);
/* Calls `run`, and records the call in its session's trace. It must have a session. */
void trace_call(struct call *call, void (*run)(struct call *call));
/* Call it before the requests are freed. Leaves the trace empty. */
void trace_finish(struct trace *trace, enum trace_outcome outcome, uint64_t duration_us);

#endif
