/* What a server's process uses of its machine, as metrics: memory, processor, open files,
 * connections, disk. */
#ifndef MONITOR_PROCESS_METRICS_H
#define MONITOR_PROCESS_METRICS_H

#include "base/bytes.h"

struct process_metrics {
    const char *version;
    const char *data; /* the directory whose disk is reported, or NULL */
    uint16_t port;    /* connections to it are counted */
    double started_unix_s;
};

void process_metrics_text(const struct process_metrics *process, struct buf *out);

#endif
